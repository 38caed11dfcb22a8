//! Watches whether the visitors of a holder get pages, so that stead need not ask for any.
//!
//! Only a site with `patience` is watched. Any other is to move within a second of a fault, and so is asked all the time.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_proto::id::Name;
use stead_proto::mesh::Observation;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::features::Context;
use crate::service::own_requests;
use crate::service::status_tap::StatusTap;

const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn watch(mut context: Context, held: watch::Receiver<BTreeSet<Name>>) {
    let (mut was_wanted, mut published) = (false, false);
    loop {
        let state =
            context.state_where(|state| was_wanted || published || !state.site.placement.is_empty()).await;
        let is_wanted = held.borrow().iter().any(|endpoint| state.patience(endpoint).is_some());
        if is_wanted != was_wanted {
            let tap = if is_wanted { open_tap() } else { None };
            let _ = spawn_blocking(|| own_requests::set_tap(tap)).await;
            was_wanted = is_wanted;
        }
        let are_served = own_requests::are_visitors_served();
        if are_served != published {
            context.publish(Observation::VisitorsServed(are_served)).await;
            published = are_served;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn open_tap() -> Option<StatusTap> {
    let opened = StatusTap::open();
    opened
        .inspect_err(|error| tracing::info!(%error, "cannot see visitors' answers: the checks never pause"))
        .ok()
}
