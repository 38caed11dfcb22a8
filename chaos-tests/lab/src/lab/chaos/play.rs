//! Runs rounds of faults on one mesh and checks each from outside.
//!
//! **Invariant.** After each round all faults are repaired, and the mesh must become [healthy] in time. A
//! violation ends the run at once, so that logs, capture and stores show the failure.
//!
//! [healthy]: crate::failover::Rehearsal::until_well

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context as _;
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec};
use stead_deploy::lab::{Family, now, outage};
use stead_proto::id::{Name, NodeId};
use stead_proto::time::{Instant, Span};

use super::accusations::{AccusationMonitor, Accusations};
use super::disks::Disks;
use super::fault::{Cuts, Fault};
use super::journal::{self, DESCRIPTORS_MAX, MEMORY_MB_MAX, ResourceUse};
use super::kind::Kind;
use super::schedule::{Round, ScheduledFault};
use crate::benign_fault::clock;
use crate::failover::{Evidence, FailoverLab};
use crate::ledger::{Ledger, Pace, keep_submitting};

/// The interval at which faults are started, toggled and repaired.
const STEP: Duration = Duration::from_millis(5);
const ORDERS_EVERY: Duration = Duration::from_millis(100);
/// An outage is attributed to a fault if it began during the fault or within this time after it.
const AFTERMATH: Span = Span::from_ms(1_000);

/// An injected fault and its effect on visitors.
#[derive(Clone, Copy, Debug)]
pub struct FaultResult {
    pub strike: ScheduledFault,
    pub node: usize,
    /// The longest time without service that it caused or was part of.
    pub outage: Span,
}

/// The result of a round.
#[derive(Clone, Debug, Default)]
pub struct RoundResult {
    pub dealt: Vec<FaultResult>,
    /// Whether more nodes were allowed to fail than the mesh tolerates.
    pub beyond: bool,
    /// Time from the repair until the mesh was healthy.
    pub healing: Span,
    /// How many nodes held the endpoint, one after the other.
    pub holds: usize,
    /// How many frames answered for the endpoint.
    pub frames: usize,
    /// The number of visitor requests.
    pub visits: usize,
    /// The highest resource use of an agent.
    pub taken: ResourceUse,
    /// Accusations between nodes.
    pub heard: Accusations,
    /// Violations. Empty if the round passed.
    pub wrong: Vec<String>,
}

#[derive(Debug)]
pub struct Chaos {
    rehearsal: FailoverLab,
    disks: Disks,
    monitor: AccusationMonitor,
    ledger: Arc<Mutex<Ledger>>,
    /// The bytes read so far from each log.
    read: Vec<usize>,
}

impl Chaos {
    /// Starts a mesh in `directory`. `program` must be the `chaos` binary. Call it before starting threads.
    pub fn begin(program: &Path, directory: &Path, nodes: u8) -> anyhow::Result<Self> {
        let names: Vec<Name> = (b'a'..)
            .take(nodes.into())
            .map(|letter| char::from(letter).to_string().parse())
            .collect::<Result<_, _>>()?;
        let disks = Disks::mount(directory, &names)?;
        let cast = LabMeshSpec {
            nodes,
            lease_ms: 350,
            program: clock::with_clock(program, directory)?,
            directory: directory.to_owned(),
            gate: None,
            family: Family::Ip4,
            judges: true,
        };
        let mut rehearsal = FailoverLab::begin(&cast)?;
        let monitor = AccusationMonitor::start(&rehearsal.stage().operator_handle())?;
        Ok(Self { rehearsal, disks, monitor, ledger: Arc::default(), read: vec![0; nodes.into()] })
    }

