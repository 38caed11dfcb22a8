//! The forwarder: the process that carries visitors' connections between servers.
//!
//! ```text
//!  visitor ─ TCP ─▶ entry.rs ─ one QUIC stream ─▶ exit.rs ─ TCP, from the visitor's address ─▶ application
//! ```
//!
//! The agent starts it, and sends it tables. It has one thread, gives up root before it reads from the
//! network, and keeps working while the agent restarts.
//!
//! **Invariant.** A stream from a peer goes to the local application or nowhere, so there are no loops. A
//! connection that does not end cleanly on one side is reset on the other.
//!
//! Deliberately absent: the node's key, files, logs, and any knowledge of HTTP beyond the first request.

mod connections;
mod entry;
mod exit;
pub(crate) mod leases;
mod pipe;
mod shared;

pub(crate) use shared::Shared as Forwarder;

use crate::companion::{self, Companion, control::Setup, explain, links::Links, sandbox};
use crate::kernel::divert::FORWARDER_USER;
use rustix::thread::CapabilitySet;
use shared::Shared;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use stead_proto::features::forwarding::{Activity, Table};
use tokio::task::spawn_local;
use tokio::time::interval;

const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// Reads its settings from the standard input, prints one line (empty, or why it cannot start), and forwards
/// until it gets an empty table or has no agent for five minutes.
///
/// # Errors
/// If it cannot start.
pub fn run() -> io::Result<()> {
    companion::run::<Shared>()
}

impl Companion for Shared {
    const NAME: &'static str = "forwarder";
    const PORT_OFFSET: u16 = 1;
    const WINDOW_BYTES: u32 = stead_proto::features::forwarding::limits::WINDOW_BYTES;
    type Table = Table;
    type Activity = Activity;

    /// The kernel hands it visitors at the TCP port on loopback that has the number of its UDP port.
    fn start(setup: &Setup, links: Links) -> io::Result<Rc<Self>> {
        let port = setup.listen.port();
        let listeners = entry::listen(port).map_err(explain(format!("listen on TCP port {port}")))?;
        let leases = leases::Reader::open(&setup.run_dir).map_err(explain("read the leases".into()))?;
        // It connects from visitors' addresses. The firewall rules in `kernel/divert.rs` let this user connect only
        // to the site's ports on this host.
        sandbox::enter(c"stead-forwarder", FORWARDER_USER, CapabilitySet::NET_RAW)?;

        let shared = Rc::new(Self::new(links, leases));
        for listener in listeners {
            spawn_local(entry::accept(shared.clone(), listener));
        }
        spawn_local(exit::accept(shared.clone()));
        spawn_local(sweep(shared.clone()));
        Ok(shared)
    }

    fn links(&self) -> &Links {
        &self.links
    }

    fn answer(self: &Rc<Self>, table: Table) -> Option<Activity> {
        (!table.routes.is_empty()).then(|| {
            self.follow(table);
            self.activity()
        })
    }

    fn is_busy(activity: &Activity) -> bool {
        activity.open > 0
    }
}

async fn sweep(shared: Rc<Shared>) {
    let mut timer = interval(SWEEP_EVERY);
    loop {
        timer.tick().await;
        shared.connections.end_idle(crate::base::clock::now());
        shared.connections.end_closed(|port| exit::may_write(&shared, port));
        crate::base::sys::give_back_memory();
    }
}
