//! Runs commands through the system's ssh, over one shared connection per server.
//!
//! **Invariant.** Every command has a deadline and is killed when its owner is dropped, so an interrupted
//! deployment leaves nothing running. A server may be hostile: it gets neither the operator's SSH agent nor his display,
//! and its answers are bounded.

use std::fmt;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

const CONNECT_SECONDS: u32 = 10;
/// The timeout for local ssh calls.
const DEADLINE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The exit code of ssh when it cannot connect (ssh(1)).
const NO_CONNECTION: i32 = 255;
const LOST: &str = "the connection was lost: check your network, and that the server is up";
/// A socket's path has at most 103 bytes on macOS, of which stead and ssh need 71. The usual `$TMPDIR` there is too long.
const TEMP_DIR_BYTES_MAX: usize = 32;
/// The number of stderr lines shown in an error.
const STDERR_LINES_MAX: usize = 4;
/// Of each stream. The survey of a server with hundreds of containers has a few megabytes.
const OUTPUT_BYTES_MAX: u64 = 32 << 20;

/// The ssh command line.
#[derive(Debug)]
pub struct Ssh {
    command: Vec<String>,
    /// The control sockets.
    sockets: tempfile::TempDir,
}

/// A connected server, or this machine.
#[derive(Debug)]
pub struct Host {
    /// The destination argument for ssh.
    destination: String,
    /// Whether commands run through sudo.
    sudo: bool,
    /// With the connection that all commands share. `None` for this machine.
    ssh: Option<(Arc<Ssh>, Child)>,
}

/// A step that failed.
#[derive(Debug, thiserror::Error)]
pub struct RemoteError {
    pub destination: String,
    /// Completes "could not …".
    pub step: String,
    pub why: String,
    pub advice: Option<&'static str>,
    /// Whether the connection has failed, and not the step itself.
    pub is_lost: bool,
}

impl RemoteError {
    #[must_use]
    pub fn new(destination: &str, step: &str, why: String, advice: Option<&'static str>) -> Self {
        Self { destination: destination.into(), step: step.into(), why, advice, is_lost: false }
    }

    /// Gives the advice for a step that has failed by itself, not with its connection.
    pub(super) fn advising(self, advice: &'static str) -> Self {
        if self.is_lost { self } else { Self { advice: Some(advice), ..self } }
    }
}

impl fmt::Display for RemoteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: could not {}: {}", self.destination, self.step, self.why)?;
        self.advice.map_or(Ok(()), |advice| write!(f, "\n    {advice}"))
    }
}

impl Ssh {
    /// `command`, such as `ssh -F other_config`, is split at spaces.
    ///
    /// # Errors
    /// The directory for the control sockets cannot be created.
    pub fn new(command: &str) -> std::io::Result<Arc<Self>> {
        let command = command.split_whitespace().map(String::from).collect();
        let place = Some(std::env::temp_dir()).filter(|place| place.as_os_str().len() <= TEMP_DIR_BYTES_MAX);
        let sockets =
            tempfile::Builder::new().prefix("stead-").tempdir_in(place.unwrap_or_else(|| "/tmp".into()))?;
        Ok(Arc::new(Self { command, sockets }))
    }

    /// The `HostName` that the ssh configuration gives for `destination`, or else the host itself.
    pub async fn hostname(&self, destination: &str) -> Result<String, RemoteError> {
        let failed = |why: String| RemoteError::new(destination, "read the ssh configuration", why, None);
        let asked = self.call(&["-G", "--", destination]).stdin(Stdio::null()).output();
        let asked = timeout(DEADLINE, asked).await.map_err(|_| failed("timed out".into()))?;
        let asked = asked.map_err(|error| failed(format!("cannot start ssh: {error}")))?;
        let said = String::from_utf8_lossy(&asked.stdout);
        let name = said.lines().find_map(|line| line.strip_prefix("hostname "));
        name.map(String::from).ok_or_else(|| failed(last_lines(&String::from_utf8_lossy(&asked.stderr))))
    }

