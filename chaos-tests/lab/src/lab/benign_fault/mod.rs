//! Benign faults that last long enough to look like an attack.
//!
//! **Invariant.** Open cases are polled throughout, so an accusation is recorded even if it is dropped later.

pub mod clock;

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use serde::Serialize;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::now;
use stead_proto::time::Span;

use crate::flood::scene::all_joined;

const LASTS: Span = Span::from_ms(4_000);
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BenignFault {
    /// The agent is paused for longer than a lease, once a second.
    Slow,
    /// Its agent gets a fifth of the processor, in slices.
    Overloaded,
    /// Its wall clock jumps an hour ahead.
    ClockAhead,
    /// Its wall clock jumps a day back.
    ClockBack,
    /// The node is partitioned from all hosts.
    Partitioned,
    /// The agent is restarted gracefully, twice.
    Upgraded,
}

impl BenignFault {
    pub const ALL: [Self; 6] =
        [Self::Slow, Self::Overloaded, Self::ClockAhead, Self::ClockBack, Self::Partitioned, Self::Upgraded];
}

#[derive(Clone, Debug, Serialize)]
pub struct BenignFaultResult {
    /// The fault.
    pub misfortune: BenignFault,
    /// The most open cases that one node had at any time.
    pub cases_max: usize,
    /// The most accusations in one case.
    pub testimonies_max: usize,
    /// Nodes that were isolated or demoted.
    pub convicted: usize,
    /// How often the nodes were asked.
    pub asked: u32,
}

/// Injects the fault into node `struck`, and polls all nodes until it is over and all have rejoined.
///
/// # Errors
/// If setup fails, or a node does not rejoin.
pub fn run_benign_fault(
    stage: &mut LabMesh,
    misfortune: BenignFault,
    struck: usize,
) -> anyhow::Result<BenignFaultResult> {
    let mut endured =
        BenignFaultResult { misfortune, cases_max: 0, testimonies_max: 0, convicted: 0, asked: 0 };
    let directory = stage.player(struck)?.directory().to_owned();
    let begun = now();
    match misfortune {
        BenignFault::ClockAhead => jump(stage, struck, &directory, 3_600)?,
        BenignFault::ClockBack => jump(stage, struck, &directory, -86_400)?,
        BenignFault::Partitioned => stage.set_partitioned(struck, true)?,
        BenignFault::Slow | BenignFault::Overloaded | BenignFault::Upgraded => {}
    }
    let mut turn = 0_u32;
    while now().since(begun) < LASTS {
        turn += 1;
        match misfortune {
            BenignFault::Slow => pause(stage, struck, 450, 550)?,
            BenignFault::Overloaded => pause(stage, struck, 80, 20)?,
            BenignFault::Upgraded if turn.is_multiple_of(10) => {
                let agent = stage.agent(struck)?;
                agent.terminate()?;
                agent.wait(TIMEOUT)?;
                stage.start_agent(struck)?;
            }
            BenignFault::ClockAhead
            | BenignFault::ClockBack
            | BenignFault::Partitioned
            | BenignFault::Upgraded => std::thread::sleep(Duration::from_millis(150)), // poll interval
        }
        if !matches!(misfortune, BenignFault::Overloaded) || turn.is_multiple_of(5) {
            endured.look(stage);
        }
    }
    match misfortune {
        BenignFault::ClockAhead | BenignFault::ClockBack => clock::jump(&directory, 0)?,
        BenignFault::Partitioned => stage.set_partitioned(struck, false)?,
        BenignFault::Slow | BenignFault::Overloaded | BenignFault::Upgraded => {}
    }
    stage.until("all nodes have rejoined", TIMEOUT, |stage| {
        endured.look(stage);
        all_joined(stage)
    })?;
    Ok(endured)
}

/// Shifts a clock and waits until the agent's report shows it.
fn jump(stage: &mut LabMesh, struck: usize, agent: &Path, seconds: i64) -> anyhow::Result<()> {
    clock::jump(agent, seconds)?;
    stage.until("its clock has jumped", TIMEOUT, |stage| {
        let told = i64::try_from(stage.status(struck).ok()?.own.unix_ms / 1_000).ok()?;
        let true_s = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs();
        ((told - i64::try_from(true_s).ok()? - seconds).abs() < 60).then_some(())
    })
}

/// Stops an agent for a while and lets it run for a while.
fn pause(stage: &mut LabMesh, struck: usize, stopped_ms: u64, running_ms: u64) -> anyhow::Result<()> {
    stage.agent(struck)?.stop()?;
    std::thread::sleep(Duration::from_millis(stopped_ms)); // the fault
    stage.agent(struck)?.cont()?;
    std::thread::sleep(Duration::from_millis(running_ms)); // the recovery
    Ok(())
}

impl BenignFaultResult {
    /// Whether no node was sanctioned, based on enough polls.
    #[must_use]
    pub const fn held(&self) -> bool {
        self.convicted == 0 && self.asked >= 5
    }

    fn look(&mut self, stage: &LabMesh) {
        self.asked += 1;
        // A node that does not reply is polled again soon.
        for status in (0..stage.players.len()).filter_map(|i| stage.status(i).ok()) {
            self.cases_max = self.cases_max.max(status.cases.len());
            let most = status.cases.iter().map(|case| case.testimonies.len()).max();
            self.testimonies_max = self.testimonies_max.max(most.unwrap_or_default());
            let demoted = status.cases.iter().filter(|case| case.demoted).count();
            let out = status.own.isolated.len() + status.state.isolations.len();
            self.convicted = self.convicted.max(demoted + out);
        }
    }
}

/// A node that is neither holder nor leader.
///
/// # Errors
/// If there is no holder, no leader or no other node.
pub fn bystander(stage: &LabMesh) -> anyhow::Result<usize> {
    let (holder, leader) =
        (stage.holder().context("there is no holder")?, stage.leader().context("there is no leader")?);
    let others = |i: &usize| *i != holder && *i != leader;
    (0..stage.players.len()).find(others).context("every node is holder or leader")
}
