//! The test world: nodes with a gate each, a network, a shared log and virtual time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::Command;
use stead_proto::fence::FenceOrder;
use stead_proto::forward::Forwarding;
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, Name, NodeId};
use stead_proto::lease::{self, BootId};
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, REPORT_FRAME_BYTES_MAX};
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::{Effect, Event, Mesh, Now, RaftFacts, Records, Start, StoredIsolation, Task, Uplink};
use stead_proto::message::Message;
use stead_proto::notify::Notification;
use stead_proto::order::{Act, Order};
use stead_proto::outside::{ExternalCheck, ExternalCheckResult, Front, HostKey, Question, Ssh};
use stead_proto::readiness::ReadyWhen;
use stead_proto::report::{self, GateSeen, Report, ServiceSeen};
use stead_proto::roster::{Member, Operator, OperatorRole, Role, Standing};
use stead_proto::seed::Seed;
use stead_proto::service::{Check, Service};
use stead_proto::sign::{SecretKey, Signed};
use stead_proto::site::{Driver, EndpointSpec, HoldingText, Site};
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};
use zeroize::Zeroizing;

pub(crate) const LEASE_MS: u32 = 350;
pub(crate) const HOP: Span = Span::from_ms(1);

pub(crate) fn key(seed: u8) -> SecretKey {
    SecretKey::from_seed(&Zeroizing::new([seed; 32]))
}

/// A node's roster address.
pub(crate) fn home(id: NodeId) -> IpAddr {
    IpAddr::from([198, 51, 100, id.0 as u8])
}

pub(crate) fn www() -> Name {
    "www".parse().unwrap()
}

pub(crate) fn web() -> Name {
    "web".parse().unwrap()
}

pub(crate) fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        name: format!("n{id}").parse().unwrap(),
        key: key(id as u8).public(),
        role: Role::Voter,
        addresses: vec![SocketAddr::new(home(NodeId(id)), 7832)],
        standing: Standing::Active,
    }
}

pub(crate) fn genesis(nodes: u64) -> Genesis {
    let mut site = Site::default();
    let check = Check::http(80, "/");
    site.services.insert(web(), Service::new(web(), check));
    let spec = EndpointSpec {
        address: "192.0.2.10".parse().unwrap(),
        ports: vec![80],
        host: None,
        services: BTreeSet::from([web()]),
        driver: Driver::Vip,
        lease_ms: LEASE_MS,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward: None,
    };
    site.endpoints.insert(www(), spec);
    let operator = Operator { name: "ann".parse().unwrap(), role: OperatorRole::Admin, serial: 0 };
    Genesis {
        nonce: [0; 16],
        members: (1..=nodes).map(member).collect(),
        operators: BTreeMap::from([(key(99).public(), operator)]),
        site,
    }
}

/// The state of a new mesh that has raised its version, without the entry that did it.
pub(crate) fn first_state(nodes: u64) -> State {
    let genesis = genesis(nodes);
    State { version: MeshVersion::NEWEST, ..State::begin(genesis.cluster().unwrap(), &genesis) }
}

pub(crate) struct Node {
    pub(crate) mesh: Option<Mesh>,
    pub(crate) records: Option<Records>,
    pub(crate) incarnation: u64,
    pub(crate) applied: usize,
    pub(crate) memories: Memories,
    pub(crate) stored_isolations: Vec<StoredIsolation>,
    /// The peers that it has isolated.
    pub(crate) refused: BTreeSet<NodeId>,
    /// The nodes that it rejects as leader.
    pub(crate) rejected_leaders: BTreeSet<NodeId>,
    pub(crate) quarantined: bool,
    pub(crate) forwarding: Forwarding,
    pub(crate) healthy: bool,
    pub(crate) holding_page: bool,
    pub(crate) joined: bool,
    /// The term of its vote.
    pub(crate) term: u64,
    /// Its vote, if that is not for the leader.
    pub(crate) voted_for: Option<NodeId>,
    /// When the kernel's gate closes.
    pub(crate) gate: Instant,
    pub(crate) seed: Option<Seed>,
    /// Total outage time in its history.
    pub(crate) unserved_ms: u64,
    /// Total time of peer silence in its history.
    pub(crate) silent_ms: u64,
    /// The gate slack that it reports from its next boot on.
    pub(crate) slack_ms: u32,
    /// The mesh version that it reads, and when it declares that.
    pub(crate) ready_when: ReadyWhen,
    /// Whether its next boot is on another machine than the last one.
    pub(crate) moved: bool,
}

