//! `[firewall]`: which ports of a server accept new connections, and from where.
//!
//! **Invariant.** No rule can close the mesh's own ports, so an operator can always replace the rules.

use crate::limits::FIREWALL_RULES_MAX;
use crate::site::guard::Prefix;
use crate::site::{Ports, Site};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::{fmt, net::IpAddr};
use serde::{Deserialize, Serialize};

pub(crate) const SSH_PORT_DEFAULT: u16 = 22;
/// HTTP/3 uses this port over UDP.
const HTTPS_PORT: u16 = 443;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Firewall {
    pub allow: Vec<FirewallRule>,
    /// Whether repeated failed logins close the SSH port for their address.
    pub ban: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FirewallRule {
    pub ports: Ports,
    /// `None` is every IPv4 and IPv6 address.
    pub from: Option<Prefix>,
}

impl Firewall {
    /// The default: SSH and the endpoints' ports are open to everybody.
    #[must_use]
    pub fn for_site(site: &Site) -> Self {
        let public = site.public_ports();
        let tcp = [site.ssh_port()].into_iter().chain(public.iter().copied()).map(Ports::tcp);
        let udp = public.contains(&HTTPS_PORT).then_some(Ports::udp(HTTPS_PORT));
        Self { allow: tcp.chain(udp).map(|ports| FirewallRule { ports, from: None }).collect(), ban: true }
    }

    /// The source of each rule that opens `ports`. `None` is everybody.
    pub fn sources(&self, ports: Ports) -> impl Iterator<Item = Option<Prefix>> {
        self.allow.iter().filter(move |rule| rule.ports.contains(ports)).map(|rule| rule.from)
    }

    #[must_use]
    pub fn is_open_to_all(&self, ports: Ports) -> bool {
        self.sources(ports).any(|from| from.is_none())
    }

    #[must_use]
    pub fn is_open_to(&self, ports: Ports, address: IpAddr) -> bool {
        self.sources(ports).any(|from| from.is_none_or(|from| from.contains(address)))
    }

    /// Checks what does not depend on the rest of the site.
    pub(crate) fn check_rules(&self, report_error: &mut impl FnMut(String, String)) {
        if self.allow.len() > FIREWALL_RULES_MAX {
            report_error("firewall.allow".into(), format!("write at most {FIREWALL_RULES_MAX} rules"));
        }
        for rule in &self.allow {
            rule.from.iter().for_each(|from| from.check("firewall.allow", report_error));
            let is_valid = match rule.ports {
                Ports::Tcp(first, last) | Ports::Udp(first, last) => (1..=last).contains(&first),
                Ports::Any => rule.from.is_some(),
            };
            if !is_valid {
                let text = "write ports from 1 to 65535, the lower one first, and `any` only with `from`";
                report_error("firewall.allow".into(), format!("\"{rule}\": {text}"));
            }
        }
    }

    pub(crate) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        self.check_rules(report_error);
        let is_closed = |port: &u16| self.sources(Ports::tcp(*port)).next().is_none();
        if site.watch.ssh_port != 0 && is_closed(&site.watch.ssh_port) {
            let text = "no rule opens SSH, so you would be locked out; add \"ssh\" or \"ssh from NETWORK\"";
            report_error("firewall.allow".into(), text.into());
        }
        for port in site.public_ports().into_iter().filter(is_closed) {
            let text = format!("no rule opens port {port}, so visitors would be locked out; add \"{port}\"");
            report_error("firewall.allow".into(), text);
        }
    }
}

/// As in site.toml.
impl fmt::Display for FirewallRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ports.fmt(f)?;
        self.from.map_or(Ok(()), |from| write!(f, " from {from}"))
    }
}
