//! External checks of the other servers: their schedule and the evaluation of their results.
//!
//! | check | target | interval | fails on |
//! |---|---|---|---|
//! | SSH | each other node | 3 min, by one peer | a changed host key, or a closed port while the agent runs |
//! | [`super::public_ports`] | each port of each endpoint's holder | 10 s | a wrong answer where it used to be correct |
//!
//! Brute-force protection for SSH bans hosts that connect without logging in, so the nodes take turns. A node
//! skips its check for three minutes after a peer's, unless that check failed or the target's agent has gone
//! silent since. A first host key needs a majority, so each node checks once while none is recorded.
//!
//! A failure counts after three consecutive results. A failed check is repeated after 2 s, and every 10 s
//! once it counts. A timeout may be a network fault, so it counts only where the path used to work
//! ([`super::public_ports`]). A failure leads at most to demotion, even if the node's agent is gone, because
//! a host on the same network can forge all of these results.
//!
//! **Invariant.** Each target has at most one check in flight, and is checked at most every 2 s.

use super::check_timer::{CONFIRM_EVERY, CheckTimer};
use super::public_ports::PublicPorts;
use crate::id::NodeId;
use crate::isolation::{EvidenceKind, Probe};
use crate::limits::PATIENCE;
use crate::mesh::{Effect, Mesh, Task};
use crate::outside::{ExternalCheck, ExternalCheckResult, HostKeyCheck, Ssh};
use crate::report::Reach;
use crate::sentences::has_codes;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};
use core::net::IpAddr;

/// The interval between SSH checks of one server, over all nodes.
const SSH_EVERY: Span = Span::from_ms(180_000);
/// The offset between two nodes' turns: time for the first one's report to arrive.
const TURN: Span = Span::from_ms(3_000);
/// A host key is reported for one interval per peer, plus this many.
const TURNS_REPORTED: u64 = 2;
/// The delay between startup and the first check.
const FIRST_AFTER: Span = Span::from_ms(2_000);

/// The results and schedule of all external checks.
#[derive(Debug, Default)]
pub(crate) struct ExternalChecks {
    hosts: BTreeMap<NodeId, Host>,
    pub(crate) public_ports: PublicPorts,
}

#[derive(Debug)]
struct Host {
    timer: CheckTimer,
    shown: Option<(Instant, Ssh)>,
    /// The time of the last check, and the address that presented a key.
    looked: Option<(Instant, Option<IpAddr>)>,
    /// Whether its agent was already silent at the last evaluation.
    was_silent: bool,
}

impl ExternalChecks {
    /// The recent SSH result of a node. A closed port is returned only once it counts.
    pub(crate) fn ssh(&self, now: Instant, node: NodeId) -> Option<Ssh> {
        let host = self.hosts.get(&node)?;
        let (at, shown) = host.shown?;
        let turns = u64::try_from(self.hosts.len()).unwrap_or(u64::MAX).saturating_add(TURNS_REPORTED);
        let says = match shown {
            Ssh::Key(_) => now.since(at) < SSH_EVERY.times(turns),
            Ssh::Closed => host.timer.counts(now),
        };
        says.then_some(shown)
    }

    /// The last SSH check of a node.
    pub(crate) fn last_ssh_check(&self, now: Instant, node: NodeId) -> Option<HostKeyCheck> {
        let (when, at) = self.hosts.get(&node)?.looked?;
        Some(HostKeyCheck { s_ago: u32::try_from(now.since(when).as_ms() / 1_000).unwrap_or(u32::MAX), at })
    }

    pub(crate) fn deadline(&self) -> Instant {
        let hosts = self.hosts.values().map(|host| host.timer.due);
        hosts.chain([self.public_ports.deadline()]).min().unwrap_or(Instant::NEVER)
    }

    /// Runs all checks as soon as possible, after an accusation.
    pub(crate) fn expedite(&mut self, now: Instant) {
        self.hosts.values_mut().for_each(|host| host.timer.expedite(now));
        self.public_ports.expedite(now);
    }

    /// Checks a node's host key soon, to confirm its new address.
    pub(crate) fn check_soon(&mut self, now: Instant, node: NodeId) {
        if let Some(host) = self.hosts.get_mut(&node) {
            host.timer.expedite(now);
        }
    }

    /// Whether any failure counts now.
    pub(crate) fn finds_anything(&self, now: Instant) -> bool {
        self.hosts.values().any(|host| host.timer.counts(now)) || self.public_ports.finds_anything(now)
    }
}

