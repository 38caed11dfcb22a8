//! One server of the database lab, and its processes.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::{namespace::Namespace, process::Process};

/// The same path on every server.
pub const DATA: &str = "/run/database/main";

/// Gets the program, the node's directory and PostgreSQL's programs. Like Debian, it starts PostgreSQL at boot.
const INIT: &str = r#"
mkdir -p "$2/database" "$2/backups" /run/database /run/backups /run/postgresql
chown postgres: "$2/database" /run/postgresql
mount --bind "$2/database" /run/database
mount --bind "$2/backups" /run/backups
mount -t tmpfs tmpfs /dev/shm
cd /
[ ! -e "$PGDATA" ] || setpriv --reuid=postgres --regid=postgres --clear-groups "$3/pg_ctl" start -W -s -l "$PGDATA.log" || true
touch /run/booted
while :; do "$1" agent --config "$2/agent.toml" || sleep 1; done"#;
const ENDS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Server {
    pub network: Namespace,
    pub programs: String,
    argv: Vec<String>,
    log: std::path::PathBuf,
    running: Option<Process>,
}

/// Some of a server's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    All,
    Agent,
    Relay,
    Postgres,
    Postmaster,
    /// One session of the application.
    Backend,
}

impl Server {
    pub(super) fn start(mesh: &LabMesh, i: usize, program: &Path, programs: &str) -> anyhow::Result<Self> {
        let node = mesh.player(i)?;
        let unshare =
            ["unshare", "--pid", "--ipc", "--kill-child", "--mount-proc", "sh", "-ec", INIT, "init"];
        let paths =
            [program, node.directory(), Path::new(programs)].map(|path| path.to_string_lossy().into_owned());
        let mut server = Self {
            network: mesh.lab.namespace(node.place)?.try_clone()?,
            programs: programs.into(),
            argv: unshare.map(String::from).into_iter().chain(paths).collect(),
            log: node.directory().join("agent.log"),
            running: None,
        };
        server.boot().map(|()| server)
    }

    /// Does nothing if it runs.
    pub fn boot(&mut self) -> anyhow::Result<()> {
        if self.running.is_none() {
            self.running = Some(Process::start(&self.network, &self.argv, &[("PGDATA", DATA)], &self.log)?);
        }
        Ok(())
    }

    /// Kills all processes, and waits until they are gone. What they have written is kept.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        let Some(mut running) = self.running.take() else { return Ok(()) };
        // The first process of a PID namespace ends last, and `unshare` waits for it.
        let end = Instant::now() + ENDS_WITHIN;
        while running.is_running()? {
            ensure!(Instant::now() < end, "a server does not end");
            children(running.pid()).into_iter().for_each(|init| send(init, Signal::KILL));
            let _still_runs = running.wait(Duration::from_millis(10));
        }
        Ok(())
    }

    pub fn signal(&self, part: Part, signal: Signal) {
        let mut all = Vec::from_iter(self.init());
        let mut visited = 0;
        while let Some(pid) = all.get(visited).copied() {
            all.extend(children(pid));
            visited += 1;
        }
        let is_part = |pid: &u32| {
            let line =
                fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default().replace('\0', " ");
            let is_postmaster = line.split(' ').next().is_some_and(|program| program.ends_with("/postgres"));
            match part {
                Part::All => true,
                Part::Agent => line.contains(" agent --config /"),
                Part::Relay => line.starts_with("stead relay"),
                Part::Postgres => is_postmaster || line.starts_with("postgres: "),
                Part::Postmaster => is_postmaster,
                Part::Backend => line.starts_with("postgres: shop"),
            }
        };
        let count = if part == Part::Backend { 1 } else { usize::MAX };
        all.into_iter().skip(1).filter(is_part).take(count).for_each(|pid| send(pid, signal));
    }

    /// Runs a script as PostgreSQL's user, and returns its output.
    pub fn shell(&self, script: &str) -> anyhow::Result<String> {
        self.shell_as("postgres", script)
    }

    pub fn shell_as(&self, user: &str, script: &str) -> anyhow::Result<String> {
        let output = self.command_as(user, script)?.stdin(Stdio::null()).output()?;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().into())
    }

    /// The command behind [`Self::shell`].
    pub fn command(&self, script: &str) -> anyhow::Result<Command> {
        self.command_as("postgres", script)
    }

    fn command_as(&self, user: &str, script: &str) -> anyhow::Result<Command> {
        let init = self.init().context("the server is off")?;
        ensure!(Path::new(&format!("/proc/{init}/root/run/booted")).exists(), "the server is booting");
        let mut command = Command::new("nsenter");
        command.args(["--target", &init.to_string(), "--pid", "--ipc", "--mount", "--net"]);
        command.args(["setpriv", "--reuid", user, "--regid", user, "--clear-groups", "sh", "-ec", script]);
        command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", self.programs));
        command.envs([("PGDATA", DATA), ("PGHOST", "/run/postgresql")]);
        Ok(command)
    }

    fn init(&self) -> Option<u32> {
        children(self.running.as_ref()?.pid()).first().copied()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Dropping the process kills it anyhow.
        let _ = self.kill();
    }
}

fn children(pid: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists: Vec<String> =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.iter().flat_map(|list| list.split_whitespace()).filter_map(|pid| pid.parse().ok()).collect()
}

fn send(pid: u32, signal: Signal) {
    if let Some(pid) = pid.try_into().ok().and_then(Pid::from_raw) {
        // It may have ended.
        let _ = kill_process(pid, signal);
    }
}
