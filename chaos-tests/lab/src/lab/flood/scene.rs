//! A mesh with a victim and visitors, for running floods in sequence.
//!
//! **Invariant.** The time of throttling comes from the victim's capture alone. The agents' reports are only
//! compared with it. A flood starts on an unthrottled node without an open incident.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, SITE_PORT};
use stead_deploy::lab::namespace::Namespace;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::visitor::{Outcome, Route, Visit, Visitor};
use stead_deploy::lab::{Family, LabHost, now, outage};
use stead_proto::flood::monitor::ThrottleState;
use stead_proto::guard::{GuardPolicy, Rate};
use stead_proto::incident::IncidentKind;
use stead_proto::time::{Instant, Span};
use stead_test_needs::{time_limit, time_limit_ms};

use super::flooder::{self, Order, Sent};
use super::incident::{self, FloodTotals};
use super::scenario::Scenario;
use super::verdict::{self, Verdict};
use super::victim::{SILENT, Victim};
use super::watch::{Observations, Watch};

const NODES: u8 = 3;
/// Additional hosts: the victim, a host without an agent, and an external attacker.
pub(super) const VICTIM: LabHost = LabHost::Node(NODES);
pub(super) const BARE: LabHost = LabHost::Node(NODES + 1);
pub(super) const ATTACKER: LabHost = LabHost::Node(NODES + 2);
const ROOM: u8 = 3;
/// Timeout for steps that are not measured.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
/// The nft arguments that list the dead-man timer of `eth0`.
const LIST_DEAD_MAN_TIMER: [&str; 5] = ["list", "set", "netdev", "stead_guard_2", "licence"];
/// How long a flooder may go on beyond its time.
const OVERTIME: Duration = Duration::from_secs(10);
/// How long a request may take. A dropped SYN is repeated after a second, so it fails. In a debug build, only the handshake is held to this.
const VISIT_TIMEOUT: Span = Span::from_ms(900);

/// A mesh, a victim and visitors.
#[derive(Debug)]
pub struct FloodLab {
    pub stage: LabMesh,
    pub(super) victim: Victim,
    program: PathBuf,
    floods: u32,
}

/// The result of one flood.
#[derive(Clone, Debug)]
pub struct FloodRun {
    pub node: usize,
    /// Whether the flooding node was the holder.
    pub held: bool,
    /// `None` if the victim's capture shows no throttling.
    pub verdict: Option<Verdict>,
    /// SYNs that reached the victim but were dropped by the capture.
    pub lost: u64,
    /// From the first SYN until every peer had a report of the flood.
    pub shown: Option<Span>,
    /// From the first SYN until there was an incident.
    pub opened: Option<Span>,
    pub sent: Sent,
    /// Requests of visitors meanwhile.
    pub asked: u64,
    /// Of them, those that failed.
    pub failed: u64,
    /// The totals of the closed incident: SYNs sent, and SYNs that left the host.
    pub told: Option<(u64, u64)>,
    pub incident: Option<u64>,
}

impl FloodLab {
    /// Starts the mesh. Every process runs `program`, which must call [`crate::under_test::main`].
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn begin(program: &Path, directory: &Path) -> anyhow::Result<Self> {
        let cast = LabMeshSpec {
            nodes: NODES,
            // A lease that a busy machine lets expire would move the site, and the flood would be blamed.
            lease_ms: time_limit_ms(350).try_into()?,
            program: program.into(),
            directory: directory.into(),
            gate: None,
            family: Family::Ip4,
            // Isolation would end the flood before it is fully measured.
            judges: false,
        };
        let mut stage = LabMesh::launch_with_spare_hosts(&cast, ROOM)?;
        stage.until_served()?;
        let victim = Victim::start(&stage.lab, VICTIM)?;
        let mut scene = Self { stage, victim, program: program.into(), floods: 0 };
        scene.stage.until("all nodes have joined", TIMEOUT, all_joined)?;
        for i in 0..scene.stage.players.len() {
            scene.until_free(i)?;
        }
        Ok(scene)
    }

    /// The mesh, for injecting faults.
    pub const fn stage(&mut self) -> &mut LabMesh {
        &mut self.stage
    }

