//! The event loop that owns the mesh core. It never waits for a disk, DNS or a health check.
//!
//! It shares a real-time thread with the QUIC endpoint, so that a busy machine keeps its leases. Slow work
//! goes to the endpoint driver's thread and to the worker runtime.
//!
//! **Invariant.** Effects run in order. While the lease records cannot be written, nothing is sent, served or
//! extended, so a restarted agent knows all its promises. Nothing after an [`Effect::StopServing`] is sent
//! until the gate is closed, if necessary by waiting for the lease to expire.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use stead_proto::features::forwarding::Forwarding;
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::{Effect, Event, Mesh, Now, Records, Serving, Task};
use stead_proto::roster::Member;
use stead_proto::state::State;
use stead_proto::time::Instant;
use tokio::sync::watch;

use super::event_queue::{EventQueue, Work};
use super::promise_log::PromiseLog;
use super::task_queue::{self, TaskQueue};
use crate::agent::endpoint::addresses::gated;
use crate::agent::endpoint::driver_queue::{DriverHandle, DriverJob};
use crate::agent::endpoint::gate_control::GateControl;
use crate::agent::endpoint::new_ports::planned;
use crate::agent::flood::dead_man_timer::DeadManTimer;
use crate::agent::peers::carrier::Carrier;
use crate::agent::records_file::RecordsFile;
use crate::base::clock::Clock;
use crate::base::systemd::Systemd;
use crate::features::jobs::Guards;
use crate::log_events;
use crate::transport::Directory;

/// The version that a status shows.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The mesh core, and the handles that execute its effects.
pub(crate) struct EventLoop {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) me: NodeId,
    pub(crate) mesh: Mesh,
    pub(crate) records: RecordsFile,
    pub(crate) gate: GateControl,
    pub(crate) guards: Guards,
    pub(crate) driver: DriverHandle,
    pub(crate) carrier: Arc<dyn Carrier>,
    pub(crate) promise_log: PromiseLog,
    pub(crate) worker: TaskQueue,
    pub(crate) peers: Vec<NodeId>,
    /// The newest lease records, if they could not be written yet.
    pub(crate) unwritten: Option<Records>,
    /// Endpoints to serve once the records are written.
    pub(crate) withheld: BTreeSet<Name>,
    /// Read by the flood monitor, which renews the kernel's timer.
    pub(crate) dead_man_timer: DeadManTimer,
    pub(crate) directory: Directory,
    /// The isolated nodes, for the firewall.
    pub(crate) isolated: watch::Sender<BTreeSet<NodeId>>,
    pub(crate) forwarding: watch::Sender<Arc<Forwarding>>,
    pub(crate) systemd: Systemd,
}

impl EventLoop {
    /// Runs until the core has stopped, after [`Event::Stop`] or [`Event::Restart`].
    pub(crate) async fn run(mut self, mut event_queue: EventQueue) {
        let mut effects = Vec::new();
        loop {
            // Retry queued tasks on every turn, not only when idle.
            self.worker.retry();
            self.systemd.turned(self.clock.now());
            let again = self.worker.waits().then_some(task_queue::RETRY_AFTER);
            let event = match event_queue.next(self.mesh.deadline(), again).await {
                Work::Event(event) => event,
                Work::Query(query) => {
                    let status = self.mesh.status(self.now(), VERSION);
                    let _ = query.reply.send(Box::new(status));
                    continue;
                }
                Work::Retry => continue,
            };
            if let Event::State(state) = &event {
                self.follow(state);
            }
            self.mesh.handle(self.now(), event, &mut effects);
            let mut news = VecDeque::from(self.carry_out(&mut effects));
            while let Some(event) = news.pop_front() {
                self.mesh.handle(self.now(), event, &mut effects);
                news.extend(self.carry_out(&mut effects));
            }
            if self.mesh.has_stopped() {
                for (endpoint, serving) in self.mesh.serving() {
                    let left_ms = serving.until.since(self.clock.now()).as_ms();
                    tracing::info!(%endpoint, left_ms, "the endpoint stays on this server while the agent restarts");
                }
                return;
            }
        }
    }

    fn now(&self) -> Now {
        Now { at: self.clock.now(), unix_ms: self.clock.unix_ms() }
    }

    /// The gate guards every address of the site, also those that others hold.
    fn follow(&mut self, state: &State) {
        let isolated = self.isolated.borrow();
        self.peers = state.trusted().filter(|id| *id != self.me && !isolated.contains(id)).collect();
        drop(isolated);
        let wanted = gated(state, self.me);
        let serving = self.mesh.serving();
        let in_use = |address| serving.values().any(|serving| serving.spec.address == address);
        self.gate.follow(&wanted, &planned(state, self.me), self.clock.now(), in_use);
    }

