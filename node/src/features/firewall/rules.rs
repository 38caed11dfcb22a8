//! The firewall as an nftables script.
//!
//! The rules run before routing, so they also cover the ports that Docker publishes. They use no connection tracking,
//! whose table a SYN flood would fill: TCP is judged by its first packet, and a set remembers whom this host has asked
//! over UDP.
//!
//! **Invariant.** The kernel ends a trial and a ban by itself. An `accept` here overrides no other table.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

use stead_proto::features::firewall::bans::Bans;
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::site::Ports;
use stead_proto::time::Instant;

pub(crate) const BASE_CHAIN: &str = "incoming";
/// The bridges of containers and virtual machines on this server.
pub(crate) const LOCAL_BRIDGES: [&str; 8] =
    ["docker*", "br-*", "cni*", "podman*", "virbr*", "lxcbr*", "lxdbr*", "incusbr*"];
/// The name in a match, the name of the family, and the type of an address.
const FAMILIES: [(&str, &str, &str); 2] = [("ip", "ipv4", "ipv4_addr"), ("ip6", "ipv6", "ipv6_addr")];

/// Everything that the table is made from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) table: String,
    pub(super) uplink: String,
    pub(super) mesh_port: u16,
    pub(super) ssh_port: u16,
    pub(super) peers: BTreeSet<IpAddr>,
    /// The endpoints' ports, which peers check.
    pub(super) public_ports: BTreeSet<u16>,
    pub(super) confirmed: Option<Firewall>,
    /// Rules that apply instead, and until when.
    pub(super) trial: Option<(Firewall, Instant)>,
    pub(super) bans: Bans,
}

impl Rules {
    /// One transaction. It keeps what the table knows about UDP, and is empty if there should be no table.
    pub(super) fn script(&self, now: Instant) -> String {
        if self.confirmed.is_none() && self.trial.is_none() {
            return String::new();
        }
        let table = format!("inet {}", self.table);
        let mut script = format!("add table {table}\nflush table {table}\n");
        let mut timed_set = |name: &str, kind: &str, elements: Vec<(String, Instant)>| {
            let _ = writeln!(
                script,
                "add set {table} {name} {{ type {kind}; flags timeout; }}\nflush set {table} {name}"
            );
            for (element, end) in elements {
                // A timeout of 0 would be endless.
                let _ = writeln!(
                    script,
                    "add element {table} {name} {{ {element} timeout {}s }}",
                    seconds(now, end).max(1)
                );
            }
        };
        let until =
            self.trial.iter().flat_map(|(_, end)| FAMILIES.map(|(_, family, _)| (family.into(), *end)));
        timed_set("trial", "nf_proto", until.collect());
        for (ip, _, kind) in FAMILIES {
            let bans = self.bans.0.iter().filter(|(from, _)| match_name(from.address) == ip);
            timed_set(
                &format!("banned_{ip}"),
                kind,
                bans.map(|(from, end)| (from.address.to_string(), *end)).collect(),
            );
        }
        for (ip, _, kind) in FAMILIES {
            let key = format!("type {kind} . inet_service . inet_service");
            let _ = writeln!(
                script,
                "add set {table} asked_{ip} {{ {key}; flags dynamic, timeout; timeout 2m; size 65535; }}"
            );
        }
        for (chain, hook, rules) in [
            ("confirmed", "", allow_list(self.confirmed.as_ref())),
            ("on_trial", "", allow_list(self.trial.as_ref().map(|(firewall, _)| firewall))),
            // Before the forwarder's table and Docker's, which change ports.
            (BASE_CHAIN, "{ type filter hook prerouting priority -390; policy accept; }", self.incoming()),
            // After them.
            ("outgoing", "{ type filter hook postrouting priority 120; policy accept; }", self.outgoing()),
        ] {
            let _ = writeln!(script, "add chain {table} {chain} {hook}");
            for rule in rules {
                let _ = writeln!(script, "add rule {table} {chain} {rule}");
            }
        }
        script
    }

