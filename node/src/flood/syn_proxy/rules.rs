//! The SYN proxy's nft ruleset: a pure function of the protected ports and the existing connections.
//!
//! | packet to a protected port | chain | result |
//! |---|---|---|
//! | SYN of a new connection | `syn`, *after* all filters | the proxy consumes it and answers with a cookie |
//! | ACK of no known connection | `ack`, *before* all filters | valid cookie: the proxy dials the listener; else dropped |
//! | known to conntrack | – | passes |
//! | of an older connection (`bypass`) | – | passes |
//!
//! The host's firewall sees the SYN first, so a blocked client gets no cookie. A client with a cookie has
//! passed the firewall, so `ct state invalid drop` and "new but not SYN" rules need not see its ACK.
//!
//! Contrary to the usual advice for routers, SYNs are *not* marked `notrack`: a firewall based on `ct state
//! new accept` would drop them. A packet that the proxy consumes is never confirmed, so it uses no conntrack
//! entry anyway. `nf_conntrack_tcp_loose` also stays unchanged: an unknown ACK goes to the proxy whether it
//! is `new` or `invalid`.
//!
//! After a valid cookie, the proxy dials the listener over loopback, from the visitor's address. That needs
//! two workarounds:
//! - `dialled`: the proxy's ACK already has the listener's timestamp, which is then translated again. Since
//!   Linux 6.15 listeners reject that (`TcpExt:TSEcrRejected`), and handshakes stall for seconds: 1 in 250,
//!   or most of them if the queue is full. An untracked ACK is not translated.
//! - `tracked`: conntrack then sees no ACK until the first data, and would forget an idle visitor after a
//!   minute. A custom timeout extends that to `QUIET_S` seconds.
//!
//! The proxy advertises a zero window until the listener answers. If the visitor's ACK or the dial is lost,
//! the visitor can only send window probes, which on Linux have a sequence number that is one too low. A
//! probe is recognised by a repeated flow (`again`) or by the dial's conntrack entry, and `probe` corrects
//! its number. One kernel limitation remains: if the ACK was lost and the visitor's MSS is not the largest
//! that a cookie encodes (1460; 8940 for IPv6), the first probe matches the cookie of the next larger MSS,
//! and the connection hangs, one byte short.
//!
//! **Published ports.** Docker translates a packet's destination and forwards it, so `published_syn` and
//! `published_ack` do the same at the forward hook, where `DOCKER-USER` is the firewall. They first restore the
//! public destination. The proxy then dials that, and Docker's rule for local clients translates the dial. These
//! visitors are offered no timestamps, and so no window scaling: the container's shift is unknown, and its
//! connections, which `sock_diag` does not list, must not depend on this table.
//!
//! SYNs and answers are counted per address family, because the kernel's proxy silently drops IPv6 SYNs whose
//! checksum the NIC did not verify (it checks them as IPv4).
//!
//! **Invariant.** Each script is one transaction and touches only `TABLE`. The chain `proxy` stays, even if
//! unreachable, while any proxied connection lives: deleting it removes the kernel hooks that translate
//! sequence numbers and timestamps.

