//! A process on a lab node: start, pause, kill, read its log.
//!
//! **Invariant.** A child ends when its [`Process`] is dropped or the lab's process ends in any way. Signals
//! go to the whole process group, as a host failure affects all processes. Orphans that left the group are
//! not covered.

use super::error::LabError;
use super::namespace::Namespace;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open, pidfd_send_signal};
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{fmt, io};

/// How much of a log's end [`Process::log_tail`] reads.
const LOG_TAIL_BYTES: u64 = 16 << 10;
/// How long a killed process may take to exit.
const KILLED_WITHIN: Duration = Duration::from_secs(5);

/// A process inside a namespace of the lab.
pub struct Process {
    program: String,
    log: PathBuf,
    child: Child,
    group: Pid,
    pidfd: OwnedFd,
    ended: Option<ExitStatus>,
}

impl Process {
    /// Starts `argv` in `namespace`, with `env` added to the environment and its output appended to `log`.
    pub fn start<A: AsRef<OsStr>>(
        namespace: &Namespace,
        argv: &[A],
        env: &[(&str, &str)],
        log: &Path,
    ) -> Result<Self, LabError> {
        let (program, rest) =
            argv.split_first().map_or((OsStr::new(""), argv), |(program, rest)| (program.as_ref(), rest));
        let failed = |source| LabError::Start {
            program: program.to_string_lossy().into_owned(),
            log: log.into(),
            source,
        };
        let output = OpenOptions::new().create(true).append(true).open(log).map_err(failed)?;
        let mut command = Command::new(program);
        command.args(rest).envs(env.iter().copied()).stdin(Stdio::null());
        command.stdout(output.try_clone().map_err(failed)?).stderr(output);
        let mut child = namespace.spawn(command).map_err(failed)?;
        match handles(&child) {
            Ok((group, pidfd)) => {
                let program = program.to_string_lossy().into_owned();
                Ok(Self { program, log: log.into(), child, group, pidfd, ended: None })
            }
            Err(source) => {
                let _gone = child.kill().and_then(|()| child.wait());
                Err(failed(source))
            }
        }
    }

    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill_9(&mut self) -> Result<ExitStatus, LabError> {
        self.signal(Signal::KILL)?;
        self.wait(KILLED_WITHIN)
    }

    /// Sends SIGSTOP. The process keeps its addresses and connections.
    pub fn stop(&mut self) -> Result<(), LabError> {
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn cont(&mut self) -> Result<(), LabError> {
        self.signal(Signal::CONT)
    }

    /// Sends SIGTERM. Follow with [`Process::wait`].
    pub fn terminate(&mut self) -> Result<(), LabError> {
        self.signal(Signal::TERM)
    }

    /// Sends SIGTERM to this process alone, as systemd does, and waits for its exit. Its children end when this
    /// handle is dropped.
    pub fn terminate_alone(&mut self) -> Result<(), LabError> {
        self.end_alone(Signal::TERM)
    }

    /// The same with the signal that systemd sends for a restart of the agent.
    pub fn terminate_for_restart(&mut self) -> Result<(), LabError> {
        self.end_alone(Signal::USR2)
    }

    fn end_alone(&mut self, signal: Signal) -> Result<(), LabError> {
        pidfd_send_signal(&self.pidfd, signal).map_err(LabError::system("send a signal to a process"))?;
        let (program, waited_ms) = (self.program.clone(), KILLED_WITHIN.as_millis());
        ended_within(&self.pidfd, KILLED_WITHIN)?
            .then_some(())
            .ok_or(LabError::StillRuns { program, waited_ms })
    }

    /// Sends SIGINT, like Ctrl-C.
    pub fn interrupt(&mut self) -> Result<(), LabError> {
        self.signal(Signal::INT)
    }

    /// Sends SIGHUP: an agent reloads its configuration, and a command sees its terminal closed.
    pub fn hang_up(&mut self) -> Result<(), LabError> {
        self.signal(Signal::HUP)
    }

    /// Waits up to `timeout` for the exit, then kills the rest of the process group.
    ///
    /// # Errors
    /// [`LabError::StillRuns`].
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus, LabError> {
        if let Some(status) = self.ended {
            return Ok(status);
        }
        if !ended_within(&self.pidfd, timeout)? {
            let (program, waited_ms) = (self.program.clone(), timeout.as_millis());
            return Err(LabError::StillRuns { program, waited_ms });
        }
        // The group id cannot be reused until its leader is reaped below.
        let _nobody_left = kill_process_group(self.group, Signal::KILL);
        let status = self.child.wait().map_err(LabError::system("reap a process"))?;
        self.ended = Some(status);
        Ok(status)
    }

    /// A stopped process counts as running.
    pub fn is_running(&mut self) -> Result<bool, LabError> {
        match self.wait(Duration::ZERO) {
            Ok(_) => Ok(false),
            Err(LabError::StillRuns { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// The end of the log, for failure reports.
    #[must_use]
    pub fn log_tail(&self) -> String {
        tail(&self.log).unwrap_or_else(|error| format!("({} is unreadable: {error})", self.log.display()))
    }

    fn signal(&mut self, signal: Signal) -> Result<(), LabError> {
        if self.ended.is_some() {
            return Ok(());
        }
        // Not reaped yet, so the id cannot have been reused.
        kill_process_group(self.group, signal).map_err(LabError::system("send a signal to a process"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.kill_9() {
            tracing::warn!(program = %self.program, %error, "a lab process did not exit");
        }
    }
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Process({} {})", self.program, self.pid())
    }
}

fn handles(child: &Child) -> io::Result<(Pid, OwnedFd)> {
    let number = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let pid = number.ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
    Ok((pid, pidfd_open(pid, PidfdFlags::empty())?))
}

fn ended_within(pidfd: &OwnedFd, timeout: Duration) -> Result<bool, LabError> {
    let began = Instant::now();
    loop {
        let left = timeout.saturating_sub(began.elapsed());
        let left = Timespec::try_from(left).map_err(|_| {
            LabError::system("convert the timeout")(io::Error::from(io::ErrorKind::InvalidInput))
        })?;
        match poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&left)) {
            Ok(ready) => return Ok(ready > 0),
            Err(rustix::io::Errno::INTR) => {}
            Err(errno) => return Err(LabError::system("wait for a process")(errno)),
        }
    }
}

fn tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
