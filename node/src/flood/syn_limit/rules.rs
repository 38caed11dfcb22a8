//! The SYN limit's nft ruleset: a pure function of fallback level, uplink and policy.
//!
//! **Invariant.** Each script is one atomic transaction that adds missing objects and rewrites the chains.
//! Named counters and the dead-man timer survive it.
//!
//! Only SYNs without ACK are limited, so the site's replies pass. The netdev hook also matches frames whose
//! kernel protocol differs from their header, and in-frame VLAN tags (IPv4 without options): AF_PACKET lets a
//! sender choose both. Not matched: fragments that split the TCP header, and double tags.

use crate::nfnetlink::Family;
use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use stead_proto::guard::{GuardPolicy, Prefix, Rate};

/// The fallback level: the hook that enforces the limit, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FallbackLevel {
    /// The netdev egress hook (Linux 5.16): each path but AF_XDP.
    NetdevEgress,
    /// The inet output hook: AF_PACKET and forwarded traffic escape it.
    InetOutput,
    /// No limit at all.
    None,
}

impl fmt::Display for FallbackLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NetdevEgress => "nft netdev egress",
            Self::InetOutput => "nft inet output",
            Self::None => "none",
        })
    }
}

impl FallbackLevel {
    /// What this level fails to limit.
    #[must_use]
    pub const fn cost(self) -> &'static str {
        match self {
            Self::NetdevEgress => "AF_XDP escapes the limit",
            Self::InetOutput => "packet sockets and forwarded traffic escape the limit; Linux 5.16 sees them",
            Self::None => "nothing limits what this host sends",
        }
    }

    /// The family of our table.
    pub(super) const fn family(self) -> Family {
        match self {
            Self::NetdevEgress => Family::Netdev,
            Self::InetOutput | Self::None => Family::Inet,
        }
    }
}

/// Our table on one uplink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) level: FallbackLevel,
    pub(super) name: String,
}

impl Table {
    pub(super) fn of(level: FallbackLevel, ifindex: u32) -> Self {
        Self { level, name: format!("{PREFIX}{ifindex}") }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = match self.level.family() {
            Family::Netdev => "netdev",
            Family::Inet => "inet",
        };
        write!(f, "{family} {}", self.name)
    }
}

const PREFIX: &str = "stead_guard_";

/// Our tables in `nft list tables` whose interfaces no longer exist.
pub(super) fn orphans(listed: &str, existing: &BTreeSet<u32>) -> Vec<Table> {
    let table = |line: &str| {
        let (family, name) = line.trim().strip_prefix("table ")?.split_once(' ')?;
        let level = match family {
            "netdev" => FallbackLevel::NetdevEgress,
            "inet" => FallbackLevel::InetOutput,
            _ => return None,
        };
        let ifindex = name.strip_prefix(PREFIX)?.parse().ok()?;
        let ours = Table::of(level, ifindex);
        (ours.name == name && !existing.contains(&ifindex)).then_some(ours)
    };
    listed.lines().filter_map(table).collect()
}

/// The named counters, in the order of [`super::limiter::Counters`].
pub(super) const COUNTERS: [&str; 5] = ["licensed", "allowed", "limited", "dropped", "refused"];
const SYN: &str = "tcp flags & (syn | ack) == syn";
/// Where AF_PACKET hides a SYN: another kernel protocol, or a tag in the frame. Bits from the frame's start.
const HIDDEN: [&str; 2] = [
    "meta protocol != { ip, ip6, arp } @ll,96,16 0x0800 @ll,184,8 6 @ll,376,8 & 0x12 == 0x02",
    "@ll,96,16 0x8100 @ll,128,16 0x0800 @ll,216,8 6 @ll,408,8 & 0x12 == 0x02",
];
const PRIORITY: i32 = -400;
const MESH_PORT: u16 = 7832;