use crate::sock_diag::Flow;
use std::{
    collections::BTreeSet,
    fmt::Write as _,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

pub(super) const TABLE: &str = "inet stead_shield";
/// The limit on open connections when the proxy starts: about 10 MB of kernel memory.
pub const BYPASS_MAX: usize = 1 << 16;
/// Room for the entries that the kernel adds for handshakes in progress.
const BYPASS_SPARE: usize = 1 << 12;
/// How long a handshake in progress may take after the proxy starts or stops.
pub(super) const GRACE: Duration = Duration::from_secs(4);
/// The range of timestamps, around its start, that the proxy can issue during the grace period.
const CLOCK_BEFORE_MS: u32 = 1_000;
const CLOCK_AFTER_MS: u32 = 20_000;
/// Conntrack forgets a new proxied connection that stays idle for this long.
const QUIET_S: u32 = 300;
/// Lifetime and size of the set of flows whose ACK created no connection.
const AGAIN_S: u32 = 15;
const AGAIN_MAX: usize = 1 << 16;
/// How far the increment of a probe's sequence number can carry. One in 2^16 carries further and waits for
/// the next probe.
const CARRY_BITS: u32 = 16;
/// Before conntrack (-200) and raw (-300).
const DIALLED_PRIORITY: i32 = -310;
/// Before mangle (-150) and all filters, after conntrack.
const ACK_PRIORITY: i32 = -180;
/// After filters (0), firewalld (10), security (50) and NAT (100); before conntrack's end.
const SYN_PRIORITY: i32 = 200;
/// The base chains that give packets to the proxy: name, hook and priority.
const ARRIVING: [(&str, &str, i32); 4] = [
    ("ack", "input", ACK_PRIORITY),
    ("syn", "input", SYN_PRIORITY),
    ("published_ack", "forward", ACK_PRIORITY),
    ("published_syn", "forward", SYN_PRIORITY),
];

/// SYNs that came to the proxy, and SYN-ACKs that left it or a listener behind it.
pub(super) const COUNTERS: [&str; 4] = ["asked4", "asked6", "answered4", "answered6"];
const FLAGS: &str = "tcp flags & (fin | syn | rst | ack)";

/// The TCP options that the proxy offers on behalf of the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offer {
    /// Largest segment that we take, in bytes.
    pub mss: u16,
    /// Shift of our window: it must be what the listener itself will choose. `None`: no scaling.
    pub wscale: Option<u8>,
    /// Whether timestamps are answered; without them a cookie cannot carry scaling and SACK.
    pub timestamps: bool,
    /// Whether selective acknowledgements are permitted.
    pub sack: bool,
}

/// A protected address and port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guarded {
    pub to: SocketAddr,
    pub offer: Offer,
}

