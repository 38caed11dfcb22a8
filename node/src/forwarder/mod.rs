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
pub(crate) mod control;
mod entry;
mod exit;
pub(crate) mod leases;
mod links;
mod pipe;
mod sandbox;
mod shared;

use crate::identity::Identity;
use control::Setup;
use links::Links;
use shared::Shared;
use std::io::{self, Write as _};
use std::rc::Rc;
use std::time::Duration;
use stead_proto::forward::Table;
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::task::spawn_local;
use tokio::time::{interval, timeout};

/// Without an agent, it learns of no isolation. This is long enough for cached DNS answers to expire.
const WITHOUT_AGENT_MAX: Duration = Duration::from_secs(300);
const SWEEP_EVERY: Duration = Duration::from_secs(5);
/// How long peers get to learn that this forwarder ends.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

/// Reads its settings from the standard input, prints one line (empty, or why it cannot start), and forwards
/// until it gets an empty table or has no agent for five minutes.
///
/// # Errors
/// If it cannot start.
pub fn run() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    runtime.block_on(async {
        let started = start();
        writeln!(io::stdout(), "{}", started.as_ref().err().map(ToString::to_string).unwrap_or_default())?;
        let (shared, listener, build) = started?;
        while let Ok(Ok((agent, _))) = timeout(WITHOUT_AGENT_MAX, listener.accept()).await {
            if follow(&shared, agent, &build).await.is_ok() {
                break;
            }
        }
        drop(listener);
        shared.links.tunnel.endpoint.close(0_u8.into(), b"");
        let _ = timeout(CLOSE_TIMEOUT, shared.links.tunnel.endpoint.wait_idle()).await;
        Ok(())
    })
}

fn start() -> io::Result<(Rc<Shared>, UnixListener, String)> {
    let setup: Setup = serde_json::from_reader(io::stdin())?;
    let port = setup.listen.port();
    let explain = |what: String| move |error: io::Error| io::Error::other(format!("cannot {what}: {error}"));
    let links = Links::open(setup.me, &Identity::from_seed(setup.seed.into()), setup.listen)
        .map_err(explain(format!("listen on UDP port {port}")))?;
    let listeners = entry::listen(port).map_err(explain(format!("listen on TCP port {port}")))?;
    let leases = leases::Reader::open(&setup.run_dir).map_err(explain("read the leases".into()))?;
    let control = control::listen(&setup.run_dir).map_err(explain("create its control socket".into()))?;
    sandbox::enter().map_err(explain("give up root".into()))?;

    let shared = Rc::new(Shared::new(links, leases));
    for listener in listeners {
        spawn_local(entry::accept(shared.clone(), listener));
    }
    spawn_local(exit::accept(shared.clone()));
    spawn_local(sweep(shared.clone()));
    Ok((shared, control, setup.build))
}

/// Answers each table of one agent. `Ok` means that the forwarder is no longer needed.
async fn follow(shared: &Shared, mut agent: UnixStream, build: &str) -> io::Result<()> {
    control::write(&mut agent, &build).await?;
    loop {
        let table: Table = timeout(WITHOUT_AGENT_MAX, control::read(&mut agent)).await??;
        if table.routes.is_empty() {
            return Ok(());
        }
        shared.follow(table);
        control::write(&mut agent, &shared.activity()).await?;
    }
}

async fn sweep(shared: Rc<Shared>) {
    let mut timer = interval(SWEEP_EVERY);
    loop {
        timer.tick().await;
        shared.connections.end_idle(crate::clock::now());
        crate::sys::give_back_memory();
    }
}
