//! Maintains one connection per peer and plane.
//!
//! **Invariant.** While a plane has no connection, dialling continues with pauses of at most `backoff_max`.
//! While it has one, this module sends nothing. Both sides dial, so one working address on either side is
//! enough.

use super::core::Core;
use super::directory::Who;
use super::error::{Close, Refused, refusal};
use super::inbound::Inbound;
use super::links::Live;
use super::plane::Plane;
use super::serve::serve;
use super::{tls, wire};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quinn::{ClientConfig, Connection, ConnectionError, Side};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use stead_proto::id::NodeId;
use stead_proto::limits::ADDRESSES_MAX;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::debug;

/// A connection that ends sooner counts as a failure: the peer may be refusing this node.
const PROVEN_AFTER: Duration = Duration::from_secs(1);
/// If the peer closes the only connection as a duplicate this often in a row, it is connected to a copy of
/// this node. Once may be a race.
const SPARES_MAX: u32 = 2;
/// Addresses tried per attempt; further ones wait for the next attempt.
const TRIED_MAX: usize = 2 * ADDRESSES_MAX;

/// Dials `peer` whenever there is no connection, until aborted.
pub(super) async fn keep(core: Arc<Core>, peer: NodeId, plane: Plane, config: ClientConfig) {
    let wakers = core.links.wakers(peer, plane);
    let (mut failures, mut turn, mut spares) = (0_u32, 0_usize, 0_u32);
    let mut up_since = None;
    loop {
        if core.links.best(peer, plane).is_some() {
            up_since.get_or_insert_with(Instant::now);
            wakers.changed.notified().await;
            continue;
        }
        if let Some(since) = up_since.take() {
            failures = if since.elapsed() < PROVEN_AFTER { failures + 1 } else { 0 };
        }
        if failures > 0 {
            tokio::select! {
                () = sleep(core.profile.backoff(failures, peer.0)) => {}
                () = wakers.poke.notified() => {}
                // The new connection may already be gone, so end the pause but keep the failure count.
                () = wakers.changed.notified() => if core.links.best(peer, plane).is_some() { continue },
            }
        }
        turn = turn.wrapping_add(1);
        let Some(connection) = dial(&core, peer, turn, &config, &wakers.poke).await else {
            failures = failures.saturating_add(1);
            continue;
        };
        up_since = Some(Instant::now());
        let ended = connection.clone();
        receive(&core, peer, plane, connection).await;
        let is_spare = core.links.best(peer, plane).is_none() && Close::Duplicate.ended(&ended);
        spares = if is_spare { spares + 1 } else { 0 };
        if spares >= SPARES_MAX && plane == Plane::Report {
            drop(core.inboxes.messages.try_send(Inbound::Refused { peer }));
        }
    }
}

/// Tries all addresses with staggered starts until one reaches the peer. `poke` adds newly learned addresses
/// without cancelling running attempts.
async fn dial(
    core: &Core,
    peer: NodeId,
    turn: usize,
    config: &ClientConfig,
    poke: &Notify,
) -> Option<Connection> {
    let mut rest = VecDeque::from(core.links.candidates(peer, turn));
    let (mut tried, mut under_way) = (Vec::new(), FuturesUnordered::new());
    let first_to_succeed = async {
        loop {
            if let Some(address) = rest.pop_front() {
                tried.push(address);
                under_way.push(reach(core, peer, address, config.clone()));
            } else if under_way.is_empty() {
                return None;
            }
            tokio::select! {
                reached = under_way.next() => if let Some(Some(connection)) = reached { return Some(connection) },
                () = sleep(core.profile.dial_stagger), if !rest.is_empty() => {}
                () = poke.notified(), if tried.len() < TRIED_MAX => {
                    rest = core.links.candidates(peer, turn).into();
                    rest.retain(|address| !tried.contains(address));
                }
            }
        }
    };
    timeout(core.profile.dial_max, first_to_succeed).await.ok().flatten()
}

/// Returns a connection if `peer` is at `address` and accepts this node.
async fn reach(core: &Core, peer: NodeId, address: SocketAddr, config: ClientConfig) -> Option<Connection> {
    let connecting = core.endpoint.connect_with(config, address, &core.name).ok()?;
    match complete_handshake(connecting).await {
        Ok(connection) => Some(connection),
        Err(error) => {
            debug!(%address, %error, "cannot connect");
            match refusal(&error, Side::Client) {
                Some(Refused::ByUs(why)) => core.links.counters.refuse(why, address.ip()),
                Some(Refused::ByPeer(why)) => core.links.counters.refused_by_peer(why, Some(peer)),
                None => {}
            }
            None
        }
    }
}

/// A TLS 1.3 client finishes before the server has verified it, so wait for the welcome frame.
async fn complete_handshake(connecting: quinn::Connecting) -> Result<Connection, ConnectionError> {
    let connection = connecting.await?;
    wire::await_welcome(&connection).await?;
    Ok(connection)
}

async fn receive(core: &Arc<Core>, peer: NodeId, plane: Plane, connection: Connection) {
    let Some(key) = tls::peer_key(&connection) else {
        return Close::Evicted.close(&connection);
    };
    let live = Arc::new(Live::new(connection, key, Who::Node(peer), plane, core.me));
    match core.links.admit(&live) {
        Ok(admitted) => serve(core, &live, admitted).await,
        Err(close) => close.close(&live.connection),
    }
}
