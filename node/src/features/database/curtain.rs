//! Keeps the application from a database's container, where no relay stands before it.
//!
//! The database cannot do that itself: its image makes a new one writable for the application, which is often its superuser. So the
//! kernel drops the packets of other containers to its port, and those of anybody to the ports that it publishes. A client then waits,
//! and gets through with its next try. `docker exec`, by which an operator loads a dump, is not affected.
//!
//! **Invariant.** The kernel opens the curtain by itself if the agent ends.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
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

/// The ways to a database's port.
#[derive(Debug, Default, PartialEq, Eq)]
struct Entrances {
    /// Those of its container.
    addresses: BTreeSet<IpAddr>,
    /// On the server. An unspecified address stands for all of its own.
    published: BTreeSet<SocketAddr>,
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
    let mut applied = Entrances::default();
    let mut applied_at = Instant::now();
    loop {
        let is_dropped = positions.has_changed().is_err();
        let is_closed = !is_dropped && *positions.borrow_and_update() == Position::Closed;
        let entrances = if is_closed { Entrances::of(&container, port).await } else { Entrances::default() };
        if entrances != applied || (!applied.addresses.is_empty() && applied_at.elapsed() >= RENEW_EVERY) {
            let script = script(&table, port, &entrances);
            if let Ok(Err(error)) = spawn_blocking(move || nft::run(&script)).await {
                tracing::warn!(
                    event = %log_events::DATABASE_PROBLEM, %container, %error,
                    "cannot keep the application from a database that is not the primary, so what it writes there may be set aside"
                );
            }
            applied = entrances;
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

impl Entrances {
    async fn of(container: &str, port: u16) -> Self {
        let json = docker::inspect(container).await.unwrap_or_default();
        Self::read(&serde_json::from_str(&json).unwrap_or_default(), port)
    }

    fn read(inspected: &Value, port: u16) -> Self {
        let networks = inspected.pointer("/NetworkSettings/Networks").and_then(Value::as_object);
        let fields = networks.into_iter().flat_map(|networks| networks.values());
        let fields = fields.flat_map(|network| [network.get("IPAddress"), network.get("GlobalIPv6Address")]);
        let addresses = fields.filter_map(|address| address?.as_str()?.parse().ok()).collect();

        let bindings = inspected.pointer(&format!("/NetworkSettings/Ports/{port}~1tcp"));
        let read_binding = |binding: &Value| {
            let address = binding.get("HostIp")?.as_str()?.parse().ok()?;
            let port = binding.get("HostPort")?.as_str()?.parse().ok()?;
            Some(SocketAddr::new(address, port))
        };
        let bindings = bindings.and_then(Value::as_array).into_iter().flatten();
        Self { addresses, published: bindings.filter_map(read_binding).collect() }
    }
}

/// Replaces the tables, or removes them if the container has no address.
fn script(table: &str, port: u16, entrances: &Entrances) -> String {
    let mut script = String::new();
    for family in ["bridge", "inet"] {
        let _ = writeln!(script, "add table {family} {table}\ndelete table {family} {table}");
    }
    if entrances.addresses.is_empty() {
        return script;
    }
    // Published ports are closed before Docker translates their addresses.
    let _ = writeln!(
        script,
        "table bridge {table} {{
           set v4 {{ type ipv4_addr; timeout {EXPIRES_AFTER}; }}
           set v6 {{ type ipv6_addr; timeout {EXPIRES_AFTER}; }}
           chain forward {{
             type filter hook forward priority 0;
             ip daddr @v4 tcp dport {port} drop
             ip6 daddr @v6 tcp dport {port} drop
           }}
         }}
         table inet {table} {{
           set v4 {{ type ipv4_addr . inet_service; timeout {EXPIRES_AFTER}; }}
           set v6 {{ type ipv6_addr . inet_service; timeout {EXPIRES_AFTER}; }}
           set everywhere {{ type inet_service; timeout {EXPIRES_AFTER}; }}
           chain published {{
             ip daddr . tcp dport @v4 drop
             ip6 daddr . tcp dport @v6 drop
             tcp dport @everywhere fib daddr type local drop
           }}
           chain output {{ type filter hook output priority -150; jump published; }}
           chain prerouting {{ type filter hook prerouting priority -150; jump published; }}
         }}"
    );
    let set_of = |address: IpAddr| if address.is_ipv4() { "v4" } else { "v6" };
    for address in &entrances.addresses {
        let _ = writeln!(script, "add element bridge {table} {} {{ {address} }}", set_of(*address));
    }
    for published in &entrances.published {
        let (address, port) = (published.ip(), published.port());
        let element = if address.is_unspecified() {
            format!("everywhere {{ {port} }}")
        } else {
            format!("{} {{ {address} . {port} }}", set_of(address))
        };
        let _ = writeln!(script, "add element inet {table} {element}");
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::sys;
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;
    use stead_test_attribute::needs;

    const INSPECTED: &str = r#"{"NetworkSettings": {
        "Networks": {"shop": {"IPAddress": "172.18.0.2", "GlobalIPv6Address": ""}},
        "Ports": {
            "5432/tcp": [
                {"HostIp": "127.0.0.1", "HostPort": "5432"},
                {"HostIp": "0.0.0.0", "HostPort": "15432"},
                {"HostIp": "::", "HostPort": "15432"}
            ],
            "9187/tcp": [{"HostIp": "127.0.0.1", "HostPort": "9187"}]
        }
    }}"#;

    #[needs(root, "ip", "nft")]
    #[test]
    fn a_program_of_the_server_reaches_no_published_port_of_a_closed_database() {
        let server = || {
            sys::enter_new_network().unwrap();
            assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
            let closed = ["127.0.0.1:5432", "127.0.0.7:15432"];
            // The relay has the database's port at another address.
            let open = ["127.0.0.2:5432", "127.0.0.1:9187"];
            let _listeners = [closed, open].map(|all| all.map(|at| TcpListener::bind(at).unwrap()));
            let answers = |at: &str, within_ms| {
                TcpStream::connect_timeout(&at.parse().unwrap(), Duration::from_millis(within_ms)).is_ok()
            };

            let entrances = Entrances::read(&serde_json::from_str(INSPECTED).unwrap(), 5_432);
            nft::run(&script("curtain", 5_432, &entrances)).unwrap();
            assert_eq!(closed.map(|at| answers(at, 200)), [false; 2]);
            assert_eq!(open.map(|at| answers(at, 10_000)), [true; 2]);

            nft::run(&script("curtain", 5_432, &Entrances::default())).unwrap();
            assert_eq!(closed.map(|at| answers(at, 10_000)), [true; 2]);
        };
        std::thread::spawn(server).join().unwrap();
    }
}
