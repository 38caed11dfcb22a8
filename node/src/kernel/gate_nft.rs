//! The gate without BPF: nft sets on the uplink's netdev hooks, whose elements time out in the kernel.
//!
//! An address is dropped when it is in `gated` and not in `live`; a renewal replaces its `live` element
//! with a new timeout in one transaction. A helper thread runs the `nft` program, so that a renewal never
//! waits.
//!
//! **Invariant.** An address is never open for longer than its lease plus [`FallbackLevel::slack_ms`]. Timeouts are
//! relative, so each is computed just before nft runs, and replaced at once if nft took longer than the
//! slack. The one exception is a freeze of both the helper and nft in between.

use super::gate_config::{ADDRESSES_MAX, FallbackLevel, GateConfig, GateError};
use super::{KernelError, nft};
use crate::base::clock::now;
use crate::nft::{list, run};
use crate::vip::rtnl::Link;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    net::IpAddr,
    sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    thread,
    time::Duration,
};
use stead_proto::time::{Instant, Span};

/// Renewals that may wait for the helper; it only ever works on the latest one per address.
const QUEUE_MAX: usize = 256;
/// The deadline for synchronous operations.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// Before all other chains.
const PRIORITY: i32 = -500;
/// Per rule: the sets it looks into, what it applies to, the field that is looked up.
type Field = (&'static str, &'static str, &'static str);
const EGRESS: [Field; 4] = [
    ("4", "meta protocol arp", "arp saddr ip"),
    ("4", "meta protocol ip", "ip saddr"),
    ("6", "meta protocol ip6", "@nh,64,128"),
    ("6", "icmpv6 type nd-neighbor-advert", "@th,64,128"),
];
const INGRESS: [Field; 4] = [
    ("4", "arp operation request", "arp daddr ip"),
    ("4", "meta protocol ip", "ip daddr"),
    ("6", "meta protocol ip6", "@nh,192,128"),
    ("6", "icmpv6 type nd-neighbor-solicit", "@th,64,128"),
];

#[derive(Debug)]
pub(super) struct NftGate {
    table: String,
    watched: BTreeSet<IpAddr>,
    helper: SyncSender<Request>,
}

enum Request {
    Open(IpAddr, Instant),
    /// Runs a script in queue order, and discards pending renewals of `address`.
    Run {
        address: IpAddr,
        script: String,
        answer: SyncSender<Result<(), nft::Error>>,
    },
}

impl NftGate {
    pub(super) fn open(config: &GateConfig, uplink: &Link) -> Result<Self, KernelError> {
        let table = table(&config.instance, config.uplink_ifindex);
        let gated: String = config.addresses.iter().map(|address| add_gated(&table, *address)).collect();
        // Keep an earlier run's sets and live elements; rewrite only the rules.
        let script = format!("{}{gated}", ruleset(&table, &uplink.name));
        if run(&script).is_err() {
            // An earlier table that cannot be updated (a renamed uplink): replace it, in one transaction.
            run(&format!("add table {table}\ndelete table {table}\n{script}"))?;
        }
        let (helper, requests) = sync_channel(QUEUE_MAX);
        let helper_table = table.clone();
        thread::Builder::new()
            .name("stead-nft-gate".into())
            .spawn(move || run_helper(&helper_table, &requests))
            .map_err(KernelError::Thread)?;
        Ok(Self { table, watched: config.addresses.iter().copied().collect(), helper })
    }

    pub(super) fn watch(&mut self, address: IpAddr) -> Result<(), GateError> {
        if self.watched.contains(&address) {
            return Ok(());
        }
        if self.watched.len() >= ADDRESSES_MAX {
            return Err(GateError::Full);
        }
        self.run_in_order(address, add_gated(&self.table, address))?;
        self.watched.insert(address);
        Ok(())
    }

    pub(super) fn set(&mut self, address: IpAddr, until: Instant) -> Result<(), GateError> {
        if !self.watched.contains(&address) {
            return Err(GateError::NotWatched(address));
        }
        self.request(Request::Open(address, until))
    }

    pub(super) fn close(&mut self, address: IpAddr) -> Result<(), GateError> {
        if !self.watched.contains(&address) {
            return Err(GateError::NotWatched(address));
        }
        self.run_in_order(address, close_script(&self.table, address))
    }

    pub(super) fn forget(&mut self, address: IpAddr) -> Result<(), GateError> {
        if !self.watched.contains(&address) {
            return Ok(());
        }
        let (table, set, element) = (&self.table, family(address), element(address));
        let close = close_script(table, address);
        self.run_in_order(address, format!("{close}delete element {table} gated{set} {{ {element} }}\n"))?;
        self.watched.remove(&address);
        Ok(())
    }

    pub(super) fn watched(&self) -> Vec<(IpAddr, Option<Instant>)> {
        self.watched.iter().map(|address| (*address, None)).collect()
    }

    /// Removes the table of one uplink, if it exists.
    pub(super) fn remove(instance: &str, ifindex: u32) {
        let table = table(instance, ifindex);
        if let Err(why) = run(&format!("delete table {table}\n")) {
            tracing::debug!(%why, "no nft gate to remove");
        }
    }

    /// Removes the tables of all uplinks.
    pub(super) fn remove_all(instance: &str) -> Result<(), KernelError> {
        let Ok(tables) = list(&["list", "tables", "netdev"]) else { return Ok(()) };
        let ours = format!("{}_", prefix(instance));
        let named = |line: &str| line.trim().strip_prefix("table netdev ").map(str::to_owned);
        for name in tables.lines().filter_map(named).filter(|name| name.starts_with(&ours)) {
            run(&format!("delete table netdev {name}\n"))?;
        }
        Ok(())
    }

    fn run_in_order(&self, address: IpAddr, script: String) -> Result<(), GateError> {
        let (answer, answers) = sync_channel(1);
        self.request(Request::Run { address, script, answer })?;
        match answers.recv_timeout(ANSWER_WAIT) {
            Ok(result) => result.map_err(GateError::Nft),
            Err(_) => Err(GateError::Busy),
        }
    }

    fn request(&self, request: Request) -> Result<(), GateError> {
        self.helper.try_send(request).map_err(|error| match error {
            TrySendError::Full(_) => GateError::Busy,
            TrySendError::Disconnected(_) => {
                GateError::Nft(nft::Error::Refused("the helper thread is gone".into()))
            }
        })
    }
}

/// The helper thread: drains the queue and applies the latest expiry of each address.
fn run_helper(table: &str, requests: &Receiver<Request>) {
    while let Ok(first) = requests.recv() {
        let mut opens = BTreeMap::new();
        let mut next = Some(first);
        while let Some(request) = next {
            match request {
                Request::Open(address, until) => {
                    opens.insert(address, until);
                }
                Request::Run { address, script, answer } => {
                    opens.remove(&address);
                    // Run the script even if the caller has timed out.
                    let _ = answer.send(run(&script));
                }
            }
            next = requests.try_recv().ok();
        }
        for (address, until) in opens {
            if let Err(why) = open_until(table, address, until) {
                tracing::warn!(%address, %why, "cannot extend the lease in nft: the address will be blocked at its previous expiry");
            }
        }
    }
}

/// Replaces the live element, again if nft was so slow that the address would stay open too long.
fn open_until(table: &str, address: IpAddr, until: Instant) -> Result<(), nft::Error> {
    let slack = Span::from_ms(FallbackLevel::Nft.slack_ms());
    for _ in 0..3 {
        let start = now();
        let left = until.since(start);
        run(&open_script(table, address, left))?;
        if now().since(start) <= slack || left.as_ms() == 0 {
            return Ok(());
        }
    }
    // nft is too slow to bound the timeout, so fail closed.
    run(&close_script(table, address))
}

fn open_script(table: &str, address: IpAddr, left: Span) -> String {
    let (close, set, element) = (close_script(table, address), family(address), element(address));
    let ms = left.as_ms();
    // A timeout of zero would mean for ever.
    if ms == 0 {
        close
    } else {
        format!("{close}add element {table} live{set} {{ {element} timeout {ms}ms }}\n")
    }
}

/// Deletes the live element whether it exists or not: adding an existing one changes nothing.
fn close_script(table: &str, address: IpAddr) -> String {
    let (set, element) = (family(address), element(address));
    let live = format!("element {table} live{set} {{ {element}");
    format!("add {live} timeout 1s }}\ndelete {live} }}\n")
}

fn add_gated(table: &str, address: IpAddr) -> String {
    format!("add element {table} gated{} {{ {} }}\n", family(address), element(address))
}

/// The same rules as `bpf/gate.bpf.c`, except that VLAN tags are not parsed and a gratuitous ARP request is
/// dropped like any other request (we also announce with replies).
///
/// IPv6 addresses are compared as raw bits of the network header (`nh`): a set has one type, and nft before
/// 1.0.8 can match a neighbour message's target only as raw bits (`th`).
fn ruleset(table: &str, uplink: &str) -> String {
    let mut text = format!("add table {table}\n");
    for (set, kind) in [("4", "type ipv4_addr"), ("6", "typeof @nh,64,128")] {
        let _ = writeln!(text, "add set {table} gated{set} {{ {kind}; }}");
        let _ = writeln!(text, "add set {table} live{set} {{ {kind}; flags timeout; }}");
    }
    for (hook, fields) in [("egress", EGRESS), ("ingress", INGRESS)] {
        let place = format!("hook {hook} device \"{uplink}\" priority {PRIORITY}");
        let _ = writeln!(text, "add chain {table} {hook} {{ type filter {place}; policy accept; }}");
        let _ = writeln!(text, "flush chain {table} {hook}");
        for (set, guard, field) in fields {
            let _ = writeln!(
                text,
                "add rule {table} {hook} {guard} {field} @gated{set} {field} != @live{set} drop"
            );
        }
    }
    text
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "4" } else { "6" }
}

/// An address as an element of its set.
fn element(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("{:#034x}", u128::from(address)),
    }
}

fn table(instance: &str, ifindex: u32) -> String {
    format!("netdev {}_{ifindex}", prefix(instance))
}

pub(super) fn prefix(instance: &str) -> String {
    format!("stead_gate_{}", instance.replace('-', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_without_a_millisecond_left_is_closed_not_opened_for_ever() {
        let script = open_script("netdev t", "192.0.2.1".parse().unwrap(), Span::from_ns(999_999));
        assert!(script.ends_with("delete element netdev t live4 { 192.0.2.1 }\n"), "{script}");
    }

    #[test]
    fn each_rule_tests_the_same_field_against_both_sets() {
        let rules = ruleset("netdev t", "eth0");
        assert!(rules.contains("arp saddr ip @gated4 arp saddr ip != @live4 drop"), "{rules}");
        assert!(
            rules.contains("nd-neighbor-solicit @th,64,128 @gated6 @th,64,128 != @live6 drop"),
            "{rules}"
        );
    }

    #[test]
    fn an_ipv6_element_is_written_as_all_its_bits() {
        let element = element("fd77::100".parse().unwrap());
        assert_eq!(element, "0xfd770000000000000000000000000100");
    }
}
