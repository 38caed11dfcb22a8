//! A command in its own process group.
//!
//! **Invariant.** A group is signalled only before its leader is reaped, so its ID cannot have been reused.

use crate::sys;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use stead_proto::id::Name;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

/// How long a command has to end by itself after SIGTERM.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// Where systemd's journal takes the output of programs.
const JOURNAL: &str = "/run/systemd/journal/stdout";
/// systemd's variables for the agent, which services must not inherit.
const OURS: [&str; 6] =
    ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "INVOCATION_ID", "JOURNAL_STREAM", "SYSTEMD_EXEC_PID"];

/// A running command and whatever it started without leaving its process group.
#[derive(Debug)]
pub(super) struct Group {
    child: Child,
    leader: Pid,
    /// SIGCHLD, for any child of this process.
    sigchld: unix::Signal,
    kills_on_drop: bool,
    reaped: bool,
}

impl Group {
    /// Starts a health check, which is killed on drop. One pipe carries all its output.
    pub(super) fn check<S: AsRef<str>>(command: &[S]) -> io::Result<(Self, pipe::Receiver)> {
        let (reader, writer) = io::pipe()?;
        let output = pipe::Receiver::from_owned_fd(reader.into())?;
        let mut command = prepare(command)?;
        command.stdout(writer.try_clone()?).stderr(writer);
        Ok((Self::spawn(command, true)?, output))
    }

    /// Starts a service with the system's defaults, not the agent's settings. The service and its output
    /// survive the agent. Output goes to the journal under the service's name, or else to the agent's output.
    pub(super) fn start<S: AsRef<str>>(command: &[S], service: &Name) -> io::Result<Self> {
        let mut command = prepare(command)?;
        if let Ok(journal) = journal(service) {
            command.stdout(journal.try_clone()?).stderr(journal);
        }
        for variable in OURS {
            command.env_remove(variable);
        }
        sys::use_service_defaults(&mut command);
        Self::spawn(command, false)
    }

    fn spawn(mut command: Command, kills_on_drop: bool) -> io::Result<Self> {
        // Subscribe before spawning, so that the exit cannot be missed.
        let sigchld = unix::signal(SignalKind::child())?;
        let child = command.spawn()?;
        let leader = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let leader = leader.expect("a child that was just started and not awaited has an id");
        Ok(Self { child, leader, sigchld, kills_on_drop, reaped: false })
    }

    /// Waits for the command itself to end, without reaping it. May be cancelled.
    pub(super) async fn ended(&mut self) {
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while let Ok(None) = waitid(WaitId::Pid(self.leader), look) {
            if self.sigchld.recv().await.is_none() {
                return;
            }
        }
    }

    /// Takes the status of a command that ended.
    pub(super) async fn reap(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await;
        self.reaped = true;
        status
    }

    /// Kills what is left of the group, at once.
    pub(super) fn kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGTERM, then SIGKILL after [`GRACE`].
    pub(super) async fn stop(mut self) {
        self.signal(Signal::TERM);
        let _ = timeout(GRACE, self.ended()).await;
        self.kill();
        let _ = timeout(GRACE, self.reap()).await;
    }

    fn signal(&self, signal: Signal) {
        if !self.reaped {
            send(self.leader, signal);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if self.kills_on_drop {
            self.kill();
        }
    }
}

/// No shell, a new process group, and no standard input.
fn prepare<S: AsRef<str>>(command: &[S]) -> io::Result<Command> {
    let mut words = command.iter().map(AsRef::as_ref);
    let mut command = Command::new(words.next().ok_or(io::ErrorKind::InvalidInput)?);
    command.args(words).stdin(Stdio::null()).process_group(0);
    Ok(command)
}

/// A journal stream (sd_journal_stream_fd(3)). Header: identifier, no unit, priority "info", level prefixes
/// on, no forwarding.
fn journal(service: &Name) -> io::Result<OwnedFd> {
    let mut stream = UnixStream::connect(JOURNAL)?;
    stream.write_all(format!("{service}\n\n6\n1\n0\n0\n0\n").as_bytes())?;
    Ok(stream.into())
}

fn send(leader: Pid, signal: Signal) {
    // ESRCH means that the whole group has already exited.
    let _ = kill_process_group(leader, signal);
}
