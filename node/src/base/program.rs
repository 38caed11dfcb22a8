//! Runs other programs: each in a process group of its own, with a deadline, and with a limit on its output.
//!
//! **Invariant.** A group is signalled only before its leader is reaped, so its ID cannot have been reused. A program that is
//! dropped before it has ended is killed, with all that it has started.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::timeout;

/// How long a program has to end by itself after SIGTERM.
pub(crate) const GRACE: Duration = Duration::from_secs(1);
/// Of each stream. More is read, and dropped.
const OUTPUT_BYTES_MAX: u64 = 4 << 20;
const POLL_EVERY: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot run {program}: {}", super::disk::explain(source))]
    Start { program: String, source: io::Error },
    #[error("{program} did not end within {} s, and was killed", within.as_secs())]
    Timeout {
        program: String,
        within: Duration,
        /// What it had printed by then.
        stdout: String,
    },
    #[error("cannot wait for a program: {0}")]
    Wait(#[source] io::Error),
}

/// A running program, and whatever it has started without leaving its process group.
#[derive(Debug)]
pub(crate) struct Program {
    /// Each is there if the command asked for a pipe.
    pub(crate) stdin: Option<ChildStdin>,
    pub(crate) stdout: Option<ChildStdout>,
    pub(crate) stderr: Option<ChildStderr>,
    child: Child,
    outlives_agent: bool,
}

/// A program that has ended.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Runs a program to its end, and collects what it prints.
pub(crate) async fn run(command: &mut Command, input: &str, within: Duration) -> Result<Output, Error> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    finish(command, input, within).await
}

/// Returns what a program prints. If it fails, the error is its complaint.
pub(crate) async fn output_of(command: &mut Command, within: Duration) -> io::Result<String> {
    // Only the process that systemd has started may notify it.
    let output = run(command.env_remove("NOTIFY_SOCKET"), "", within).await.map_err(io::Error::other)?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(io::Error::other(output.stderr.trim().to_owned()))
    }
}

/// The path of this program, also after an upgrade has replaced its file.
pub(crate) fn own_path() -> io::Result<String> {
    Ok(std::env::current_exe()?.display().to_string().trim_end_matches(" (deleted)").into())
}

/// [`run`] for a thread that may block.
pub(crate) fn run_blocking(command: &mut Command, input: &str, within: Duration) -> Result<Output, Error> {
    on_own_runtime(run(command, input, within), |_| {})
}

/// Runs a program with the agent's own output, and calls `meanwhile` until it has ended.
pub(crate) fn run_while(
    command: &mut Command,
    within: Duration,
    mut meanwhile: impl FnMut(),
) -> Result<ExitStatus, Error> {
    let poll = |has_ended: &dyn Fn() -> bool| {
        while !has_ended() {
            meanwhile();
            thread::sleep(POLL_EVERY);
        }
    };
    on_own_runtime(finish(command.stdin(Stdio::null()), "", within), poll).map(|output| output.status)
}

impl Program {
    pub(crate) fn start(command: &mut Command) -> Result<Self, Error> {
        let spawned = command.process_group(0).spawn();
        let mut child = spawned.map_err(|source| Error::Start { program: name_of(command), source })?;
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        Ok(Self { stdin, stdout, stderr, child, outlives_agent: false })
    }

    /// For a service, which goes on when this is dropped.
    pub(crate) const fn outliving_agent(mut self) -> Self {
        self.outlives_agent = true;
        self
    }

    /// That of its group, too. `None` once it has been reaped, because the number may then belong to another.
    pub(crate) fn id(&self) -> Option<Pid> {
        Pid::from_raw(self.child.id()?.try_into().ok()?)
    }

    /// Waits for its end, and reaps it. What it has left in its group goes on.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits for its end without reaping it, so that its group can still be killed. May be cancelled.
    pub(crate) async fn ended(&mut self) {
        // The subscription precedes the first look, so no exit is missed.
        let (Some(id), Ok(mut sigchld)) = (self.id(), unix::signal(SignalKind::child())) else { return };
        let look = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        while matches!(waitid(WaitId::Pid(id), look), Ok(None)) && sigchld.recv().await.is_some() {}
    }

    /// Kills what is left of the group, at once.
    pub(crate) fn kill(&self) {
        self.signal(Signal::KILL);
    }