impl Mesh {
    /// Updates the check targets from the roster and the site.
    pub(crate) fn sync_check_targets(&mut self, now: Instant) {
        let ssh_port = self.state.site.watch.ssh_port;
        let findable = |node: &NodeId| !self.context().host_addresses(*node, ssh_port).is_empty();
        let hosts: Vec<NodeId> = self.peers().filter(|_| ssh_port != 0).filter(findable).collect();
        let first = CheckTimer { due: now.max(self.started.after(FIRST_AFTER)), ..CheckTimer::default() };
        self.external_checks.hosts.retain(|node, _| hosts.contains(node));
        for node in hosts {
            let due = first.due.after(self.turn(node));
            let timer = CheckTimer { due, ..first };
            // No peer has been heard yet.
            let new = Host { timer, shown: None, looked: None, was_silent: true };
            self.external_checks.hosts.entry(node).or_insert(new);
        }
        self.external_checks.public_ports.follow(&self.state.site, first);
    }

    /// The offset of this node's turn to check `node`.
    fn turn(&self, node: NodeId) -> Span {
        let before = self.peers().filter(|peer| *peer != node && *peer < self.me).count();
        let apart = if has_codes(self.state.version) { TURN } else { SSH_EVERY };
        apart.times(u64::try_from(before).unwrap_or(u64::MAX))
    }

    /// This node's SSH check interval while nothing fails. It is longer in mesh version 1, whose nodes do not
    /// report when they checked. Later versions add the node's turn: otherwise two nodes that once checked at the same
    /// moment would both go on doing so.
    fn ssh_every(&self, node: NodeId) -> Span {
        let others = u64::try_from(self.peers().count()).unwrap_or(u64::MAX);
        if has_codes(self.state.version) { SSH_EVERY.plus(self.turn(node)) } else { SSH_EVERY.times(others) }
    }

    /// Each peer's observation of `node`, with its age.
    fn seen_by_others(&self, now: Instant, node: NodeId) -> impl Iterator<Item = (Span, &Reach)> {
        let rows = self.peer_table.rows().values().filter(|row| row.report.from != self.me);
        rows.filter_map(move |row| Some((now.since(row.received), row.report.reach_of(node)?)))
    }

    /// Whether a peer sees a changed host key or a closed SSH port.
    fn is_doubted(&self, now: Instant, node: NodeId) -> bool {
        let known = self.state.host_keys.get(&node);
        let differs = |reach: &Reach| match reach.ssh {
            Some(Ssh::Key(key)) => Some(&key) != known,
            Some(Ssh::Closed) => true,
            None => false,
        };
        known.is_some() && self.seen_by_others(now, node).any(|(age, reach)| age < PATIENCE && differs(reach))
    }

    /// Whether a peer sees a first host key that this node has not confirmed.
    fn must_confirm_key(&self, now: Instant, node: NodeId) -> bool {
        !self.state.host_keys.contains_key(&node)
            && self.external_checks.ssh(now, node).is_none()
            && self.seen_by_others(now, node).any(|(_, reach)| reach.host_key().is_some())
    }

    /// How long this node can skip its check because a peer has checked recently.
    fn covered_by_peers_for(&self, now: Instant, node: NodeId) -> Option<Span> {
        if self.is_doubted(now, node) || self.must_confirm_key(now, node) {
            return None;
        }
        let ssh_checks =
            || self.seen_by_others(now, node).filter_map(|(age, reach)| Some((age, reach.looked?)));
        let ages = ssh_checks().map(|(age, looked)| age.plus(Span::from_ms(u64::from(looked.s_ago) * 1_000)));
        let latest = ages.min()?;
        let silent_for = self.peer_table.heard(node).map_or(Span::ZERO, |heard| now.since(heard));
        let fell_silent = silent_for >= PATIENCE && latest > silent_for;
        let has_moved = self.peer_addresses.of(node).is_some_and(|at| {
            ssh_checks().all(|(_, looked)| looked.at != Some(at)) || self.must_confirm(now, node, at)
        });
        let left = Span::from_ns(SSH_EVERY.as_ns().saturating_sub(latest.as_ns()));
        (left > Span::ZERO && !fell_silent && !has_moved).then(|| left.plus(self.turn(node)))
    }

    /// Whether `at` is a new address that this node has not checked. One peer's check cannot register it.
    fn must_confirm(&self, now: Instant, node: NodeId, at: IpAddr) -> bool {
        !self.state.members.get(&node).is_some_and(|member| member.has_address(at))
            && self.external_checks.last_ssh_check(now, node).is_none_or(|own| own.at != Some(at))
    }

