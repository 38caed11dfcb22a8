//! What the thread of a directory or of a database needs: its settings, its peers and its reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_proto::codec;
use stead_proto::features::files::handover::{Handover, Obstacle, Sending};
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::features::files::{DIFFERENCES_SINCE, FilesSeen};
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::{Event, Observation};
use stead_proto::roster::bounded_text;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::lag::{self, Lag};
use super::messages::{Answer, Question};
use super::peer::{Peer, Pending};
use super::saves::Saves;
use crate::base::clock;
use crate::features::Context;
use crate::log_events;
use crate::transport::bulk::{Call, FRAME_BYTES_MAX, Window};

/// How long a peer may be silent, or this server behind, beyond its usual time.
pub(super) const PATIENCE: Duration = Duration::from_secs(30);
/// Agents that have started are connected by then.
pub(super) const SILENCE_LASTS_AFTER: Duration = Duration::from_secs(10);
/// A new holder whose snapshot was the latest this recently lacks only the old one's last changes.
pub(super) const CURRENT_FOR: Duration = Duration::from_secs(60);
const TICK: Duration = Duration::from_millis(100);

/// What the core says about the endpoints.
#[derive(Clone)]
pub(crate) struct Orders {
    /// Those that this server holds.
    pub(crate) held: watch::Receiver<BTreeSet<Name>>,
    /// Those whose last changes it should send.
    pub(crate) handovers: watch::Receiver<BTreeMap<Name, Handover>>,
    /// Changes when the jobs here have got or lost a permit.
    pub(crate) permits: watch::Receiver<()>,
}

impl Orders {
    pub(super) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        tokio::select! {
            changed = self.held.changed() => changed,
            changed = self.handovers.changed() => changed,
            changed = self.permits.changed() => changed,
        }
    }
}

/// Of each peer. All directories share them.
pub(super) type Windows = Arc<Mutex<BTreeMap<NodeId, Arc<Window>>>>;

#[derive(Clone)]
pub(super) struct Job {
    pub(super) context: Context,
    pub(super) name: Name,
    pub(super) spec: FilesSpec,
    pub(super) call: Call,
    pub(super) orders: Orders,
    pub(super) windows: Windows,
    pub(super) saves: Arc<Saves>,
    /// The agent's runtime, which goes on while this thread waits for the disk.
    pub(super) background: Handle,
}

/// One peer of a job.
pub(super) struct Remote<'a> {
    pub(super) job: &'a Job,
    pub(super) runtime: &'a Runtime,
    pub(super) node: NodeId,
    /// Whether to stop waiting for an answer.
    pub(super) gives_up: &'a dyn Fn() -> bool,
}

impl Remote<'_> {
    fn wait_for(&self, frame: impl Future<Output = Option<Vec<u8>>>) -> Option<Answer> {
        let frame = self.runtime.block_on(async {
            let mut frame = std::pin::pin!(frame);
            loop {
                match tokio::time::timeout(TICK, &mut frame).await {
                    Ok(frame) => return frame,
                    Err(_) if (self.gives_up)() => return None,
                    Err(_) => {}
                }
            }
        });
        codec::decode(&frame?, FRAME_BYTES_MAX).ok()
    }
}

impl Peer for Remote<'_> {
    fn ask(&self, question: Question) -> Option<Answer> {
        let call = (self.job.call)(self.node, self.job.frame(question)?);
        self.wait_for(async { call.await.ok() })
    }

    fn sends_differences(&self) -> bool {
        self.job.context.states.borrow().version >= DIFFERENCES_SINCE
    }

    fn ask_ahead(&self, question: Question) -> Pending<'_> {
        let (Self { job, node, .. }, mut task) = (self, JoinSet::new());
        if let Some(frame) = job.frame(question) {
            let window =
                job.windows.lock().unwrap_or_else(PoisonError::into_inner).entry(*node).or_default().clone();
            let call = (job.call)(*node, frame);
            task.spawn_on(async move { window.pass(call).await }, &job.background);
        }
        Box::new(move || self.wait_for(async { task.join_next().await?.ok()?.ok() }))
    }
}

impl Job {
    pub(super) fn is_wanted(&self) -> bool {
        let state = self.context.states.borrow();
        state.site.files.get(&self.name) == Some(&self.spec)
            && state.files_servers(&self.name).contains(&self.context.me)
            && !self.context.events.is_closed()
    }

