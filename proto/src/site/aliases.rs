//! Further names of an endpoint. They share its ports, its lease and its holder.

use super::{EndpointSpec, Site, check_dns};
use crate::dns::Dns;
use crate::service::is_host;
use alloc::{collections::BTreeSet, format, string::String};
use serde::{Deserialize, Serialize};

/// Of all endpoints together. Each has a thread, and a page in the reports.
const ALIASES_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alias {
    pub host: String,
    /// The service at which stead writes its records; `None` if they never change, as with a `CNAME` record.
    pub dns: Option<Dns>,
}

impl EndpointSpec {
    /// All its names, the main one first.
    pub fn hosts(&self) -> impl Iterator<Item = &str> {
        self.host.iter().chain(self.aliases.iter().map(|alias| &alias.host)).map(String::as_str)
    }

    /// All names that stead points to the holder, with their DNS services. The main one is the first.
    pub fn domains(&self) -> impl Iterator<Item = (&Dns, &str)> {
        let aliases =
            self.aliases.iter().filter_map(|alias| Some((alias.dns.as_ref()?, alias.host.as_str())));
        self.domain().into_iter().chain(aliases)
    }
}

pub(super) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    if site.endpoints.values().map(|spec| spec.aliases.len()).sum::<usize>() > ALIASES_MAX {
        return report_error("endpoint".into(), format!("list at most {ALIASES_MAX} aliases in all"));
    }
    // Two endpoints may have one name for their IPv4 and IPv6 addresses, but only one may write its records.
    let main_domains = site.endpoints.values().filter_map(EndpointSpec::domain);
    let mut written: BTreeSet<String> = main_domains.map(|(_, host)| host.to_ascii_lowercase()).collect();
    for (name, spec) in &site.endpoints {
        let mut complain = |text: String| report_error(format!("endpoint.{name}.aliases"), text);
        let mut own: BTreeSet<String> = spec.host.iter().map(|host| host.to_ascii_lowercase()).collect();
        if spec.host.is_none() && !spec.aliases.is_empty() {
            complain("write the main name as `host`".into());
        }
        for Alias { host, dns } in &spec.aliases {
            let lower_case = host.to_ascii_lowercase();
            if !is_host(host) || !host.contains('.') || host.contains([':', '*', '/']) {
                complain(format!("{host:?} is no name; write for example \"example.net\""));
                continue;
            }
            if !own.insert(lower_case.clone()) || (dns.is_some() && !written.insert(lower_case)) {
                complain(format!("{host} is named twice in the site"));
            }
            match dns {
                Some(_) if !spec.driver.is_routed() => {
                    complain(format!("{host} needs no `dns`, because the endpoint's address never changes"));
                }
                Some(_) if spec.domain().is_none() => {
                    complain(format!("{host} can have `dns` only if the endpoint has it too"));
                }
                Some(dns) => check_dns(dns, host, &mut |_, text| complain(text)),
                None => {}
            }
        }
    }
}
