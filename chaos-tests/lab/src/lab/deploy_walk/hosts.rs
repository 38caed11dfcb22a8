//! Bare servers for a deployment: namespaces of the lab, each with its own files and processes and a real SSH server.
//!
//! **Invariant.** Nothing is written outside the test directory: `/etc`, `/var` and `/usr/local` are
//! overlays. All processes of a host end with it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead::demo::SAMPLE_SITE;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Lab, LabHost, Topology};
use stead_test_needs::write_program;

const HOST: &str = include_str!("host.sh");
const SYSTEMCTL: &str = include_str!("systemctl.sh");
const SSHD: &str = "/usr/sbin/sshd";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Empty servers, reachable by ssh.
#[derive(Debug)]
pub struct Hosts {
    pub lab: Lab,
    pub directory: PathBuf,
    /// The binary that all processes run.
    pub program: PathBuf,
    /// What an operator gives as `--ssh`.
    pub ssh: String,
    names: Vec<&'static str>,
    /// The first process of each host, and its sample site.
    running: Vec<Process>,
    sites: Vec<Process>,
}

impl Hosts {
    /// Starts one host for each node name.
    ///
    /// # Errors
    /// If a required program is missing, or a host does not come up.
    pub fn start(program: &Path, directory: &Path, names: &[&'static str]) -> anyhow::Result<Self> {
        Self::start_in(Topology::of(u8::try_from(names.len())?), program, directory, names)
    }

    /// Like [`Hosts::start`], in the given network, which may have spare hosts.
    ///
    /// # Errors
    /// As [`Hosts::start`].
    pub fn start_in(
        shape: Topology,
        program: &Path,
        directory: &Path,
        names: &[&'static str],
    ) -> anyhow::Result<Self> {
        ensure!(Path::new(SSHD).exists(), "there is no {SSHD}: apt install openssh-server openssh-client");
        let lab = Lab::start(shape)?;
        for key in ["key", "host_key"] {
            let path = directory.join(key);
            let made =
                Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(path).status();
            ensure!(made.context("run ssh-keygen")?.success(), "ssh-keygen failed");
        }
        write_program(&directory.join("systemctl"), SYSTEMCTL.as_bytes())?;
        let mut hosts = Self {
            ssh: format!("ssh -F {}", directory.join("ssh_config").display()),
            lab,
            directory: directory.into(),
            program: program.into(),
            names: names.to_vec(),
            running: Vec::new(),
            sites: Vec::new(),
        };
        hosts.write_config()?;
        for i in 0..names.len() {
            hosts.boot(i)?;
        }
        for name in names {
            hosts.until_up(name)?;
        }
        Ok(hosts)
    }

    fn write_config(&self) -> anyhow::Result<()> {
        let at = |file: &str| self.directory.join(file).display().to_string();
        let host_key = fs::read_to_string(self.directory.join("host_key.pub"))?;
        fs::write(at("known_hosts"), format!("* {host_key}"))?;
        let mut config = String::new();
        for (i, name) in self.names.iter().enumerate() {
            config.push_str(&format!("Host {name}\n  HostName {}\n", self.lab.ip4(place(i)?)));
        }
        config.push_str(&format!(
            "Host *\n  User root\n  IdentityFile {}\n  IdentitiesOnly yes\n  UserKnownHostsFile {}\n  BatchMode yes\n",
            at("key"),
            at("known_hosts")
        ));
        Ok(fs::write(at("ssh_config"), config)?)
    }

    fn boot(&mut self, i: usize) -> anyhow::Result<()> {
        let name = self.names.get(i).context("no such host")?;
        let own = self.directory.join(name);
        fs::create_dir_all(&own)?;
        let namespace = self.lab.namespace(place(i)?)?;
        let address = self.lab.ip4(place(i)?).to_string();
        let unshare =
            ["unshare", "-mpi", "--fork", "--kill-child=KILL", "--mount-proc", "sh", "-c", HOST, "host"];
        let mut argv: Vec<&str> = unshare.to_vec();
        let own_text = own.display().to_string();
        argv.extend([own_text.as_str(), &address]);
        self.running.push(Process::start(namespace, &argv, &[], &own.join("sshd.log"))?);
        let site = [
            self.program.display().to_string(),
            SAMPLE_SITE.into(),
            (*name).into(),
            own.join("hang").display().to_string(),
        ];
        self.sites.push(Process::start(namespace, &site, &[], &own.join("site.log"))?);
        Ok(())
    }

    /// Frees port 80 on all hosts.
    pub fn end_sample_sites(&mut self) {
        self.sites.clear();
    }

    /// For good.
    pub fn power_off(&mut self, i: usize) -> anyhow::Result<()> {
        self.lab.link_down(place(i)?)?;
        self.running.get_mut(i).context("no such host")?.kill_9()?;
        Ok(())
    }

    /// Runs `stead` on the operator's machine. `HOME` keeps the context and the keys in the test directory.
    pub fn stead(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(&self.directory).env("HOME", &self.directory);
        command.env_remove("XDG_CONFIG_HOME").stdin(Stdio::null());
        Ok(self.lab.namespace(LabHost::Visitor)?.run(|| command.output())??)
    }

    fn until_up(&self, name: &str) -> anyhow::Result<()> {
        let end = Instant::now() + TIMEOUT;
        loop {
            let said = self.on(name, "echo up");
            if said.as_ref().is_ok_and(|said| said.trim() == "up") {
                return Ok(());
            }
            ensure!(Instant::now() < end, "cannot reach {name} by ssh: {said:?}\n{}", self.logs());
            std::thread::sleep(Duration::from_millis(50)); // poll interval
        }
    }

    /// Runs a command by ssh and returns its output.
    pub fn on(&self, name: &str, command: &str) -> anyhow::Result<String> {
        let mut words = self.ssh.split_whitespace();
        let mut ssh = Command::new(words.next().unwrap_or("ssh"));
        ssh.args(words).args([name, command]);
        let output = self.lab.namespace(LabHost::Visitor)?.run(|| ssh.output())??;
        let complaint = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{name}: {command}: {} {complaint}", output.status);
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// The last log lines of all hosts.
    #[must_use]
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for name in &self.names {
            let log = self.directory.join(name).join("var/log/stead.log");
            let log = fs::read_to_string(log).unwrap_or_default();
            let tail: Vec<&str> = log.lines().rev().take(15).collect();
            text.push_str(&format!(
                "--- {name}\n{}\n",
                tail.into_iter().rev().collect::<Vec<_>>().join("\n")
            ));
        }
        for process in self.running.iter().chain(&self.sites) {
            text.push_str(&process.log_tail());
        }
        text
    }
}

pub(crate) fn place(i: usize) -> anyhow::Result<LabHost> {
    Ok(LabHost::Node(u8::try_from(i)?))
}
