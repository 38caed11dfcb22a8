//! Starts the operator's commands for a service: its health check, and the service itself.

use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use stead_proto::id::Name;
use tokio::net::unix::pipe;
use tokio::process::Command;

use crate::base::program::{self, Program};
use crate::base::sys;

/// Where systemd's journal takes the output of programs.
const JOURNAL: &str = "/run/systemd/journal/stdout";
/// systemd's variables for the agent, which services must not inherit.
const OURS: [&str; 6] =
    ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC", "INVOCATION_ID", "JOURNAL_STREAM", "SYSTEMD_EXEC_PID"];

/// Starts a health check. One pipe carries all its output.
pub(super) fn start_check<S: AsRef<str>>(command: &[S]) -> io::Result<(Program, pipe::Receiver)> {
    let (reader, writer) = io::pipe()?;
    let output = pipe::Receiver::from_owned_fd(reader.into())?;
    Ok((start(prepare(command)?.stdout(writer.try_clone()?).stderr(writer))?, output))
}

/// Starts a service with the system's defaults, not the agent's settings. The service and its output
/// survive the agent. Output goes to the journal under the service's name, or else to the agent's output.
pub(super) fn start_service<S: AsRef<str>>(command: &[S], service: &Name) -> io::Result<Program> {
    let mut command = prepare(command)?;
    if let Ok(journal) = journal(service) {
        command.stdout(journal.try_clone()?).stderr(journal);
    }
    for variable in OURS {
        command.env_remove(variable);
    }
    sys::use_service_defaults(&mut command);
    start(&mut command).map(Program::outliving_agent)
}

/// No shell, and no standard input.
fn prepare<S: AsRef<str>>(command: &[S]) -> io::Result<Command> {
    let mut words = command.iter().map(AsRef::as_ref);
    let mut command = Command::new(words.next().ok_or(io::ErrorKind::InvalidInput)?);
    command.args(words).stdin(Stdio::null());
    Ok(command)
}

/// Returns the kernel's error, which `start_failure` explains.
fn start(command: &mut Command) -> io::Result<Program> {
    Program::start(command).map_err(|error| match error {
        program::Error::Start { source, .. } | program::Error::Wait(source) => source,
        program::Error::Timeout { .. } => io::ErrorKind::TimedOut.into(),
    })
}

/// A journal stream (sd_journal_stream_fd(3)). Header: identifier, no unit, priority "info", level prefixes
/// on, no forwarding.
fn journal(service: &Name) -> io::Result<OwnedFd> {
    let mut stream = UnixStream::connect(JOURNAL)?;
    stream.write_all(format!("{service}\n\n6\n1\n0\n0\n0\n").as_bytes())?;
    Ok(stream.into())
}
