//! The mesh core of one node: events in, effects out.
//!
//! [`Mesh::handle`] drives all decisions: leases, elections, reports, the rollback check and the leader's
//! proposals. The same code runs in the agent and in simulations.
//!
//! **Invariant.** Effects are carried out in order, and [`Effect::StoreRecords`] precedes every answer that
//! depends on it. Until the rollback check has passed (rule P3), this node does not promise, vote or report.

pub mod admin;
mod context;
mod event;
mod evidence;
mod features;
mod history_log;
mod leader;
pub mod message;
mod own_health;
mod peer_addresses;
mod peer_table;
mod reports;
mod sanctions;
mod serving;
mod status;
mod upgrading;

pub(crate) use context::Context;
pub use event::{Effect, Event, Now, RaftFacts, Serving, Task, Uplink};
pub use features::Observation;
pub use sanctions::StoredIsolation;
pub use serving::records::Records;
pub use serving::shutdown::survives_restart;

use crate::election::{self, Election};
use crate::id::NodeId;
use crate::lease::{self, Lease};
use crate::limits::STALL_MIN;
use crate::liveness::{Liveness, Row};
use crate::memory::{Memories, Memory};
use crate::message::Message;
use crate::readiness::ReadyWhen;
use crate::report::{GateSeen, NodeFault};
use crate::sign::SecretKey;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use evidence::external_checks::ExternalChecks;
use evidence::findings::Findings;
use features::Features;
use history_log::HistorySampler;
use leader::due_entries::DueEntries;
use leader::leader_loop::LeaderLoop;
use leader::leader_transfer::LeaderTransfer;
use leader::replanning::Replanning;
use leader::stalled_leader::StalledLeaders;
use own_health::OwnHealth;
use peer_addresses::PeerAddresses;
use peer_table::PeerTable;
use reports::Reporter;
use sanctions::Sanctions;
use serving::address_conflicts::Probes;
use serving::forwarding::ForwardingState;
use serving::handover::Handovers;
use serving::lease_length::Delays;
use serving::leases::Leases;
use serving::rollback_check::{Joining, Phase};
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

/// The mesh core of one node. Each part keeps its fields to itself, in the file that has its decisions.
#[derive(Debug)]
pub struct Mesh {
    me: NodeId,
    started: Instant,
    applied_at_start: u64,
    state: Arc<State>,
    raft: RaftFacts,

    // What this node knows, and tells its peers.
    health: OwnHealth,
    peer_table: PeerTable,
    peer_addresses: PeerAddresses,
    reporter: Reporter,
    history_sampler: HistorySampler,
    features: Features,

    // Serving.
    joining: Joining,
    leases: Leases,
    delays: Delays,
    handovers: Handovers,
    probes: Probes,
    tiebreak: Tiebreak,
    forwarding: ForwardingState,
    shutdown: Shutdown,

    // Hostile peers.
    findings: Findings,
    external_checks: ExternalChecks,
    sanctions: Sanctions,

    // Leading.
    election: Election,
    leader_loop: LeaderLoop,
    leader_transfer: LeaderTransfer,
    replanning: Replanning,
    stalled_leaders: StalledLeaders,
    due_entries: DueEntries,
    token_server: serving::token_server::TokenServer,
    upgrading: Upgrading,
}

impl Mesh {
    /// Creates a core that begins with the rollback check.
    #[must_use]
    pub fn new(now: Instant, start: Start) -> Self {
        let joining = Joining::new(now, &start);
        let sanctions = Sanctions::new(start.me, &start.state, start.stored_isolations, &start.key);
        let mut mesh = Self {
            me: start.me,
            started: now,
            applied_at_start: start.state.applied,
            state: start.state,
            raft: RaftFacts::default(),
            health: OwnHealth::new(start.gate),
            peer_table: PeerTable::default(),
            peer_addresses: PeerAddresses::default(),
            reporter: Reporter::new(start.key, start.incarnation),
            history_sampler: HistorySampler::default(),
            features: Features::default(),
            joining,
            leases: Leases::new(now, start.records, start.uplink),
            delays: Delays::new(now),
            handovers: Handovers::default(),
            probes: Probes::default(),
            tiebreak: Tiebreak::new(start.seed),
            forwarding: ForwardingState::default(),
            shutdown: Shutdown::NotBegun,
            findings: Findings::default(),
            external_checks: ExternalChecks::default(),
            sanctions,
            election: Election::new(now, start.election_timeout, start.seed),
            leader_loop: LeaderLoop::default(),
            leader_transfer: LeaderTransfer::default(),
            replanning: Replanning::default(),
            stalled_leaders: StalledLeaders::default(),
            due_entries: DueEntries::default(),
            token_server: Default::default(),
            upgrading: Upgrading::new(now, start.ready_when),
        };
        mesh.match_leases_to_state(now);
        mesh.match_tiebreaker_to_state();
        mesh.sync_check_targets(now);
        if !mesh.state.quarantines.is_empty() {
            mesh.sanctions.expedite(now);
        }
        mesh
    }

