//! One machine: a container with systemd as its first process, in a routed network of its own.

use crate::host::{bash, output_of, until};
use anyhow::{Context as _, ensure};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// After this, a script on a machine counts as hung. Beside other scenarios on two cores, `stead protect` can take over 15 minutes.
pub(crate) const SCRIPT_SECONDS_MAX: u64 = 1_800;
const BOOT_SECONDS_MAX: u64 = 120;

/// A boot has a new network namespace, so the kernel forgets rules and BPF programs, as a real one does.
const PLUG_IN: &str = r#"
    ip link del "p$N" 2> /dev/null || true
    ip netns del "$NAME" 2> /dev/null || true
    ip netns add "$NAME"
    ip link add "p$N" type veth peer name eth0 netns "$NAME"
    ip addr add "10.90.$N.1/24" dev "p$N"
    ip addr add "fd90:$N::1/64" dev "p$N" nodad
    ip link set "p$N" up
    ip -n "$NAME" addr add "10.90.$N.2/24" dev eth0
    ip -n "$NAME" addr add "fd90:$N::2/64" dev eth0 nodad
    ip -n "$NAME" link set lo up
    ip -n "$NAME" link set eth0 up
    ip -n "$NAME" route add default via "10.90.$N.1"
    ip -n "$NAME" -6 route add default via "fd90:$N::1""#;

/// The host's kernel keeps the control groups of a machine that has lost power, and a frozen one would stay so.
const FORGET_GROUPS: &str =
    r#"[ ! -d "/sys/fs/cgroup/$GROUP" ] || find "/sys/fs/cgroup/$GROUP" -depth -type d -exec rmdir {} +"#;

/// The capabilities that would change the host's clock, kernel or devices are dropped.
const START: &str = r#"
    mkdir -p "/sys/fs/cgroup/$GROUP"
    echo $$ > "/sys/fs/cgroup/$GROUP/cgroup.procs"
    export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_NSPAWN_LOCK=0 SYSTEMD_SECCOMP=0
    exec systemd-nspawn --quiet --boot --register=no --keep-unit --console=passive --resolv-conf=off --timezone=off \
        --link-journal=no --directory "$ROOT" --machine "$NAME" --network-namespace-path "/run/netns/$NAME" \
        --capability=all --drop-capability=CAP_SYS_TIME,CAP_SYS_MODULE,CAP_SYS_RAWIO"#;

#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) name: &'static str,
    /// It has the addresses `10.90.NUMBER.2` and `fd90:NUMBER::2`.
    pub(crate) number: usize,
    /// Its root directory.
    pub(crate) root: PathBuf,
    control_group: String,
    running: Option<Running>,
}

#[derive(Debug)]
struct Running {
    container: Child,
    shell: Shell,
}

/// Runs commands as root on a machine, until that shuts down.
#[derive(Clone, Debug)]
pub(crate) struct Shell {
    machine: &'static str,
    /// The process ID of its systemd.
    init: String,
}

impl Machine {
    /// A machine that is switched off.
    pub(crate) fn new(name: &'static str, number: usize, root: PathBuf, parent_group: &str) -> Self {
        Self { name, number, root, control_group: format!("{parent_group}/{name}"), running: None }
    }

    pub(crate) fn address(&self) -> String {
        format!("10.90.{}.2", self.number)
    }

    pub(crate) fn shell(&self) -> anyhow::Result<Shell> {
        let running = self.running.as_ref().with_context(|| format!("{} is switched off", self.name))?;
        Ok(running.shell.clone())
    }

    /// Switches it on, and waits until its services have started.
    pub(crate) fn boot(&mut self) -> anyhow::Result<()> {
        until("its last process has ended", BOOT_SECONDS_MAX, || output_of(&mut self.script(FORGET_GROUPS)))?;
        output_of(&mut self.script(PLUG_IN))?;
        let console = self.root.with_extension("console");
        let log = File::create(&console)?;
        let container =
            self.script(START).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let booted = until(&format!("{} has booted", self.name), BOOT_SECONDS_MAX, || {
            let init =
                output_of(Command::new("pgrep").args(["-P", &container.id().to_string(), "-x", "systemd"]))?;
            let shell = Shell { machine: self.name, init: init.trim().into() };
            shell.run("systemctl is-active multi-user.target").map(|_| shell)
        });
        let shell = booted.with_context(|| fs::read_to_string(&console).unwrap_or_default())?;
        self.running = Some(Running { container, shell });
        Ok(())
    }

    /// Ends all its processes at once. Nothing of that reaches the network, not even a reset.
    pub(crate) fn lose_power(&mut self) -> anyhow::Result<()> {
        let init = self.shell()?.init;
        output_of(self.script(r#"ip -n "$NAME" link set eth0 down; kill -KILL "$INIT""#).env("INIT", init))?;
        self.wait_until_off()
    }

    /// Shuts it down in order, and boots it again.
    pub(crate) fn reboot(&mut self) -> anyhow::Result<()> {
        self.begin_shutdown()?;
        self.wait_until_off()?;
        self.boot()
    }

    pub(crate) fn begin_shutdown(&self) -> anyhow::Result<()> {
        // The shutdown may end the command itself, so only its effect counts.
        self.shell()?.command("systemctl").args(["poweroff", "--no-block"]).status()?;
        Ok(())
    }

    pub(crate) fn wait_until_off(&mut self) -> anyhow::Result<()> {
        let Some(mut running) = self.running.take() else { return Ok(()) };
        until(&format!("{} is off", self.name), BOOT_SECONDS_MAX, || {
            running.container.try_wait()?.context("it runs")
        })?;
        Ok(())
    }

    /// A script for the host, with this machine in its variables.
    pub(crate) fn script(&self, script: &str) -> Command {
        let mut command = bash(script);
        command.env("NAME", self.name).env("N", self.number.to_string());
        command.env("ROOT", &self.root).env("GROUP", &self.control_group);
        command
    }
}

impl Shell {
    /// A program on the machine, started in root's home directory.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args([
            "--target",
            &self.init,
            "--all",
            "--root",
            "--wd",
            "env",
            "--ignore-environment",
            "--chdir=/root",
        ]);
        command.args(["HOME=/root", "USER=root", "LANG=C.UTF-8", "TERM=dumb", "SHELL=/bin/bash"]);
        command.args(["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", program]);
        command
    }

    /// Like [`Shell::command`], for a program that is ended if it hangs.
    pub(crate) fn bounded(&self, program: &str) -> Command {
        let mut command = self.command("timeout");
        command.arg(SCRIPT_SECONDS_MAX.to_string()).arg(program);
        command
    }

    /// Runs a bash script, which ends at the first command that fails. Returns its standard output.
    pub(crate) fn run(&self, script: &str) -> anyhow::Result<String> {
        let first_line = script.trim().lines().next().unwrap_or_default();
        output_of(self.bounded("bash").args(["-euo", "pipefail", "-c", script]))
            .with_context(|| format!("on {}: {first_line}", self.machine))
    }

    /// Writes a file. Its directory must exist.
    pub(crate) fn write(&self, path: &str, content: &str) -> anyhow::Result<()> {
        let status =
            self.command("sh").args(["-c", r#"printf %s "$2" > "$1""#, "sh", path, content]).status()?;
        ensure!(status.success(), "cannot write {path} on {}", self.machine);
        Ok(())
    }
}