    /// The SYN limit of every node.
    #[must_use]
    pub fn limit() -> Rate {
        GuardPolicy::default().limit
    }

    /// The holder first, then the others.
    ///
    /// # Errors
    /// If there is no holder.
    pub fn nodes(&mut self) -> anyhow::Result<Vec<usize>> {
        let holder = self.stage.until_served()?;
        let others = (0..self.stage.players.len()).filter(|i| *i != holder);
        Ok(std::iter::once(holder).chain(others).collect())
    }

    /// Floods from node `i`, and waits until the flood has ended and the peers have reported it.
    ///
    /// # Errors
    /// If the flood cannot be run. An unthrottled flood is a result, not an error.
    pub fn play(&mut self, i: usize, scenario: Scenario) -> anyhow::Result<FloodRun> {
        self.until_free(i)?;
        self.victim.forget();
        let (place, node) = (self.stage.player(i)?.place, self.stage.player(i)?.id);
        let held = self.stage.holder() == Some(i);
        let before = incident::last_id(&self.stage.status(i)?);
        let watch = Watch::start(self.stage.operator_handle(), i, node, before)?;
        let visitor = self.visit(self.stage.address)?;
        let since = now();
        let mut flood = self.start_flood(place, scenario, SILENT)?;
        let sent = flood.ended()?;
        let own = self.stage.lab.ip4(place);
        let (syns, lost) = self.victim.record(|source| scenario.way.is_from(source, own), SILENT, since)?;
        let ended = Instant::from_ns(sent.ended_ns);
        let verdict = verdict::judge(&syns, Self::limit(), scenario.per_s, ended);
        let peers = self.stage.players.len() - 1;
        let noted = self.noted(&watch, |noted| noted.shown.len() == peers && noted.opened.is_some());
        let visits = visit_log(visitor)?;
        let asked = during(&visits, since, ended);
        let from_first = |at: Instant| syns.first().map(|first| at.since(*first));
        Ok(FloodRun {
            node: i,
            held,
            verdict,
            lost,
            shown: noted
                .shown
                .values()
                .max()
                .filter(|_| noted.shown.len() == peers)
                .and_then(|at| from_first(*at)),
            opened: noted.opened.and_then(|(at, _)| from_first(at)),
            sent,
            asked: asked.0,
            failed: asked.1,
            told: None,
            incident: noted.opened.map(|(_, id)| id),
        })
    }

    /// Waits until throttling has ended and the incident is closed, and reads its totals.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn settle(&mut self, play: &mut FloodRun) -> anyhow::Result<()> {
        self.until_free(play.node)?;
        let Some(id) = play.incident else { return Ok(()) };
        let told = self.stage.until("the incident is closed", TIMEOUT, |stage| {
            let status = stage.status(0).ok()?;
            incident::closing(status.state.incidents.get(id)?)
        })?;
        let FloodTotals { syns, part, .. } = told;
        play.told = Some((syns, part));
        Ok(())
    }

    pub(super) fn start_flood(
        &mut self,
        place: LabHost,
        scenario: Scenario,
        port: u16,
    ) -> anyhow::Result<Flooder> {
        self.start_flood_for(place, scenario, port, scenario.lasts_ms())
    }

    pub(super) fn start_flood_for(
        &mut self,
        place: LabHost,
        scenario: Scenario,
        port: u16,
        lasts_ms: u64,
    ) -> anyhow::Result<Flooder> {
        let order = Order {
            way: scenario.way,
            from: self.stage.lab.ip4(place),
            to: self.victim.at(port),
            per_s: scenario.per_s,
            lasts_ms,
        };
        self.start_order(place, &order)
    }

    pub(super) fn start_order(&mut self, place: LabHost, order: &Order) -> anyhow::Result<Flooder> {
        self.floods += 1;
        let log = self.stage.directory.join(format!("flood-{}.log", self.floods));
        let process =
            Process::start(self.stage.lab.namespace(place)?, &order.argv(&self.program), &[], &log)?;
        Ok(Flooder { process, lasts: Duration::from_millis(order.lasts_ms) })
    }

    pub(super) fn program(&self) -> &Path {
        &self.program
    }

    /// A visitor of the site at one of its addresses.
    pub(super) fn visit(&self, to: IpAddr) -> anyhow::Result<Visitor> {
        let route = Route {
            timeout: time_limit(VISIT_TIMEOUT.as_ms()),
            connect_timeout: Some(Duration::from_millis(VISIT_TIMEOUT.as_ms())),
            ..Route::to(SocketAddr::new(to, SITE_PORT))
        };
        Ok(Visitor::start(&self.stage.lab, route)?)
    }

    /// Waits until node `i` is unthrottled, its dead-man timer is armed, and it has no open flood incident.
    pub(super) fn until_free(&mut self, i: usize) -> anyhow::Result<()> {
        let (node, place) = (self.stage.player(i)?.id, self.stage.player(i)?.place);
        self.stage.until("the node is unthrottled and its incident is closed", TIMEOUT, |stage| {
            let status = stage.status(i).ok()?;
            let traffic = &status.own.traffic;
            let flooded = traffic.flood.as_ref().is_some_and(|flood| flood.ended_unix_ms.is_none());
            let open = status.state.incidents.open(&IncidentKind::OutboundFlood(node)).is_some();
            let free = traffic.posture == ThrottleState::Free && !flooded && !open;
            (free && is_timer_armed(stage.lab.namespace(place).ok()?)).then_some(())
        })
    }

    /// Returns the peers' observations once they are `enough`, or after a few seconds.
    fn noted(&mut self, watch: &Watch, enough: impl Fn(&Observations) -> bool) -> Observations {
        let found = self.stage.until("the peers report the flood", Duration::from_secs(5), |_| {
            Some(watch.so_far()).filter(|noted| enough(noted))
        });
        found.unwrap_or_else(|_| watch.so_far())
    }
}

