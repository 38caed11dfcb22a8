//! AWS Route 53. The key needs `route53:ListHostedZonesByName`, and `ListResourceRecordSets` and
//! `ChangeResourceRecordSets` for the zone. An IAM condition can restrict changes to the one name.
//!
//! One atomic batch deletes exactly the records that were read and creates the new ones. A late change fails
//! because the old records are gone.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use stead_proto::dns::{Dns, MARK_LABEL, Records};

use super::{Service, TextChange};
use crate::api::Failure;
use crate::aws::{Aws, Reply, element, elements, escaped};

const URL: &str = "https://route53.amazonaws.com";
const VERSION: &str = "2013-04-01";
/// The signing region of this global service.
const REGION: &str = "us-east-1";

#[derive(Debug)]
pub(super) struct Route53 {
    aws: Aws,
    dns: Dns,
    host: String,
    zone: Option<String>,
    /// The record sets from the last read.
    sets: Vec<Set>,
}

/// The records of one name and type.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Set {
    name: String,
    kind: String,
    ttl_s: u32,
    values: Vec<String>,
}

impl Route53 {
    pub(super) fn open(dns: &Dns, host: &str) -> Result<Self, Failure> {
        let url = dns.server.as_deref().unwrap_or(URL);
        let aws = Aws::open(url, "route53", REGION, &dns.token_file)?;
        Ok(Self { aws, dns: dns.clone(), host: host.to_ascii_lowercase(), zone: None, sets: Vec::new() })
    }

    fn zone(&mut self) -> Result<String, Failure> {
        if let Some(zone) = &self.zone {
            return Ok(zone.clone());
        }
        let name = self.dns.zone.to_ascii_lowercase();
        let found = self
            .aws
            .get(&format!("/{VERSION}/hostedzonesbyname"), &[("dnsname", &name), ("maxitems", "10")])?;
        let zones = elements(&found.checked()?, "HostedZone");
        let is_ours = |zone: &&String| {
            element(zone, "Name").is_some_and(|found| found.trim_end_matches('.') == name)
                && element(zone, "PrivateZone").as_deref() != Some("true")
        };
        let id = zones.iter().find(is_ours).and_then(|zone| element(zone, "Id")).ok_or_else(|| {
            Failure::Refused(format!(
                "the account of the key in {} has no public zone {name} at Route 53",
                self.dns.token_file
            ))
        })?;
        let id = id.rsplit('/').next().unwrap_or_default().to_owned();
        self.zone = Some(id.clone());
        Ok(id)
    }

    /// The sets of exactly this name.
    fn sets_at(&self, zone: &str, name: &str) -> Result<Vec<Set>, Failure> {
        let path = format!("/{VERSION}/hostedzone/{zone}/rrset");
        let found = self.aws.get(&path, &[("maxitems", "20"), ("name", name)])?.checked()?;
        let mut sets = Vec::new();
        for set in elements(&found, "ResourceRecordSet") {
            let text = |tag: &str| element(&set, tag).unwrap_or_default();
            if text("Name").trim_end_matches('.') != name {
                continue;
            }
            if set.contains("<AliasTarget>") || set.contains("<SetIdentifier>") {
                return Err(Failure::Refused(format!(
                    "{name} is an alias, or has a routing policy: make it a simple record of type {}",
                    text("Type")
                )));
            }
            let values = elements(&set, "ResourceRecord")
                .iter()
                .filter_map(|record| element(record, "Value"))
                .collect();
            sets.push(Set {
                name: name.into(),
                kind: text("Type"),
                ttl_s: text("TTL").parse().unwrap_or_default(),
                values,
            });
        }
        Ok(sets)
    }

    fn mark(&self) -> String {
        format!("{MARK_LABEL}.{}", self.host)
    }

    fn wanted(&self, next: &Records) -> Vec<Set> {
        let of = |is_v4: bool| {
            let addresses = next.addresses.iter().filter(|address| address.is_ipv4() == is_v4);
            addresses.map(ToString::to_string).collect::<Vec<_>>()
        };
        let marks = next.marks.iter().map(|mark| format!("\"{mark}\"")).collect();
        let sets =
            [("A", &self.host, of(true)), ("AAAA", &self.host, of(false)), ("TXT", &self.mark(), marks)];
        let set = |(kind, name, values): (&str, &String, Vec<String>)| Set {
            name: name.clone(),
            kind: kind.into(),
            ttl_s: next.ttl_s,
            values,
        };
        sets.map(set).into_iter().filter(|set| !set.values.is_empty()).collect()
    }