    pub(super) fn ask(&self, runtime: &Runtime, peer: NodeId, question: Question) -> Option<Answer> {
        codec::decode(&runtime.block_on((self.call)(peer, self.frame(question)?)).ok()?, FRAME_BYTES_MAX).ok()
    }

    /// Whether this server is the first in `on`.
    pub(super) fn is_first(&self) -> bool {
        self.spec
            .on
            .first()
            .is_some_and(|first| first.as_str() == self.context.state().name_of(self.context.me))
    }

    /// Tells the other servers of new changes. One that does not hear it asks soon anyway.
    pub(super) fn hurry_peers(&self) {
        let servers = self.context.states.borrow().files_servers(&self.name);
        for peer in servers.into_iter().filter(|server| *server != self.context.me) {
            if let Some(frame) = self.frame(Question::Hurry) {
                self.background.spawn((self.call)(peer, frame));
            }
        }
    }

    fn frame(&self, question: Question) -> Option<Vec<u8>> {
        codec::encode(&(&self.name, question), FRAME_BYTES_MAX).ok().filter(|_| self.is_wanted())
    }

    /// A change waits for one look there, and for one question from here.
    pub(super) fn half(&self) -> Duration {
        Duration::from_millis(self.spec.every_ms.into()) / 2
    }

    /// The figure for a report. A change may always wait for one look there and for one question from here, however quick the last were.
    pub(super) fn behind_ms(&self, lag: &Lag) -> Option<u32> {
        Some(lag::as_ms(lag.bound(Instant::now())?).max(self.spec.every_ms))
    }

    /// How long a peer may be silent, or this server behind.
    pub(super) fn patience(&self) -> Duration {
        PATIENCE + 4 * self.half()
    }

    pub(super) fn has_suspect_peer(&self) -> bool {
        self.context.states.borrow().has_suspect_files_peer(&self.name, self.context.me)
    }

    /// `problem` is that of the last report.
    pub(super) fn report(&self, mut seen: FilesSeen, problem: &mut Option<String>) {
        seen.unsaved = self.saves.unsaved(Instant::now());
        seen.problem = seen.problem.as_deref().map(bounded_text);
        seen.set_aside = seen.set_aside.as_deref().map(bounded_text);
        if let Some(news) = seen.problem.as_ref().filter(|_| seen.problem != *problem) {
            tracing::warn!(event = %log_events::FILES_PROBLEM, files = %self.name, "this server {news}");
        }
        problem.clone_from(&seen.problem);
        // An error means that the core has ended.
        let _ = self.context.events.blocking_send(Event::Observed(Observation::Files {
            name: self.name.clone(),
            seen: seen.into(),
        }));
    }

    pub(super) fn handover(&self) -> Option<Handover> {
        self.orders.handovers.borrow().get(self.spec.writer()?).copied()
    }

    /// Makes `sending` that of the present handover. Returns whether one has just begun.
    pub(super) fn renew(&self, sending: &mut Option<Sending>) -> bool {
        let handover = self.handover();
        if sending.as_ref().map(|sending| sending.handover) == handover {
            return false;
        }
        *sending = handover.map(|handover| Sending::new(handover, clock::now()));
        sending.is_some()
    }

    /// Whether this server holds the endpoint that writes to the database.
    pub(super) fn has_lease(&self) -> bool {
        self.spec.writer().is_some_and(|endpoint| self.orders.held.borrow().contains(endpoint))
    }

    pub(super) fn report_sent(&self, handover: Handover, result: Result<(), Obstacle>) {
        let sent = Observation::Sent { name: self.name.clone(), begun: handover.begun, result };
        // An error means that the core has ended.
        let _ = self.context.events.blocking_send(sent.into());
    }

    /// `is_urgent` is asked after each tick, and when an order or a peer wakes this thread.
    pub(super) fn pause(&self, length: Duration, mut is_urgent: impl FnMut() -> bool) {
        let end = Instant::now() + length;
        while self.is_wanted() && Instant::now() < end {
            std::thread::park_timeout(TICK);
            if is_urgent() {
                return;
            }
        }
    }
}

/// The problem of a server whose peer is silent. It was so far `behind` at the last contact.
pub(super) fn silence_text(name: &Name, peer: &str, behind: Option<Duration>) -> String {
    match behind.map(|behind| behind.as_secs() + 1) {
        Some(seconds) => format!(
            "gets no changes of {name} from {peer}. Until {peer} is back, it lacks those from {seconds} s before the last contact on"
        ),
        None => format!("gets no changes of {name} from {peer}, and may lack some that only {peer} has"),
    }
}
