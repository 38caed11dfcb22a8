//! Companions: unprivileged processes that the agent starts, and that keep their connections while it restarts.
//!
//! The forwarder and the relay are companions. Each has one thread and a key of its own, gives up root before it
//! reads from the network, and does what the agent's last table says.

pub(crate) mod control;
pub(crate) mod handle;
pub(crate) mod helper;
pub(crate) mod links;
pub(crate) mod sandbox;

use crate::base::identity::Identity;
use control::Setup;
use links::Links;
use serde::{Serialize, de::DeserializeOwned};
use std::io::{self, Write as _};
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::time::timeout;

/// Without an agent, it learns of no isolation. This is long enough for cached DNS answers to expire.
const WITHOUT_AGENT_MAX: Duration = Duration::from_secs(300);
/// How long peers get to learn that this companion ends.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) trait Companion: Sized {
    /// Its subcommand, and the name of its control socket.
    const NAME: &'static str;
    /// Its UDP port is this much above the mesh's.
    const PORT_OFFSET: u16;
    /// Unread bytes of one stream. So many can pass in each round trip.
    const WINDOW_BYTES: u32;
    /// The default is the empty table.
    type Table: Default + Serialize + DeserializeOwned;
    type Activity: Serialize + DeserializeOwned;

    /// Gives up root, and spawns its tasks.
    fn start(setup: &Setup, links: Links) -> io::Result<Rc<Self>>;

    fn links(&self) -> &Links;

    /// Follows a table. `None` if that is empty.
    fn answer(self: &Rc<Self>, table: Self::Table) -> Option<Self::Activity>;

    /// Whether replacing it would cut a connection that matters.
    fn is_busy(activity: &Self::Activity) -> bool;
}

/// Reads the settings from the standard input, prints one line (empty, or why it cannot start), and runs until it
/// gets an empty table or has no agent for five minutes.
pub(crate) fn run<C: Companion>() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build_local(LocalOptions::default())?;
    runtime.block_on(async {
        let started = start::<C>();
        writeln!(io::stdout(), "{}", started.as_ref().err().map(ToString::to_string).unwrap_or_default())?;
        let (companion, listener, build) = started?;
        while let Ok(Ok((agent, _))) = timeout(WITHOUT_AGENT_MAX, listener.accept()).await {
            if follow(&companion, agent, &build).await.is_ok() {
                break;
            }
        }
        drop(listener);
        let endpoint = &companion.links().tunnel.endpoint;
        endpoint.close(0_u8.into(), b"");
        let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
        Ok(())
    })
}

/// Turns an error into "cannot WHAT: ERROR".
pub(crate) fn explain(what: String) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot {what}: {error}"))
}

fn start<C: Companion>() -> io::Result<(Rc<C>, UnixListener, String)> {
    let setup: Setup = serde_json::from_reader(io::stdin())?;
    let links = Links::open(setup.me, &Identity::from_seed(setup.seed.into()), setup.listen, C::WINDOW_BYTES)
        .map_err(explain(format!("listen on UDP port {}", setup.listen.port())))?;
    let control =
        control::listen(&setup.run_dir, C::NAME).map_err(explain("create its control socket".into()))?;
    Ok((C::start(&setup, links)?, control, setup.build))
}

/// Answers each table of one agent. `Ok` means that the companion is no longer needed.
async fn follow<C: Companion>(companion: &Rc<C>, mut agent: UnixStream, build: &str) -> io::Result<()> {
    control::write(&mut agent, &build).await?;
    while let Some(activity) = companion.answer(timeout(WITHOUT_AGENT_MAX, control::read(&mut agent)).await??)
    {
        control::write(&mut agent, &activity).await?;
    }
    Ok(())
}
