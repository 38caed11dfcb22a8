//! One server of the database lab, and its processes.

use std::fs;
use std::os::unix::{fs::FileExt as _, process::CommandExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::{namespace::Namespace, process::Process};

use super::engine::Dialect;

/// The same path on every server.
pub const DATA: &str = "/run/database/main";

/// The first process begins with this, goes on with the engine's part, and ends with [`SERVE`].
const MOUNT: &str = r#"
NODE=$2 PROGRAMS=$3
mkdir -p "$NODE/backups" /run/database /run/backups
if [ -f "$NODE/database" ]; then
    mount -o loop "$NODE/database" /run/database
    mkdir /run/etc
    install -m 755 "$NODE/clock.so" /run
    touch /run/clock
    mount --bind "$NODE/clock" /run/clock
    echo /run/clock.so > /run/etc/ld.so.preload
    mount -t overlay -o lowerdir=/run/etc:/etc overlay /etc
else
    mkdir -p "$NODE/database"
    mount --bind "$NODE/database" /run/database
fi
mount --bind /run/database /var/local
mount --bind "$NODE/backups" /run/backups
mount -t tmpfs tmpfs /dev/shm
cd /"#;
const SERVE: &str = r#"
touch /run/booted
while :; do "$1" agent --config "$NODE/agent.toml" || sleep 1; done"#;
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: nothing more reaches the disk.
const CUT_POWER: &str =
    r#"perl -e 'open D, "<", "/run/database"; $how = pack "L", 2; ioctl D, 0x8004587d, $how or die $!'"#;
/// It runs outside the server, so that it thaws the disk even if the server is killed.
const STALL: &str = "for round in 1 2 3 4 5 6; do fsfreeze -f .; sleep 0.4; fsfreeze -u .; sleep 0.05; done";
const ENDS_WITHIN: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Server {
    pub network: Namespace,
    pub programs: String,
    dialect: &'static Dialect,
    /// A directory, or an image.
    disk: PathBuf,
    argv: Vec<String>,
    log: PathBuf,
    running: Option<Process>,
    stalls: Option<Child>,
}

/// Where the servers keep their databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    Shared,
    /// Each on a small file system of its own, which can be filled or lose its power, and with its own time of day.
    Own,
    /// The same with room for shared files, which leave 1 GiB free.
    Large,
}

/// Some of a server's processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    All,
    Agent,
    Relay,
    Database,
    /// The first process of the database.
    Postmaster,
    /// One session of the application.
    Backend,
}

impl Server {
    pub(super) fn start(
        mesh: &LabMesh,
        i: usize,
        program: &Path,
        dialect: &'static Dialect,
        programs: &str,
        disks: Disks,
    ) -> anyhow::Result<Self> {
        let node = mesh.player(i)?;
        let (disk, init) =
            (node.directory().join("database"), [MOUNT, &dialect.boot.concat(), SERVE].concat());
        if disks != Disks::Shared {
            let made = Command::new("mkfs.ext4")
                .args(["-q", "-m", "0"])
                .arg(&disk)
                .arg(if disks == Disks::Large { "2G" } else { "1G" })
                .output()
                .context("mkfs.ext4")?;
            ensure!(made.status.success(), "{made:?}");
            let [source, library] = ["clock.c", "clock.so"].map(|name| disk.with_file_name(name));
            fs::write(&source, include_str!("clock.c"))?;
            let built =
                Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([library, source]).output()?;
            ensure!(built.status.success(), "{built:?}");
            fs::write(disk.with_file_name("clock"), [0; 8])?;
        }
        let unshare =
            ["unshare", "--pid", "--ipc", "--kill-child", "--mount-proc", "sh", "-ec", &init, "init"];
        let paths =
            [program, node.directory(), Path::new(programs)].map(|path| path.to_string_lossy().into_owned());
        let mut server = Self {
            network: mesh.lab.namespace(node.place)?.try_clone()?,
            programs: programs.into(),
            dialect,
            disk,
            argv: unshare.map(String::from).into_iter().chain(paths).collect(),
            log: node.directory().join("agent.log"),
            running: None,
            stalls: None,
        };
        server.boot().map(|()| server)
    }

    /// Does nothing if it runs.
    pub fn boot(&mut self) -> anyhow::Result<()> {
        if self.running.is_none() {
            let env = [("PGDATA", DATA), (stead_node::host::ROOT_VARIABLE, "/nonexistent")];
            self.running = Some(Process::start(&self.network, &self.argv, &env, &self.log)?);
        }
        Ok(())
    }