/// Replaces the table with a proxy for `guarded` that exempts the connections in `bypass`.
///
/// `clock_ms` is `CLOCK_MONOTONIC` modulo 2³², the clock of the proxy's timestamps. The kernel's own
/// timestamps have a random offset, which shows which of the two issued a cookie. With `tcp_timestamps=2`
/// there is no offset, and the proxy reads both correctly.
#[must_use]
pub fn raised(guarded: &[Guarded], bypass: &BTreeSet<Flow>, clock_ms: u32) -> String {
    let mut text = removal();
    let _ = writeln!(text, "add table {TABLE}");
    for (family, kind) in [("4", "ipv4_addr"), ("6", "ipv6_addr")] {
        let _ = writeln!(text, "add set {TABLE} guarded{family} {{ type {kind} . inet_service; }}");
        let _ = writeln!(
            text,
            "add set {TABLE} bypass{family} {{ type {kind} . inet_service . {kind} . inet_service; flags dynamic; \
             size {}; }}",
            BYPASS_MAX + BYPASS_SPARE
        );
        let _ = writeln!(
            text,
            "add set {TABLE} again{family} {{ type {kind} . inet_service . {kind} . inet_service; flags dynamic,timeout; \
             timeout {AGAIN_S}s; size {AGAIN_MAX}; }}"
        );
    }
    for counter in COUNTERS {
        let _ = writeln!(text, "add counter {TABLE} {counter}");
    }
    let _ = writeln!(text, "add set {TABLE} grace {{ type inet_service; flags timeout; }}");
    for chain in ["proxy", "plain_proxy", "probe", "answer", "published_answer"] {
        let _ = writeln!(text, "add chain {TABLE} {chain}");
    }
    for (family, protocol) in [("4", "ip"), ("6", "ip6")] {
        let _ = writeln!(
            text,
            "add ct timeout {TABLE} quiet{family} {{ protocol tcp; l3proto {protocol}; policy = {{ syn_recv : {QUIET_S} }}; }}"
        );
    }
    text += &empty_chains(&ARRIVING);
    text += &empty_chains(&[("dialled", "output", DIALLED_PRIORITY), ("tracked", "output", SYN_PRIORITY)]);
    for address in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
        let of_family = guarded.iter().map(|guarded| guarded.to).filter(|to| address(&to.ip()));
        let elements: Vec<_> = of_family.clone().map(place).collect();
        let Some(first) = of_family.clone().next() else { continue };
        let set = family(first.ip());
        let _ = writeln!(text, "add element {TABLE} guarded{set} {{ {} }}", elements.join(", "));
    }
    text += &grace(guarded.iter().map(|guarded| guarded.to.port()));
    text += &add_bypass(bypass);
    for Guarded { to, offer } in guarded {
        let to = format!("{} daddr {} tcp dport {}", word(to.ip()), to.ip(), to.port());
        let plain = Offer { wscale: None, timestamps: false, sack: false, ..*offer };
        text += &rules("proxy", &[format!("{to} {}", synproxy(*offer))]);
        text += &rules("plain_proxy", &[format!("{to} {}", synproxy(plain))]);
    }
    let ours = clock(clock_ms);
    let mut ack = only_unknown_acks();
    for (word, set) in [("ip", "4"), ("ip6", "6")] {
        let flow = flow_words(word);
        ack.push(format!(
            "{word} daddr . tcp dport @guarded{set} tcp dport @grace tcp option timestamp tsecr != {ours} add @bypass{set} {{ {flow} }} \
             return"
        ));
    }
    ack.push("jump answer".into());
    let syn = [
        "iif lo return".into(),
        format!("{FLAGS} != syn return"),
        "ct state != new return".into(),
        bypassed("ip", "4"),
        bypassed("ip6", "6"),
        "ip daddr . tcp dport @guarded4 counter name asked4".into(),
        "ip6 daddr . tcp dport @guarded6 counter name asked6".into(),
        "jump proxy".into(),
    ];
    text += &rules("ack", &ack);
    text += &rules("answer", &answer());
    text += &rules("probe", &probe());
    text += &rules("syn", &syn);
    // A packet with the public destination must not reach the container.
    text += &rules("published_answer", &["jump answer".into(), "drop".into()]);
    text += &rules("published_ack", &published_acks(""));
    for (word, set) in [("ip", "4"), ("ip6", "6")] {
        let published = published(word, set);
        text += &rules(
            "published_syn",
            &[format!("{FLAGS} == syn {published} counter name asked{set} goto plain_proxy")],
        );
        // Loopback packets with a remote source come from the proxy; the others come from local clients.
        let to = format!("{word} daddr . tcp dport @guarded{set} fib saddr type != local");
        // An ACK for a container has no timestamp, and must be tracked to be translated.
        let dialled = format!("oif lo {FLAGS} == ack tcp option timestamp exists {to} notrack");
        let tracked = format!("oif lo {FLAGS} == syn ct state new {to} ct timeout set \"quiet{set}\"");
        // Conntrack knows only the SYN-ACKs of the proxy and of listeners that it dialled.
        let from = format!("{word} saddr . tcp sport @guarded{set}");
        let answered = format!("{FLAGS} == syn | ack ct state established {from} counter name answered{set}");
        text += &rules("dialled", &[dialled]);
        text += &rules("tracked", &[tracked, answered]);
    }
    text
}

/// Sends SYNs to the listeners again. For `GRACE` the proxy still completes its handshakes. After that
/// nothing is dropped, and the table waits for [`removal`].
#[must_use]
pub fn lowered(ports: &BTreeSet<u16>) -> String {
    let mut ack = only_unknown_acks();
    ack.push("tcp dport @grace jump answer".into());
    [
        empty_chains(&ARRIVING),
        // The table of release 0.7.0 lacks this chain.
        format!("add chain {TABLE} published_answer\nflush set {TABLE} grace\n"),
        grace(ports.iter().copied()),
        rules("ack", &ack),
        rules("published_ack", &published_acks("ct original proto-dst @grace ")),
    ]
    .concat()
}

