//! `[watch]`: how the servers check each other from outside.

use super::{Ports, Site};
use crate::codec::versions::is_default;
use crate::limits::FIREWALL_RULES_MAX;
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The limit of useradd(8).
const USER_BYTES_MAX: usize = 32;

/// The settings of the external checks. Signed as part of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The servers' SSH port; 0 turns the SSH check off.
    pub ssh_port: u16,
    /// The account as which the servers log in to each other.
    #[serde(default, skip_serializing_if = "is_default")]
    pub login: Option<String>,
    /// Further ports that are open on purpose.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ports: Vec<Ports>,
}

impl Default for Watch {
    fn default() -> Self {
        Self { ssh_port: 22, login: None, ports: Vec::new() }
    }
}

impl Watch {
    pub(super) fn check(&self, report_error: &mut impl FnMut(String, String)) {
        if let Some(user) = &self.login {
            let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            let is_name = (1..=USER_BYTES_MAX).contains(&user.len()) && !user.starts_with('-');
            if !is_name || !user.bytes().all(is_letter) {
                report_error("watch.login".into(), "write the name of an account, such as \"root\"".into());
            }
            if self.ssh_port == 0 {
                report_error(
                    "watch.login".into(),
                    "`ssh_port = 0` turns SSH checks off: remove one of them".into(),
                );
            }
        }
        if self.ports.len() > FIREWALL_RULES_MAX {
            report_error("watch.ports".into(), format!("write at most {FIREWALL_RULES_MAX} ports or ranges"));
        }
        for ports in &self.ports {
            let is_valid = match *ports {
                Ports::Tcp(first, last) => (1..=last).contains(&first),
                Ports::Udp(..) => false,
                Ports::Any => true,
            };
            if !is_valid {
                let text = "write TCP ports from 1 to 65535, the lower one first";
                report_error("watch.ports".into(), format!("\"{ports}\": {text}"));
            }
        }
    }
}

impl Site {
    /// Whether a TCP port is that of SSH or of an endpoint, or is listed under `[watch]` or `[firewall]`.
    #[must_use]
    pub fn names_port(&self, port: u16) -> bool {
        let allowed = self.firewall.iter().flat_map(|firewall| &firewall.allow).map(|rule| &rule.ports);
        port == self.ssh_port()
            || self.status.as_ref().is_some_and(|page| page.port == port)
            || self.endpoints.values().any(|spec| spec.ports.contains(&port))
            || allowed.chain(&self.watch.ports).any(|ports| ports.contains(Ports::tcp(port)))
    }
}
