//! The mesh core of one node: events in, effects out.
//!
//! [`Mesh::handle`] drives all decisions: leases, elections, reports, the rollback check and the leader's
//! proposals. The same code runs in the agent and in simulations.
//!
//! **Invariant.** Effects are carried out in order, and [`Effect::StoreRecords`] precedes every answer that
//! depends on it. Until the rollback check has passed (rule P3), this node does not promise, vote or report.

pub mod admin;
mod certificates;
mod data;
mod databases;
mod event;
mod evidence;
mod history_log;
mod hosts;
mod leader;
pub mod message;
mod peer_addresses;
mod reports;
mod sanctions;
mod serving;
mod status;
mod upgrading;
mod upkeep;

pub use event::{Effect, Event, Now, RaftFacts, Serving, Task, UpkeepEvent, Uplink};
pub use sanctions::StoredIsolation;
pub use serving::records::Records;
pub use serving::shutdown::survives_restart;

use crate::backup::BackupSeen;
use crate::database::DatabasesSeen;
use crate::election::{self, Election};
use crate::files::FilesSeen;
use crate::flood::monitor::TrafficSeen;
use crate::id::{Name, NodeId};
use crate::lease::{self, Lease};
use crate::limits::STALL_MIN;
use crate::liveness::{Liveness, Row};
use crate::memory::{Memories, Memory, RecentStates, RollbackCheck};
use crate::message::Message;
use crate::readiness::ReadyWhen;
use crate::report::certificates::{CertificateClaim, CertificateSeen};
use crate::report::{GateSeen, NodeFault, ServiceSeen};
use crate::routing::RoutingSeen;
use crate::rules::Rule;
use crate::sign::SecretKey;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use evidence::external_checks::ExternalChecks;
use evidence::findings::Findings;
use history_log::HistorySampler;
use leader::leader_loop::LeaderLoop;
use leader::leader_transfer::LeaderTransfer;
use leader::notifications::Notifying;
use leader::replanning::Replanning;
use leader::stalled_leader::StalledLeaders;
use peer_addresses::PeerAddresses;
use reports::Reporter;
use sanctions::Sanctions;
use sanctions::fencing::Fences;
use serving::address_conflicts::Probes;
use serving::forwarding::ForwardingState;
use serving::rollback_check::Phase;
use serving::shutdown::Shutdown;
use serving::tiebreak::Tiebreak;
use upgrading::Upgrading;

/// The initial inputs of a mesh core.
#[derive(Debug)]
pub struct Start {
    pub me: NodeId,
    /// This node's key, for signing reports.
    pub key: SecretKey,
    /// The replicated state as it was applied last.
    pub state: Arc<State>,
    /// The lease records of this boot.
    pub records: Records,
    /// The progress of the local store before this start.
    pub own: Memory,
    /// The number of this start, which must already be durable.
    pub incarnation: u64,
    /// The stored progress of the peers.
    pub memories: Memories,
    /// The stored isolations.
    pub stored_isolations: Vec<StoredIsolation>,
    /// How long to wait for a leader.
    pub election_timeout: Span,
    /// A random number.
    pub seed: u64,
    /// How the kernel enforces leases here.
    pub gate: GateSeen,
    /// Whether endpoint addresses can be claimed, and whether they are probed first.
    pub uplink: Uplink,
    /// When this node agrees to a higher mesh version.
    pub ready_when: ReadyWhen,
    /// Whether this store last joined the mesh from another machine.
    pub moved: bool,
}

