//! `stead firewall suggest`.

use crate::agreement::Agreement;
use crate::commands::shared::inspections;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::note;
use crate::show::listeners::is_of_mesh;
use crate::words::terminal_safe;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::report::inspection::{Inspection, Listener};
use stead_proto::site::guard::Prefix;
use stead_proto::site::{Ports, Site};

/// Logins from more networks than this mean that the operator travels.
const NETWORKS_MAX: usize = 4;
/// The clients of DHCP and NTP, and name lookups on the local network. Answers to a server's own questions need no rule.
const CLIENT_PORTS: [u16; 5] = [68, 123, 546, 5353, 5355];
/// Where Linux begins to choose ports for clients.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// WireGuard's usual port is among those.
const WIREGUARD_PORT: u16 = 51_820;

/// `firewall suggest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Suggestion {
    rules: Vec<Suggested>,
}

impl Document for Suggestion {
    const KIND: &'static str = "firewall-suggestion";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Suggested {
    /// As in site.toml.
    rule: String,
    /// Whether it should be in `allow`.
    allow: bool,
    why: String,
}

pub(super) async fn run(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let (state, exit) = state(&Agreement::of(&answers))?;
    let mut inspections = inspections::of_all(session, &answers).await;
    inspections.retain(|id, _| !state.is_isolated(*id));
    for inspection in inspections.values_mut() {
        inspection.listeners.retain(|listener| !is_of_mesh(state, listener));
    }
    for member in state
        .members
        .values()
        .filter(|member| !inspections.contains_key(&member.id) && !state.is_isolated(member.id))
    {
        note(&format!("stead: cannot ask {}, so its programs are not considered", member.name));
    }
    session.output.document(&suggest(&state.site, &Vec::from_iter(inspections.into_values())), render)?;
    Ok(exit)
}

fn suggest(site: &Site, inspections: &[Inspection]) -> Suggestion {
    let allowed = |rule: String, why: &str| Suggested { rule, allow: true, why: why.into() };
    let own = inspections.iter().flat_map(|inspection| {
        inspection.logins.iter().filter_map(|login| login.from).chain(inspection.asked_from)
    });
    let network = |address: IpAddr| Prefix::around(address, if address.is_ipv4() { 24 } else { 56 });
    let networks = BTreeSet::from_iter(own.filter(|address| !address.is_loopback()).map(network));
    let mut rules = if inspections.iter().all(|inspection| inspection.logins.is_empty()) {
        vec![allowed("ssh".into(), "no earlier login is known, and you may travel")]
    } else if (1..=NETWORKS_MAX).contains(&networks.len()) {
        networks
            .iter()
            .map(|network| allowed(format!("ssh from {network}"), "this machine, or a recent login"))
            .collect()
    } else {
        vec![allowed("ssh".into(), "your logins come from no fixed network")]
    };
    let default = Firewall::for_site(site);
    let public = default.allow.iter().filter(|rule| rule.ports != Ports::tcp(site.ssh_port()));
    rules.extend(public.map(|rule| allowed(rule.to_string(), "visitors")));
    let listeners = inspections.iter().flat_map(|inspection| &inspection.listeners);
    let others =
        listeners.filter(|listener| !default.is_open_to_all(listener.ports()) && !is_client(listener));
    for (ports, listener) in BTreeMap::from_iter(others.map(|listener| (listener.ports(), listener))) {
        let program =
            Some(listener.command()).filter(|name| !name.is_empty()).unwrap_or("an unknown program");
        let (allow, why) = match listener.private_service() {
            Some(service) => (false, format!("{service}: keep it closed, or add `from NETWORK`")),
            None if listener.is_public() => (true, format!("{program} listens there")),
            None => (
                false,
                format!("{program} listens on {}: add `from NETWORK` if you need it", listener.at.ip()),
            ),
        };
        rules.push(Suggested { rule: ports.to_string(), allow, why: terminal_safe(&why) });
    }
    Suggestion { rules }
}

fn is_client(listener: &Listener) -> bool {
    let port = listener.at.port();
    listener.is_udp
        && (CLIENT_PORTS.contains(&port) || (port >= EPHEMERAL_PORT_MIN && port != WIREGUARD_PORT))
}

fn render(suggestion: &Suggestion) -> String {
    let entry =
        |suggested: &Suggested| format!("{}\"{}\",", if suggested.allow { "" } else { "# " }, suggested.rule);
    let width = suggestion.rules.iter().map(|rule| entry(rule).len()).max().unwrap_or(0);
    let lines = suggestion.rules.iter().map(|rule| format!("  {:width$}  # {}\n", entry(rule), rule.why));
    format!("\n[firewall]\nallow = [\n{}]\n", String::from_iter(lines))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site_file::SiteFile;

    #[test]
    fn a_suggestion_is_a_valid_section_whatever_a_program_is_called() {
        let site = "[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\n";
        let listeners = [
            (false, "0.0.0.0:22", "/usr/sbin/sshd"),
            (false, "[::]:25", "/tmp/x\n\"any from 0.0.0.0/1\",\n#"),
            (false, "0.0.0.0:6379", "/usr/bin/docker-proxy"),
            (false, "10.0.0.1:9100", "/usr/bin/node_exporter"),
            (true, "0.0.0.0:68", "/usr/sbin/dhclient"),
            (true, "0.0.0.0:51820", ""),
        ];
        let listeners = listeners.map(|(is_udp, at, name)| Listener {
            is_udp,
            at: at.parse().unwrap(),
            program: name.into(),
        });
        let mut inspection = Inspection {
            asked_from: "203.0.113.7".parse().ok(),
            listeners: listeners.into(),
            ..Inspection::default()
        };
        let parsed = SiteFile::parse("site.toml", site).unwrap().site;
        assert_eq!(
            suggest(&parsed, std::slice::from_ref(&inspection)).rules[0].rule,
            "ssh",
            "no login is known"
        );
        inspection.logins.push(stead_proto::report::inspection::Login {
            user: "ann".into(),
            from: inspection.asked_from,
            unix_ms: 0,
        });
        let text = render(&suggest(&parsed, &[inspection]));
        let firewall = SiteFile::parse("site.toml", &format!("{site}{text}")).unwrap().site.firewall.unwrap();
        let rules = Vec::from_iter(firewall.allow.iter().map(ToString::to_string));
        assert_eq!(rules, ["22 from 203.0.113.0/24", "80", "25", "51820/udp"], "{text}");
    }
}