    /// From now on, this script starts the database.
    pub(super) fn reboot_with(&mut self, boot: &str) -> anyhow::Result<()> {
        let init = self.argv.iter_mut().find(|word| word.starts_with(MOUNT)).context("there is no script")?;
        *init = [MOUNT, "\nchown postgres: /run/database", boot, SERVE].concat();
        self.kill().and_then(|()| self.boot())
    }

    /// Kills all processes, and waits until they are gone. What they have written is kept.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.stalls.take().map(|mut stalls| stalls.wait()).transpose()?;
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

    /// Like [`Self::kill`], but what is not synced is lost. Needs [`Disks::Own`].
    pub fn cut_power(&mut self) -> anyhow::Result<()> {
        ensure!(self.disk.is_file(), "this server has no disk of its own");
        self.stalls.take().map(|mut stalls| stalls.wait()).transpose()?;
        self.signal(Part::All, Signal::STOP);
        // It may be off, or still booting.
        if let Ok(mut command) = self.command_as("root", CUT_POWER) {
            ensure!(command.status()?.success(), "cannot shut the file system down");
        }
        self.kill()
    }

    /// For about three seconds, if it runs. Needs [`Disks::Own`].
    pub(super) fn slow_disk_down(&mut self) {
        // Until it is mounted, that directory is on another disk.
        let is_mounted = self.disk.is_file() && self.command("true").is_ok();
        if let Some(init) = self.init().filter(|_| is_mounted) {
            let mut stall = Command::new("sh");
            stall.args(["-c", STALL]).current_dir(format!("/proc/{init}/root/run/database")).process_group(0);
            let _ = self.stalls.take().map(|mut earlier| earlier.wait());
            self.stalls = stall.spawn().ok();
        }
    }

    /// Sets how far its time of day is ahead. Without [`Disks::Own`], nothing happens.
    pub(super) fn set_clock(&self, seconds: i64) -> anyhow::Result<()> {
        if self.disk.is_file() {
            let file = fs::File::options().write(true).open(self.disk.with_file_name("clock"))?;
            file.write_all_at(&seconds.to_ne_bytes(), 0)?;
        }
        Ok(())
    }

    /// Runs a script in the node's directory, where `database` is the disk, between a kill and a boot.
    pub(super) fn while_off(&mut self, script: &str) -> anyhow::Result<()> {
        self.kill()?;
        let status =
            Command::new("sh").args(["-ec", script]).current_dir(self.disk.with_file_name("")).status()?;
        ensure!(status.success(), "{script}: {status}");
        self.boot()
    }

    pub fn signal(&self, part: Part, signal: Signal) {
        self.pids(part).into_iter().for_each(|pid| send(pid, signal));
    }

    /// Where the host finds what this server has in `/run/database`. Needs [`Disks::Shared`].
    #[must_use]
    pub fn disk(&self) -> &Path {
        &self.disk
    }

    /// As the host numbers them.
    #[must_use]
    pub fn pids(&self, part: Part) -> Vec<u32> {
        let mut all = Vec::from_iter(self.init());
        let mut visited = 0;
        while let Some(pid) = all.get(visited).copied() {
            all.extend(children(pid));
            visited += 1;
        }
        let is_part = |pid: &u32| {
            let line =
                fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default().replace('\0', " ");
            let is_postmaster = line.split(' ').next().is_some_and(|program| {
                ["/postgres", "/mariadbd", "/mysqld"].iter().any(|name| program.ends_with(name))
            });
            match part {
                Part::All => true,
                Part::Agent => line.contains(" agent --config /"),
                Part::Relay => line.starts_with("stead relay"),
                Part::Database => is_postmaster || line.starts_with("postgres: "),
                Part::Postmaster => is_postmaster,
                Part::Backend => line.starts_with("postgres: shop"),
            }
        };
        let count = if part == Part::Backend { 1 } else { usize::MAX };
        all.into_iter().skip(1).filter(is_part).take(count).collect()
    }

    /// Runs a script as the database's user, and returns its output.
    pub fn shell(&self, script: &str) -> anyhow::Result<String> {
        self.shell_as(self.dialect.user, script)
    }

    pub fn shell_as(&self, user: &str, script: &str) -> anyhow::Result<String> {
        let output = self.command_as(user, script)?.stdin(Stdio::null()).output()?;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim().into())
    }

    /// The command behind [`Self::shell`].
    pub fn command(&self, script: &str) -> anyhow::Result<Command> {
        self.command_as(self.dialect.user, script)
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