    /// Executes effects in order. Returns events that the core must handle immediately.
    fn carry_out(&mut self, effects: &mut Vec<Effect>) -> Vec<Event> {
        let mut news = Vec::new();
        self.gate.expire_failures(self.clock.now(), &mut news);
        if let Some(records) = self.unwritten.clone() {
            self.remember(records);
        }
        for effect in effects.drain(..) {
            match effect {
                Effect::StoreRecords(records) => self.remember(records),
                Effect::Serve { endpoint, .. } if self.unwritten.is_some() => {
                    self.withheld.insert(endpoint);
                }
                Effect::Send { .. }
                | Effect::Report(_)
                | Effect::ForwardReport(_)
                | Effect::Extend { .. }
                    if self.unwritten.is_some() => {}
                Effect::Send { to, bytes } => {
                    if let Err(error) = self.carrier.send_datagram(to, bytes.into()) {
                        tracing::trace!(%to, %error, "datagram not sent");
                    }
                }
                Effect::Report(bytes) => self.report(&Bytes::from(bytes)),
                Effect::ForwardReport(bytes) => self.forward_to_peers(&Bytes::from(bytes)),
                Effect::Serve { endpoint, serving } => self.serve(endpoint, *serving, &mut news),
                Effect::Extend { endpoint, until } => self.extend(&endpoint, until, &mut news),
                Effect::StopServing { endpoint, serving } => self.release(endpoint, *serving),
                Effect::TellGuard { endpoint, end } => self.guards.tell(&endpoint, end, self.clock.now()),
                Effect::Forward(forwarding) => drop(self.forwarding.send_replace(forwarding.into())),
                Effect::Route(destinations) => self.driver.tell(DriverJob::Route(destinations)),
                Effect::ResetDeadManTimer => self.dead_man_timer.reset(self.clock.now()),
                Effect::Isolate(member) => self.isolate(&member),
                Effect::IsolateSelf => {
                    tracing::error!(
                        event = %log_events::ISOLATED,
                        "the other servers have isolated this one. It neither votes nor serves, and its kernel blocks outgoing \
                         connections except to the allow-list of [guard]. `stead incidents` on another server shows why"
                    );
                    self.dead_man_timer.end();
                }
                Effect::Task(task) => {
                    if matches!(task, Task::Join) {
                        self.systemd.joined();
                    }
                    let dropped = self.worker.give(task);
                    news.extend(dropped.map(|proposal| Event::Proposed { proposal, done: false }));
                }
            }
        }
        self.serve_withheld(&mut news);
        self.gate.guard_overdue_ports(self.clock.now());
        self.promise_log.tell();
        news
    }

    /// Closes the node's connections and bans its key. The firewall is updated asynchronously.
    fn isolate(&mut self, member: &Member) {
        tracing::warn!(
            event = %log_events::NODE_ISOLATED,
            node = %member.id, name = %member.name, "isolated a server, by a decision of the mesh or an operator"
        );
        self.directory.ban(member.key);
        self.peers.retain(|peer| *peer != member.id);
        self.isolated.send_modify(|isolated| {
            isolated.insert(member.id);
        });
    }

    fn remember(&mut self, records: Records) {
        match self.records.write(&records) {
            Ok(()) => {
                self.unwritten = None;
                self.promise_log.follow(&records, self.clock.now());
            }
            Err(error) => {
                if self.unwritten.replace(records).is_none() {
                    tracing::error!(
                        %error,
                        "cannot write the lease records, so this server neither votes on leases nor serves: free space in the run \
                         directory"
                    );
                }
            }
        }
    }

    fn serve_withheld(&mut self, news: &mut Vec<Event>) {
        if self.unwritten.is_some() {
            return;
        }
        for endpoint in std::mem::take(&mut self.withheld) {
            if let Some(serving) = self.mesh.serving().get(&endpoint).cloned() {
                self.serve(endpoint, serving, news);
            }
        }
    }

    fn report(&self, bytes: &Bytes) {
        #[cfg(feature = "hostile")]
        if crate::agent::hostile::is_mute() {
            return;
        }
        for peer in &self.peers {
            if let Err(error) = self.carrier.send_report(*peer, bytes.clone()) {
                tracing::trace!(%peer, %error, "report not sent");
            }
        }
    }

    fn forward_to_peers(&self, bytes: &Bytes) {
        for peer in &self.peers {
            if let Err(error) = self.carrier.send_forwarded_report(*peer, bytes.clone()) {
                tracing::trace!(%peer, %error, "forwarded report not sent");
            }
        }
    }

    fn serve(&mut self, endpoint: Name, serving: Serving, news: &mut Vec<Event>) {
        // Log before opening the gate, so that the logged time precedes the first frame.
        let at_ns = self.clock.now().as_ns();
        tracing::info!(%endpoint, address = %serving.spec.address, epoch = %serving.epoch, at_ns, "the gate opens");
        if self.gate.open(&endpoint, &serving, self.clock.now(), news) {
            let silent_since = self.promise_log.silent_since(&endpoint);
            self.driver.tell(DriverJob::Serve { endpoint, serving: Box::new(serving), silent_since });
        }
    }

    fn extend(&mut self, endpoint: &Name, until: Instant, news: &mut Vec<Event>) {
        let Some(serving) = self.mesh.serving().get(endpoint) else { return };
        if self.gate.extend(endpoint, serving, until, self.clock.now(), news) {
            let serving = Box::new(serving.clone());
            let silent_since = self.promise_log.silent_since(endpoint);
            self.driver.tell(DriverJob::Serve { endpoint: endpoint.clone(), serving, silent_since });
        }
        self.driver.extend(endpoint, until);
    }

    fn release(&mut self, endpoint: Name, serving: Serving) {
        // Expire the lease first, so that the driver does not restore the address.
        self.driver.extend(&endpoint, Instant::ZERO);
        if let Some(left) = self.gate.close(&endpoint, &serving, self.clock.now()) {
            // The following effects tell peers that the gate is closed, so wait until it is.
            std::thread::sleep(Duration::from_nanos(left.as_ns()));
        }
        self.driver.tell(DriverJob::Release { endpoint, serving: Box::new(serving) });
    }
}