    /// Runs a round, repairs its faults and checks the result.
    ///
    /// # Errors
    /// If the round cannot be run. This is not a failure of the mesh.
    pub fn play(&mut self, round: &Round) -> anyhow::Result<RoundResult> {
        let stage = self.rehearsal.stage();
        let holder = stage.holder().context("there is no holder")?;
        let leader = stage.leader().context("there is no leader")?;
        let positions = round.positions(stage.players.len(), holder, leader);
        let operator = Operator::start(stage, &self.ledger)?;
        let struck = inject_all(stage, &self.disks, round, &positions)?;
        operator.stop()?;
        let healed = now();
        let well = self.rehearsal.until_healthy();
        let healing = now().since(healed);
        let evidence = self.rehearsal.evidence()?;
        let mut played = judge(&evidence, &struck);
        played.wrong.extend(
            well.err()
                .map(|error| format!("the mesh is unhealthy after all faults were repaired: {error:#}")),
        );
        (played.beyond, played.healing, played.heard) =
            (round.beyond, healing, self.monitor.take_observations());
        played.wrong.extend(played.heard.sanctions.iter().cloned());
        if played.heard.asked == 0 {
            played.wrong.push("no node answered a status request".into());
        }
        self.check_agents(round, &mut played)?;
        if !played.wrong.is_empty() {
            self.keep(&evidence, &played)?;
        }
        Ok(played)
    }

    /// Returns the number of acknowledged commands, and those that a node has lost.
    ///
    /// # Errors
    /// If a node does not answer.
    pub fn check_durability(&mut self) -> anyhow::Result<(u64, Vec<String>)> {
        let ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let mut missing = Vec::new();
        let stage = self.rehearsal.stage();
        for i in 0..stage.players.len() {
            let state = stage.status(i)?.state;
            missing
                .extend(ledger.missing(&state, &[]).iter().map(|what| format!("node {i}: {what} is lost")));
        }
        Ok((ledger.count(), missing))
    }

    /// Checks resource use, and the logs for errors that no fault explains.
    fn check_agents(&mut self, round: &Round, played: &mut RoundResult) -> anyhow::Result<()> {
        let stage = self.rehearsal.stage();
        // A store on a full disk is expected to log errors.
        let disk_full = round.strikes.iter().any(|strike| strike.kind == Kind::DiskFull);
        for (i, read) in self.read.iter_mut().enumerate() {
            let journal = stage.player(i)?.directory().join("agent.log");
            let (errors, length) = journal::errors(&journal, *read)?;
            *read = length;
            let unexplained = errors.iter().filter(|line| !(disk_full && line.contains("disk")));
            played.wrong.extend(unexplained.map(|line| format!("node {i} logs {line}")));
            let Ok(taken) = journal::taken(stage, i) else {
                played.wrong.push(format!("the agent of node {i} exited"));
                continue;
            };
            if taken.memory_mb > MEMORY_MB_MAX || taken.descriptors > DESCRIPTORS_MAX {
                played.wrong.push(format!("the agent of node {i} exceeds its resource limits: {taken:?}"));
            }
            played.taken = played.taken.max(taken);
        }
        Ok(())
    }

    /// Saves the stores, the capture and the violations beside the logs.
    fn keep(&mut self, evidence: &Evidence, played: &RoundResult) -> anyhow::Result<()> {
        let stage = self.rehearsal.stage();
        for player in &stage.players {
            self.disks.keep(&player.name, player.directory())?;
        }
        let directory: PathBuf = stage.directory.clone();
        let frame = |record: &stead_deploy::lab::tap::Record| {
            format!("{} node {} {} {}", record.at.as_ns(), record.node, record.address, record.answer)
        };
        let frames: Vec<String> = evidence.capture.records.iter().map(frame).collect();
        std::fs::write(directory.join("capture.txt"), frames.join("\n"))?;
        let visits: Vec<String> = evidence.visits.iter().map(|visit| format!("{visit:?}")).collect();
        std::fs::write(directory.join("visits.txt"), visits.join("\n"))?;
        Ok(std::fs::write(directory.join("verdict.txt"), format!("{played:#?}"))?)
    }
}

/// A fault that is over.
struct EndedFault {
    strike: ScheduledFault,
    node: usize,
    began: Instant,
    ended: Instant,
}

