//! The firewall rules and routes of forwarding.
//!
//! | packet | result |
//! |---|---|
//! | refused by the gate | goes to the forwarder (TPROXY), unless it belongs to a connection of the application: that is reset |
//! | SYN for a port on which nothing listens, or of the diverted percentage | goes to the forwarder |
//! | SYN from another server, except its agent's checks | goes to the forwarder, because the gate lets peers through |
//! | from the forwarder | may open connections only to the site's ports on this host |
//! | the application's reply to the forwarder | is routed to loopback, although it has the visitor's address |
//! | the application's reply on an open, direct connection | passes the gate; otherwise the visitor would wait in vain after a move |
//!
//! An [`OwnedTable`] repeats the rules, so that connections go on while a reload of the host's firewall has removed them.
//!
//! **Invariant.** A TPROXY rule matches only while the forwarder listens. Without it, visitors are served or
//! refused as if these rules did not exist. A move of the lease changes no rule.

use super::KernelError;
use super::gate_nft::prefix;
use super::owned_table::OwnedTable;
use super::reset_rule::MARK as REFUSED_MARK;
use crate::nfnetlink::{Family, Nfnetlink};
use crate::nft;
use crate::vip::rtnl::Rtnl;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;

/// The user and group of the forwarder, from a range that neither distributions nor systemd assign.
pub(crate) const FORWARDER_USER: u32 = 60_832;
/// On packets between visitor and forwarder. `FORWARDER_MARK` in `bpf/gate.bpf.c`.
pub(crate) const FORWARDER_MARK: u32 = 0x5ead_0c11;
/// On the forwarder's connections to the application, and on the replies. Also the number of their routing table.
const REPLY_MARK: u32 = 0x5ead_0c12;
/// On the forwarder's packets to the application, which must not be diverted again.
const DIAL_MARK: u32 = 0x5ead_0c13;
/// In the place of [`REPLY_MARK`], on replies that come from a container.
const CONTAINER_MARK: u32 = 0x5ead_0c14;
/// The segment size by which an agent's check is recognised. Unlike a port or a type of service, it survives NAT.
pub(crate) const CHECK_MSS: u32 = 1_132;

const SYN: &str = "tcp flags & (syn | ack) == syn";

/// What the rules depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rules {
    pub(crate) uplink: String,
    /// The forwarder's port, if it can take visitors.
    pub(crate) forwarder: Option<u16>,
    /// Each forwarded port, with the percentage of new connections that is diverted while the gate is open.
    pub(crate) ports: BTreeMap<u16, u8>,
    pub(crate) proxy_ports: BTreeSet<u16>,
    pub(crate) own: BTreeSet<IpAddr>,
    pub(crate) peers: BTreeSet<IpAddr>,
}

/// The rules of one agent.
#[derive(Debug)]
pub(crate) struct Divert {
    table: String,
    kernel: Option<Nfnetlink>,
    installed: Option<Rules>,
    spare: Option<OwnedTable>,
}

impl Divert {
    pub(crate) fn of(instance: &str) -> Self {
        Self {
            table: prefix(instance).replacen("gate", "forward", 1),
            kernel: Nfnetlink::open().ok(),
            installed: None,
            spare: None,
        }
    }

    /// Installs the rules and routes if they have changed, or if another program has removed them.
    pub(crate) fn ensure(&mut self, rules: Rules) -> Result<(), KernelError> {
        let families = [IpAddr::is_ipv4, IpAddr::is_ipv6].map(|is| rules.own.iter().copied().find(is));
        Rtnl::open()
            .and_then(|mut rtnl| {
                families
                    .into_iter()
                    .flatten()
                    .try_for_each(|like| rtnl.route_to_loopback(REPLY_MARK, CONTAINER_MARK, like))
            })
            .map_err(KernelError::Route)?;
        if self.installed.as_ref() != Some(&rules) || !self.exists() {
            nft::run(&format!("add table inet {}\n{}", self.table, ruleset(&self.table, &rules, 0)))
                .map_err(KernelError::Rules)?;
            if let Err(error) = self.repeat(rules.clone()) {
                tracing::debug!(%error, "the firewall rules of forwarding will not survive a flush");
            }
            self.installed = Some(rules);
        }
        Ok(())
    }

