//! A mesh that forwards: three servers in three networks, with a real name server.
//!
//! The sample site answers on port 80 and decides the health. On [`FREE_PORTS`], the caller is the application.

pub mod browser;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, SITE_PORT, scratch};
use stead_deploy::lab::{Family, LabHost, namespace::Namespace};
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::features::forwarding::{Activity, Forward};
use stead_proto::features::pages::spec::PagesSpec;
use stead_proto::order::Act;
use stead_proto::report::{Report, ServiceSeen};

use crate::failover::NamedMesh;
use crate::name_servers::Kind;

pub const FREE_PORTS: [u16; 2] = [81, 82];
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Stands for the visitor wherever a server's index is expected.
pub const VISITOR: usize = 3;

#[derive(Debug)]
pub struct ForwardingLab {
    pub mesh: NamedMesh,
    pub directory: PathBuf,
    forwards: bool,
}

/// Its port is free as soon as it is dropped. Closing would not ensure that: a process that another test is starting has a copy of the
/// socket until it runs its program.
#[derive(Debug)]
pub struct Listener(TcpListener);

impl std::ops::Deref for Listener {
    type Target = TcpListener;

    fn deref(&self) -> &TcpListener {
        &self.0
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = socket2::SockRef::from(&self.0).shutdown(std::net::Shutdown::Both);
    }
}

impl ForwardingLab {
    /// Starts the mesh, and waits until it has settled. Without `forward`, it uses plain DNS failover.
    pub fn begin(program: &Path, forward: Option<Forward>) -> anyhow::Result<Self> {
        let directory = scratch(&std::env::temp_dir())?;
        let (program, family) = (program.into(), Family::Ip4);
        let spec = LabMeshSpec {
            nodes: 3,
            lease_ms: 350,
            program,
            directory: directory.clone(),
            gate: None,
            family,
            judges: true,
        };
        let mut lab =
            Self { mesh: NamedMesh::begin(&spec, Kind::Bind, "")?, directory, forwards: forward.is_some() };
        lab.stage().change_site(|site| {
            for (name, spec) in &mut site.endpoints {
                // The tests count connections, and nothing listens on the free ports.
                site.pages.insert(name.clone(), PagesSpec { paths: Vec::new(), ..PagesSpec::default() });
                spec.ports.extend(FREE_PORTS);
                spec.forward.clone_from(&forward);
            }
        })?;
        lab.until_settled()?;
        Ok(lab)
    }

    /// Stops the mesh and deletes its files.
    pub fn end(self) -> anyhow::Result<()> {
        drop(self.mesh);
        Ok(std::fs::remove_dir_all(self.directory)?)
    }

    pub const fn stage(&mut self) -> &mut LabMesh {
        self.mesh.stage()
    }

    /// Waits until all servers are healthy and connected, and the name is complete. Returns them, the holder first.
    pub fn until_settled(&mut self) -> anyhow::Result<[usize; 3]> {
        let forwards = self.forwards;
        let is_settled = |report: &Report| {
            let connected = report.forwarder.as_ref().map(|seen| seen.activity.connected.len());
            matches!(report.services.as_slice(), [(_, ServiceSeen::Healthy)])
                && connected == forwards.then_some(2)
        };
        let holder = self.stage().until("all servers are healthy and connected", TIMEOUT, |stage| {
            let holder = stage.holder()?;
            let status = stage.status(holder).ok()?;
            // Until the plan names the holder first, it may still move the endpoint.
            status.state.plans.values().next()?.seats.first().filter(|first| first.node == status.node)?;
            let peers = status.peers.iter().filter_map(|peer| peer.report.as_ref()).map(|(_, report)| report);
            (peers.chain([&status.own]).filter(|report| is_settled(report)).count() == 3).then_some(holder)
        })?;
        let all = [holder, (holder + 1) % 3, (holder + 2) % 3];
        self.until_listed(if forwards { &all } else { std::slice::from_ref(&holder) })?;
        Ok(all)
    }

    /// Waits until the name lists exactly these servers.
    pub fn until_listed(&mut self, servers: &[usize]) -> anyhow::Result<()> {
        let wanted =
            servers.iter().map(|i| self.mesh.home(*i)).collect::<anyhow::Result<BTreeSet<IpAddr>>>()?;
        self.until(&format!("the name lists {wanted:?}"), |lab| Ok(lab.mesh.resolve()? == wanted))
    }

