//! Keeps other containers from a database's container, where no relay stands before it.
//!
//! The database cannot do that itself: its image makes a new one writable for the application, which is often its superuser. So the
//! bridge drops the packets to its port. A client then waits, and gets through with its next try. `docker exec` and the published port,
//! by which an operator loads a dump, are not affected.
//!
//! **Invariant.** The kernel opens the curtain by itself if the agent ends.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use serde_json::Value;
use stead_proto::features::database::spec::DatabaseSpec;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::host::docker;
use crate::kernel::nft;
use crate::log_events;

/// A new container has its addresses seconds before its database listens.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const RENEW_EVERY: Duration = Duration::from_secs(5);
const EXPIRES_AFTER: &str = "20s";

/// It opens when it is dropped.
pub(super) struct Curtain(watch::Sender<Position>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    Open,
    Closed,
}

impl Curtain {
    /// It does nothing for a database that has the relay, or no container on a bridge.
    pub(super) fn of(spec: &DatabaseSpec) -> Self {
        let (sender, positions) = watch::channel(Position::Open);
        if let Some(bridged) = spec.installation.bridged().filter(|_| spec.is_direct) {
            tokio::spawn(run(bridged.container.clone(), spec.engine().usual_port(), positions));
        }
        Self(sender)
    }

    pub(super) fn set(&self, position: Position) {
        self.0.send_if_modified(|before| std::mem::replace(before, position) != position);
    }
}

async fn run(container: String, port: u16, mut positions: watch::Receiver<Position>) {
    let table = nft::table_name("curtain", &container);
    let (mut applied, mut applied_at) = (BTreeSet::new(), Instant::now());
    loop {
        let is_dropped = positions.has_changed().is_err();
        let is_closed = !is_dropped && *positions.borrow_and_update() == Position::Closed;
        let addresses = if is_closed { addresses_of(&container).await } else { BTreeSet::new() };
        if addresses != applied || (!applied.is_empty() && applied_at.elapsed() >= RENEW_EVERY) {
            let script = script(&table, port, &addresses);
            if let Ok(Err(error)) = spawn_blocking(move || nft::run(&script)).await {
                tracing::warn!(
                    event = %log_events::DATABASE_PROBLEM, %container, %error,
                    "cannot keep the application from a database that is not the primary, so what it writes there may be set aside"
                );
            }
            applied = addresses;
            applied_at = Instant::now();
        }
        if is_dropped {
            return;
        }
        if is_closed {
            let _ = timeout(LOOK_EVERY, positions.changed()).await;
        } else {
            let _ = positions.changed().await;
        }
    }
}

async fn addresses_of(container: &str) -> BTreeSet<IpAddr> {
    let json = docker::inspect(container).await.unwrap_or_default();
    let inspected: Value = serde_json::from_str(&json).unwrap_or_default();
    let networks = inspected.pointer("/NetworkSettings/Networks").and_then(Value::as_object);
    let fields = networks.into_iter().flat_map(|networks| networks.values());
    let fields = fields.flat_map(|network| [network.get("IPAddress"), network.get("GlobalIPv6Address")]);
    fields.filter_map(|address| address?.as_str()?.parse().ok()).collect()
}

/// Replaces the table, or removes it if there is no address.
fn script(table: &str, port: u16, addresses: &BTreeSet<IpAddr>) -> String {
    let mut script = format!("add table bridge {table}\ndelete table bridge {table}\n");
    if addresses.is_empty() {
        return script;
    }
    script += &format!(
        "table bridge {table} {{
           set v4 {{ type ipv4_addr; timeout {EXPIRES_AFTER}; }}
           set v6 {{ type ipv6_addr; timeout {EXPIRES_AFTER}; }}
           chain forward {{
             type filter hook forward priority 0;
             ip daddr @v4 tcp dport {port} drop
             ip6 daddr @v6 tcp dport {port} drop
           }}
         }}\n"
    );
    for address in addresses {
        let set = if address.is_ipv4() { "v4" } else { "v6" };
        script += &format!("add element bridge {table} {set} {{ {address} }}\n");
    }
    script
}
