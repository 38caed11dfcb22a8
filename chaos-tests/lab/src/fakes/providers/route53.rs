//! AWS Route 53: one zone, changed in atomic batches.

use std::collections::BTreeMap;

use serde_json::Value;

use super::aws_model::AwsModel;
use super::{Call, ProviderApi, Reply, Specified};
use crate::name_servers::ZONE;

const ZONE_ID: &str = "Z0123456789EXAMPLE";
const XMLNS: &str = "xmlns=\"https://route53.amazonaws.com/doc/2013-04-01/\"";

/// The zone's sets of records by name and type: each as it is written in XML.
#[derive(Clone, Debug, Default)]
pub struct Route53(BTreeMap<(String, String), String>);

impl Route53 {
    /// Creates or replaces a record set.
    pub fn put(&mut self, kind: &str, name: &str, ttl: u32, value: &str) {
        let set = format!(
            "<Name>{name}.</Name><Type>{kind}</Type><TTL>{ttl}</TTL><ResourceRecords><ResourceRecord><Value>{value}</Value>\
             </ResourceRecord></ResourceRecords>"
        );
        self.0.insert((name.into(), kind.into()), set);
    }

    /// The values of a record set.
    #[must_use]
    pub fn at(&self, kind: &str, name: &str) -> Vec<String> {
        let set = self.0.get(&(name.into(), kind.into()));
        set.map(|set| inside(&set.replace("&quot;", "\""), "Value")).unwrap_or_default()
    }

    /// Whether the record set contains `value`.
    #[must_use]
    pub fn has(&self, kind: &str, name: &str, value: &str) -> bool {
        self.0
            .get(&(name.into(), kind.into()))
            .is_some_and(|set| set.contains(&format!("<Value>{value}</Value>")))
    }

    fn change(&mut self, body: &str) -> Result<(), String> {
        let before = self.clone();
        for change in inside(body, "Change") {
            let set = inside(&change, "ResourceRecordSet").concat().replace("</Name>", ".</Name>");
            let word = |tag: &str| inside(&set, tag).concat();
            let key = (word("Name").trim_end_matches('.').to_owned(), word("Type"));
            let done = match inside(&change, "Action").concat().as_str() {
                "DELETE" if self.0.get(&key) == Some(&set) => self.0.remove(&key).is_some(),
                "CREATE" if !self.0.contains_key(&key) => self.0.insert(key, set).is_none(),
                _ => false,
            };
            if !done {
                *self = before;
                return Err("Tried to delete resource record set, but it was not found".into());
            }
        }
        Ok(())
    }
}

impl ProviderApi for Route53 {
    fn specification() -> Box<dyn Specified> {
        Box::new(AwsModel::read(include_str!("../../../../api/aws-route53.json")))
    }

    fn answer(&mut self, call: &Call) -> Reply {
        match (call.method.as_str(), call.parts().as_slice()) {
            ("GET", [_, "hostedzonesbyname"]) => {
                let zone = format!(
                    "<HostedZone><Id>/hostedzone/{ZONE_ID}</Id><Name>{ZONE}.</Name><CallerReference>1</CallerReference><Config>\
                     <PrivateZone>false</PrivateZone></Config></HostedZone>"
                );
                done(&format!(
                    "<ListHostedZonesByNameResponse {XMLNS}><HostedZones>{zone}</HostedZones><IsTruncated>false</IsTruncated>\
                     <MaxItems>10</MaxItems></ListHostedZonesByNameResponse>"
                ))
            }
            ("GET", [_, "hostedzone", ZONE_ID, "rrset"]) => {
                // Route 53 lists all sets from this name on.
                let from = self.0.iter().filter(|((name, _), _)| name.as_str() >= call.asks("name"));
                let sets: String =
                    from.map(|(_, set)| format!("<ResourceRecordSet>{set}</ResourceRecordSet>")).collect();
                done(&format!(
                    "<ListResourceRecordSetsResponse {XMLNS}><ResourceRecordSets>{sets}</ResourceRecordSets>\
                     <IsTruncated>false</IsTruncated><MaxItems>20</MaxItems></ListResourceRecordSetsResponse>"
                ))
            }
            ("POST", [_, "hostedzone", ZONE_ID, "rrset"]) => {
                match self.change(call.body.as_str().unwrap_or_default()) {
                    Ok(()) => done(&format!(
                        "<ChangeResourceRecordSetsResponse {XMLNS}><ChangeInfo><Id>/change/C1</Id><Status>PENDING</Status>\
                         <SubmittedAt>2026-01-01T05:20:00Z</SubmittedAt></ChangeInfo></ChangeResourceRecordSetsResponse>"
                    )),
                    Err(why) => Self::error(400, "InvalidChangeBatch", &why),
                }
            }
            _ => Self::error(404, "NoSuchHostedZone", "No hosted zone found with that ID"),
        }
    }

    fn error(status: u16, code: &str, message: &str) -> Reply {
        let (status, code) = if status == 401 { (403, "InvalidClientTokenId") } else { (status, code) };
        let body = if code == "InvalidChangeBatch" {
            format!(
                "<InvalidChangeBatch {XMLNS}><Messages><Message>{message}</Message></Messages></InvalidChangeBatch>"
            )
        } else {
            format!(
                "<ErrorResponse {XMLNS}><Error><Type>Sender</Type><Code>{code}</Code><Message>{message}</Message></Error>\
                 </ErrorResponse>"
            )
        };
        Reply { status, ..done(&body) }
    }
}

fn done(body: &str) -> Reply {
    Reply { status: 200, body: Value::String(format!("<?xml version=\"1.0\"?>\n{body}")) }
}

fn inside(xml: &str, tag: &str) -> Vec<String> {
    let (begin, end) = (format!("<{tag}>"), format!("</{tag}>"));
    xml.split(&begin).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0.to_owned())).collect()
}
