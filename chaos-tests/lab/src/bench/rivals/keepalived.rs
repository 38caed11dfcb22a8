//! keepalived (VRRP, RFC 5798): three servers of the lab, one address.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use stead::demo::{SAMPLE_SITE, lab_mesh::SITE_PORT};
use stead_deploy::lab::process::Process;
use stead_deploy::lab::tap::{Capture, RECORDS_MAX, Tap};
use stead_deploy::lab::visitor::{Route, Visitor};
use stead_deploy::lab::{Family, Lab, LabHost, Topology, now, outage};
use stead_proto::time::Span;

use super::{ArpProber, Fault, FaultResult};

const SERVERS: u8 = 3;
/// The last byte of the shared address.
const SHARED_HOST: u8 = 100;
/// Timeout for the election of a master.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a fault continues after the takeover.
const AFTERMATH: Duration = Duration::from_secs(2);

/// The advertisement interval. Backups take over after three intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adverts {
    /// One second.
    Default,
    /// Uses VRRP version 3.
    Centiseconds(u8),
}

impl Adverts {
    /// The lines of its configuration.
    fn lines(self) -> String {
        match self {
            Self::Default => String::new(),
            Self::Centiseconds(hundredths) => {
                format!("    version 3\n    advert_int 0.{hundredths:02}\n")
            }
        }
    }
}

#[must_use]
pub fn is_installed() -> bool {
    Command::new("keepalived").arg("--version").output().is_ok_and(|told| told.status.success())
}

/// Three servers with a site and keepalived each.
pub struct Keepalived {
    lab: Lab,
    program: PathBuf,
    directory: PathBuf,
    adverts: Adverts,
    address: IpAddr,
    /// The site and the daemon of each server.
    servers: Vec<Option<(Process, Process)>>,
}

impl Keepalived {
    /// Starts the servers and waits until one has the address. `program` must support `sample-site`.
    ///
    /// # Errors
    /// If a server does not start.
    pub fn begin(program: &Path, directory: &Path, adverts: Adverts) -> anyhow::Result<Self> {
        let lab = Lab::start(Topology::of(SERVERS))?;
        let address = lab.topology().address(Family::Ip4, SHARED_HOST);
        let servers = (0..SERVERS).map(|_| None).collect();
        let (program, directory) = (program.to_owned(), directory.to_owned());
        let mut all = Self { lab, program, directory, adverts, address, servers };
        (0..SERVERS).try_for_each(|server| all.start(server))?;
        all.until_one_answers()?;
        Ok(all)
    }

    /// Injects a fault into the master, waits for the takeover, and repairs the fault.
    pub fn play(&mut self, blow: Fault) -> anyhow::Result<FaultResult> {
        let master = self.until_one_answers()?;
        let tap = Tap::start(&self.lab, &[self.address], RECORDS_MAX)?;
        let visitor = Visitor::start(&self.lab, Route::to(SocketAddr::new(self.address, SITE_PORT)))?;
        let prober = ArpProber::start(&self.lab, self.address)?;
        self.until("the visitor is answered", |_| {
            visitor.so_far().visits.iter().any(outage::is_good).then_some(())
        })?;
        let struck = now();
        self.inject(blow, master)?;
        self.until("another server has the address", |all| {
            all.with_the_address().into_iter().find(|server| *server != master)
        })?;
        std::thread::sleep(AFTERMATH);
        prober.end()?;
        let (visit_log, capture, mended) = (visitor.stop()?, tap.stop()?, now());
        self.repair(blow, master)?;

        let longest = outage::outages(&visit_log.visits)
            .into_iter()
            .map(|gap| gap.until.unwrap_or(mended).since(gap.from.unwrap_or(struck)));
        Ok(FaultResult { outage: longest.max().unwrap_or_default(), both: both_answered(&capture, master) })
    }

    /// The process of each server that speaks VRRP.
    pub fn pids(&self) -> anyhow::Result<Vec<u32>> {
        let file = |server: u8| self.directory.join(server.to_string()).join("vrrp.pid");
        (0..SERVERS).map(|server| Ok(std::fs::read_to_string(file(server))?.trim().parse()?)).collect()
    }