pub(crate) struct World {
    pub(crate) now: Instant,
    pub(crate) cluster: ClusterId,
    pub(crate) genesis: Genesis,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) queue: BinaryHeap<Reverse<(Instant, u64, NodeId)>>,
    pub(crate) events: BTreeMap<u64, Event>,
    pub(crate) sequence: u64,
    pub(crate) log: Vec<Vec<u8>>,
    pub(crate) leader: Option<NodeId>,
    /// Whether the leader has lost its majority.
    pub(crate) powerless: bool,
    pub(crate) uplink: Uplink,
    /// The peer terms that a leader has accepted.
    pub(crate) admitted: Vec<u64>,
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    /// The source address of a node's connections, if it is not the roster address.
    pub(crate) elsewhere: BTreeMap<NodeId, IpAddr>,
    /// The new address of a moved server. An unknown host has its old one.
    pub(crate) moved_to: BTreeMap<NodeId, IpAddr>,
    /// Nodes that receive no datagrams.
    pub(crate) deaf: BTreeSet<NodeId>,
    /// The number of reports sent.
    pub(crate) reports: usize,
    /// The number of reports forwarded as evidence.
    pub(crate) forwarded: usize,
    /// The SSH host key that a server shows, if one answers there.
    pub(crate) host_keys: BTreeMap<NodeId, HostKey>,
    /// Nodes whose SSH port is closed.
    pub(crate) shut: BTreeSet<NodeId>,
    /// What a server's sshd and ports show to the access checks.
    pub(crate) access: crate::access::Servers,
    /// The wrong answer that a holder gives visitors, by node and port.
    pub(crate) fronts: BTreeMap<(NodeId, u16), Front>,
    /// Whether the servers show the same at their own addresses.
    pub(crate) closed_to_others: bool,
    pub(crate) notices_fail: bool,
    /// Time, sender, success and content of each notification.
    pub(crate) notices: Vec<(Instant, NodeId, bool, Notification)>,
    pub(crate) fenced: Vec<(NodeId, FenceOrder)>,
    /// Nodes whose fence command fails.
    pub(crate) fence_fails: BTreeSet<NodeId>,
    pub(crate) fence_hangs: BTreeSet<NodeId>,
    /// The number of external checks.
    pub(crate) looks: usize,
    /// Time and target of each SSH check.
    pub(crate) ssh_looks: Vec<(Instant, NodeId)>,
    /// Nodes that drop their proposals.
    pub(crate) censors: BTreeSet<NodeId>,
    /// Nodes that apply no new entries.
    pub(crate) lagging: BTreeSet<NodeId>,
    /// Nodes with a wrong state digest.
    pub(crate) diverged: BTreeSet<NodeId>,
    /// Nodes whose reports are dropped.
    pub(crate) mute: BTreeSet<NodeId>,
    /// Nodes that send every second peer a different report, with the last link of that second chain.
    pub(crate) equivocating: BTreeMap<NodeId, [u8; 32]>,
    /// Nodes that falsify their reports, with the last link of the falsified chain.
    pub(crate) dishonest: BTreeMap<NodeId, (Falsify, Option<[u8; 32]>)>,
    /// Nodes that ignore accusations.
    pub(crate) ignores_accusations: BTreeSet<NodeId>,
    /// Nodes that request leases only from the given peers.
    pub(crate) asks_only: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// Whether a change of voters was left half done.
    pub(crate) joint: bool,
    /// The value of the tiebreaker record.
    pub(crate) ticket: Option<String>,
    pub(crate) swaps: usize,
    pub(crate) without_dns: BTreeSet<NodeId>,
}