    /// Checks a server soon if a peer's check failed, or if its agent went silent: an intruder may have
    /// killed it.
    pub(crate) fn expedite_ssh_checks(&mut self, now: Instant) {
        let of = |node: &NodeId| (*node, (!self.hears(now, *node), self.is_doubted(now, *node)));
        let states: BTreeMap<NodeId, (bool, bool)> = self.external_checks.hosts.keys().map(of).collect();
        for (node, host) in &mut self.external_checks.hosts {
            let (is_silent, is_doubted) = states.get(node).copied().unwrap_or_default();
            let is_old = host.looked.is_none_or(|(at, _)| now.since(at) >= CONFIRM_EVERY);
            if is_old && ((is_silent && !host.was_silent) || (is_doubted && host.timer.wrong == 0)) {
                host.timer.expedite(now);
            }
            host.was_silent = is_silent;
        }
    }

    /// Starts the checks that are due.
    pub(crate) fn start_due_checks(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.external_checks.deadline() {
            return;
        }
        let due = self.external_checks.hosts.iter().filter(|(_, host)| host.timer.due <= now);
        let due: Vec<(NodeId, bool)> = due.map(|(node, host)| (*node, host.timer.wrong > 0)).collect();
        let ssh_port = self.state.site.watch.ssh_port;
        for (node, is_doubtful) in due {
            let wait = if is_doubtful { None } else { self.covered_by_peers_for(now, node) };
            let every = self.ssh_every(node);
            let Some(host) = self.external_checks.hosts.get_mut(&node) else { continue };
            host.timer.due = now.after(wait.unwrap_or(every));
            if wait.is_none() {
                let (at, known) =
                    (self.context().host_addresses(node, ssh_port), self.state.host_keys.get(&node).copied());
                out.push(Effect::Task(Task::Check(ExternalCheck::Ssh { node, at, known })));
            }
        }
        out.extend(self.due_port_checks(now).into_iter().map(Task::Check).map(Effect::Task));
    }

    /// Records the result of a check.
    pub(crate) fn take_check_result(&mut self, now: Instant, sight: ExternalCheckResult) {
        let news = match sight {
            ExternalCheckResult::Ssh { node, shown, at } => {
                if let Some(host) = self.external_checks.hosts.get_mut(&node) {
                    host.looked = Some((now, at));
                    self.reporter.expedite();
                }
                shown.is_some_and(|shown| self.saw_ssh(now, node, shown))
            }
            ExternalCheckResult::Front { endpoint, port, holder, shown } => {
                self.saw_holder(now, (endpoint, port), holder, &shown)
            }
            ExternalCheckResult::Peer { endpoint, port, shown, .. } => {
                self.saw_peer(now, &(endpoint, port), &shown);
                false
            }
        };
        if news {
            self.sanctions.expedite(now);
        }
    }

    fn saw_ssh(&mut self, now: Instant, node: NodeId, shown: Ssh) -> bool {
        let (known, heard, every) =
            (self.state.host_keys.get(&node), self.hears(now, node), self.ssh_every(node));
        let Some(host) = self.external_checks.hosts.get_mut(&node) else { return false };
        let wrong = match shown {
            Ssh::Key(key) => known.is_some_and(|known| *known != key),
            // The host is down, or its peers have never seen an SSH server there.
            Ssh::Closed if !heard || known.is_none() => return false,
            Ssh::Closed => true,
        };
        let first = host.shown.is_none_or(|(_, before)| before != shown);
        if first {
            host.timer.wrong = 0;
        }
        host.shown = Some((now, shown));
        let counts = host.timer.saw(now, wrong, every);
        if first || counts {
            self.reporter.expedite();
        }
        counts
    }

    /// The evidence against a node from external checks. A closed SSH port is not evidence, since the
    /// operator may have added a firewall. It only opens an incident (`planner/host_keys.rs`).
    pub(crate) fn external_evidence(&self, now: Instant, node: NodeId) -> Vec<EvidenceKind> {
        let mut evidence = Vec::new();
        let host = self.external_checks.hosts.get(&node).filter(|host| host.timer.counts(now));
        if host.is_some_and(|host| matches!(host.shown, Some((_, Ssh::Key(_))))) {
            evidence.push(EvidenceKind::Probed(Probe::HostKey));
        }
        evidence.extend(self.port_failures(now, node).map(EvidenceKind::Probed));
        evidence
    }
}
