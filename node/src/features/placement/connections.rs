//! Resets the connections that visitors still have to a former holder. The gate does that only once a visitor sends something, and one
//! who waits for an event sends nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_proto::id::Name;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::features::Context;
use crate::kernel::divert::FORWARDER_USER;
use crate::kernel::sock_diag::{Diag, DiagError};

/// Time for a reply that is on its way, and for a lease to come back.
const RESET_AFTER: Duration = Duration::from_secs(5);

pub(super) async fn reset_after_moves(context: Context, mut held: watch::Receiver<BTreeSet<Name>>) {
    loop {
        let before = held.borrow_and_update().clone();
        if held.changed().await.is_err() {
            return;
        }
        if before.is_subset(&held.borrow()) {
            continue;
        }
        tokio::time::sleep(RESET_AFTER).await;
        let (state, lost) = (context.state(), &before - &held.borrow());
        let specs = lost.iter().filter_map(|name| state.site.endpoints.get(name));
        let closed = specs.filter(|spec| spec.arrives_at_servers() && !spec.is_served_by_all());
        let ports = Vec::from_iter(closed.flat_map(|spec| spec.ports.clone()));
        if let Ok(Err(error)) = spawn_blocking(move || ports.into_iter().try_for_each(reset)).await {
            tracing::warn!(%error, "cannot reset the connections of visitors, so silent ones stay open to this server");
        }
    }
}

fn reset(port: u16) -> Result<(), DiagError> {
    let mut diag = Diag::open()?;
    let age_ms_min = RESET_AFTER.as_millis().try_into().unwrap_or(u32::MAX);
    for connection in diag.connections(port)? {
        // The forwarder's lead to the holder. Whoever has sent something since is not kept out by the gate.
        let is_old =
            connection.exchange.and_then(|it| it.received_ms_ago).is_some_and(|ms| ms >= age_ms_min / 2);
        if is_old && connection.user != FORWARDER_USER && !connection.flow.remote.ip().is_loopback() {
            diag.reset(&connection)?;
        }
    }
    Ok(())
}