/// Falsifies a report before it is sent.
pub(crate) type Falsify = fn(&mut Report);

impl World {
    /// A new mesh. It raises its version to the newest within its first moments.
    pub(crate) fn start(nodes: u64) -> Self {
        Self::start_at(nodes, MeshVersion::NEWEST)
    }

    /// A new mesh of a release whose newest version is `version`.
    pub(crate) fn start_at(nodes: u64, version: MeshVersion) -> Self {
        // These tests simulate hours, and real signatures would dominate the run time. Signing has its own
        // tests.
        #[cfg(feature = "weaken")]
        stead_proto::sign::mock::switch_on();
        let genesis = genesis(nodes);
        let cluster = genesis.cluster().unwrap();
        let mut world = Self {
            now: Instant::from_ns(1_000_000_000_000),
            cluster,
            genesis,
            nodes: BTreeMap::new(),
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            log: Vec::new(),
            leader: Some(NodeId(1)),
            powerless: false,
            uplink: Uplink::NoProbe,
            admitted: Vec::new(),
            cut: BTreeSet::new(),
            elsewhere: BTreeMap::new(),
            moved_to: BTreeMap::new(),
            deaf: BTreeSet::new(),
            reports: 0,
            forwarded: 0,
            host_keys: BTreeMap::new(),
            shut: BTreeSet::new(),
            access: Default::default(),
            fronts: BTreeMap::new(),
            closed_to_others: false,
            looks: 0,
            ssh_looks: Vec::new(),
            notices_fail: false,
            notices: Vec::new(),
            fenced: Vec::new(),
            fence_fails: BTreeSet::new(),
            fence_hangs: BTreeSet::new(),
            censors: BTreeSet::new(),
            lagging: BTreeSet::new(),
            diverged: BTreeSet::new(),
            mute: BTreeSet::new(),
            equivocating: BTreeMap::new(),
            dishonest: BTreeMap::new(),
            ignores_accusations: BTreeSet::new(),
            asks_only: BTreeMap::new(),
            joint: false,
            ticket: None,
            swaps: 0,
            without_dns: BTreeSet::new(),
        };
        for id in (1..=nodes).map(NodeId) {
            world.install(id, None, version);
        }
        world
    }

    /// The very first start of a node.
    pub(crate) fn join(&mut self, id: NodeId, seed: Option<Seed>) {
        self.install(id, seed, MeshVersion::NEWEST);
    }

    fn install(&mut self, id: NodeId, seed: Option<Seed>, version_max: MeshVersion) {
        let ready_when = if version_max == MeshVersion::NEWEST {
            ReadyWhen::default()
        } else {
            ReadyWhen { version_max, up_for: Span::ZERO }
        };
        let node = Node {
            mesh: None,
            records: None,
            incarnation: 0,
            applied: 0,
            memories: Memories::default(),
            stored_isolations: Vec::new(),
            refused: BTreeSet::new(),
            rejected_leaders: BTreeSet::new(),
            quarantined: false,
            forwarding: Forwarding::default(),
            healthy: true,
            holding_page: false,
            joined: false,
            term: 1,
            voted_for: None,
            gate: Instant::ZERO,
            slack_ms: 0,
            ready_when,
            moved: false,
            seed,
            unserved_ms: 0,
            silent_ms: 0,
        };
        self.nodes.insert(id, node);
        self.boot(id);
    }

    pub(crate) fn state_at(&self, applied: usize) -> State {
        let mut state = State::begin(self.cluster, &self.genesis);
        for (i, command) in self.log.iter().take(applied).enumerate() {
            state.apply(i as u64 + 1, command);
        }
        state
    }