/// The mesh core of one node.
#[derive(Debug)]
pub struct Mesh {
    me: NodeId,
    started: Instant,
    state: Arc<State>,
    trail: RecentStates,
    config_since: Instant,
    raft: RaftFacts,
    leases: BTreeMap<Name, Lease>,
    records: Records,
    serving: BTreeMap<Name, Serving>,
    troubles: BTreeMap<Name, String>,
    /// The log index at which each endpoint got its current address.
    readdressed: BTreeMap<Name, u64>,
    probes: Probes,
    uplink: Uplink,
    services: BTreeMap<Name, ServiceSeen>,
    certificates: BTreeMap<Name, (CertificateSeen, Option<Box<CertificateClaim>>)>,
    databases: Option<Arc<DatabasesSeen>>,
    backups: BTreeMap<Name, BackupSeen>,
    files: BTreeMap<Name, FilesSeen>,
    host: hosts::Host,
    upkeep: upkeep::Upkeep,
    access_checks: evidence::access_checks::AccessChecks,
    gate: GateSeen,
    faults: BTreeSet<NodeFault>,
    traffic: TrafficSeen,
    routing: BTreeMap<Name, RoutingSeen>,
    stalled_until: Instant,
    rows: BTreeMap<NodeId, Row>,
    heard: BTreeMap<NodeId, Instant>,
    rtt_us: BTreeMap<NodeId, u32>,
    liveness: BTreeMap<NodeId, (Liveness, Instant)>,
    memories: Memories,
    /// The end of the log, (term, index), that this node had at its start.
    known: (u64, u64),
    phase: Phase,
    election: Election,
    reporter: Reporter,
    findings: Findings,
    external_checks: ExternalChecks,
    fences: Fences,
    sanctions: Sanctions,
    stalled_leaders: StalledLeaders,
    leader_transfer: LeaderTransfer,
    replanning: Replanning,
    leader_loop: LeaderLoop,
    history_sampler: HistorySampler,
    notifying: Notifying,
    upgrading: Upgrading,
    peer_addresses: PeerAddresses,
    tiebreak: Tiebreak,
    forwarding: ForwardingState,
    /// When this node last heard enough voters for a majority.
    in_touch: Instant,
    shutdown: Shutdown,
}

impl Mesh {
    /// Creates a core that begins with the rollback check.
    #[must_use]
    pub fn new(now: Instant, start: Start) -> Self {
        let check = RollbackCheck::new(start.own, start.incarnation, start.moved && Rule::Copy.holds());
        let sanctions = Sanctions::new(start.me, &start.state, start.stored_isolations, &start.key);
        let mut mesh = Self {
            me: start.me,
            started: now,
            trail: RecentStates::from(&start.state),
            state: start.state,
            config_since: now,
            raft: RaftFacts::default(),
            leases: BTreeMap::new(),
            records: start.records,
            serving: BTreeMap::new(),
            troubles: BTreeMap::new(),
            readdressed: BTreeMap::new(),
            probes: Probes::default(),
            uplink: start.uplink,
            services: BTreeMap::new(),
            certificates: BTreeMap::new(),
            databases: None,
            backups: BTreeMap::new(),
            files: BTreeMap::new(),
            host: hosts::Host::default(),
            upkeep: upkeep::Upkeep::default(),
            access_checks: evidence::access_checks::AccessChecks::default(),
            gate: start.gate,
            faults: BTreeSet::new(),
            traffic: TrafficSeen::default(),
            routing: BTreeMap::new(),
            stalled_until: Instant::ZERO,
            rows: BTreeMap::new(),
            heard: BTreeMap::new(),
            rtt_us: BTreeMap::new(),
            liveness: BTreeMap::new(),
            memories: start.memories,
            known: start.own.durable,
            phase: Phase::CheckingRollback { check, ask_at: now },
            election: Election::new(now, start.election_timeout, start.seed),
            reporter: Reporter::new(start.key, start.incarnation),
            findings: Findings::default(),
            external_checks: ExternalChecks::default(),
            fences: Fences::default(),
            sanctions,
            stalled_leaders: StalledLeaders::default(),
            leader_transfer: LeaderTransfer::default(),
            replanning: Replanning::default(),
            leader_loop: LeaderLoop::default(),
            history_sampler: HistorySampler::default(),
            notifying: Notifying::default(),
            upgrading: Upgrading::new(now, start.ready_when),
            peer_addresses: PeerAddresses::default(),
            tiebreak: Tiebreak::new(start.seed),
            forwarding: ForwardingState::default(),
            in_touch: now,
            shutdown: Shutdown::NotBegun,
        };
        mesh.match_leases_to_state(now);
        mesh.match_tiebreaker_to_state();
        mesh.sync_check_targets(now);
        mesh
    }