/// Injects and repairs the faults of a round on schedule. Returns when all are repaired.
fn inject_all(
    stage: &mut LabMesh,
    disks: &Disks,
    round: &Round,
    positions: &[usize],
) -> anyhow::Result<Vec<EndedFault>> {
    let began = now();
    let mut waiting = round.strikes.iter().copied().peekable();
    let (mut faults, mut struck): (Vec<Fault>, Vec<EndedFault>) = (Vec::new(), Vec::new());
    while waiting.peek().is_some() || !faults.is_empty() {
        while let Some(strike) = waiting.next_if(|strike| now().since(began) >= Span::from_ms(strike.at_ms)) {
            let node = *positions.get(strike.position).context("no node at this position")?;
            let fault = Fault::begin(strike, node, stage, disks);
            faults.push(fault.with_context(|| format!("{} of node {node}", strike.kind.name()))?);
        }
        let over = |fault: &mut Fault| now().since(fault.began) >= Span::from_ms(fault.strike.lasts_ms);
        for fault in faults.extract_if(.., over).collect::<Vec<_>>() {
            let (strike, node, began) = (fault.strike, fault.node, fault.began);
            fault.end(stage, disks).with_context(|| format!("undo {} of node {node}", strike.kind.name()))?;
            struck.push(EndedFault { strike, node, began, ended: now() });
        }
        faults.iter_mut().try_for_each(|fault| fault.tick(stage))?;
        let cuts = faults.iter().map(|fault| fault.cuts(stage)).collect::<anyhow::Result<Vec<Cuts>>>()?;
        let cuts: Cuts = cuts.into_iter().flatten().collect();
        if cuts != *stage.lab.cuts() {
            stage.lab.set_cuts(cuts)?;
        }
        std::thread::sleep(STEP); // scheduling interval
    }
    Ok(struck)
}

/// Evaluates the capture and the visits of a round.
fn judge(evidence: &Evidence, struck: &[EndedFault]) -> RoundResult {
    let gaps = outage::outages(&evidence.visits);
    let end = evidence.visits.iter().map(|visit| visit.due).max().unwrap_or(Instant::ZERO);
    let longest = |fault: &EndedFault| {
        let part = gaps.iter().filter_map(|gap| {
            let (from, until) = (gap.from?, gap.until.unwrap_or(end));
            (from < fault.ended.after(AFTERMATH) && until > fault.began).then(|| until.since(from))
        });
        part.max().unwrap_or_default()
    };
    let dealt =
        |fault: &EndedFault| FaultResult { strike: fault.strike, node: fault.node, outage: longest(fault) };
    let report = evidence.judge();
    let mut played = RoundResult {
        dealt: struck.iter().map(dealt).collect(),
        holds: report.addresses.values().map(|history| history.holds.len()).sum(),
        frames: evidence.capture.records.len(),
        visits: evidence.visits.len(),
        ..RoundResult::default()
    };
    if !report.is_clean() {
        played.wrong.push(format!("two nodes answered at once, or frames are missing: {report}"));
    }
    if played.frames == 0 {
        played.wrong.push("no node ever answered for the endpoint".into());
    }
    played
}

/// A thread that submits commands during the faults.
struct Operator {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Operator {
    fn start(stage: &LabMesh, ledger: &Arc<Mutex<Ledger>>) -> anyhow::Result<Self> {
        let nodes: Vec<(NodeId, Name)> =
            stage.players.iter().map(|player| (player.id, player.name.clone())).collect();
        let (director, ledger, stop) =
            (stage.operator_handle(), Arc::clone(ledger), Arc::new(AtomicBool::new(false)));
        let stopped = Arc::clone(&stop);
        let order = move || keep_submitting(&director, &nodes, Pace::Calm(ORDERS_EVERY), &ledger, &stopped);
        let thread = std::thread::Builder::new().name("operator".into()).spawn(order)?;
        Ok(Self { stop, thread })
    }

    fn stop(self) -> anyhow::Result<()> {
        self.stop.store(true, Ordering::Release);
        self.thread.join().map_err(|_| anyhow::anyhow!("the operator panicked"))
    }
}
