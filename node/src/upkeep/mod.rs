//! The tasks that keep a site running without its operator: they rent servers, install configuration files, ask providers
//! for locks, and watch disks fill.
//!
//! **Invariant.** They act on the replicated state, and tell their results only through this node's reports.

mod configuration;
mod directory;
pub(crate) mod disks;
pub(crate) mod forecast;
mod full_disk;
mod locks;
pub(crate) mod missing_files;
mod rebuild;
pub(crate) mod secrets;
mod user_data;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use stead_proto::admin::{Answer, Request, Status};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, UpkeepEvent};
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};

use crate::identity::Identity;

const POLL_EVERY: Duration = Duration::from_millis(250);

/// Sends an admin request to a node, which may be this one.
pub(crate) type Ask = Arc<dyn Fn(NodeId, Request) -> BoxFuture<'static, Answer> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) me: NodeId,
    pub(crate) identity: Identity,
    /// The directory of the node's key.
    pub(crate) home: PathBuf,
    pub(crate) run_dir: PathBuf,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) ask: Ask,
}

/// Runs until the agent ends.
pub(crate) async fn run(context: Context) {
    let rebuild = Box::pin(rebuild::run(context.clone()));
    let configuration = Box::pin(configuration::run(context.clone()));
    tokio::join!(rebuild, configuration, full_disk::run(context.clone()), locks::run(context));
}

impl Context {
    /// This node's view; `None` while the agent is busy.
    pub(crate) async fn status(&self) -> Option<Box<Status>> {
        let answer = (self.ask)(self.me, Request::Status).await;
        if let Answer::Status(status) = answer { Some(status) } else { None }
    }

    /// The same, once this node follows a leader. Until then its state may be that of weeks ago.
    async fn fresh_status(&self) -> Box<Status> {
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

    async fn report(&self, event: UpkeepEvent) {
        let _ = self.events.send(Event::Upkeep(Box::new(event))).await;
    }
}

/// Runs work that blocks on a disk or a provider.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(error.to_string()))
}
