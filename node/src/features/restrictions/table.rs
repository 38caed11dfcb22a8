//! The restrictions of ports as nftables scripts.
//!
//! **Invariant.** These tables only refuse. An `accept` here overrides no other table.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

use stead_proto::features::restrictions::is_plain_name;
use stead_proto::features::restrictions::ports::{Enforced, RateLimit, Scope, Service};
use stead_proto::features::restrictions::sources::{Family, Range, Sources};

use crate::features::firewall::rules::{BASE_CHAIN, LOCAL_BRIDGES, deletion};
use crate::kernel::divert::FORWARDER_MARK;

/// The table for all connections. It is loaded at boot, and stays when stead is removed: the server still has the site and the accounts.
pub(super) const LASTING: &str = "restricted_by_stead";

/// For each family: its name in nftables, and that of its header.
const FAMILIES: [(Family, &str, &str); 2] = [(Family::Ipv4, "ipv4", "ip"), (Family::Ipv6, "ipv6", "ip6")];
/// Only the length of a burst can be measured in a moment. ufw admits one in each half minute.
const BURSTS_PER_MINUTE: u16 = 2;

/// What a table depends on, apart from its rules.
#[derive(Clone, Debug, Default)]
pub(super) struct Surroundings {
    pub(super) uplink: String,
    pub(super) ssh_ports: BTreeSet<u16>,
    /// Those of the site.
    pub(super) public_ports: BTreeSet<u16>,
    /// The other servers, which check SSH and the site's ports.
    pub(super) peers: BTreeSet<IpAddr>,
    pub(super) operator: Vec<IpAddr>,
}

/// One transaction for the rules with this `scope`. Empty if there are none.
pub(super) fn script(table: &str, scope: Scope, all: &[Enforced], around: &Surroundings) -> String {
    let (mut chains, mut tcp, mut udp) = (String::new(), Vec::new(), Vec::new());
    for (place, rule) in all.iter().filter(|rule| rule.scope == scope).enumerate() {
        let name = format!("port_{place}");
        match rule.service {
            Service::Ssh => {
                tcp.extend(around.ssh_ports.iter().map(|port| format!("tcp dport {port} goto {name}")))
            }
            // The first server has something else where this one has its sshd.
            Service::Tcp(port) if around.ssh_ports.contains(&port) => continue,
            Service::Tcp(port) => tcp.push(format!("tcp dport {port} goto {name}")),
            Service::Udp(port) => udp.push(format!("udp dport {port} ct state new goto {name}")),
        }
        if let Some(limit) = &rule.admission.rate_limit {
            write_rate_limit(&mut chains, &name, limit);
        }
        write_chain(&mut chains, &name, "", &rules_of_port(&name, rule, around));
    }
    if chains.is_empty() {
        return chains;
    }
    let mut exceptions = vec!["iif lo accept".to_owned(), "fib daddr type != local accept".into()];
    let bridges =
        LOCAL_BRIDGES.into_iter().filter(|bridge| !around.uplink.starts_with(bridge.trim_end_matches('*')));
    exceptions.extend(bridges.map(|bridge| format!("iifname \"{bridge}\" accept")));
    // Like the firewall, this needs no connection tracking for TCP, and runs before Docker and the forwarder change ports.
    let mut first =
        vec!["meta l4proto != tcp accept".to_owned(), "tcp flags & (syn | ack) != syn accept".into()];
    let priority = match scope {
        Scope::AllConnections => -395,
        Scope::Forwarded => {
            first.push(format!("meta mark != {FORWARDER_MARK:#x} accept"));
            -355
        }
    };
    write_chain(&mut chains, BASE_CHAIN, &hook(priority), &[first, exceptions.clone(), tcp].concat());
    if !udp.is_empty() {
        let first = vec!["meta l4proto != udp accept".to_owned()];
        write_chain(&mut chains, "datagrams", &hook(-150), &[first, exceptions, udp].concat());
    }
    format!("{}table inet {table} {{\n{chains}}}\n", deletion(table))
}

fn rules_of_port(name: &str, rule: &Enforced, around: &Surroundings) -> Vec<String> {
    let is_of_site = matches!(rule.service, Service::Tcp(port) if around.public_ports.contains(&port));
    let mut exempt = Vec::new();
    if rule.service == Service::Ssh || is_of_site {
        exempt.extend(&around.peers);
    }
    if rule.service == Service::Ssh || rule.is_in_doubt {
        exempt.extend(&around.operator);
    }
    // A visitor who is refused at once tries the site's other address.
    let refusal = if is_of_site { "meta l4proto tcp reject with tcp reset" } else { "drop" };
    let mut rules = accepting("", &exempt.into_iter().map(Range::host).collect());
    for (interface, sources) in &rule.admission.by_interface {
        if is_plain_name(interface) && *interface != around.uplink {
            let condition = format!("iifname \"{interface}\" ");
            rules.extend(accepting(&condition, sources));
            rules.push(condition + refusal);
        }
    }
    if rule.admission.rate_limit.is_some() {
        rules.push(format!("jump {name}_rate"));
    }
    rules.extend(accepting("", &rule.admission.sources));
    rules.push(refusal.into());
    rules
}

/// The chain `NAME_rate` drops what exceeds the limit, and returns the rest.
fn write_rate_limit(script: &mut String, name: &str, limit: &RateLimit) {
    let burst = limit.burst.max(1);
    let rate = format!("{}/minute burst {burst} packets", u16::from(burst) * BURSTS_PER_MINUTE);
    let mut rules = matching("", &limit.exempt, "return");
    for (_, protocol, header) in FAMILIES {
        let set = format!("{name}_recent_{protocol}");
        let _ = writeln!(
            script,
            "    set {set} {{ type {protocol}_addr; flags dynamic, timeout; timeout 1m; size 65535; }}"
        );
        rules.push(format!("update @{set} {{ {header} saddr limit rate over {rate} }} drop"));
    }
    write_chain(script, &format!("{name}_rate"), "", &rules);
}

fn accepting(condition: &str, sources: &Sources) -> Vec<String> {
    matching(condition, sources, "accept")
}

fn matching(condition: &str, sources: &Sources, verdict: &str) -> Vec<String> {
    let mut rules = Vec::new();
    for (family, protocol, header) in FAMILIES {
        let ranges = Vec::from_iter(sources.of_family(family));
        if ranges == [family.everybody()] {
            rules.push(format!("{condition}meta nfproto {protocol} {verdict}"));
        } else if !ranges.is_empty() {
            let set = Vec::from_iter(ranges.iter().map(Range::to_string)).join(", ");
            rules.push(format!("{condition}{header} saddr {{ {set} }} {verdict}"));
        }
    }
    rules
}

fn hook(priority: i32) -> String {
    format!("        type filter hook prerouting priority {priority}; policy accept;\n")
}

fn write_chain(script: &mut String, name: &str, hook: &str, rules: &[String]) {
    let _ = write!(script, "    chain {name} {{\n{hook}");
    for rule in rules {
        let _ = writeln!(script, "        {rule}");
    }
    script.push_str("    }\n");
}
