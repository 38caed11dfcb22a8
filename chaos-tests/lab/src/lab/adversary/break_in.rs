//! An attacker with root on one server keeps its agent from reporting the break-in.
//!
//! Every node runs a real OpenSSH. The web server of the compromised node passes local health checks and
//! returns 404 to other hosts.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::{LabMesh, SITE_PORT};
use stead_deploy::lab::LabHost;
use stead_deploy::lab::now;
use stead_deploy::lab::process::Process;
use stead_proto::admin::Status;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;
use stead_proto::outside::HostKey;
use stead_proto::time::Span;

use super::outage_meter::OutageMeter;

const SSHD: &str = "/usr/sbin/sshd";
/// Time for the peers to detect, confirm and act.
const TIMEOUT: Duration = Duration::from_secs(260);
/// Every peer checks the page once in this time.
const ROUND: Duration = Duration::from_secs(15);

/// The result of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Found {
    /// Time until the mesh reacted.
    pub after: Span,
    /// The longest time for which visitors were not served.
    pub outage: Span,
    /// Honest nodes that were isolated or demoted.
    pub wronged: usize,
}

/// The SSH servers of the mesh, one for each node.
#[derive(Debug)]
pub struct Servers(Vec<Process>);

impl Servers {
    /// Starts the servers and registers their host keys by operator command. The mesh would need minutes to
    /// learn them.
    ///
    /// # Errors
    /// If a server does not start, or a key is not registered.
    pub fn start(stage: &mut LabMesh) -> anyhow::Result<Self> {
        let all = 0..stage.players.len();
        let servers = all.clone().map(|i| sshd(stage, i, "first")).collect::<anyhow::Result<_>>()?;
        let leader = stage.until("a node leads", TIMEOUT, |stage| stage.leader())?;
        for i in all {
            let (node, key) = (stage.player(i)?.id, fingerprint(stage, i, "first")?);
            stage.order(leader, Act::AcceptHostKey { node, key })?;
        }
        stage.until("the mesh knows every host key", TIMEOUT, |stage| {
            let status = stage.status(0).ok()?;
            (status.state.host_keys.len() == stage.players.len()).then_some(())
        })?;
        stage.until_served()?;
        Ok(Self(servers))
    }

    /// Kills the agent of `bad` and replaces its SSH server. The peers must demote it and notify the
    /// operator, who isolates it. An honest node's SSH server also stops: that must open an incident, but is
    /// not evidence against the node.
    ///
    /// # Errors
    /// If setup fails, or the node is not reported and isolated in time.
    pub fn replace(&mut self, stage: &mut LabMesh, bad: usize) -> anyhow::Result<Found> {
        let meter = OutageMeter::start(stage)?;
        let begun = now();
        stage.kill_agent(bad)?;
        let server = self.0.get_mut(bad).context("no such server")?;
        server.kill_9()?;
        *server = sshd(stage, bad, "other")?;
        let shut = (0..stage.players.len()).find(|i| *i != bad).context("another node")?;
        self.0.get_mut(shut).context("no such server")?.kill_9()?;
        let (id, locked_out) = (stage.player(bad)?.id, IncidentKind::LockedOut(stage.player(shut)?.id));
        stage.until("the peers demote the node and open an incident", TIMEOUT, |stage| {
            let told = |i| stage.status(i).is_ok_and(|status| is_reported(&status, id));
            (0..stage.players.len()).filter(|i| *i != bad).all(told).then_some(())
        })?;
        let after = now().since(begun);
        stage.until("the stopped SSH server causes an incident", TIMEOUT, |stage| {
            stage.status(shut).ok()?.state.incidents.open(&locked_out).map(|_| ())
        })?;
        let reason = "I did not change that key".to_string();
        stage.order(shut, Act::Isolate { node: id, reason })?;
        stage.until("all peers isolate the node", TIMEOUT, |stage| {
            let out = |i| stage.status(i).is_ok_and(|status| status.own.isolated.contains(&id));
            (0..stage.players.len()).filter(|i| *i != bad).all(out).then_some(())
        })?;
        Ok(Found { after, outage: meter.finish()?, wronged: wronged(stage, id) })
    }
}

/// Makes the holder serve other hosts a different page than its local health check. The site must move.
///
/// # Errors
/// If setup fails, or the site does not move.
pub fn deface(stage: &mut LabMesh) -> anyhow::Result<Found> {
    let bad = stage.holder().context("there is no holder")?;
    let id = stage.player(bad)?.id;
    stage.kill_site(bad)?;
    let defaced = Defaced::start(stage, stage.player(bad)?.place)?;
    // Move the endpoint back: only the holder can deface the site.
    let (endpoint, leader): (Name, _) = ("www".parse()?, stage.leader().context("there is no leader")?);
    stage.until("the compromised node serves", TIMEOUT, |stage| {
        if stage.holder() == Some(bad) {
            return Some(());
        }
        let _ = stage.order(leader, Act::Move { endpoint: endpoint.clone(), to: id });
        std::thread::sleep(Duration::from_millis(300)); // give the move time, to avoid repeating it
        None
    })?;
    let peers = stage.players.len() - 1;
    stage.until("its peers know the page", TIMEOUT, |_| (defaced.seen_by() == peers).then_some(()))?;
    defaced.begin();
    let begun = now();
    stage.until("the site is served elsewhere", TIMEOUT, |stage| {
        stage.holder().filter(|holder| *holder != bad)
    })?;
    let after = now().since(begun);
    let meter = OutageMeter::start(stage)?;
    std::thread::sleep(ROUND); // the site must stay while all peers check the new holder
    ensure!(stage.holder() != Some(bad), "the compromised node serves again");
    drop(defaced);
    Ok(Found { after, outage: meter.finish()?, wronged: wronged(stage, id) })
}