/// Adds connections to the bypass.
#[must_use]
pub fn add_bypass(flows: &BTreeSet<Flow>) -> String {
    let mut text = String::new();
    for address in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
        let elements: Vec<_> = flows
            .iter()
            .filter(|flow| address(&flow.local.ip()))
            .map(|flow| format!("{} . {}", place(flow.remote), place(flow.local)))
            .collect();
        if let Some(flow) = flows.iter().find(|flow| address(&flow.local.ip())) {
            let set = family(flow.local.ip());
            let _ = writeln!(text, "add element {TABLE} bypass{set} {{ {} }}", elements.join(", "));
        }
    }
    text
}

/// Deletes the table whether it exists or not: adding an existing one changes nothing.
#[must_use]
pub fn removal() -> String {
    format!("add table {TABLE}\ndelete table {TABLE}\n")
}

/// Creates each base chain if necessary, and removes its rules.
fn empty_chains(chains: &[(&str, &str, i32)]) -> String {
    let empty = |(chain, hook, priority): &(&str, &str, i32)| {
        let place = format!("type filter hook {hook} priority {priority}; policy accept;");
        format!("add chain {TABLE} {chain} {{ {place} }}\nflush chain {TABLE} {chain}\n")
    };
    chains.iter().map(empty).collect()
}

/// Matches a packet of no known connection that was translated away from a protected port, and undoes that.
fn published(word: &str, set: &str) -> String {
    let (address, port) = (format!("ct original {word} daddr"), "ct original proto-dst");
    format!(
        "ct state new ct status dnat {address} . {port} @guarded{set} {word} daddr set {address} tcp dport set {port}"
    )
}

/// Gives the unknown ACKs for published ports to the proxy, if they meet `condition`.
fn published_acks(condition: &str) -> [String; 2] {
    [("ip", "4"), ("ip6", "6")].map(|(word, set)| {
        format!(
            "tcp flags & (syn | rst | ack) == ack {condition}{} goto published_answer",
            published(word, set)
        )
    })
}

/// Rules that skip everything except ACKs of unknown connections.
fn only_unknown_acks() -> Vec<String> {
    vec![
        "iif lo return".into(),
        "tcp flags & (syn | rst | ack) != ack return".into(),
        "ct state established,related,untracked return".into(),
        bypassed("ip", "4"),
        bypassed("ip6", "6"),
    ]
}

/// Classifies an unknown ACK: the end of a handshake, or a window probe after that ACK was lost.
fn answer() -> Vec<String> {
    let mut rules = vec!["ct state new ct status confirmed goto probe".into()];
    // Lengths of an empty segment without and with timestamps. Other systems than Linux probe with one byte
    // and the correct number.
    for (word, set, lengths) in [("ip", "4", "40, 52"), ("ip6", "6", "20, 32")] {
        let flow = flow_words(word);
        rules.push(format!("{word} length {{ {lengths} }} {flow} @again{set} goto probe"));
        rules.push(format!("{word} daddr . tcp dport @guarded{set} add @again{set} {{ {flow} }}"));
    }
    rules.push("goto proxy".into());
    rules
}

/// Adds one to a sequence number, which nft can only do bit by bit: the trailing ones, and the zero before them.
fn probe() -> Vec<String> {
    let carry = |bit: u32| {
        let (ones, flip) = ((1u32 << bit) - 1, (2u32 << bit) - 1);
        format!("tcp sequence & {flip:#x} == {ones:#x} tcp sequence set tcp sequence ^ {flip:#x} goto proxy")
    };
    (0..CARRY_BITS).map(carry).collect()
}

fn bypassed(word: &str, set: &str) -> String {
    format!("{} @bypass{set} return", flow_words(word))
}

fn flow_words(word: &str) -> String {
    format!("{word} saddr . tcp sport . {word} daddr . tcp dport")
}