    /// Sends SIGTERM, then SIGKILL after [`GRACE`].
    pub(crate) async fn stop(self) {
        self.stop_within(GRACE).await;
    }

    pub(crate) async fn stop_within(mut self, grace: Duration) {
        self.signal(Signal::TERM);
        let _ = timeout(grace, self.ended()).await;
        self.kill();
        let _ = timeout(GRACE, self.wait()).await;
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.id() {
            // It fails if the whole group has already exited.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if !self.outlives_agent {
            self.kill();
        }
    }
}

pub(crate) fn name_of(command: &Command) -> String {
    command.as_std().get_program().to_string_lossy().into_owned()
}

async fn finish(command: &mut Command, input: &str, within: Duration) -> Result<Output, Error> {
    let mut program = Program::start(command)?;
    let (stdin, stdout, stderr) = (program.stdin.take(), program.stdout.take(), program.stderr.take());
    let (mut printed, mut errors) = (Vec::new(), Vec::new());
    let ending = async {
        // All at once: a program whose pipe is full reads nothing, and never ends.
        tokio::join!(write(stdin, input), read(stdout, &mut printed), read(stderr, &mut errors));
        program.wait().await
    };
    let ended = timeout(within, ending).await;
    let [stdout, stderr] = [printed, errors].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    if let Ok(status) = ended {
        return Ok(Output { status: status.map_err(Error::Wait)?, stdout, stderr });
    }
    program.kill();
    let _ = timeout(GRACE, program.wait()).await;
    Err(Error::Timeout { program: name_of(command), within, stdout })
}

async fn write(pipe: Option<ChildStdin>, input: &str) {
    if let Some(mut pipe) = pipe {
        // A program that has ended shows that in its status.
        let _ = pipe.write_all(input.as_bytes()).await;
    }
}

/// An error ends the reading.
async fn read(pipe: Option<impl AsyncRead + Unpin>, into: &mut Vec<u8>) {
    if let Some(mut pipe) = pipe {
        let _ = (&mut pipe).take(OUTPUT_BYTES_MAX).read_to_end(into).await;
        let _ = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
}

/// On another thread, because this one may belong to a runtime already. It inherits this thread's namespaces.
fn on_own_runtime(
    work: impl Future<Output = Result<Output, Error>> + Send,
    wait: impl FnOnce(&dyn Fn() -> bool),
) -> Result<Output, Error> {
    thread::scope(|scope| {
        let run = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(Error::Wait)?
                .block_on(work)
        };
        let thread = thread::Builder::new().spawn_scoped(scope, run).map_err(Error::Wait)?;
        wait(&|| thread.is_finished());
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENEROUS: Duration = Duration::from_secs(60);

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn input_and_output_may_be_longer_than_a_pipe() {
        let input = "x".repeat(200_000);
        let output =
            run_blocking(&mut shell("cat; head -c 200000 /dev/zero >&2; exit 3"), &input, GENEROUS).unwrap();
        assert_eq!(
            (output.status.code(), output.stdout == input, output.stderr.len()),
            (Some(3), true, 200_000)
        );
    }

    #[tokio::test]
    async fn output_beyond_the_limit_is_dropped_and_a_runtime_may_block() {
        let output = run_blocking(&mut shell("head -c 5000000 /dev/zero"), "", GENEROUS).unwrap();
        assert!(output.status.success());
        assert_eq!(u64::try_from(output.stdout.len()), Ok(OUTPUT_BYTES_MAX));
    }

    #[test]
    fn a_program_that_hangs_is_killed_with_all_that_it_has_started() {
        let (reader, writer) = io::pipe().unwrap();
        let mut command = shell("sleep 600 & sleep 600");
        command.stdout(writer);
        let ended = run_while(&mut command, Duration::from_millis(200), || {});
        std::assert_matches!(ended, Err(Error::Timeout { .. }));
        drop(command);
        // The pipe ends once no process has it any more.
        assert_eq!(io::read_to_string(reader).unwrap(), "");
    }

    #[test]
    fn a_missing_program_is_named() {
        let error = run_blocking(&mut Command::new("no-such-program"), "", GENEROUS).unwrap_err();
        assert_eq!(error.to_string(), "cannot run no-such-program: No such file or directory");
    }
}
