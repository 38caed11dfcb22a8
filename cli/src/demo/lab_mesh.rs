//! A complete mesh in the lab, with a sample site on each node. Used by the demo and the chaos tests.
//!
//! **Invariant.** Only the network is simulated: the nodes are real `stead agent` processes with the files
//! that `stead init` writes. Dropping the mesh stops all of them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use stead_deploy::lab::overlap::Claim;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Family, Lab, LabHost, Topology};
use stead_node::agent::SOCKET_NAME;
use stead_proto::admin::{Answer, Status};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::command::Outcome;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;
use stead_proto::roster::{OperatorRole, Role};
use stead_proto::service::{Check, Service};
use stead_proto::site::{Driver, EndpointSpec, HoldingText, Site};

pub use super::operator::LabOperator;
use crate::init::{self, NewNode};

/// The host part of the endpoint's address.
const ENDPOINT_HOST: u8 = 100;
pub const SITE_PORT: u16 = 80;
/// The time limit for a new mesh to start serving.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug)]
pub struct LabMeshSpec {
    pub nodes: u8,
    pub lease_ms: u32,
    /// The `stead` binary that every node runs.
    pub program: PathBuf,
    /// The parent directory for files and logs.
    pub directory: PathBuf,
    /// The gate's fallback level; the best available if `None`.
    pub gate: Option<String>,
    /// The address family of nodes and visitors.
    pub family: Family,
    /// Whether automatic isolation is enabled.
    pub judges: bool,
}

#[derive(Debug)]
pub struct LabNode {
    pub name: Name,
    pub id: NodeId,
    pub place: LabHost,
    directory: PathBuf,
    program: PathBuf,
    agent: Option<Process>,
    site: Option<Process>,
    ran_before: bool,
}

impl LabNode {
    /// The directory of the node's files and logs.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }
}

/// A mesh in the lab.
#[derive(Debug)]
pub struct LabMesh {
    pub lab: Lab,
    pub players: Vec<LabNode>,
    /// The public address of the sample site.
    pub address: IpAddr,
    /// The address family of the site and the nodes.
    pub family: Family,
    /// The files of the mesh.
    pub directory: PathBuf,
    program: PathBuf,
    operator_handle: LabOperator,
}

impl LabMesh {
    /// Creates the network and files, and starts every agent and site.
    pub fn launch(spec: &LabMeshSpec) -> anyhow::Result<Self> {
        Self::launch_with_spare_hosts(spec, 0)
    }

    /// Like [`Self::launch`], with `hosts` spare hosts for nodes that join later.
    pub fn launch_with_spare_hosts(spec: &LabMeshSpec, hosts: u8) -> anyhow::Result<Self> {
        Self::launch_in(Topology::of(spec.nodes.saturating_add(hosts)), spec)
    }

    /// Like [`Self::launch`], in a given topology.
    pub fn launch_in(topology: Topology, spec: &LabMeshSpec) -> anyhow::Result<Self> {
        let lab = Lab::start(topology)?;
        let address = lab.topology().address(spec.family, ENDPOINT_HOST);
        let directory = spec.directory.join("mesh");
        let node = |place: u8| -> anyhow::Result<NewNode> {
            let name = name_of(place)?;
            let home = directory.join(name.as_str());
            let address = lab.address(spec.family, LabHost::Node(place)).to_string();
            let node = NewNode::new(name, Role::Voter, &address)
                .with("run", home.join("run").to_string_lossy().as_ref())
                .with("data", home.join("data").to_string_lossy().as_ref())
                .with("uplink", "eth0");
            Ok(match &spec.gate {
                Some(level) => node.with("gate", level.as_str()),
                None => node,
            })
        };
        let nodes = (0..spec.nodes).map(node).collect::<anyhow::Result<Vec<_>>>()?;
        let mut site = sample_site(address, spec.lease_ms)?;
        site.charter.isolate = spec.judges;
        let plan = init::Plan {
            nodes,
            operators: vec![
                ("director".parse()?, OperatorRole::Admin),
                ("deputy".parse()?, OperatorRole::Admin),
                ("watcher".parse()?, OperatorRole::Viewer),
            ],
            site,
            out: directory.clone(),
        };
        let written = init::write(&plan)?;
        let context = written.contexts.first().ok_or_else(|| anyhow!("no operator was created"))?;
        let key = context.with_file_name("operator.key");
        let operator = stead_node::base::identity::Identity::load(&key)?;
        let player = |(i, (id, directory)): (usize, &(NodeId, PathBuf))| -> anyhow::Result<LabNode> {
            let i = u8::try_from(i)?;
            let (name, place) = (name_of(i)?, LabHost::Node(i));
            Ok(LabNode {
                name,
                id: *id,
                place,
                directory: directory.clone(),
                program: spec.program.clone(),
                agent: None,
                site: None,
                ran_before: false,
            })
        };
        let players = written.nodes.iter().enumerate().map(player).collect::<anyhow::Result<Vec<_>>>()?;
        let operator_handle = LabOperator {
            sockets: written.nodes.iter().map(|(_, node)| node.join("run").join(SOCKET_NAME)).collect(),
            operator: Arc::new(operator),
            cluster: written.cluster,
        };
        let program = spec.program.clone();
        let family = spec.family;
        let mut mesh = Self { lab, players, address, family, directory, program, operator_handle };
        for i in 0..mesh.players.len() {
            mesh.start_site(i)?;
            mesh.start_agent(i)?;
        }
        Ok(mesh)
    }