fn rules(chain: &str, bodies: &[String]) -> String {
    bodies.iter().map(|body| format!("add rule {TABLE} {chain} {body}\n")).collect()
}

fn grace(ports: impl Iterator<Item = u16>) -> String {
    let elements: BTreeSet<_> = ports.collect();
    if elements.is_empty() {
        return String::new();
    }
    let elements: Vec<_> =
        elements.iter().map(|port| format!("{port} timeout {}s", GRACE.as_secs())).collect();
    format!("add element {TABLE} grace {{ {} }}\n", elements.join(", "))
}

fn synproxy(offer: Offer) -> String {
    let mut text = format!("synproxy mss {}", offer.mss);
    if let Some(wscale) = offer.wscale {
        let _ = write!(text, " wscale {wscale}");
    }
    for (word, wanted) in [(" timestamp", offer.timestamps), (" sack-perm", offer.sack)] {
        text += if wanted { word } else { "" };
    }
    text
}

/// The proxy's timestamps around a moment, as a set; the clock starts again at zero every 49 days.
fn clock(now_ms: u32) -> String {
    let (from, to) = (now_ms.wrapping_sub(CLOCK_BEFORE_MS), now_ms.wrapping_add(CLOCK_AFTER_MS));
    if from <= to { format!("{{ {from}-{to} }}") } else { format!("{{ 0-{to}, {from}-{} }}", u32::MAX) }
}

fn place(to: SocketAddr) -> String {
    format!("{} . {}", to.ip(), to.port())
}

fn word(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "4" } else { "6" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guarded() -> Vec<Guarded> {
        let full = Offer { mss: 1_460, wscale: Some(7), timestamps: true, sack: true };
        let bare = Offer { mss: 1_440, wscale: None, timestamps: false, sack: false };
        [("192.0.2.1:80", full), ("192.0.2.1:443", full), ("[2001:db8::1]:443", bare)]
            .map(|(to, offer)| Guarded { to: to.parse().unwrap(), offer })
            .to_vec()
    }

    fn flow(remote: &str, local: &str) -> Flow {
        Flow { remote: remote.parse().unwrap(), local: local.parse().unwrap() }
    }

    #[test]
    fn the_ruleset_is_exactly_this_text() {
        let bypass = BTreeSet::from([
            flow("198.51.100.7:50000", "192.0.2.1:443"),
            flow("198.51.100.8:50001", "192.0.2.1:443"),
            flow("[2001:db8::7]:50000", "[2001:db8::1]:443"),
        ]);
        insta::assert_snapshot!("raised", raised(&guarded(), &bypass, 5_000_000));
        insta::assert_snapshot!("lowered", lowered(&BTreeSet::from([80, 443])));
    }

    #[test]
    fn one_family_alone_leaves_the_sets_of_the_other_empty() {
        let text = raised(&guarded()[..1], &BTreeSet::new(), 0);
        assert!(!text.contains("add element inet stead_shield guarded6"), "{text}");
        assert!(!text.contains("add element inet stead_shield bypass"), "{text}");
    }

    #[test]
    fn the_clock_may_start_again_within_the_grace() {
        assert_eq!(clock(5_000), "{ 4000-25000 }");
        assert_eq!(clock(500), "{ 0-20500, 4294966796-4294967295 }");
        assert_eq!(clock(u32::MAX), "{ 0-19999, 4294966295-4294967295 }");
    }

    #[test]
    fn no_script_names_a_table_that_is_not_ours() {
        let scripts =
            [raised(&guarded(), &BTreeSet::new(), 1), lowered(&BTreeSet::from([80])), removal()].concat();
        for line in scripts.lines() {
            let words: Vec<_> = line.split(' ').collect();
            let at = if line.starts_with("add ct timeout") { 3 } else { 2 };
            assert_eq!(words[at..at + 2], ["inet", "stead_shield"], "{line}");
        }
    }
}