    /// Puts the rules into the spare table, whose chains run just after those of the first.
    fn repeat(&mut self, mut rules: Rules) -> std::io::Result<()> {
        // A second draw would divert more than the share.
        rules.ports.values_mut().filter(|percent| **percent < 100).for_each(|percent| *percent = 0);
        let mut spare = match self.spare.take() {
            Some(spare) => spare,
            None => OwnedTable::create(self.table.replacen("forward", "spare", 1))?,
        };
        spare.change(&ruleset(spare.name(), &rules, 1))?;
        self.spare = Some(spare);
        Ok(())
    }

    /// Removes the rules. The route stays, and matches nothing without them.
    pub(crate) fn remove(&mut self) {
        self.spare = None;
        if self.exists()
            && let Err(why) = nft::run(&format!("delete table inet {}\n", self.table))
        {
            tracing::warn!(%why, "cannot remove the firewall rules of forwarding");
        }
    }

    fn exists(&mut self) -> bool {
        let rules =
            self.kernel.as_mut().map(|kernel| kernel.hooked_rules(Family::Inet, &self.table, "arrive"));
        matches!(rules, Some(Ok(1..)))
    }
}

/// One transaction that rewrites the chains. Deleting the table would stop connection tracking for a moment.
/// `later` is added to their priorities.
fn ruleset(table: &str, rules: &Rules, later: i32) -> String {
    let ports = set(rules.ports.keys());
    let dialled = set(rules.ports.keys().chain(&rules.proxy_ports));
    let mut text = format!(
        "add set inet {table} diverted {{ type inet_service; flags dynamic,timeout; timeout 5s; }}\n"
    );
    let (mut keep, mut finish) = (Vec::new(), Vec::new());
    // The first table may have diverted it already.
    let mut arrive = vec![format!("iif != lo meta mark {FORWARDER_MARK:#x} accept")];
    // As in the table of the reset rule, which a reload of the firewall removes for a moment.
    arrive.push(format!("meta mark {REFUSED_MARK:#x} meta l4proto udp reject"));
    let reply =
        |mark: u32| format!("ct mark {REPLY_MARK:#x} ct direction reply meta mark set {mark:#x} accept");
    let mut tracked = vec![
        format!("iif lo {}", reply(REPLY_MARK)),
        reply(CONTAINER_MARK),
        // TPROXY cannot see a container's socket, and has taken its packet. The kernel would drop that silently.
        format!(
            "iif != lo meta mark {FORWARDER_MARK:#x} ct status dnat meta l4proto tcp reject with tcp reset"
        ),
    ];
    let mut leave = vec![
        "meta l4proto != tcp accept".into(),
        reply(REPLY_MARK),
        format!("ct mark {REPLY_MARK:#x} meta mark set {DIAL_MARK:#x} accept"),
    ];
    for (family, own) in by_family(&rules.own) {
        // By default, a closed connection would occupy the tracking table for two minutes.
        let _ = writeln!(
            text,
            "add ct timeout inet {table} short_{family} {{ protocol tcp; l3proto {family}; policy = {{ time_wait : 2, close : 2 }}; }}"
        );
        let short = format!("{SYN} {family} daddr {own} tcp dport {ports} ct timeout set \"short_{family}\"");
        tracked.push(format!("iif != lo {short}"));
        leave.push(format!("meta skuid {FORWARDER_USER} {short}"));
        arrive.push(format!("tcp dport {ports} {family} daddr {own} goto visitor"));
        finish.push(format!(
            "tcp sport {ports} tcp flags & syn == 0 meta mark 0 oifname \"{}\" {family} saddr {own} meta mark set {FORWARDER_MARK:#x}",
            rules.uplink
        ));
        // The first DNAT wins, so Docker leaves the connection alone.
        keep.push(format!("meta mark {FORWARDER_MARK:#x} dnat {family} to {family} daddr"));
    }
    leave.extend([
        format!("{SYN} meta skuid {FORWARDER_USER} fib daddr type local tcp dport {dialled} ct state new ct mark set {REPLY_MARK:#x} meta mark set {DIAL_MARK:#x} accept"),
        format!("{SYN} meta skuid {FORWARDER_USER} drop"),
        // The SYN proxy answers for the forwarder with segments that carry no data.
        format!("tcp sport @diverted tcp flags & (syn | ack) == syn | ack meta mark set {FORWARDER_MARK:#x}"),
        format!("tcp sport @diverted tcp flags == ack ip length {{ 40, 52 }} meta mark set {FORWARDER_MARK:#x}"),
        format!("tcp sport @diverted tcp flags == ack ip6 length {{ 20, 32 }} meta mark set {FORWARDER_MARK:#x}"),
    ]);
    for (chain, hook, body) in [
        ("divert", None, divert(rules)),
        ("visitor", None, visitor(rules)),
        // Before the reset rule.
        ("arrive", Some(("filter hook prerouting", -360)), arrive),
        ("tracked", Some(("filter hook prerouting", -140)), tracked),
        ("keep", Some(("nat hook prerouting", -120)), keep),
        ("leave", Some(("route hook output", -140)), leave),
        // After Docker has restored the public address.
        ("finish", Some(("filter hook postrouting", 110)), finish),
    ] {
        let hook = hook
            .map(|(hook, priority)| format!("{{ type {hook} priority {}; }}", priority + later))
            .unwrap_or_default();
        let _ = writeln!(text, "add chain inet {table} {chain} {hook}\nflush chain inet {table} {chain}");
        text.extend(body.iter().map(|rule| format!("add rule inet {table} {chain} {rule}\n")));
    }
    text
}