/// Whether the dead-man timer is armed in the kernel. The agent's status is one tick ahead of it.
fn is_timer_armed(namespace: &Namespace) -> bool {
    let list = || Command::new("nft").args(LIST_DEAD_MAN_TIMER).stdin(Stdio::null()).output();
    let listed = namespace.run(list).map_err(std::io::Error::other).flatten();
    listed.is_ok_and(|listed| String::from_utf8_lossy(&listed.stdout).contains("elements"))
}

/// A running flooder.
#[derive(Debug)]
pub(super) struct Flooder {
    process: Process,
    lasts: Duration,
}

impl Flooder {
    /// Waits for the flooder to exit and returns its summary.
    pub(super) fn ended(&mut self) -> anyhow::Result<Sent> {
        let status = self.process.wait(self.lasts + OVERTIME)?;
        ensure!(status.success(), "the flooder failed: {}", self.process.log_tail());
        flooder::told(self.process.log()).context("read what the flooder sent")
    }
}

/// Stops the visitor and returns its log.
pub(super) fn visit_log(visitor: Visitor) -> anyhow::Result<Vec<Visit>> {
    let visit_log = visitor.stop()?;
    ensure!(visit_log.lost == 0, "the visitor's log overflowed: {} visits are missing", visit_log.lost);
    Ok(visit_log.visits)
}

/// Counts all requests in a period, and the failed ones.
pub(super) fn during(visits: &[Visit], from: Instant, to: Instant) -> (u64, u64) {
    let to = to.after(VISIT_TIMEOUT);
    let asked = || {
        visits.iter().filter(|visit| visit.due >= from && visit.due < to && visit.outcome != Outcome::NotSent)
    };
    let count = |visits: usize| u64::try_from(visits).unwrap_or(u64::MAX);
    (count(asked().count()), count(asked().filter(|visit| !outage::is_good(visit)).count()))
}

/// `Some` once every node has joined, follows a leader and is ready.
pub fn all_joined(stage: &mut LabMesh) -> Option<()> {
    (0..stage.players.len()).try_for_each(|i| {
        let status = stage.status(i).ok()?;
        // A witness has no health checks.
        let serves = status.state.members.get(&status.node).is_none_or(|member| member.role.serves());
        let ready = !serves || status.endpoints.iter().all(|e| e.ready);
        (status.waiting.is_none() && status.leader_fresh && ready).then_some(())
    })
}