    pub(crate) fn version(&self) -> MeshVersion {
        self.state_at(self.log.len()).version
    }

    pub(crate) fn boot(&mut self, id: NodeId) {
        let (now, applied) = (self.now, self.nodes[&id].applied);
        let state = Arc::new(self.state_at(applied));
        let node = self.nodes.get_mut(&id).unwrap();
        let state = node.seed.as_ref().map_or(state.clone(), |seed| seed.view(state));
        let own = Memory { incarnation: node.incarnation, term: 1, durable: (1, applied as u64), shared: 0 };
        let newborn = node.incarnation == 0;
        let records = Records::resume(node.records.clone(), BootId([1; 16]), applied as u64, newborn, now);
        node.incarnation += 1;
        node.joined = false;
        node.refused = BTreeSet::new();
        node.rejected_leaders = BTreeSet::new();
        let start = Start {
            me: id,
            key: key(id.0 as u8),
            state,
            records,
            own,
            incarnation: node.incarnation,
            memories: node.memories.clone(),
            stored_isolations: node.stored_isolations.clone(),
            election_timeout: Span::from_ms(1_000),
            seed: id.0,
            gate: GateSeen { rung: "test".into(), slack_ms: node.slack_ms, shortfalls: Vec::new() },
            uplink: self.uplink.clone(),
            ready_when: node.ready_when.at_start(own.incarnation),
            moved: node.moved,
        };
        node.mesh = Some(Mesh::new(now, start));
        let seen = if node.healthy { ServiceSeen::Healthy } else { ServiceSeen::Down("test".into()) };
        self.push(now, id, Event::Service { name: web(), seen: Some(seen) });
        self.tell_raft();
        self.push(now, id, Event::Timer);
    }

