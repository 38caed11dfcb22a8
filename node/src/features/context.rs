//! What every feature gets from the agent.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use stead_proto::admin::{Answer, Request, Status};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Observation};
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;

pub(super) const POLL_EVERY: Duration = Duration::from_millis(250);

/// Sends an admin request to a node, which may be this one.
pub(crate) type Ask = Arc<dyn Fn(NodeId, Request) -> BoxFuture<'static, Answer> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) me: NodeId,
    /// The directory of the node's key.
    pub(crate) home: PathBuf,
    /// For what must survive a reboot.
    pub(crate) data_dir: PathBuf,
    pub(crate) run_dir: PathBuf,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) ask: Ask,
}

impl Context {
    pub(crate) fn state(&self) -> Arc<State> {
        self.states.borrow().clone()
    }

    /// Tells the core, and so all peers, what a feature has seen. It is lost only if the core has ended.
    pub(crate) async fn publish(&self, observation: Observation) {
        let _ = self.events.send(observation.into()).await;
    }

    /// This node's view; `None` while the agent is busy.
    pub(crate) async fn status(&self) -> Option<Box<Status>> {
        let answer = (self.ask)(self.me, Request::Status).await;
        if let Answer::Status(status) = answer { Some(status) } else { None }
    }

    /// The same, once this node follows a leader. Until then its state may be that of weeks ago.
    pub(crate) async fn fresh_status(&self) -> Box<Status> {
        loop {
            match self.status().await {
                Some(status) if status.leader_fresh && status.waiting.is_none() => return status,
                Some(_) | None => tokio::time::sleep(POLL_EVERY).await,
            }
        }
    }

    /// Waits for the next state, or for `within` if it is given.
    pub(crate) async fn pause(&mut self, within: Option<Duration>) {
        let changed = async {
            if self.states.changed().await.is_err() {
                std::future::pending().await
            }
        };
        let _ = tokio::time::timeout(within.unwrap_or(Duration::MAX), changed).await;
    }

    /// Waits until a state is wanted, and returns it.
    pub(crate) async fn state_where(&mut self, is_wanted: impl Fn(&State) -> bool) -> Arc<State> {
        loop {
            let state = self.states.borrow_and_update().clone();
            if is_wanted(&state) {
                return state;
            }
            self.pause(None).await;
        }
    }
}

/// Runs work that blocks on a disk or a provider. Its panic becomes an error.
pub(crate) async fn blocking<T: Send + 'static, E: From<JoinError> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    tokio::task::spawn_blocking(work).await?
}