    /// Places an admitted node, whose files are in `directory`, on host `i` without starting it. Replaces any
    /// previous node there, whose agent must have stopped.
    ///
    /// # Errors
    /// A host before `i` is still unused.
    pub fn enlist(&mut self, i: usize, name: Name, id: NodeId, directory: PathBuf) -> anyhow::Result<()> {
        let place = LabHost::Node(u8::try_from(i)?);
        let socket = directory.join("run").join(SOCKET_NAME);
        let program = self.program.clone();
        let mut player =
            LabNode { name, id, place, directory, program, agent: None, site: None, ran_before: false };
        let next = self.players.len();
        match (self.players.get_mut(i), self.operator_handle.sockets.get_mut(i)) {
            (Some(old), Some(old_socket)) => {
                player.site = old.site.take();
                (*old, *old_socket) = (player, socket);
            }
            (None, None) if i == next => {
                self.players.push(player);
                self.operator_handle.sockets.push(socket);
            }
            (_, _) => bail!("host {i} is not the next unused host"),
        }
        Ok(())
    }

    /// Waits until a node serves, and returns its index.
    pub fn until_served(&mut self) -> anyhow::Result<usize> {
        self.until("a node serves", STARTUP_TIMEOUT, |mesh| mesh.holder())
    }

    /// Polls until `look` returns a value.
    ///
    /// # Errors
    /// A timeout, with the nodes' logs.
    pub fn until<T>(
        &mut self,
        what: &str,
        timeout: Duration,
        mut look: impl FnMut(&mut Self) -> Option<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(found) = look(self) {
                return Ok(found);
            }
            if Instant::now() >= deadline {
                bail!("timed out after {timeout:?} waiting for: {what}\n{}", self.logs());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The first node that claims to serve.
    #[must_use]
    pub fn holder(&self) -> Option<usize> {
        let serves = |status: &Status| status.endpoints.iter().any(|endpoint| endpoint.serving.is_some());
        (0..self.players.len()).find(|place| self.status(*place).is_ok_and(|status| serves(&status)))
    }

    /// The leader that most nodes report.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let said: Vec<NodeId> = (0..self.players.len())
            .filter_map(|place| self.status(place).ok().filter(|status| status.leader_fresh)?.own.log.leader)
            .collect();
        let most = said.iter().max_by_key(|id| said.iter().filter(|other| other == id).count())?;
        self.players.iter().position(|player| player.id == *most)
    }

    /// Queries node `i`.
    pub fn status(&self, i: usize) -> anyhow::Result<Status> {
        self.operator_handle.status(i)
    }

    /// Signs an operator command and submits it to node `i`.
    pub fn order(&self, i: usize, act: Act) -> anyhow::Result<Answer> {
        self.operator_handle.order(i, act)
    }

    /// Applies a site change once the mesh has reached the newest version.
    ///
    /// # Errors
    /// No leader was found in time, or the change was refused.
    pub fn change_site(&mut self, change: impl FnOnce(&mut Site)) -> anyhow::Result<()> {
        let mut state = self.until("a leader has the newest mesh version", STARTUP_TIMEOUT, |mesh| {
            let Status { state, version, .. } = mesh.status(mesh.leader()?).ok()?;
            // A mesh of an older release goes from the first version straight to its own newest.
            let is_older = version != env!("CARGO_PKG_VERSION") && state.version != MeshVersion::default();
            (is_older || state.version == MeshVersion::NEWEST).then_some(state)
        })?;
        change(&mut state.site);
        let act = Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() };
        // A busy machine may cost the leader its place.
        let answer = self.until("a leader takes the site", STARTUP_TIMEOUT, |mesh| {
            let answer = mesh.operator_handle.order_once(mesh.leader()?, act.clone());
            Some(answer).filter(|answer| !matches!(answer, Ok(Answer::Unavailable { unknown: false, .. })))
        })??;
        ensure!(matches!(answer, Answer::Committed { outcome: Outcome::Site(_), .. }), "{answer:?}");
        Ok(())
    }