    /// Polls until `is_done` returns true. Its errors count as false.
    pub fn until(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> anyhow::Result<bool>,
    ) -> anyhow::Result<()> {
        let end = Instant::now() + TIMEOUT;
        while let last @ (Ok(false) | Err(_)) = is_done(self) {
            ensure!(
                Instant::now() < end,
                "timed out waiting until {what}: {last:?}\n{}",
                self.stage().logs()
            );
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// Submits an operator command to the leader.
    pub fn order(&mut self, act: Act) -> anyhow::Result<()> {
        let leader = self.stage().until("a node leads", TIMEOUT, |stage| stage.leader())?;
        let answer = self.stage().order(leader, act)?;
        ensure!(
            matches!(&answer, Answer::Committed { outcome, .. } if !matches!(outcome, Outcome::Refused(_))),
            "{answer:?}"
        );
        Ok(())
    }

    /// Moves the endpoint, and waits until `server` holds it.
    pub fn move_to(&mut self, server: usize) -> anyhow::Result<()> {
        let to = self.stage().player(server)?.id;
        self.order(Act::Move { endpoint: "www".parse()?, to })?;
        self.until("the endpoint has moved", |lab| Ok(lab.stage().holder() == Some(server)))
    }

    pub fn set_drained(&mut self, server: usize, drained: bool) -> anyhow::Result<()> {
        let node = self.stage().player(server)?.id;
        self.order(Act::Drain { node, drained })
    }

    /// Drains one server after the other, and restarts its application.
    pub fn deploy(&mut self) -> anyhow::Result<()> {
        for server in 0..3 {
            self.set_drained(server, true)?;
            self.until_listed(&[(server + 1) % 3, (server + 2) % 3])?;
            self.until("its visitors are forwarded", |lab| {
                Ok((0..20).all(|_| lab.served_by(VISITOR, server).is_ok_and(|by| by != server)))
            })?;
            self.stage().kill_site(server)?;
            self.stage().start_site(server)?;
            self.set_drained(server, false)?;
            self.until_settled()?;
        }
        Ok(())
    }

    /// The namespace of a server or of the [`VISITOR`].
    pub fn host(&mut self, host: usize) -> anyhow::Result<Namespace> {
        let place = if host == VISITOR { LabHost::Visitor } else { self.stage().player(host)?.place };
        Ok(self.stage().lab.namespace(place)?.try_clone()?)
    }

    /// Runs a shell command on a host, and returns its output.
    pub fn shell(&mut self, host: usize, script: &str) -> anyhow::Result<String> {
        let output = self.host(host)?.run(|| Command::new("sh").args(["-ec", script]).output())??;
        ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// A listener on all addresses of a server.
    pub fn listen(&mut self, server: usize, port: u16) -> anyhow::Result<Listener> {
        let listener = self.host(server)?.run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)))??;
        socket2::SockRef::from(&listener).set_read_timeout(Some(TIMEOUT))?;
        Ok(Listener(listener))
    }

    pub fn connect(&mut self, from: usize, to: SocketAddr) -> anyhow::Result<TcpStream> {
        let stream = self.host(from)?.run(|| TcpStream::connect_timeout(&to, TIMEOUT))??;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    /// Requests the sample site at one server's address. Returns the server that answered.
    pub fn served_by(&mut self, from: usize, server: usize) -> anyhow::Result<usize> {
        let to = (self.mesh.home(server)?, SITE_PORT).into();
        let page = browser::get(self.connect(from, to)?)?;
        self.stage()
            .players
            .iter()
            .position(|node| page.ends_with(&format!("by {}\n", node.name)))
            .context(page)
    }

    pub fn activity(&mut self, server: usize) -> anyhow::Result<Activity> {
        Ok(self.stage().status(server)?.own.forwarder.context("it has no forwarder")?.activity)
    }

    /// Connects to a forwarder as its agent does.
    pub fn forwarder_control(&mut self, server: usize) -> anyhow::Result<UnixStream> {
        Ok(UnixStream::connect(self.stage().player(server)?.directory().join("run/forwarder.sock"))?)
    }

    pub fn forwarder_pid(&mut self, server: usize) -> anyhow::Result<u32> {
        stead_node::base::sys::listener_of(&self.forwarder_control(server)?)?
            .0
            .context("the forwarder is not visible")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_dropped_listener_does_not_keep_its_port() {
        let at = (std::net::Ipv4Addr::LOCALHOST, stead_test_needs::free_port());
        let plain = TcpListener::bind(at).unwrap();
        let copy = plain.try_clone().unwrap();
        drop(plain);
        assert_eq!(TcpListener::bind(at).unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
        let _inherited = copy.try_clone().unwrap();
        drop(Listener(copy));
        TcpListener::bind(at).unwrap();
    }
}