/// Whether `node` is demoted and has an open host key incident.
pub(super) fn is_reported(status: &Status, node: NodeId) -> bool {
    status.cases.iter().any(|case| case.demoted && case.subject == node)
        && status.state.incidents.open(&IncidentKind::HostKey(node)).is_some()
}

/// Counts honest nodes that were isolated or demoted.
pub(super) fn wronged(stage: &LabMesh, bad: NodeId) -> usize {
    let statuses = (0..stage.players.len()).filter_map(|i| stage.status(i).ok());
    let of = |status: stead_proto::admin::Status| {
        let isolated = status.state.isolations.keys().filter(|node| **node != bad).count();
        isolated + status.cases.iter().filter(|case| case.demoted && case.subject != bad).count()
    };
    statuses.map(of).sum()
}

/// In the format of `ssh-keygen -l`.
fn fingerprint(stage: &LabMesh, i: usize, which: &str) -> anyhow::Result<HostKey> {
    let key = stage.player(i)?.directory().join(format!("host-key-{which}"));
    let shown = Command::new("ssh-keygen").arg("-lf").arg(&key).output()?;
    let text = String::from_utf8(shown.stdout)?;
    Ok(text.split(' ').nth(1).context("no fingerprint")?.parse()?)
}

/// An sshd on the address of a node, with a host key of its own.
fn sshd(stage: &LabMesh, i: usize, which: &str) -> anyhow::Result<Process> {
    sshd_from(stage, i, stage.player(i)?.place, which)
}

/// Like [`sshd`], but on the host at `place`, which must also have the node's address.
pub(super) fn sshd_from(stage: &LabMesh, i: usize, place: LabHost, which: &str) -> anyhow::Result<Process> {
    let player = stage.player(i)?;
    let key = player.directory().join(format!("host-key-{which}"));
    let made = Command::new("ssh-keygen").args(["-q", "-N", "", "-t", "ed25519", "-f"]).arg(&key).status()?;
    ensure!(made.success(), "ssh-keygen failed");
    // Debian's sshd needs this directory, and lab processes have a private /run.
    let script = "mkdir -p /run/sshd && exec \"$0\" -D -e -f /dev/null -o PidFile=none -o \"$1\" -o \"$2\"";
    let listen = format!("ListenAddress={}", stage.lab.ip4(player.place));
    let key = format!("HostKey={}", key.display());
    let argv = ["/bin/sh", "-c", script, SSHD, &listen, &key];
    let log = player.directory().join(format!("sshd-{which}.log"));
    Ok(Process::start(stage.lab.namespace(place)?, &argv, &[], &log)?)
}

/// A web server that serves remote clients a different page after `begin`.
struct Defaced {
    ends: Arc<AtomicBool>,
    defaces: Arc<AtomicBool>,
    remote_clients: Arc<Mutex<BTreeSet<IpAddr>>>,
    thread: Option<JoinHandle<()>>,
}

impl Defaced {
    fn start(stage: &LabMesh, place: LabHost) -> anyhow::Result<Self> {
        let (ends, defaces) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let remote_clients = Arc::new(Mutex::new(BTreeSet::new()));
        let bind = || TcpListener::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, SITE_PORT)));
        let deadline = std::time::Instant::now() + Duration::from_secs(5);
        // The port is free only when the killed server has exited.
        let listener = loop {
            match stage.lab.namespace(place)?.run(bind)? {
                Ok(listener) => break listener,
                Err(error) => ensure!(std::time::Instant::now() < deadline, "{error}"),
            }
        };
        listener.set_nonblocking(true)?;
        let (over, turned, seen) = (ends.clone(), defaces.clone(), remote_clients.clone());
        let thread = std::thread::spawn(move || {
            while !over.load(Ordering::Relaxed) {
                match listener.accept() {
                    Ok((stream, from)) => {
                        let is_remote = !from.ip().is_loopback();
                        let is_reported = answer(stream, is_remote && turned.load(Ordering::Relaxed)).is_ok();
                        if is_remote && is_reported {
                            seen.lock().unwrap_or_else(PoisonError::into_inner).insert(from.ip());
                        }
                    }
                    Err(_) => std::thread::sleep(Duration::from_millis(2)),
                }
            }
        });
        Ok(Self { ends, defaces, remote_clients, thread: Some(thread) })
    }

    /// The number of remote addresses that requested the page.
    fn seen_by(&self) -> usize {
        self.remote_clients.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    fn begin(&self) {
        self.defaces.store(true, Ordering::Relaxed);
    }
}

impl Drop for Defaced {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn answer(mut stream: std::net::TcpStream, is_defaced: bool) -> std::io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(Duration::from_millis(300)))?;
    let _ = stream.read(&mut [0; 1_024])?;
    let status = if is_defaced { "404 Not Found" } else { "200 OK" };
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}