    /// When the next [`Event::Timer`] is due.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let leases = self.leases.values().map(Lease::deadline).min().unwrap_or(Instant::NEVER);
        match &self.phase {
            Phase::CheckingRollback { ask_at, .. } => *ask_at,
            Phase::Rejoining | Phase::Isolated => Instant::NEVER,
            Phase::Running => leases
                .min(self.shutdown.deadline())
                .min(self.tiebreak.deadline())
                .min(self.election.deadline())
                .min(self.reporter.deadline())
                .min(self.sanctions.deadline())
                .min(self.external_checks.deadline())
                .min(self.leader_loop.deadline())
                .min(self.upgrading.deadline(self.state.version)),
        }
    }

    /// Handles one event and appends the resulting effects to `out`.
    pub fn handle(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        self.detect_stall(now.at);
        // Enforce isolations first: the event may come from an isolated node, or this node may be isolated.
        self.enforce_isolations(now.at, out);
        if !event.is_routine() {
            self.forwarding.expedite();
        }
        match event {
            Event::Timer => {}
            Event::Datagram { from, bytes } => self.datagram(now, from, &bytes, out),
            Event::Report { from, at, bytes } => self.take_report(now.at, (from, at), &bytes, out),
            Event::VerifiedReport { from, at, report } => {
                self.take_verified_report(now.at, (from, at), &report, out);
            }
            Event::RoundTrip { peer, rtt_us } => drop(self.rtt_us.insert(peer, rtt_us)),
            Event::State(state) => self.take_state(now.at, state, out),
            Event::Raft(facts) => self.take_raft(now.at, facts),
            Event::Reached => self.on_peer_connected(now.at),
            Event::Refused => self.take_refused(),
            Event::Copied { node, at } => {
                if self.peer_addresses.record_clone(now.at, node, at) {
                    self.reporter.expedite();
                }
            }
            // The message was in flight when the leader was rejected.
            Event::LeaderHeard if self.raft.leader.is_some_and(|l| self.is_rejected_as_leader(now.at, l)) => {
            }
            Event::LeaderHeard => self.election.leader_heard(now.at),
            Event::Service { name, seen } => self.take_service(now.at, name, seen, out),
            Event::Traffic { seen, urgent } => {
                self.traffic = *seen;
                if !matches!(self.phase, Phase::Isolated) {
                    out.push(Effect::ResetDeadManTimer);
                }
                if urgent {
                    self.reporter.expedite();
                }
            }
            Event::Unwell { what, on } => {
                self.set_fault(what, on);
                self.track_full_disk(now.at);
                self.publish_rejected_leaders(now.at, out);
                self.reconsider_all(now.at, out);
            }
            Event::Trouble { endpoint, text } => {
                self.take_endpoint_error(endpoint, text);
                self.reconsider_all(now.at, out);
            }
            Event::Routing(seen) => {
                self.take_routing(seen);
                self.reconsider_all(now.at, out);
            }
            Event::Probed { endpoint, address, taken } => {
                self.take_probe(now.at, &endpoint, address, taken);
                self.reconsider_all(now.at, out);
            }
            Event::Forwarder(seen) => self.take_forwarder(seen),
            Event::Backup { name, seen } => self.take_backup(name, *seen),
            Event::Files { name, seen } => {
                self.take_files(name, *seen);
                self.reconsider_all(now.at, out);
            }
            Event::Upkeep(event) => {
                self.take_upkeep(now.at, *event);
                self.reconsider_all(now.at, out);
            }
            Event::Firewall(seen) => self.take_firewall(seen),
            Event::Integrity(seen) => self.take_integrity(seen),
            Event::Listening(ports) => self.take_listening(ports),
            Event::AccessChecked(result) => self.take_access_result(now.at, result),
            Event::Databases(seen) => self.take_databases(seen),
            Event::Swapped { swap, result } => self.take_swapped(now.at, &swap, result, out),
            Event::Fenced { node, epoch, failed } => self.take_fenced(node, epoch, failed),
            Event::Notified { to, failed } => self.take_notified(now.at, &to, failed),
            Event::Certificate { seen, claim } => self.take_certificate(*seen, claim),
            Event::Checked(sight) => self.take_check_result(now.at, sight),
            Event::OrderWaits(order) => self.stalled_leaders.order_waits(now.at, &self.state, *order),
            Event::Proposed { ticket, done } => self.leader_loop.ended(now.at, ticket, done),
            Event::Stop => self.stop(now.at, out),
            Event::Restart => self.begin_restart(now.at, out),
        }
        self.settle(now, out);
        self.finish_restart(now.at, out);
        self.settle_forwarding(now.at, out);
    }

    /// Runs everything that is due.
    fn settle(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.enforce_isolations(now.at, out);
        self.run_rollback_check(now, out);
        if matches!(self.phase, Phase::Running) {
            self.withdraw_if_alone(now.at, out);
        }
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        self.tick_leases(now.at, out);
        self.tick_tiebreaker(now.at, out);
        self.tick_election(now.at, out);
        self.start_due_checks(now.at, out);
        self.judge_if_due(now, out);
        self.report_if_due(now, out);
        self.declare_version(now.at, out);
        self.run_leader_loop(now, out);
        self.sample_history(now.at, out);
    }

    fn datagram(&mut self, now: Now, from: NodeId, bytes: &[u8], out: &mut Vec<Effect>) {
        let Ok(message) = Message::decode(bytes) else { return };
        if !self.trusts(from) || from == self.me {
            return;
        }
        self.hear(now.at, from, out);
        if matches!(message, Message::Lease(..)) {
            self.findings.missing_reports.record_activity(now.at, from);
        }
        match message {
            Message::Recall => self.answer_rollback_check(from, out),
            Message::Recalled(memory) => self.take_rollback_answer(now.at, from, memory),
            // A demoted node gets neither leadership nor an endpoint that others could serve. Its own grants
            // still count.
            Message::Lease(endpoint, lease::Message::Ask { .. } | lease::Message::Prolong { .. })
                if self.refuses_lease(now.at, &endpoint, from) => {}
            Message::Election(election::Message::Ask { .. }) if self.is_rejected_as_leader(now.at, from) => {}
            Message::Lease(endpoint, message) => self.lease_message(now.at, &endpoint, from, message, out),
            Message::Election(message) => self.election_message(now.at, from, &message, out),
            Message::Testimony(signed) => self.take_accusation(now, from, signed, out),
            Message::Challenge => self.take_challenge(now.at),
            Message::Ready(signed) => self.take_version_declaration(from, signed),
        }
    }

    fn hear(&mut self, now: Instant, from: NodeId, out: &mut Vec<Effect>) {
        self.heard.insert(from, now);
        self.resend_own_certificate(now, out);
        self.wake_waiting_leases(now, out);
        if self.liveness.get(&from).is_none_or(|(liveness, _)| *liveness != Liveness::Up) {
            self.leader_loop.expedite(now);
        }
    }

    fn take_state(&mut self, now: Instant, state: Arc<State>, out: &mut Vec<Effect>) {
        if state.config.index != self.state.config.index {
            self.config_since = now;
        }
        for (name, spec) in &state.site.endpoints {
            if self.state.site.endpoints.get(name).is_none_or(|before| before.address != spec.address) {
                self.readdressed.insert(name.clone(), state.applied);
            }
        }
        let before = core::mem::replace(&mut self.state, state);
        self.match_tiebreaker_to_state();
        self.trail.follow(&self.state);
        self.count_refreshes(now, &before);
        self.sanctions.follow(&self.state);
        self.readdressed.retain(|name, _| self.state.site.endpoints.contains_key(name));
        self.services.retain(|name, _| self.state.site.services.contains_key(name));
        self.routing.retain(|name, _| self.state.site.endpoints.contains_key(name));
        self.probes.retain(|name| self.state.site.endpoints.contains_key(name));
        self.forget_untrusted();
        self.set_fault(NodeFault::AddressTaken, self.probes.any_taken());
        self.sync_check_targets(now);
        self.start_assigned_fencing(out);
        self.match_leases_to_state(now);
        self.release_changed_endpoints(now, out);
        self.reporter.expedite();
        self.leader_loop.expedite(now);
    }

    /// Drops all data about removed and isolated nodes.
    fn forget_untrusted(&mut self) {
        let trusted: BTreeSet<NodeId> = self.peers().chain([self.me]).collect();
        self.memories.retain(|node| trusted.contains(&node));
        self.heard.retain(|node, _| trusted.contains(node));
        self.rtt_us.retain(|node, _| trusted.contains(node));
        self.rows.retain(|node, _| trusted.contains(node));
        self.liveness.retain(|node, _| trusted.contains(node));
        self.findings.retain(|node| trusted.contains(&node));
        self.upgrading.retain(|node| trusted.contains(node));
        self.peer_addresses.retain(|node| trusted.contains(&node));
    }

    fn take_raft(&mut self, now: Instant, facts: RaftFacts) {
        if facts.leader != self.raft.leader || facts.leading != self.raft.leading {
            self.reporter.expedite();
            self.leader_loop.expedite(now);
        }
        self.replanning.led_by(facts.leader);
        self.raft = facts;
    }

    fn set_fault(&mut self, what: NodeFault, on: bool) {
        let changed = if on { self.faults.insert(what) } else { self.faults.remove(&what) };
        if changed {
            self.reporter.expedite();
        }
    }

    fn take_endpoint_error(&mut self, endpoint: Name, text: Option<String>) {
        match text {
            Some(text) => drop(self.troubles.insert(endpoint, text)),
            None => drop(self.troubles.remove(&endpoint)),
        }
    }

    fn take_routing(&mut self, seen: RoutingSeen) {
        self.routing.insert(seen.endpoint.clone(), seen);
        self.reporter.expedite();
    }

    /// Reports a stall if the core is called long after its deadline, as when the process was stopped or
    /// starved.
    fn detect_stall(&mut self, now: Instant) {
        // Nothing depends on timing before the rollback check has passed, and startup may be slow.
        if matches!(self.phase, Phase::Running) && now.since(self.deadline()) >= STALL_MIN {
            self.stalled_until = now.after(Span::from_ms(5_000));
            self.reporter.expedite();
        }
    }

    fn election_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: &election::Message,
        out: &mut Vec<Effect>,
    ) {
        if !matches!(self.phase, Phase::Running) {
            return;
        }
        let mut wanted = Vec::new();
        let facts =
            election_facts(self.me, &self.state, &self.raft, !self.is_rejected_as_leader(now, self.me));
        self.election.message(now, &facts, from, message, &mut wanted);
        self.carry_election(wanted, out);
    }

    fn tick_election(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.election.deadline() {
            return;
        }
        let mut wanted = Vec::new();
        let facts =
            election_facts(self.me, &self.state, &self.raft, !self.is_rejected_as_leader(now, self.me));
        self.election.tick(now, &facts, &mut wanted);
        self.carry_election(wanted, out);
    }

    fn carry_election(&self, wanted: Vec<election::Output>, out: &mut Vec<Effect>) {
        let is_voter = |row: &&Row| self.state.config.voters.contains(&row.report.from);
        for output in wanted {
            match output {
                election::Output::Campaign => {
                    let highest_term =
                        self.rows.values().filter(is_voter).map(|row| row.report.log.term).max();
                    out.push(Effect::Task(Task::Campaign { highest_term: highest_term.unwrap_or_default() }));
                }
                election::Output::Send(to, message) => send(out, to, &Message::Election(message)),
            }
        }
    }
}

fn election_facts<'a>(me: NodeId, state: &'a State, raft: &RaftFacts, may: bool) -> election::Facts<'a> {
    election::Facts {
        me,
        voters: &state.config.voters,
        last: raft.last,
        leading: raft.leading,
        able: raft.able && may,
    }
}

/// Sends a message that is known to fit.
fn send(out: &mut Vec<Effect>, to: NodeId, message: &Message) {
    let bytes = message.encode().expect("every message fits a datagram: names and epochs are bounded");
    out.push(Effect::Send { to, bytes });
}