    /// When the next [`Event::Timer`] is due.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let leases = self.leases.all().values().map(Lease::deadline).min().unwrap_or(Instant::NEVER);
        match self.joining.phase() {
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
        self.detect_stall(now.at, out);
        // Enforce isolations first: the event may come from an isolated node, or this node may be isolated.
        self.enforce_isolations(now.at, out);
        if !event.is_routine() {
            self.forwarding.expedite();
        }
        match event {
            Event::Timer => {}
            Event::Datagram { from, bytes } => self.datagram(now, from, &bytes, out),
            Event::Report { from, at, bytes } => self.take_report(now.at, from, at, &bytes, out),
            Event::VerifiedReport { from, at, report } => {
                self.take_verified_report(now.at, from, at, &report, out);
            }
            Event::RoundTrip { peer, rtt_us } => self.peer_table.take_round_trip(peer, rtt_us),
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
            Event::LeaderHeard
                if self.raft.leader.is_some_and(|leader| self.is_rejected_as_leader(now.at, leader)) => {}
            Event::LeaderHeard => self.election.leader_heard(now.at),
            Event::Service { name, seen } => self.take_service(now.at, name, seen, out),
            Event::Traffic { seen, urgent } => {
                self.health.take_traffic(*seen);
                if !self.joining.is_isolated() {
                    out.push(Effect::ResetDeadManTimer);
                }
                if urgent {
                    self.reporter.expedite();
                }
            }
            Event::Unwell { what, on } => {
                self.set_fault(what, on);
                self.features.disks.set_store_full(now.at, self.health.has_fault(NodeFault::DiskFull));
                self.publish_rejected_leaders(now.at, out);
                self.reconsider_all(now.at, out);
            }
            Event::Trouble { endpoint, text } => {
                self.leases.take_driver_error(endpoint, text);
                self.reconsider_all(now.at, out);
            }
            Event::Routing(seen) => self.take_routing(now.at, seen, out),
            Event::Probed { endpoint, address, taken } => {
                self.take_probe(now.at, &endpoint, address, taken);
                self.reconsider_all(now.at, out);
            }
            Event::Observed(observation) => self.observe(now.at, observation, out),
            Event::AccessChecked(result) => self.features.access.take_result(now.at, result),
            Event::Swapped { swap, result } => self.take_swapped(now.at, &swap, result, out),
            Event::Fenced { node, epoch, failed } => {
                self.features.fence.take_result(node, epoch, failed);
                self.reporter.expedite();
            }
            Event::Notified { to, failed } => {
                if self.features.outbox.take_result(now.at, &to, failed) {
                    self.leader_loop.expedite(now.at);
                }
            }
            Event::Checked(sight) => self.take_check_result(now.at, sight),
            Event::OrderWaits(order) => self.stalled_leaders.order_waits(now.at, &self.state, *order),
            Event::Insisted { from, command } => self.take_insisted(from, *command),
            Event::Proposed { proposal, done } => self.leader_loop.ended(now.at, proposal, done),
            Event::Stop => self.begin_stop(now.at, out),
            Event::Restart => self.begin_restart(now.at, out),
        }
        self.settle(now, out);
        self.finish_shutdown(now.at, out);
        self.settle_forwarding(now.at, out);
    }