    pub(crate) fn crash(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).unwrap().mesh = None;
        if self.leader == Some(id) {
            self.leader = None;
        }
        self.tell_raft();
    }

    pub(crate) fn service(&mut self, id: NodeId, healthy: bool) {
        self.nodes.get_mut(&id).unwrap().healthy = healthy;
        let seen = if healthy { ServiceSeen::Healthy } else { ServiceSeen::Down("test".into()) };
        self.push(self.now, id, Event::Service { name: web(), seen: Some(seen) });
    }

    pub(crate) fn isolate(&mut self, id: NodeId, cut: bool) {
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|n| *n != id).collect();
        for other in others {
            for pair in [(id, other), (other, id)] {
                if cut {
                    self.cut.insert(pair)
                } else {
                    self.cut.remove(&pair)
                };
            }
        }
        if cut && self.leader == Some(id) {
            self.leader = None;
        }
        self.tell_raft();
    }

    pub(crate) fn order(&mut self, act: Act) {
        let order = Order { serial: self.now.as_ns(), act };
        let signed = key(99).sign(self.cluster, &order).unwrap();
        self.commit(&Command::Order(signed));
    }

    pub(crate) fn commit(&mut self, command: &Command) {
        self.log.push(codec::encode(command, COMMAND_FRAME_BYTES_MAX).unwrap());
        self.publish();
    }

    /// Sends the current state to every node that follows the leader.
    pub(crate) fn publish(&mut self) {
        if self.leader.is_none() {
            return;
        }
        let state = Arc::new(self.state_at(self.log.len()));
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            let member = state.members.contains_key(&id);
            if member && self.nodes[&id].mesh.is_some() && self.follows(id) && !self.lagging.contains(&id) {
                self.nodes.get_mut(&id).unwrap().applied = self.log.len();
                let mut state = state.clone();
                if self.diverged.contains(&id) {
                    Arc::make_mut(&mut state).digest = [13; 32];
                }
                self.push(self.now.after(HOP), id, Event::State(state));
            }
        }
        self.tell_raft();
    }

    pub(crate) fn tell_raft(&mut self) {
        let voters: BTreeSet<NodeId> = self.nodes.keys().copied().collect();
        let ids: Vec<NodeId> = self.nodes.keys().copied().collect();
        for id in ids {
            let reaches = self.follows(id);
            let index = self.nodes[&id].applied as u64;
            let facts = RaftFacts {
                term: self.nodes[&id].term,
                voted_for: self.nodes[&id].voted_for.or(self.leader).unwrap_or_default(),
                last: (1, index),
                durable: (1, index),
                leader: self.leader.filter(|_| reaches),
                leading: self.leader == Some(id) && !self.powerless,
                able: true,
                voters: voters.clone(),
                learners: BTreeSet::new(),
                joint: self.joint,
            };
            self.push(self.now, id, Event::Raft(facts));
            if reaches && self.leader != Some(id) {
                self.push(self.now, id, Event::LeaderHeard);
            }
        }
    }

    /// Whether a node reaches and accepts the leader.
    pub(crate) fn follows(&self, id: NodeId) -> bool {
        self.leader.is_some_and(|l| {
            let node = &self.nodes[&id];
            l == id
                || !(self.cut.contains(&(l, id))
                    || node.refused.contains(&l)
                    || node.rejected_leaders.contains(&l))
        })
    }

    pub(crate) fn push(&mut self, at: Instant, to: NodeId, event: Event) {
        self.sequence += 1;
        self.events.insert(self.sequence, event);
        self.queue.push(Reverse((at, self.sequence, to)));
    }

    pub(crate) fn run_ms(&mut self, ms: u64) {
        let end = self.now.after(Span::from_ms(ms));
        let mut beat = self.now;
        while self.now < end {
            if self.now >= beat {
                self.tell_raft();
                beat = self.now.after(Span::from_ms(250));
            }
            self.step(end.min(beat));
        }
    }

    pub(crate) fn step(&mut self, end: Instant) {
        let timer = self
            .nodes
            .iter()
            .filter_map(|(id, node)| Some((node.mesh.as_ref()?.deadline().max(self.now), *id)))
            .min();
        let event = self.queue.peek().map(|Reverse((at, ..))| *at);
        let (at, is_timer) = match (timer, event) {
            (Some((t, _)), Some(e)) if t < e => (t, true),
            (Some((t, _)), None) => (t, true),
            (_, Some(e)) => (e, false),
            (None, None) => (end, false),
        };
        if at >= end {
            self.now = end;
            return;
        }
        self.now = self.now.max(at);
        if is_timer {
            self.handle(timer.unwrap().1, Event::Timer);
        } else if let Some(Reverse((_, sequence, to))) = self.queue.pop() {
            let event = self.events.remove(&sequence).unwrap();
            self.handle(to, event);
        }
        self.check_one_holder();
    }

    pub(crate) fn handle(&mut self, id: NodeId, event: Event) {
        let now = Now { at: self.now, unix_ms: self.now.as_ns() / 1_000_000 };
        let Some(mesh) = self.nodes.get_mut(&id).and_then(|n| n.mesh.as_mut()) else { return };
        let mut effects = Vec::new();
        mesh.handle(now, event, &mut effects);
        for effect in effects {
            self.carry_out(id, effect);
        }
    }

    pub(crate) fn carry_out(&mut self, id: NodeId, effect: Effect) {
        let arrival = self.now.after(HOP);
        match effect {
            Effect::StoreRecords(records) => self.node(id).records = Some(records),
            Effect::Send { to, bytes } => {
                let message = Message::decode(&bytes);
                let spares =
                    self.ignores_accusations.contains(&to) && matches!(message, Ok(Message::Testimony(_)));
                let passes_over = self.asks_only.get(&id).is_some_and(|asked| !asked.contains(&to))
                    && matches!(message, Ok(Message::Lease(_, lease::Message::Ask { .. })));
                if !self.cut.contains(&(id, to)) && !self.deaf.contains(&to) && !spares && !passes_over {
                    self.push(arrival, to, Event::Datagram { from: id, bytes });
                }
            }
            Effect::Report(bytes) => {
                self.reports += 1;
                let bytes = self.falsified(id, bytes);
                let others: Vec<NodeId> = self.nodes.keys().copied().filter(|n| *n != id).collect();
                let conflicting_report = self.conflicting_report(id, &bytes);
                for (i, to) in others.into_iter().enumerate() {
                    let at = Some(self.elsewhere.get(&id).copied().unwrap_or(home(id)));
                    let bytes = conflicting_report.as_ref().filter(|_| i % 2 == 0).unwrap_or(&bytes).clone();
                    if !self.mute.contains(&id) && !self.cut.contains(&(id, to)) {
                        self.push(arrival, to, Event::Report { from: id, at, bytes });
                    }
                }
            }
            Effect::ForwardReport(bytes) => {
                self.forwarded += 1;
                let others: Vec<NodeId> = self.nodes.keys().copied().filter(|n| *n != id).collect();
                for to in others.into_iter().filter(|to| !self.cut.contains(&(id, *to))).collect::<Vec<_>>() {
                    self.push(arrival, to, Event::Report { from: id, at: None, bytes: bytes.clone() });
                }
            }
            Effect::Serve { serving, .. } => self.node(id).gate = serving.until,
            Effect::Extend { until, .. } => self.node(id).gate = until,
            Effect::StopServing { .. } => self.node(id).gate = Instant::ZERO,
            Effect::Task(Task::HoldingPage { on, .. }) => self.node(id).holding_page = on,
            Effect::Task(Task::Campaign { .. }) => {
                self.leader = Some(id);
                self.tell_raft();
                self.publish();
            }
            Effect::Task(Task::Propose { ticket, command }) => {
                let following = self.nodes.keys().filter(|node| self.follows(**node)).count();
                let able = self.leader == Some(id) && 2 * following > self.nodes.len();
                let done = able && !self.censors.contains(&id);
                if done {
                    self.commit(&command);
                }
                self.push(arrival, id, Event::Proposed { ticket, done });
            }
            Effect::Task(Task::Check(look)) => {
                self.looks += 1;
                let seen = self.seen(look);
                self.push(arrival, id, Event::Checked(seen));
            }
            Effect::Task(Task::CheckAccess(check)) => {
                let result = self.access.answer(self.now, id, check);
                self.push(arrival, id, Event::AccessChecked(result));
            }
            Effect::Task(Task::Fence(order)) => {
                let (node, epoch) = (order.node, order.epoch);
                self.fenced.push((id, order));
                let failed =
                    self.fence_fails.contains(&id).then(|| "status 1: no route to the provider".to_string());
                if !self.fence_hangs.contains(&id) {
                    self.push(
                        self.now.after(Span::from_ms(3_000)),
                        id,
                        Event::Fenced { node, epoch, failed },
                    );
                }
            }
            Effect::Task(Task::Swap { .. }) if self.without_dns.contains(&id) => {}
            Effect::Task(Task::Swap { swap, .. }) => {
                let before = self.ticket.clone();
                let result = swap.apply(&mut self.ticket);
                self.swaps += usize::from(self.ticket != before);
                self.push(self.now.after(Span::from_ms(800)), id, Event::Swapped { swap, result });
            }
            Effect::Task(Task::Rebuild) => {
                assert!(self.diverged.remove(&id), "{id} has the same state as the others");
                self.publish();
            }
            Effect::Task(Task::RejectAsLeaders(nodes)) => {
                if self.leader == Some(id) && nodes.contains(&id) {
                    self.leader = None;
                    self.tell_raft();
                }
                self.node(id).rejected_leaders = nodes;
                let following = self.nodes.keys().filter(|node| self.follows(**node)).count();
                if 2 * following <= self.nodes.len() {
                    self.leader = None;
                    self.tell_raft();
                }
            }
            Effect::Task(Task::SetMembership { .. }) => self.joint = false,
            Effect::ResetDeadManTimer
            | Effect::Task(
                Task::Distrust(_) | Task::RememberCertificate { .. } | Task::DatabasePeers(_) | Task::Ban(_),
            ) => {}
            Effect::Task(Task::Notify(notice)) => {
                let failed = self.notices_fail.then(|| "connection refused".to_string().into());
                let to = notice.to.clone();
                self.notices.push((self.now, id, failed.is_none(), *notice));
                self.push(self.now.after(Span::from_ms(50)), id, Event::Notified { to, failed });
            }
            Effect::Task(Task::AppendHistory(moment)) => {
                let unserved: u32 = moment.unserved_ms.iter().map(|(_, ms)| ms).sum();
                let silent: u32 = moment.nodes.iter().map(|(_, seen)| seen.silent_ms).sum();
                let node = self.node(id);
                node.unserved_ms += u64::from(unserved);
                node.silent_ms += u64::from(silent);
            }
            Effect::Task(Task::AcceptTerm { term, .. }) => self.admitted.push(term),
            Effect::Task(Task::StoreMemories(memories)) => self.node(id).memories = memories,
            Effect::Isolate(member) => drop(self.node(id).refused.insert(member.id)),
            Effect::Task(Task::StoreIsolations(stored_isolations)) => {
                self.node(id).stored_isolations = stored_isolations
            }
            Effect::Forward(forwarding) => self.node(id).forwarding = *forwarding,
            Effect::IsolateSelf => self.node(id).quarantined = true,
            Effect::Task(Task::Join) => self.node(id).joined = true,
            Effect::Task(Task::Withdraw) => self.node(id).joined = false,
            Effect::Task(Task::Rejoin(beyond)) => panic!("{id} was rolled back: {beyond:?}"),
        }
    }

    fn seen(&mut self, look: ExternalCheck) -> ExternalCheckResult {
        match look {
            ExternalCheck::Ssh { node, at, .. } => {
                self.ssh_looks.push((self.now, node));
                // A host that only stole the node's key has no SSH server.
                assert!(self.moved_to.contains_key(&node) || at.contains(&SocketAddr::new(home(node), 22)));
                let now_at = self.moved_to.get(&node).copied().unwrap_or(home(node));
                let is_there = at.iter().any(|at| at.ip() == now_at);
                let key = if is_there { self.host_keys.get(&node).copied() } else { Some(HostKey([99; 32])) };
                let shown = if self.shut.contains(&node) { Some(Ssh::Closed) } else { key.map(Ssh::Key) };
                let at = matches!(shown, Some(Ssh::Key(_))).then_some(now_at);
                ExternalCheckResult::Ssh { node, shown, at }
            }
            ExternalCheck::Peer { endpoint, node, at, .. } => {
                assert_eq!(at.ip(), home(node));
                let shown = self.fronts.get(&(node, at.port())).filter(|_| self.closed_to_others);
                let shown = shown.cloned().unwrap_or(Front::AsExpected);
                ExternalCheckResult::Peer { endpoint, port: at.port(), node, shown }
            }
            ExternalCheck::Front { endpoint, holder, at, question } => {
                // A DNS endpoint is served at its holder's own address.
                let places = ["192.0.2.10".parse().unwrap(), "192.0.2.11".parse().unwrap(), home(holder.0)];
                let address = || self.state_at(self.log.len()).site.endpoints[&endpoint].address;
                assert!(places.contains(&at.ip()) || at.ip() == address());
                match question {
                    Question::Page { path, .. } => assert!(at.port() == 80 && path.starts_with('/')),
                    Question::Certificate { name } => {
                        assert!(at.port() == 443 && name == "www.example.org");
                    }
                    Question::Open => assert!(at.port() != 80),
                }
                let shown = self.fronts.get(&(holder.0, at.port())).cloned().unwrap_or(Front::AsExpected);
                ExternalCheckResult::Front { endpoint, port: at.port(), holder, shown }
            }
        }
    }

    /// Falsifies the report if its author is dishonest.
    fn falsified(&mut self, id: NodeId, bytes: Vec<u8>) -> Vec<u8> {
        let Some((falsify, previous)) = self.dishonest.get_mut(&id) else { return bytes };
        let signed: Signed<Report> = codec::decode(&bytes, REPORT_FRAME_BYTES_MAX).unwrap();
        let mut report = signed.verify(self.cluster).unwrap();
        report.previous = previous.unwrap_or(report.previous);
        falsify(&mut report);
        let signed = key(id.0 as u8).sign(self.cluster, &report).unwrap();
        *previous = Some(report::link(&signed));
        codec::encode(&signed, REPORT_FRAME_BYTES_MAX).unwrap()
    }

    /// An equivocating node's second report: another timestamp, in a separate chain.
    fn conflicting_report(&mut self, id: NodeId, bytes: &[u8]) -> Option<Vec<u8>> {
        let previous = self.equivocating.get_mut(&id)?;
        let signed: Signed<Report> = codec::decode(bytes, REPORT_FRAME_BYTES_MAX).unwrap();
        let report = signed.verify(self.cluster).unwrap();
        let unix_ms = report.unix_ms + 1;
        let other = key(id.0 as u8).sign(self.cluster, &Report { unix_ms, previous: *previous, ..report });
        let other = other.unwrap();
        *previous = report::link(&other);
        Some(codec::encode(&other, REPORT_FRAME_BYTES_MAX).unwrap())
    }

    pub(crate) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(crate) fn holders(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, n)| n.gate > self.now).map(|(id, _)| *id).collect()
    }

    pub(crate) fn check_one_holder(&self) {
        let holders = self.holders();
        assert!(holders.len() <= 1, "{holders:?} at once at {:?}", self.now);
    }

    /// Runs until a node other than `not` serves. Returns that node and the elapsed milliseconds.
    pub(crate) fn until_served(&mut self, not: Option<NodeId>, within_ms: u64) -> (NodeId, u64) {
        let start = self.now;
        for _ in 0..within_ms {
            if let Some(holder) = self.holders().first().filter(|h| Some(**h) != not) {
                return (*holder, self.now.since(start).as_ms());
            }
            self.run_ms(1);
        }
        panic!("no node serves after {within_ms} ms: {:#?}", self.explain());
    }

    pub(crate) fn explain(&self) -> Vec<String> {
        let now = Now { at: self.now, unix_ms: 0 };
        let status = |(id, node): (&NodeId, &Node)| {
            let Some(mesh) = &node.mesh else { return format!("{id} down") };
            let status = mesh.status(now, "test");
            format!("{id}: {:?} {:?} plans {:?}", status.waiting, status.endpoints, status.state.plans)
        };
        self.nodes.iter().map(status).collect()
    }
}

/// A new mesh of the newest version, and the node that serves.
pub(crate) fn settled(nodes: u64) -> (World, NodeId) {
    settled_at(nodes, MeshVersion::NEWEST)
}

/// Like [`settled`], with a release whose newest version is `version`.
pub(crate) fn settled_at(nodes: u64, version: MeshVersion) -> (World, NodeId) {
    let mut world = World::start_at(nodes, version);
    let (holder, _) = world.until_served(None, 5_000);
    world.run_ms(3_000);
    assert_eq!((world.holders(), world.version()), (vec![holder], version));
    (world, holder)
}

/// Like [`settled`], with automatic isolation turned off.
pub(crate) fn without_auto_isolation(nodes: u64) -> (World, NodeId) {
    let (mut world, holder) = settled(nodes);
    let state = world.state_at(world.log.len());
    let mut site = state.site.clone();
    site.charter.isolate = false;
    world.order(Act::Apply { base: state.site_version, site: Box::new(site), text: String::new() });
    world.run_ms(1_000);
    (world, holder)
}
