//! Hands the databases over before the machine shuts down.

use std::sync::Arc;
use std::time::Duration;
use stead_proto::features::database::spec::DatabaseSpec;
use stead_proto::id::NodeId;
use stead_proto::state::State;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// A copy leaves within its `patience`. Without a majority, nothing would ever change.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(8);
/// The move of the endpoint would cut the requests that have waited for the new primary.
const WAITING_REQUESTS_END_WITHIN: Duration = Duration::from_secs(1);
/// Completes once no database waits for this server, or after a time limit.
pub(crate) async fn leave(
    me: NodeId,
    mut states: watch::Receiver<Arc<State>>,
    is_shutting_down: &watch::Sender<bool>,
) {
    let before = states.borrow().clone();
    let relays_requests = before.site.databases.iter().any(|(name, spec)| {
        !spec.is_direct && before.databases.get(name).is_some_and(|record| record.primary == me)
    });
    is_shutting_down.send_replace(true);
    let has_left = states.wait_for(|state| {
        let waits = |(name, spec): (_, &DatabaseSpec)| {
            state.databases.get(name).is_some_and(|record| record.waits_for(me, spec.engine()))
        };
        !state.site.databases.iter().any(waits)
    });
    if timeout(HAND_OVER_WITHIN, has_left).await.is_err() {
        tracing::warn!("the shutdown goes on, although a database still depends on this server");
    } else if relays_requests {
        sleep(WAITING_REQUESTS_END_WITHIN).await;
    }
}