    fn start(&mut self, server: u8) -> anyhow::Result<()> {
        let home = self.directory.join(server.to_string());
        std::fs::create_dir_all(&home)?;
        let path = |name: &str| home.join(name).display().to_string();
        let configuration = format!(
            "vrrp_instance site {{\n    interface eth0\n    state BACKUP\n    virtual_router_id 51\n    priority {}\n{}    \
             virtual_ipaddress {{\n        {}/24\n    }}\n}}\n",
            100 - server * 10,
            self.adverts.lines(),
            self.address
        );
        std::fs::write(home.join("keepalived.conf"), configuration)?;
        let namespace = self.lab.namespace(LabHost::Node(server))?;
        let site =
            [self.program.display().to_string(), SAMPLE_SITE.into(), format!("s{server}"), path("hang")];
        let site = Process::start(namespace, &site, &[], &home.join("site.log"))?;
        let (file, pid, vrrp_pid) = (path("keepalived.conf"), path("pid"), path("vrrp.pid"));
        let daemon = [
            "keepalived",
            "--dont-fork",
            "--log-console",
            "--vrrp",
            "-f",
            &file,
            "-p",
            &pid,
            "-r",
            &vrrp_pid,
        ];
        let daemon = Process::start(namespace, &daemon, &[], &home.join("keepalived.log"))?;
        *self.server(server)? = Some((site, daemon));
        Ok(())
    }

    fn server(&mut self, server: u8) -> anyhow::Result<&mut Option<(Process, Process)>> {
        self.servers.get_mut(usize::from(server)).context("there is no such server")
    }

    fn inject(&mut self, blow: Fault, master: u8) -> anyhow::Result<()> {
        let place = LabHost::Node(master);
        match blow {
            Fault::HostLost => {
                self.lab.link_down(place)?;
                // Its processes end as they are dropped.
                *self.server(master)? = None;
            }
            Fault::CutFromPeers => {
                let others = (0..SERVERS).map(LabHost::Node).filter(|other| *other != place);
                self.lab.set_cuts(others.flat_map(|other| [(place, other), (other, place)]).collect())?;
            }
            Fault::Frozen => self.daemon(master)?.stop()?,
        }
        Ok(())
    }

    fn repair(&mut self, blow: Fault, master: u8) -> anyhow::Result<()> {
        match blow {
            Fault::HostLost => {
                // A host that comes back has no addresses from before.
                self.lab.delete_address(LabHost::Node(master), self.address)?;
                self.lab.link_up(LabHost::Node(master))?;
                self.start(master)?;
            }
            Fault::CutFromPeers => self.lab.heal_all()?,
            Fault::Frozen => self.daemon(master)?.cont()?,
        }
        Ok(())
    }

    fn daemon(&mut self, server: u8) -> anyhow::Result<&mut Process> {
        Ok(&mut self.server(server)?.as_mut().context("the server is down")?.1)
    }

    fn with_the_address(&self) -> Vec<u8> {
        let has = |server: &u8| {
            self.lab
                .addresses(LabHost::Node(*server))
                .is_ok_and(|addresses| addresses.contains(&self.address))
        };
        (0..SERVERS).filter(has).collect()
    }

    /// Waits until exactly one server has had the address for a second.
    fn until_one_answers(&mut self) -> anyhow::Result<u8> {
        let mut alone: Option<(u8, Instant)> = None;
        self.until("one server has the address", |all| {
            let [server] = all.with_the_address()[..] else {
                alone = None;
                return None;
            };
            let (_, since) = alone.filter(|(same, _)| *same == server).unwrap_or((server, Instant::now()));
            alone = Some((server, since));
            (since.elapsed() >= Duration::from_secs(1)).then_some(server)
        })
    }

    fn until<T>(&mut self, what: &str, mut look: impl FnMut(&mut Self) -> Option<T>) -> anyhow::Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some(found) = look(self) {
                return Ok(found);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        bail!("timed out after {TIMEOUT:?} waiting until {what}; see {}", self.directory.display())
    }
}

/// For how long `old` went on answering after another server had begun to.
fn both_answered(capture: &Capture, old: u8) -> Span {
    let successor = capture.records.iter().filter(|frame| frame.node != old).map(|frame| frame.at).min();
    let last = capture.records.iter().filter(|frame| frame.node == old).map(|frame| frame.at).max();
    successor.zip(last).map(|(successor, last)| last.since(successor)).unwrap_or_default()
}