    /// Applies a batch atomically.
    fn change(&mut self, changes: &str) -> Result<(), Failure> {
        let zone = self.zone()?;
        let body = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<ChangeResourceRecordSetsRequest \
             xmlns=\"https://route53.amazonaws.com/doc/{VERSION}/\"><ChangeBatch><Changes>{changes}</Changes></ChangeBatch>\
             </ChangeResourceRecordSetsRequest>"
        );
        let reply: Reply = self.aws.post(&format!("/{VERSION}/hostedzone/{zone}/rrset/"), body)?;
        match reply.code().as_deref() {
            Some("InvalidChangeBatch") => Err(Failure::Changed),
            Some("PriorRequestNotComplete") => {
                Err(Failure::Transient("Route 53 is still busy with another change".into()))
            }
            _ => reply.checked().map(drop),
        }
    }
}

impl Service for Route53 {
    fn read(&mut self) -> Result<Records, Failure> {
        let zone = self.zone()?;
        let (mut records, mut sets) = (Records::default(), Vec::new());
        for set in self.sets_at(&zone, &self.host)? {
            match set.kind.as_str() {
                "CNAME" => return Err(super::cname_error(&self.host, &set.values.concat())),
                "A" | "AAAA" => {
                    records
                        .addresses
                        .extend(set.values.iter().filter_map(|value| value.parse::<IpAddr>().ok()));
                    records.ttl_s = records.ttl_s.max(set.ttl_s);
                    sets.push(set);
                }
                _ => {}
            }
        }
        for set in self.sets_at(&zone, &self.mark())?.into_iter().filter(|set| set.kind == "TXT") {
            let marks: BTreeSet<String> =
                set.values.iter().map(|value| value.trim_matches('"').into()).collect();
            records.marks.extend(marks);
            sets.push(set);
        }
        self.sets = sets;
        Ok(records)
    }

    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure> {
        let (zone, value) = (self.zone()?, format!("\"{value}\""));
        let found = self.sets_at(&zone, &self.host)?.into_iter().find(|set| set.kind == "TXT");
        let empty =
            Set { name: self.host.clone(), kind: "TXT".into(), ttl_s: self.dns.ttl_s, values: Vec::new() };
        let mut next = found.clone().unwrap_or(empty);
        match (change, next.values.contains(&value)) {
            (TextChange::Add, false) => next.values.push(value),
            (TextChange::Delete, true) => next.values.retain(|other| *other != value),
            (TextChange::Add, true) | (TextChange::Delete, false) => return Ok(()),
        }
        let deleted = found.map(|set| self::change("DELETE", &set));
        let created = (!next.values.is_empty()).then(|| self::change("CREATE", &next));
        self.change(&deleted.into_iter().chain(created).collect::<String>())
    }

    fn replace(&mut self, _: &Records, next: &Records) -> Result<(), Failure> {
        let wanted = self.wanted(next);
        let deleted = self.sets.iter().map(|set| ("DELETE", set));
        let changes: String = deleted
            .chain(wanted.iter().map(|set| ("CREATE", set)))
            .map(|(action, set)| change(action, set))
            .collect();
        self.change(&changes)
    }

    fn may_change(&mut self) -> Result<(), Failure> {
        // These records do not exist, so the batch changes nothing.
        let absent = Records {
            addresses: [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)].into(),
            ttl_s: self.dns.ttl_s,
            marks: ["check".into()].into(),
        };
        let absent: String = self.wanted(&absent).iter().map(|set| change("DELETE", set)).collect();
        match self.change(&absent) {
            Ok(()) | Err(Failure::Changed) => Ok(()),
            Err(failure) => Err(failure),
        }
    }
}

fn change(action: &str, set: &Set) -> String {
    let Set { name, kind, ttl_s, values } = set;
    let value =
        |value: &String| format!("<ResourceRecord><Value>{}</Value></ResourceRecord>", escaped(value));
    format!(
        "<Change><Action>{action}</Action><ResourceRecordSet><Name>{name}</Name><Type>{kind}</Type><TTL>{ttl_s}</TTL>\
         <ResourceRecords>{}</ResourceRecords></ResourceRecordSet></Change>",
        values.iter().map(value).collect::<String>()
    )
}