    /// Begins an absence, during which a flood isolates a server at once. It lasts a week, so that no clock jump of a test ends it.
    ///
    /// # Errors
    /// No leader took the command in time.
    pub fn begin_absence(&mut self) -> anyhow::Result<()> {
        let until_unix_ms = crate::words::now_unix_ms().saturating_add(7 * 24 * 3_600_000);
        self.until("all nodes know of the absence", STARTUP_TIMEOUT, |mesh| {
            let knows = |i| mesh.status(i).is_ok_and(|status| status.state.absence.is_some());
            if !knows(mesh.leader()?) {
                mesh.order(mesh.leader()?, Act::Away(Some(until_unix_ms))).ok()?;
            }
            (0..mesh.players.len()).all(knows).then_some(())
        })
    }

    /// An operator handle for use in another thread.
    #[must_use]
    pub fn operator_handle(&self) -> LabOperator {
        self.operator_handle.clone()
    }

    /// Sets the binary for the next start of node `i`.
    pub fn replace_program(&mut self, i: usize, program: &Path) -> anyhow::Result<()> {
        self.players.get_mut(i).ok_or_else(|| anyhow!("no node {i}"))?.program = program.into();
        Ok(())
    }

    pub fn start_agent(&mut self, i: usize) -> anyhow::Result<()> {
        let player = self.players.get_mut(i).ok_or_else(|| anyhow!("no node {i}"))?;
        let config = player.directory.join("agent.toml");
        let mut argv =
            vec![player.program.as_os_str().to_owned(), "agent".into(), "--config".into(), config.into()];
        if !player.ran_before {
            argv.push("--create".into());
        }
        player.ran_before = true;
        let log = player.directory.join("agent.log");
        // Not this machine's files, which other programs may change. The directory exists only if a test makes it.
        let root = player.directory.join("root");
        let env = [(stead_node::host::ROOT_VARIABLE, &*root.to_string_lossy())];
        let process = Process::start(self.lab.namespace(player.place)?, &argv, &env, &log)?;
        player.agent = Some(process);
        Ok(())
    }

    pub fn start_site(&mut self, i: usize) -> anyhow::Result<()> {
        let player = self.players.get_mut(i).ok_or_else(|| anyhow!("no node {i}"))?;
        let argv = [
            self.program.as_os_str().to_owned(),
            super::SAMPLE_SITE.into(),
            player.name.as_str().into(),
            player.directory.join("hang").into(),
        ];
        let log = player.directory.join("site.log");
        player.site = Some(Process::start(self.lab.namespace(player.place)?, &argv, &[], &log)?);
        Ok(())
    }

    /// Makes the site of node `i` hang (accept but never answer), or recover.
    pub fn hang_site(&self, i: usize, hangs: bool) -> anyhow::Result<()> {
        let switch = self.player(i)?.directory.join("hang");
        if hangs {
            std::fs::write(&switch, "")?
        } else {
            std::fs::remove_file(&switch)?
        }
        Ok(())
    }

    /// Kills the agent of node `i` with SIGKILL.
    pub fn kill_agent(&mut self, i: usize) -> anyhow::Result<()> {
        kill(self.players.get_mut(i).and_then(|player| player.agent.take()))
    }

    /// Stops the agent of node `i` gracefully. Its forwarder runs until the result is dropped.
    pub fn stop_agent_alone(&mut self, i: usize) -> anyhow::Result<Process> {
        let mut agent = self.take_agent(i)?;
        agent.terminate_alone()?;
        Ok(agent)
    }

    /// Restarts the agent of node `i` as systemd does. Its forwarder runs until the result is dropped.
    pub fn restart_agent(&mut self, i: usize) -> anyhow::Result<Process> {
        let mut agent = self.take_agent(i)?;
        agent.terminate_for_restart()?;
        self.start_agent(i).map(|()| agent)
    }

    fn take_agent(&mut self, i: usize) -> anyhow::Result<Process> {
        self.players.get_mut(i).and_then(|player| player.agent.take()).context("the agent is not running")
    }

    pub fn kill_site(&mut self, i: usize) -> anyhow::Result<()> {
        kill(self.players.get_mut(i).and_then(|player| player.site.take()))
    }

