//! `[pages.ENDPOINT]`, and the pages that follow from it and from the endpoint.

use crate::id::Name;
use crate::service::Check;
use crate::site::{EndpointSpec, Site, TLS_PORTS};
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString as _};
use alloc::{format, vec, vec::Vec};
use core::fmt;
use core::net::IpAddr;
use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};

pub const EVERY_MS: RangeInclusive<u32> = 1_000..=600_000;
/// With these limits, the pages fit a report.
const PATHS_MAX: usize = 24;
const PATH_BYTES_MAX: usize = 150;
const PORTS_MAX: usize = 8;
/// Ports that are known to speak HTTP.
const HTTP_PORTS: [u16; 3] = [80, 8000, 8080];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PagesSpec {
    /// The first is fetched on each port, the others on the main one. With none, nothing is fetched.
    pub paths: Vec<String>,
    /// How often the holder fetches the main page. All other pages get a third of that rate.
    pub every_ms: u32,
    pub ignore: BTreeSet<Aspect>,
}

/// Something that may be unusual about a page, or differ between servers, by the operator's intent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Aspect {
    Certificate,
    Size,
    Title,
}

/// What a visitor asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub protocol: Protocol,
    /// A name, or an address as a URL has it.
    pub host: String,
    pub port: u16,
    /// Begins with `/`; may hold a query.
    pub path: String,
}

/// In the order of preference for the main port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Https,
    Http,
    /// The port gets a connection, and no request.
    Unknown,
}

impl Default for PagesSpec {
    fn default() -> Self {
        Self { paths: vec!["/".into()], every_ms: 5_000, ignore: BTreeSet::new() }
    }
}

impl Aspect {
    pub const ALL: [Self; 3] = [Self::Certificate, Self::Size, Self::Title];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Size => "size",
            Self::Title => "title",
        }
    }
}

impl Page {
    /// The value of the header `Host`.
    #[must_use]
    pub fn authority(&self) -> String {
        match (self.protocol, self.port) {
            (Protocol::Https, 443) | (Protocol::Http, 80) => self.host.clone(),
            (_, port) => format!("{}:{port}", self.host),
        }
    }
}

impl fmt::Display for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.protocol {
            Protocol::Https => write!(f, "https://{}{}", self.authority(), self.path),
            Protocol::Http => write!(f, "http://{}{}", self.authority(), self.path),
            Protocol::Unknown => write!(f, "port {}", self.port),
        }
    }
}

impl Site {
    /// The pages of an endpoint. The first is the main page.
    #[must_use]
    pub fn pages_of(&self, name: &Name) -> Vec<Page> {
        let paths = self.pages.get(name).cloned().unwrap_or_default().paths;
        let (Some(endpoint), Some((first, others))) = (self.endpoints.get(name), paths.split_first()) else {
            return Vec::new();
        };
        let host = self.visited_host(endpoint);
        let page = |port: &u16| Page {
            protocol: self.protocol_of(endpoint, *port),
            host: host.clone(),
            port: *port,
            path: first.clone(),
        };
        let mut pages: Vec<Page> = endpoint.ports.iter().map(page).collect();
        pages.sort_by_key(|page| (page.protocol, page.port));
        pages.dedup();
        pages.truncate(PORTS_MAX);
        if let Some(main) = pages.first().filter(|main| main.protocol != Protocol::Unknown).cloned() {
            pages.extend(others.iter().map(|path| Page { path: path.clone(), ..main.clone() }));
            let aliases = endpoint.aliases.iter().map(|alias| alias.host.to_ascii_lowercase());
            pages.extend(aliases.map(|host| Page { host, path: "/".into(), ..main.clone() }));
        }
        pages
    }

    fn visited_host(&self, endpoint: &EndpointSpec) -> String {
        let of_check = self
            .checks_of(endpoint)
            .find_map(|check| if let Check::Http { host, .. } = check { host.as_ref() } else { None });
        // A health check's host may have a port.
        let name = endpoint
            .host
            .as_deref()
            .or_else(|| of_check?.split(':').next().filter(|name| name.contains('.')));
        match (name, endpoint.address) {
            (Some(name), _) => name.to_ascii_lowercase(),
            (None, IpAddr::V4(address)) => address.to_string(),
            (None, IpAddr::V6(address)) => format!("[{address}]"),
        }
    }

    fn protocol_of(&self, endpoint: &EndpointSpec, port: u16) -> Protocol {
        let checked_with_tls = self.checks_of(endpoint).find_map(|check| match check {
            Check::Http { port: checked, tls, socket: None, .. } if *checked == port => Some(*tls),
            Check::Http { .. } | Check::Tcp { .. } | Check::Exec { .. } | Check::Socket { .. } => None,
        });
        match checked_with_tls {
            Some(true) => Protocol::Https,
            Some(false) => Protocol::Http,
            None if TLS_PORTS.contains(&port) => Protocol::Https,
            None if HTTP_PORTS.contains(&port) => Protocol::Http,
            None => Protocol::Unknown,
        }
    }

    fn checks_of<'a>(&'a self, endpoint: &'a EndpointSpec) -> impl Iterator<Item = &'a Check> {
        endpoint.services.iter().filter_map(|name| Some(&self.services.get(name)?.check))
    }
}

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    if site.pages.values().map(|spec| spec.paths.len()).sum::<usize>() > PATHS_MAX {
        report_error("pages".into(), format!("list at most {PATHS_MAX} paths in all"));
    }
    for (name, spec) in &site.pages {
        if !site.endpoints.contains_key(name) {
            let text = format!("there is no endpoint {name}; give this section the name of one");
            report_error(format!("pages.{name}"), text);
        }
        let mut complain = |text: String| report_error(format!("pages.{name}.paths"), text);
        for (place, path) in spec.paths.iter().enumerate().take(PATHS_MAX) {
            if path.len() > PATH_BYTES_MAX {
                complain(format!("a path may have {PATH_BYTES_MAX} bytes"));
            } else if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
                complain(format!(
                    "{path:?} is no path; write for example \"/shop/\", with %XX for blanks and letters outside ASCII"
                ));
            } else if spec.paths.iter().take(place).any(|earlier| earlier == path) {
                complain(format!("{path:?} is listed twice"));
            }
        }
        let speaks_http = site.pages_of(name).first().is_none_or(|main| main.protocol != Protocol::Unknown);
        if !speaks_http {
            complain(
                "no port of the endpoint is known to speak HTTP; give one of them an `http` check".into(),
            );
        }
        if !EVERY_MS.contains(&spec.every_ms) {
            report_error(format!("pages.{name}.every"), "choose a time from 1s to 10m".into());
        }
    }
}
