//! The agent's side of a companion: starts it, sends it tables, and ends it.
//!
//! **Invariant.** A running companion is adopted. One of another build is replaced only when it is not busy. Its
//! answers are bounded like a peer's, because it reads from the network.

use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use stead_proto::id::{NodeId, PublicKey};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use super::Companion;
use super::control::{self, Setup};
use crate::base::config::Config;
use crate::base::identity::Identity;
use crate::base::sys;

/// Still this build after an upgrade has replaced the file.
const PROGRAM: &str = "/proc/self/exe";
/// A companion that takes longer is hung, and is killed.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const END_WITHIN: Duration = Duration::from_millis(500);

pub(crate) struct Handle<C> {
    pub(crate) key: PublicKey,
    setup: Setup,
    /// The log event for its start.
    started: &'static str,
    running: Option<Running>,
    kind: PhantomData<fn() -> C>,
}

struct Running {
    control: UnixStream,
    /// A pidfd.
    process: std::os::fd::OwnedFd,
    /// `None` until it has said so.
    build: Option<String>,
}

impl<C: Companion> Handle<C> {
    pub(crate) fn new(me: NodeId, config: &Config, identity: &Identity, started: &'static str) -> Self {
        let seed = identity.derive(C::NAME);
        let key = Identity::from_seed(seed.clone()).public();
        let listen = SocketAddr::new(config.listen.ip(), config.listen.port().saturating_add(C::PORT_OFFSET));
        let file = std::fs::metadata(PROGRAM).map(|file| (file.ino(), file.mtime())).ok();
        let build = format!("{file:?} {listen} {key}");
        let setup = Setup { me, seed: *seed, listen, run_dir: config.run_dir.clone(), build };
        Self { key, setup, started, running: None, kind: PhantomData }
    }

    /// UDP.
    pub(crate) const fn port(&self) -> u16 {
        self.setup.listen.port()
    }

    /// Whether a companion of this build runs, which can read all fields of a table.
    pub(crate) fn is_current(&self) -> bool {
        self.running.as_ref().and_then(|running| running.build.as_ref()) == Some(&self.setup.build)
    }

    /// Sends a table. Starts a new companion if there is none, or if it is hung or outdated.
    pub(crate) async fn send(&mut self, table: &C::Table) -> io::Result<C::Activity> {
        if let Ok(activity) = self.exchange(table).await
            && (self.is_current() || C::is_busy(&activity))
        {
            return Ok(activity);
        }
        self.stop().await;
        timeout(ANSWER_WITHIN, start(C::NAME, &self.setup)).await??;
        tracing::info!(event = %self.started, port = self.port(), "the {} has started", C::NAME);
        self.exchange(table).await
    }

    /// Ends the companion, if there is one, and waits until its ports are free.
    pub(crate) async fn stop(&mut self) {
        // It ends instead of answering an empty table.
        let _ = timeout(END_WITHIN, self.exchange(&C::Table::default())).await;
        let Some(Ok(process)) = self.running.take().map(|running| sys::await_reads(running.process)) else {
            return;
        };
        if timeout(END_WITHIN, process.readable()).await.is_err() {
            let _ = pidfd_send_signal(&process, Signal::KILL);
            let _ = timeout(ANSWER_WITHIN, process.readable()).await;
        }
    }

    async fn exchange(&mut self, table: &C::Table) -> io::Result<C::Activity> {
        let running = match &mut self.running {
            Some(running) => running,
            none @ None => none.insert(Running::find(C::NAME, &self.setup).await?),
        };
        let answer = async {
            if running.build.is_none() {
                running.build = Some(control::read(&mut running.control).await?);
            }
            control::write(&mut running.control, table).await?;
            control::read(&mut running.control).await
        };
        timeout(ANSWER_WITHIN, answer).await?
    }
}

impl Running {
    async fn find(name: &str, setup: &Setup) -> io::Result<Self> {
        let control = UnixStream::connect(control::path(&setup.run_dir, name)).await?;
        let pid = control.peer_cred()?.pid().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { control, process: pidfd_open(pid, PidfdFlags::empty())?, build: None })
    }
}

/// This program with a subcommand.
pub(super) fn command(name: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg0("stead").arg(name).env_clear();
    sys::use_service_defaults(&mut command);
    command
}

async fn start(name: &str, setup: &Setup) -> io::Result<()> {
    let mut child =
        command(name).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    tokio::spawn(async move { child.wait().await });
    input.write_all(&serde_json::to_vec(setup)?).await?;
    drop(input);
    match BufReader::new(output).lines().next_line().await? {
        Some(why) if why.is_empty() => Ok(()),
        why => Err(io::Error::other(why.unwrap_or_else(|| "its process ended at the start".into()))),
    }
}
