//! What the agent provides for backups.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_proto::backup::Snapshot;
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Event;
use stead_proto::state::State;
use tokio::sync::{Mutex, mpsc, watch};

use crate::bulk::Call;

/// The snapshots of each backup on this server, for operators.
pub(crate) type Catalog = watch::Sender<BTreeMap<Name, Vec<Snapshot>>>;

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) me: NodeId,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) call: Call,
    pub(crate) catalog: Catalog,
    /// Held during a run. A small server has room for one restic, and a source serves one dump to each peer.
    pub(crate) turn: Arc<Mutex<()>>,
}

impl Context {
    pub(super) fn state(&self) -> Arc<State> {
        self.states.borrow().clone()
    }
}