/// Gives a packet to the forwarder, or returns.
fn divert(rules: &Rules) -> Vec<String> {
    let take = format!("meta mark set {FORWARDER_MARK:#x} accept");
    let mut body = vec![
        format!("socket mark {FORWARDER_MARK:#x} {take}"),
        // TPROXY would also accept the connections of an application that has transparent sockets.
        format!(
            "tcp flags & syn == 0 socket transparent 1 socket wildcard 0 socket mark != {FORWARDER_MARK:#x} return"
        ),
    ];
    if let Some(port) = rules.forwarder {
        body.extend(
            ["ip to 127.0.0.1", "ip6 to [::1]"]
                .map(|to| format!("meta l4proto tcp tproxy {to}:{port} {take}")),
        );
    }
    body
}

/// Decides about a packet for a forwarded port.
fn visitor(rules: &Rules) -> Vec<String> {
    // The SYN proxy dials over loopback, past the gate. It follows what happened to recent SYNs.
    let remember = "update @diverted { tcp dport }";
    let mut body = vec![
        format!("meta mark {REFUSED_MARK:#x} {SYN} {remember}"),
        format!("meta mark {REFUSED_MARK:#x} jump divert"),
        // Replies pass the gate, so this must not depend on the table of the reset rule.
        format!("meta mark {REFUSED_MARK:#x} meta l4proto tcp reject with tcp reset"),
        format!("iif lo meta mark != {DIAL_MARK:#x} fib saddr type != local tcp dport @diverted goto divert"),
        "tcp flags & (syn | ack) != syn accept".into(),
        format!("iifname != \"{}\" accept", rules.uplink),
    ];
    for (family, peers) in by_family(&rules.peers) {
        body.push(format!("{family} saddr {peers} tcp option maxseg size {CHECK_MSS} accept"));
        body.push(format!("{family} saddr {peers} goto divert"));
    }
    for (port, percent) in &rules.ports {
        match percent {
            0 => {}
            1..100 => body.push(format!("tcp dport {port} numgen random mod 100 < {percent} goto divert")),
            100.. => body.extend([
                format!("tcp dport {port} {remember} jump divert"),
                format!("tcp dport {port} reject with tcp reset"),
            ]),
        }
    }
    body.extend(["socket transparent { 0, 1 } accept".into(), "goto divert".into()]);
    body
}

/// nft's word for each family that has addresses, with their set.
fn by_family(addresses: &BTreeSet<IpAddr>) -> impl Iterator<Item = (&'static str, String)> {
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = addresses.iter().partition(|address| address.is_ipv4());
    [("ip", v4), ("ip6", v6)]
        .into_iter()
        .filter(|(_, all)| !all.is_empty())
        .map(|(word, all)| (word, set(all.iter())))
}

fn set(items: impl Iterator<Item = impl ToString>) -> String {
    format!("{{ {} }}", items.map(|item| item.to_string()).collect::<Vec<_>>().join(", "))
}