    fn call(&self, options: &[&str]) -> Command {
        let mut words = self.command.iter();
        let mut command = Command::new(words.next().map_or("ssh", String::as_str));
        command.args(words).arg("-o").arg(format!("ControlPath={}", self.socket_pattern().display()));
        command.args(["-o", &format!("ConnectTimeout={CONNECT_SECONDS}"), "-o", "ServerAliveInterval=5"]);
        command.args(["-o", "ForwardAgent=no", "-o", "ForwardX11=no"]);
        command.args(options).kill_on_drop(true);
        command
    }

    fn socket_pattern(&self) -> PathBuf {
        self.sockets.path().join("%C")
    }
}

impl Host {
    /// Connects. ssh may prompt for passphrases and host keys, so connect to one host at a time.
    pub async fn connect(ssh: Arc<Ssh>, destination: &str) -> Result<Self, RemoteError> {
        let failed = |why: String, advice| RemoteError::new(destination, "connect", why, advice);
        let mut master =
            ssh.call(&["-o", "ControlMaster=yes", "-o", "ControlPersist=no", "-N", "--", destination]);
        master.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut connection = master.spawn().map_err(|error| {
            failed(format!("cannot start ssh: {error}"), Some("install it: apt install openssh-client"))
        })?;
        loop {
            let mut check = ssh.call(&["-O", "check", "--", destination]);
            let checked =
                check.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status().await;
            if checked.is_ok_and(|status| status.success()) {
                return Ok(Self {
                    destination: destination.into(),
                    sudo: false,
                    ssh: Some((ssh, connection)),
                });
            }
            if let Ok(Some(_)) = connection.try_wait() {
                let mut complaint = String::new();
                if let Some(mut stderr) = connection.stderr.take() {
                    // Best effort: stderr only improves the message.
                    let _ = stderr.read_to_string(&mut complaint).await;
                }
                return Err(failed(last_lines(&complaint), advice(&complaint)));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// This machine, which errors call `name`.
    #[must_use]
    pub fn local(name: &str) -> Self {
        Self { destination: name.into(), sudo: false, ssh: None }
    }

    #[must_use]
    pub fn destination(&self) -> &str {
        &self.destination
    }

    /// Runs all further commands through sudo.
    pub const fn use_sudo(&mut self) {
        self.sudo = true;
    }

    #[must_use]
    pub fn is_connected(&mut self) -> bool {
        self.ssh.as_mut().is_none_or(|(_, connection)| matches!(connection.try_wait(), Ok(None)))
    }

    /// Runs a POSIX shell script with `input` on stdin and returns its stdout. `step` completes "could not
    /// …".
    ///
    /// # Errors
    /// The script exits with a non-zero status or exceeds `deadline`.
    pub async fn run(
        &self,
        step: &str,
        script: &str,
        input: &[u8],
        deadline: Duration,
    ) -> Result<String, RemoteError> {
        self.run_reading(step, script, input, deadline).await
    }

    /// Runs a script here, and gives what it prints to the script of another server.
    pub(super) async fn pipe(
        &self,
        step: &str,
        script: &str,
        (other, of_other): (&Self, &str),
        deadline: Duration,
    ) -> Result<(), RemoteError> {
        let failed = |why: String| RemoteError::new(&self.destination, step, why, None);
        let child = self.script(script).stdin(Stdio::null()).stderr(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| failed(format!("ssh: {error}")))?;
        let printed = child.stdout.take().ok_or_else(|| failed("no output".into()))?;
        let sending = async {
            let complaint = read_bounded(child.stderr.take()).await.unwrap_or_default();
            let has_succeeded = child.wait().await.is_ok_and(|status| status.success());
            has_succeeded
                .then_some(())
                .ok_or_else(|| failed(last_lines(&String::from_utf8_lossy(&complaint))))
        };
        // Either one fails if the other does, so both are heard.
        match tokio::join!(other.run_reading(step, of_other, printed, deadline), timeout(deadline, sending)) {
            (Ok(_), Ok(sent)) => sent,
            (Err(error), Ok(Err(of_sender))) => {
                Err(RemoteError { why: format!("{}\n{of_sender}", error.why), ..error })
            }
            (Err(error), _) => Err(error),
            (Ok(_), Err(_)) => Err(failed("timed out".into())),
        }
    }

    async fn run_reading(
        &self,
        step: &str,
        script: &str,
        input: impl AsyncRead + Unpin,
        deadline: Duration,
    ) -> Result<String, RemoteError> {
        let failed = |why: String, advice| RemoteError::new(&self.destination, step, why, advice);
        let output = timeout(deadline, self.output(script, input)).await;
        let output = output.map_err(|_| failed(format!("timed out after {} s", deadline.as_secs()), None))?;
        let output = output.map_err(|error| failed(format!("ssh: {error}"), None))?;
        let complaint = String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Some(NO_CONNECTION) => {
                Err(RemoteError { is_lost: true, ..failed(last_lines(&complaint), Some(LOST)) })
            }
            Some(code) if complaint.trim().is_empty() => Err(failed(format!("exit status {code}"), None)),
            Some(_) | None => Err(failed(last_lines(&complaint), advice(&complaint))),
        }
    }

    async fn output(&self, script: &str, mut input: impl AsyncRead + Unpin) -> std::io::Result<Output> {
        let mut call = self.script(script);
        call.stderr(Stdio::piped());
        let mut child = call.spawn()?;
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let write = async move {
            if let Some(mut stdin) = stdin {
                // A script that exits early closes stdin; its exit status reports the cause.
                let _ = tokio::io::copy(&mut input, &mut stdin).await;
                let _ = stdin.shutdown().await;
            }
            Ok(())
        };
        let ((), stdout, stderr) = tokio::try_join!(write, read_bounded(stdout), read_bounded(stderr))?;
        Ok(Output { status: child.wait().await?, stdout, stderr })
    }

    /// The ssh command that runs `script`, through sudo if needed.
    fn script(&self, script: &str) -> Command {
        let command = format!("{}sh -c {}", if self.sudo { "sudo -n " } else { "" }, quoted(script));
        let mut call = Command::new("sh");
        call.args(["-c", script]).kill_on_drop(true);
        if let Some((ssh, _)) = &self.ssh {
            call = ssh.call(&["-T", "--", &self.destination, &command]);
        }
        call.stdin(Stdio::piped()).stdout(Stdio::piped());
        call
    }

    /// Starts a script that runs until the value is dropped, and waits for the first line that it prints.
    pub(super) async fn keep(
        &self,
        step: &str,
        script: &str,
        deadline: Duration,
    ) -> Result<RunningScript, RemoteError> {
        let failed = |why: String| RemoteError::new(&self.destination, step, why, None);
        let mut call = self.script(script);
        call.stderr(Stdio::null());
        let mut child = call.spawn().map_err(|error| failed(format!("ssh: {error}")))?;
        let mut first = [0; 256];
        let stdout = child.stdout.as_mut().ok_or_else(|| failed("no output".into()))?;
        let read = timeout(deadline, stdout.read(&mut first)).await;
        let length =
            read.map_err(|_| failed("timed out".into()))?.map_err(|error| failed(error.to_string()))?;
        let said = String::from_utf8_lossy(first.get(..length).unwrap_or_default()).trim().to_string();
        Ok(RunningScript { said, _child: child })
    }
}

/// A remote script that runs until this value is dropped.
#[derive(Debug)]
pub(super) struct RunningScript {
    pub(super) said: String,
    _child: Child,
}

/// Quotes `text` as one POSIX shell word.
#[must_use]
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Quotes each text.
pub(super) fn words<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    Vec::from_iter(texts.into_iter().map(quoted)).join(" ")
}

async fn read_bounded(stream: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let Some(stream) = stream else { return Ok(bytes) };
    let mut bounded = stream.take(OUTPUT_BYTES_MAX);
    bounded.read_to_end(&mut bytes).await?;
    if bounded.limit() == 0 {
        let why = format!("the server has sent {} MiB, which is too much", OUTPUT_BYTES_MAX >> 20);
        return Err(std::io::Error::other(why));
    }
    Ok(bytes)
}

fn last_lines(complaint: &str) -> String {
    let lines: Vec<&str> = complaint.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let from = lines.len().saturating_sub(STDERR_LINES_MAX);
    let last = lines.get(from..).unwrap_or_default().join("; ");
    if last.is_empty() { "ssh exited without a message".into() } else { last }
}

/// Suggests a fix for common errors of ssh, sudo and the system.
fn advice(complaint: &str) -> Option<&'static str> {
    const ADVICE: [(&str, &str); 9] = [
        (
            "REMOTE HOST IDENTIFICATION HAS CHANGED",
            "the host key has changed: find out why before you continue; if you changed it, run \
             `ssh-keygen -R HOST`",
        ),
        (
            "Host key verification failed",
            "log in once with `ssh HOST` and compare the fingerprint with the one on the server's console",
        ),
        (
            "Permission denied",
            "the server rejects your key: install it with `ssh-copy-id HOST`, or load it with `ssh-add`",
        ),
        ("Could not resolve hostname", "check the name, or use the server's IP address"),
        (
            "Connection refused",
            "no SSH server listens on that port: check that it runs, or set the port in ~/.ssh/config",
        ),
        ("timed out", "the server does not answer: check that it is up and that the firewall allows SSH"),
        (
            "No route to host",
            "the server does not answer: check that it is up and that the firewall allows SSH",
        ),
        ("No space left on device", "free disk space on the server, then run the same command again"),
        (
            "a password is required",
            "sudo requires a password: log in as root, or allow sudo without a password for this user",
        ),
    ];
    ADVICE.iter().find(|(words, _)| complaint.contains(words)).map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_word_comes_out_of_a_shell_as_it_went_in() {
        for text in ["", "a b", "it's", "$HOME `id` \"x\" \\", "'\n'"] {
            let echo = format!("printf %s {}", quoted(text));
            let output = std::process::Command::new("sh").args(["-c", &echo]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), text);
        }
    }

    /// Its ssh runs `script` for each command, and connects to nothing.
    async fn host_that_runs(script: &str, directory: &std::path::Path) -> Host {
        let file = directory.join("ssh");
        std::fs::write(&file, format!("case \"$*\" in *' -T '*) {script} ;; esac")).unwrap();
        Host::connect(Ssh::new(&format!("sh {}", file.display())).unwrap(), "server").await.unwrap()
    }

    #[tokio::test]
    async fn an_answer_that_is_too_long_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        for script in ["exec head -c 100000000 /dev/zero", "exec head -c 100000000 /dev/zero >&2"] {
            let host = host_that_runs(script, directory.path()).await;
            let answer = host.run("ask", "true", &[], Duration::from_secs(60)).await;
            assert!(answer.is_err_and(|error| error.why.contains("32 MiB")), "{script}");
        }
    }

    #[tokio::test]
    async fn a_pipe_fails_if_either_end_does() {
        let directory = tempfile::tempdir().unwrap();
        let host = host_that_runs("for last; do :; done; exec sh -c \"$last\"", directory.path()).await;
        let pipe = async |from, to| {
            host.pipe("copy", from, (&host, to), Duration::from_secs(60)).await.map_err(|error| error.why)
        };
        assert_eq!(pipe("head -c 50000000 /dev/zero", "[ $(wc -c) = 50000000 ]").await, Ok(()));
        assert_eq!(pipe("echo half; echo lost >&2; exit 1", "cat").await, Err("lost".into()));
        assert!(
            pipe("cat /dev/zero", "echo full >&2; exit 1").await.is_err_and(|why| why.starts_with("full"))
        );
    }

    #[tokio::test]
    async fn the_operators_agent_is_not_forwarded() {
        let directory = tempfile::tempdir().unwrap();
        let host = host_that_runs("echo \"$*\"", directory.path()).await;
        let words = host.run("ask", "true", &[], Duration::from_secs(60)).await.unwrap();
        assert!(words.contains("-o ForwardAgent=no"), "{words}");
    }

    #[test]
    fn common_errors_come_with_advice() {
        assert!(advice("ssh: connect to host b port 22: Connection refused").is_some());
        assert!(advice("root@b: Permission denied (publickey).").is_some());
        assert_eq!(advice("something else"), None);
        assert!(!last_lines("\n\n").is_empty());
        assert_eq!(last_lines("1\n2\n3\n4\n5\n"), "2; 3; 4; 5");
    }
}