    fn incoming(&self) -> Vec<String> {
        let mut rules = vec![
            "iif lo accept".into(),
            "tcp flags & (syn | ack) != syn accept".into(),
            port_match(Ports::of_mesh(self.mesh_port), "dport") + "accept",
            "meta l4proto != { tcp, udp } accept".into(),
            // Only the first fragment has a port, and the others are useless without it.
            "ip frag-off & 0x1fff != 0 accept".into(),
            "frag frag-off != 0 accept".into(),
            "udp sport 67 udp dport 68 accept comment \"DHCP\"".into(),
            "ip6 saddr fe80::/10 udp dport 546 accept comment \"DHCPv6\"".into(),
            "fib daddr type unicast accept comment \"routed to another host\"".into(),
        ];
        let is_uplink = |bridge: &&str| self.uplink.starts_with(bridge.trim_end_matches('*'));
        let bridges = LOCAL_BRIDGES.into_iter().filter(|bridge| !is_uplink(bridge));
        rules.extend(bridges.map(|bridge| format!("iifname \"{bridge}\" accept")));
        rules.extend(
            FAMILIES.map(|(ip, ..)| format!("{ip} saddr . udp sport . udp dport @asked_{ip} accept")),
        );
        let checked = self.public_ports.iter().chain([&self.ssh_port]).collect::<BTreeSet<_>>();
        let checked = Vec::from_iter(checked.iter().map(ToString::to_string)).join(", ");
        let peer =
            |peer: &IpAddr| format!("{} saddr {peer} tcp dport {{ {checked} }} accept", match_name(*peer));
        rules.extend(self.peers.iter().map(peer));
        rules.extend([
            format!("tcp dport {} ip saddr @banned_ip counter drop", self.ssh_port),
            format!("tcp dport {} ip6 saddr & ffff:ffff:ffff:ffff:: @banned_ip6 counter drop", self.ssh_port),
            "meta nfproto @trial goto on_trial".into(),
            "goto confirmed".into(),
        ]);
        rules
    }

    /// Answers from a port that is open anyway are not remembered, so that its visitors cannot fill the set.
    fn outgoing(&self) -> Vec<String> {
        let mut rules = vec!["meta l4proto != udp accept".into(), "oif lo accept".into()];
        let allowed = self.confirmed.iter().flat_map(|firewall| &firewall.allow);
        let open = allowed
            .filter(|rule| rule.from.is_none() && matches!(rule.ports, Ports::Udp(..)))
            .map(|rule| rule.ports);
        rules.extend(
            open.chain([Ports::of_mesh(self.mesh_port)]).map(|ports| port_match(ports, "sport") + "accept"),
        );
        rules.extend(
            FAMILIES.map(|(ip, ..)| format!("update @asked_{ip} {{ {ip} daddr . udp dport . udp sport }}")),
        );
        rules
    }
}

/// Deletes a table, whether or not it exists.
pub(crate) fn deletion(table: &str) -> String {
    format!("add table inet {table}\ndelete table inet {table}\n")
}

fn allow_list(firewall: Option<&Firewall>) -> Vec<String> {
    let Some(firewall) = firewall else { return Vec::new() };
    let rules = firewall.allow.iter().map(|rule| {
        let from =
            rule.from.map(|from| format!("{} saddr {from} ", match_name(from.address))).unwrap_or_default();
        format!("{from}{}accept", port_match(rule.ports, "dport"))
    });
    rules.chain(["counter drop".into()]).collect()
}

/// Empty, or ends in a space. `side` is `sport` or `dport`.
fn port_match(ports: Ports, side: &str) -> String {
    let (protocol, first, last) = match ports {
        Ports::Tcp(first, last) => ("tcp", first, last),
        Ports::Udp(first, last) => ("udp", first, last),
        Ports::Any => return String::new(),
    };
    // Older versions of nft refuse a range of one port.
    if first == last {
        format!("{protocol} {side} {first} ")
    } else {
        format!("{protocol} {side} {first}-{last} ")
    }
}

const fn match_name(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}

/// Rounded down, so that nothing lasts longer than promised.
const fn seconds(now: Instant, end: Instant) -> u64 {
    end.since(now).as_ms() / 1_000
}
