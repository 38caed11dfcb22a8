//! `[status]`.

use crate::site::values::{check_texts, is_command};
use crate::site::{Ports, Site};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// `[status]`: the status page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusPageSpec {
    /// The TCP port on every node.
    pub port: u16,
    pub title: String,
    /// The operator's own words; may be empty.
    pub message: String,
    /// Run as `COMMAND… DIRECTORY` on one node, after each change. Empty if there is none.
    pub publish: Vec<String>,
}

impl StatusPageSpec {
    pub(crate) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        let mut report_error = |key: &str, text| report_error(key.into(), text);
        check_texts("status", [&self.title, &self.message], &mut report_error);
        let port = self.port;
        if port == 0 || port == site.ssh_port() || site.public_ports().contains(&port) {
            report_error("status.port", "write a port that nothing else uses, such as 8099".into());
        } else if site
            .firewall
            .as_ref()
            .is_some_and(|firewall| firewall.sources(Ports::tcp(port)).next().is_none())
        {
            report_error("status.port", format!("the firewall closes it; add \"{port}\" to `allow`"));
        }
        if !self.publish.is_empty() && !is_command(&self.publish) {
            let text = "begin the command with an absolute path, such as [\"/usr/local/bin/upload\"]";
            report_error("status.publish", text.into());
        }
    }
}