    /// The agent process of node `i`. Fails if none is running.
    pub fn agent(&mut self, i: usize) -> anyhow::Result<&mut Process> {
        let player = self.players.get_mut(i).ok_or_else(|| anyhow!("no node {i}"))?;
        player.agent.as_mut().ok_or_else(|| anyhow!("the agent is not running"))
    }

    pub fn player(&self, i: usize) -> anyhow::Result<&LabNode> {
        self.players.get(i).ok_or_else(|| anyhow!("no node {i}"))
    }

    /// Disconnects node `i` from all other hosts, or reconnects it.
    pub fn set_partitioned(&mut self, i: usize, cut: bool) -> anyhow::Result<()> {
        let place = self.player(i)?.place;
        // Behind a router, frames cannot be filtered by sender.
        if self.lab.topology().routed {
            if cut { self.lab.link_down(place)? } else { self.lab.link_up(place)? }
        } else if cut {
            self.lab.isolate(place)?;
        } else {
            let kept: BTreeSet<(LabHost, LabHost)> =
                self.lab.cuts().iter().copied().filter(|(from, to)| *from != place && *to != place).collect();
            self.lab.set_cuts(kept)?;
        }
        Ok(())
    }

    /// Simulates a host failure: disconnects the host, then kills its processes.
    pub fn lose_host(&mut self, i: usize) -> anyhow::Result<()> {
        self.set_partitioned(i, true)?;
        self.kill_agent(i)?;
        self.kill_site(i)
    }

    /// Reverses [`Self::lose_host`].
    pub fn return_host(&mut self, i: usize) -> anyhow::Result<()> {
        self.set_partitioned(i, false)?;
        self.start_site(i)?;
        self.start_agent(i)
    }

    /// The times at which the agents began to serve, from their logs.
    #[must_use]
    pub fn claims(&self) -> Vec<Claim> {
        let journal = |player: &LabNode| {
            std::fs::read_to_string(player.directory.join("agent.log")).unwrap_or_default()
        };
        let claims_of = |player: &LabNode| {
            let LabHost::Node(node) = player.place else { return Vec::new() };
            journal(player).lines().filter_map(|line| claim(line, node)).collect()
        };
        self.players.iter().flat_map(claims_of).collect()
    }

    /// The end of each agent's log.
    #[must_use]
    pub fn logs(&self) -> String {
        let log = |player: &LabNode| {
            let text = std::fs::read_to_string(player.directory.join("agent.log")).unwrap_or_default();
            let tail: Vec<&str> = text.lines().rev().take(25).collect();
            let tail: Vec<&str> = tail.into_iter().rev().collect();
            format!("--- {}\n{}", player.name, tail.join("\n"))
        };
        self.players.iter().map(log).collect::<Vec<_>>().join("\n")
    }
}

/// Parses the log line that an agent writes when its gate opens. No other has these three fields.
fn claim(line: &str, node: u8) -> Option<Claim> {
    let field =
        |name: &str| line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    let (plan, rank) = field("epoch")?.split_once('.')?;
    let epoch = (plan.parse::<u128>().ok()? << 32) | rank.parse::<u128>().ok()?;
    let at = stead_proto::time::Instant::from_ns(field("at_ns")?.parse().ok()?);
    Some(Claim { at, address: field("address")?.parse().ok()?, node, epoch })
}

fn kill(process: Option<Process>) -> anyhow::Result<()> {
    if let Some(mut process) = process {
        process.kill_9()?;
    }
    Ok(())
}

fn name_of(i: u8) -> anyhow::Result<Name> {
    let letter = char::from(b'a'.checked_add(i).context("too many nodes")?);
    Ok(letter.to_string().parse()?)
}

/// A site with one service and one endpoint.
pub fn sample_site(address: IpAddr, lease_ms: u32) -> anyhow::Result<Site> {
    let (web, www): (Name, Name) = ("web".parse()?, "www".parse()?);
    let check = Check::http(SITE_PORT, "/health");
    let mut site = Site::default();
    site.services.insert(web.clone(), Service::new(web.clone(), check));
    let spec = EndpointSpec {
        address,
        ports: vec![SITE_PORT],
        host: None,
        services: BTreeSet::from([web]),
        driver: Driver::Vip,
        lease_ms,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward: None,
        aliases: Vec::new(),
        lease_mode: Default::default(),
    };
    site.endpoints.insert(www, spec);
    Ok(site)
}

/// Creates a unique, empty directory under `parent`.
pub fn scratch(parent: &Path) -> anyhow::Result<PathBuf> {
    static MADE: AtomicU32 = AtomicU32::new(0);
    let path = parent.join(format!("stead-{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed)));
    std::fs::create_dir(&path).with_context(|| format!("cannot create {}", path.display()))?;
    Ok(path)
}
