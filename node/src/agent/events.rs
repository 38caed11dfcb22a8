//! Events that several tasks send to the core.

use std::sync::Arc;
use stead_proto::mesh::Event;
use stead_proto::report::NodeFault;
use stead_proto::state::State;
use tokio::sync::mpsc;

/// Reports to the core that a health problem of this node began or ended.
pub(super) async fn report_unhealthy(events: &mpsc::Sender<Event>, what: NodeFault, on: bool) {
    let _ = events.send(Event::Unwell { what, on }).await;
}

pub(super) fn state_event(state: &Arc<State>) -> Event {
    Event::State(state.clone())
}