/// Everything: table, sets, counters, chains.
pub(super) fn ruleset(table: &Table, uplink: &str, policy: &GuardPolicy) -> String {
    let level = table.level;
    let mut text = format!("add table {table}\n");
    for set in ["licence", "throttle", "quarantine"] {
        let _ = writeln!(text, "add set {table} {set} {{ type iface_index; flags timeout; }}");
    }
    for (set, kind) in [("friends4", "ipv4_addr"), ("friends6", "ipv6_addr")] {
        let _ = writeln!(text, "add set {table} {set} {{ type {kind}; flags interval; auto-merge; }}");
    }
    text += &friends(table, &policy.friends);
    for counter in COUNTERS {
        let _ = writeln!(text, "add counter {table} {counter}");
    }
    let (hook, only) = match level {
        FallbackLevel::NetdevEgress => (format!("hook egress device \"{uplink}\""), String::new()),
        FallbackLevel::InetOutput | FallbackLevel::None => {
            ("hook output".into(), format!("oifname \"{uplink}\" "))
        }
    };
    for chain in ["limited", "contained", "syn"] {
        let _ = writeln!(text, "add chain {table} {chain}\nflush chain {table} {chain}");
    }
    let _ = writeln!(
        text,
        "add chain {table} guard {{ type filter {hook} priority {PRIORITY}; policy accept; }}\nflush chain {table} guard"
    );
    let mut rule = |chain: &str, body: &str| {
        let _ = writeln!(text, "add rule {table} {chain} {body}");
    };
    rule("guard", &format!("{only}{SYN} goto syn"));
    if level == FallbackLevel::NetdevEgress {
        for hidden in HIDDEN {
            rule("guard", &format!("{hidden} goto syn"));
        }
    }
    rule("guard", &format!("{only}meta oif @quarantine meta l4proto udp goto contained"));
    rule("syn", "meta oif @quarantine goto contained");
    for entry in &policy.allowed {
        let family = if entry.to.address.is_ipv4() { "ip" } else { "ip6" };
        let port = entry.port.map_or(String::new(), |port| format!("tcp dport {port} "));
        let to = prefix(entry.to);
        let within = rate(entry.rate);
        rule("syn", &format!("{family} daddr {to} {port}limit rate {within} counter name allowed accept"));
    }
    rule("syn", "meta oif @throttle goto limited");
    rule("syn", "meta oif != @licence goto limited");
    if let Some(ceiling) = policy.ceiling {
        rule("syn", &format!("limit rate over {} counter name dropped drop", rate(ceiling)));
    }
    rule("syn", "counter name licensed accept");
    rule("limited", &format!("limit rate {} counter name limited accept", rate(policy.limit)));
    rule("limited", "counter name dropped drop");
    rule("contained", &format!("udp dport {MESH_PORT} accept"));
    rule("contained", &format!("udp sport {MESH_PORT} accept"));
    rule("contained", "ip daddr @friends4 accept");
    rule("contained", "ip6 daddr @friends6 accept");
    // The site's UDP replies (HTTP/3) come from a privileged port.
    rule("contained", "udp sport < 1024 accept");
    rule("contained", "counter name refused drop");
    text
}

/// Deletes the table whether it exists or not: adding an existing one changes nothing.
pub(super) fn removal(table: &Table) -> String {
    format!("add table {table}\ndelete table {table}\n")
}

/// Replaces what a quarantined host may reach.
pub(super) fn friends(table: &Table, friends: &[Prefix]) -> String {
    let mut text = format!("flush set {table} friends4\nflush set {table} friends6\n");
    for friend in friends {
        let family = if friend.address.is_ipv4() { 4 } else { 6 };
        let _ = writeln!(text, "add element {table} friends{family} {{ {} }}", prefix(*friend));
    }
    text
}

fn rate(rate: Rate) -> String {
    format!("{}/second burst {} packets", rate.per_second, rate.burst)
}

fn prefix(prefix: Prefix) -> String {
    format!("{}/{}", prefix.address, prefix.bits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::guard::Allowed;

    #[test]
    fn an_orphan_is_a_table_of_ours_without_an_interface() {
        let listed = "table netdev stead_guard_2\ntable inet stead_guard_3\ntable netdev stead_guard_4\n\
                      table ip stead_guard_5\ntable netdev stead_guard_06\ntable netdev stead_guard_mine\n\
                      table netdev stead_sensor_7\ntable inet filter\n";
        let found: Vec<String> = orphans(listed, &[2].into()).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["inet stead_guard_3", "netdev stead_guard_4"]);
    }

    #[test]
    fn the_ruleset_is_what_was_reviewed() {
        let to = Prefix { address: "192.0.2.0".parse().unwrap(), bits: 24 };
        let friend = Prefix::host("2001:db8::7".parse().unwrap());
        let policy = GuardPolicy {
            allowed: vec![Allowed { to, port: Some(443), rate: Rate { per_second: 50, burst: 100 } }],
            friends: vec![friend],
            ..GuardPolicy::default()
        };
        let written = [FallbackLevel::NetdevEgress, FallbackLevel::InetOutput]
            .map(|level| ruleset(&Table::of(level, 2), "eth0", &policy))
            .join("\n");
        insta::assert_snapshot!(written);
    }
}
