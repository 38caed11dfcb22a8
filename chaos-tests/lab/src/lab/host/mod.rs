//! Host security in the lab: three servers, each with a Debian root of its own and a real sshd, and an attacker's host.
//!
//! **Invariant.** A server's changes go to an overlay in memory, and end with it.

pub mod access;
pub mod break_in;
pub mod firewall;
mod inbox;
pub mod ordinary;

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{LabHost, Topology};
use stead_proto::admin::Status;

use super::bad_input::TestMesh;
use super::bad_input::command_line::CommandOutput;

pub const ATTACKER: LabHost = LabHost::Node(3);
const SERVER: &str = include_str!("server.sh");
const WITHIN: Duration = Duration::from_secs(60);
/// A connection that the firewall lets through is made in a thousandth of this.
const CONNECTS_WITHIN: Duration = Duration::from_millis(500);

pub struct HostLab {
    /// Each sshd, then further services.
    running: Vec<Process>,
    pub mesh: TestMesh,
    /// The site without a firewall and recipients.
    site: String,
}

impl HostLab {
    /// Returns once every server has a baseline. `debian` is the root directory of a Debian with sshd.
    pub fn begin(program: &str, debian: &Path) -> anyhow::Result<Self> {
        Self::begin_in(Topology::of(4), program, debian)
    }

    /// The same with addresses that are not private, so that the servers check each other's ports.
    pub fn begin_in_public(program: &str, debian: &Path) -> anyhow::Result<Self> {
        Self::begin_in(Topology { subnet_ip4: [198, 51, 100, 0].into(), ..Topology::of(4) }, program, debian)
    }

    fn begin_in(topology: Topology, program: &str, debian: &Path) -> anyhow::Result<Self> {
        let mesh = TestMesh::launch_in(topology, program, 3, &[])?;
        let site = stead::site_file::write(&mesh.stage.status(0)?.state.site);
        let mut lab = Self { running: Vec::new(), mesh, site };
        let key = lab.mesh.stage.directory.join("key");
        run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key))?;
        for i in 0..3 {
            let layers = lab.mesh.home(i)?.join("layers");
            fs::create_dir(&layers)?;
            let paths = [&layers, debian, &key.with_extension("pub")].map(|path| path.display().to_string());
            let argv = ["unshare", "--mount", "sh", "-ec", SERVER, "server"].map(String::from);
            lab.start(i, &[&argv[..], &paths].concat())?;
        }
        for i in 0..3 {
            let (root, link) = (lab.root(i)?, lab.mesh.home(i)?.join("root"));
            let booted = lab
                .mesh
                .stage
                .until("a server boots", WITHIN, |_| root.join("run/booted").exists().then_some(()));
            booted.with_context(|| String::from_iter(lab.running.iter().map(Process::log_tail)))?;
            std::os::unix::fs::symlink(root, link)?;
        }
        lab.until("every server has a baseline", |status| {
            status.state.baselines.of.values().filter(|baseline| baseline.is_complete).count() == 3
        })?;
        Ok(lab)
    }

    /// Runs a script as root on a server, in this machine's network.
    pub fn on(&self, i: usize, script: &str) -> anyhow::Result<String> {
        let mut command = Command::new("chroot");
        command.arg(self.root(i)?).args(["sh", "-ec", script]).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        run(command.env("DEBIAN_FRONTEND", "noninteractive").env("HOME", "/root").env("LC_ALL", "C"))
    }

    /// Runs a service on a server, in that server's network.
    pub fn serve(&mut self, i: usize, script: &str) -> anyhow::Result<()> {
        self.start(
            i,
            &["chroot", &self.root(i)?.display().to_string(), "sh", "-ec", script].map(String::from),
        )
    }

    /// Runs a script in the network of a host, in the directory with the operator's `key`.
    pub fn at(&self, place: LabHost, script: &str) -> anyhow::Result<String> {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.mesh.stage.directory);
        self.mesh.stage.lab.namespace(place)?.run(|| run(&mut command))?
    }

    /// The command that runs `ssh` with a key, to be followed by a command for the server.
    pub fn ssh(&self, key: &str, user: &str, i: usize) -> anyhow::Result<String> {
        let options = "-o BatchMode=yes -o ConnectTimeout=5 -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null";
        Ok(format!("ssh -F /dev/null {options} -i {key} {user}@{}", self.address(i, 22)?.ip()))
    }

    pub fn address(&self, i: usize, port: u16) -> anyhow::Result<SocketAddr> {
        Ok((self.mesh.stage.lab.ip4(self.mesh.stage.player(i)?.place), port).into())
    }

    pub fn connects(&self, from: LabHost, to: SocketAddr) -> anyhow::Result<bool> {
        Ok(self
            .mesh
            .stage
            .lab
            .namespace(from)?
            .run(|| TcpStream::connect_timeout(&to, CONNECTS_WITHIN).is_ok())?)
    }

    pub fn stead(&self, arguments: &str) -> anyhow::Result<CommandOutput> {
        self.mesh.ask_as_usual(&Vec::from_iter(arguments.split(' ')))?.told()
    }

    /// Applies the site with these further sections.
    pub fn apply(&self, sections: &str) -> anyhow::Result<CommandOutput> {
        let file = self.mesh.stage.directory.join("site.toml");
        fs::write(&file, format!("{}\n{sections}\n", self.site))?;
        self.stead(&format!("apply {}", file.display()))
    }

    /// Waits until the status of every server fits.
    pub fn until(&mut self, what: &str, fits: impl Fn(&Status) -> bool) -> anyhow::Result<()> {
        self.mesh.stage.until(what, WITHIN, |stage| {
            (0..3).all(|i| stage.status(i).is_ok_and(|status| fits(&status))).then_some(())
        })
    }

    fn root(&self, i: usize) -> anyhow::Result<PathBuf> {
        Ok(format!("/proc/{}/root", self.running.get(i).context("no such server")?.pid()).into())
    }

    fn start(&mut self, i: usize, argv: &[String]) -> anyhow::Result<()> {
        let node = self.mesh.stage.player(i)?;
        let log = node.directory().join(format!("service-{}.log", self.running.len()));
        self.running.push(Process::start(self.mesh.stage.lab.namespace(node.place)?, argv, &[], &log)?);
        Ok(())
    }
}

/// The text of a command that has succeeded.
fn succeeded(output: CommandOutput) -> anyhow::Result<String> {
    ensure!(output.code == Some(0), "{}", output.text);
    Ok(output.text)
}

fn run(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.success(),
        "{:?}: {}\n{text}",
        command.get_args().last().unwrap_or_default(),
        output.status
    );
    Ok(text)
}