    fn context(&self) -> Context<'_> {
        Context {
            me: self.me,
            state: &self.state,
            peer_table: &self.peer_table,
            trusted: self.sanctions.trusted(),
            addresses: &self.peer_addresses,
        }
    }

    fn context_and_features(&mut self) -> (Context<'_>, &mut Features) {
        let Self { me, state, peer_table, sanctions, peer_addresses: addresses, features, .. } = self;
        (Context { me: *me, state, peer_table, trusted: sanctions.trusted(), addresses }, features)
    }

    /// Runs everything that is due.
    fn settle(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.enforce_isolations(now.at, out);
        self.run_rollback_check(now, out);
        if self.joining.is_running() {
            self.withdraw_if_alone(now.at, out);
        }
        if !self.joining.is_running() {
            // Most voters may be lost, which is the worst outage of all.
            self.notify_if_alone(now.at, out);
            return self.sample_history(now, out);
        }
        self.tick_leases(now.at, out);
        self.tick_tiebreaker(now.at, out);
        self.tick_election(now.at, out);
        self.start_due_checks(now.at, out);
        self.judge_if_due(now, out);
        self.report_if_due(now, out);
        self.declare_version(now.at, out);
        self.run_leader_loop(now, out);
        self.sample_history(now, out);
    }

    fn datagram(&mut self, now: Now, from: NodeId, bytes: &[u8], out: &mut Vec<Effect>) {
        let Ok(message) = Message::decode(bytes) else { return };
        if !self.trusts(from) || from == self.me {
            return;
        }
        self.hear(now.at, from, out);
        if !matches!(message, Message::Recall | Message::Recalled(_)) {
            self.joining.hear_joined(now.at, from);
        }
        if matches!(message, Message::Lease(..)) {
            self.findings.missing_reports.record_activity(now.at, from);
        }
        match message {
            Message::Recall => self.answer_rollback_check(now.at, from, out),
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
        self.peer_table.hear(now, from);
        self.resend_own_certificate(now, out);
        self.wake_waiting_leases(now, out);
        if self.peer_table.liveness(from).is_none_or(|(liveness, _)| liveness != Liveness::Up) {
            self.leader_loop.expedite(now);
        }
    }

    fn take_state(&mut self, now: Instant, state: Arc<State>, out: &mut Vec<Effect>) {
        let before = core::mem::replace(&mut self.state, state);
        self.leases.follow(now, &before, &self.state);
        self.probes.follow(&before, &self.state);
        self.match_tiebreaker_to_state();
        self.joining.follow(&self.state);
        self.count_refreshes(now, &before);
        self.sanctions.follow(&self.state);
        self.health.follow(&self.state.site);
        self.forget_untrusted();
        self.set_fault(NodeFault::AddressTaken, self.probes.any_taken());
        self.sync_check_targets(now);
        self.show_state_to_features(out);
        self.match_leases_to_state(now);
        self.follow_quarantines(now, &before, out);
        self.release_changed_endpoints(now, out);
        self.reporter.expedite();
        self.leader_loop.expedite(now);
    }

    /// Drops all data about removed and isolated nodes.
    fn forget_untrusted(&mut self) {
        let trusted: BTreeSet<NodeId> = self.peers().chain([self.me]).collect();
        self.joining.keep_only(&trusted);
        self.peer_table.keep_only(&trusted);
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
        if self.health.set_fault(what, on) {
            self.reporter.expedite();
        }
    }

    /// Reports a stall if the core is called long after its deadline, as when the process was stopped or
    /// starved.
    fn detect_stall(&mut self, now: Instant, out: &mut Vec<Effect>) {
        // Nothing depends on timing before the rollback check has passed, and startup may be slow.
        let deadline = if self.joining.is_running() { self.deadline() } else { Instant::NEVER };
        self.delays.record_call(now, deadline);
        if now.since(deadline) >= STALL_MIN {
            self.health.record_stall(now);
            self.reporter.expedite();
            // The event may have waited as long as this agent, so it is no sign that peers still accept this machine.
            self.withdraw_if_alone(now, out);
        }
    }

    fn election_message(
        &mut self,
        now: Instant,
        from: NodeId,
        message: &election::Message,
        out: &mut Vec<Effect>,
    ) {
        if !self.joining.is_running() {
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
        let voters = &self.state.config.voters | &self.raft.voters;
        let is_voter = |row: &&Row| voters.contains(&row.report.from);
        for output in wanted {
            match output {
                election::Output::Campaign => {
                    let highest_term =
                        self.peer_table.rows().values().filter(is_voter).map(|row| row.report.log.term).max();
                    out.push(Effect::Task(Task::Campaign { highest_term: highest_term.unwrap_or_default() }));
                }
                election::Output::Send(to, message) => send(out, to, &Message::Election(message)),
            }
        }
    }
}

fn election_facts<'a>(me: NodeId, state: &'a State, raft: &'a RaftFacts, may: bool) -> election::Facts<'a> {
    election::Facts {
        me,
        voters: [&state.config.voters, &raft.voters],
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
