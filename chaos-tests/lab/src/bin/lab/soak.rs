//! Soak test: the resource use of agents in a lab mesh must stay flat for an hour.
//!
//!     cargo lab soak --minutes 60 [--nodes 5] [--json]
//!
//! Operator commands and visitors run throughout, with a fault about every 15 s. Needs root. Fails if a
//! resource grows ([`stead_lab::soak`]), two nodes answer at once, or an agent exits.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::Args;
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::failover::{FailoverLab, Scenario};
use stead_lab::footprint::{Footprint, disk_bytes};
use stead_lab::ledger::{Ledger, Pace, keep_submitting};
use stead_lab::soak::{Sample, Trend, trends};
use stead_proto::id::{Name, NodeId};
use stead_proto::time::Span;

/// Injected in turn. None of them restarts an agent.
const FAULTS: [Scenario; 10] = [
    Scenario::PlannedMove,
    Scenario::ApplicationDies,
    Scenario::Partition,
    Scenario::AgentStopped,
    Scenario::AddressDeleted,
    Scenario::ApplicationHangs,
    Scenario::PartitionOfNodes,
    Scenario::MinorityWithoutHolder,
    Scenario::Deaf,
    Scenario::Mute,
];
/// The pause between faults.
const QUIET: Span = Span::from_ms(4_000);
/// At this rate the log is compacted every ten minutes, so normal growth has ended by the second half hour.
const ORDERS_EVERY: Duration = Duration::from_millis(100);
const MIB: f64 = 1_048_576.0;

/// Check that the resource use of agents stays flat.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The duration of the test.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// How many nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Print each sample and each trend as a JSON line, besides the table.
    #[arg(long)]
    json: bool,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let directory = scratch(&std::env::temp_dir())?;
    let cast = LabMeshSpec {
        nodes: options.nodes,
        lease_ms: 350,
        program: std::env::current_exe().context("find this program")?,
        directory: directory.clone(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    let mut mesh = FailoverLab::begin(&cast)?;
    let (stop, ledger) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Ledger::default())));
    let operator = {
        let (director, stop, ledger) =
            (mesh.stage().operator_handle(), Arc::clone(&stop), Arc::clone(&ledger));
        let nodes: Vec<(NodeId, Name)> =
            mesh.stage().players.iter().map(|p| (p.id, p.name.clone())).collect();
        std::thread::spawn(move || {
            keep_submitting(&director, &nodes, Pace::Calm(ORDERS_EVERY), &ledger, &stop)
        })
    };
    let lived = live(&mut mesh, &options);
    stop.store(true, Ordering::Release);
    operator.join().map_err(|_| anyhow::anyhow!("the operator panicked"))?;
    let (samples, faults) =
        lived.with_context(|| format!("files and logs are in {}", directory.display()))?;

    let (mut grown, orders) = (0, ledger.lock().unwrap_or_else(PoisonError::into_inner).count());
    println!("{faults} faults, {orders} commands; slopes are for the second half");
    println!("{:<6} {:<12} {:>9} {:>12} {:>9}", "node", "", "final", "per hour", "scatter");
    for (player, samples) in mesh.stage().players.iter().zip(&samples) {
        for trend in trends(samples) {
            let Trend { last, per_hour, scatter, .. } = trend;
            let (what, verdict) =
                (format!("{:?}", trend.resource), if trend.grows() { "  GROWS" } else { "" });
            println!(
                "{:<6} {what:<12} {last:>9.2} {per_hour:>+12.2} {scatter:>9.2}{verdict}",
                player.name.as_str()
            );
            grown += usize::from(trend.grows());
            if options.json {
                println!("{}", serde_json::to_string(&trend)?);
            }
        }
    }
    if grown > 0 {
        eprintln!("files and logs are in {}", directory.display());
        return Ok(ExitCode::FAILURE);
    }
    drop(mesh);
    std::fs::remove_dir_all(directory)?;
    Ok(ExitCode::SUCCESS)
}

/// Returns each node's samples and the number of faults.
fn live(mesh: &mut FailoverLab, options: &Options) -> anyhow::Result<(Vec<Vec<Sample>>, usize)> {
    let (begun, time) = (Instant::now(), Duration::from_secs(60 * options.minutes));
    let agents = |stage: &mut LabMesh| -> anyhow::Result<Vec<u32>> {
        (0..stage.players.len()).map(|i| Ok(stage.agent(i)?.pid())).collect()
    };
    let pids = agents(mesh.stage())?;
    let (mut samples, mut faults) = (vec![Vec::new(); pids.len()], 0);
    for scenario in FAULTS.into_iter().cycle() {
        if begun.elapsed() >= time {
            break;
        }
        mesh.play(scenario).with_context(|| scenario.name())?;
        faults += 1;
        mesh.watch_for(QUIET)?;
        let verdict = mesh.verdict()?;
        ensure!(verdict.is_clean(), "two nodes answered: {verdict}");
        let stage = mesh.stage();
        ensure!(agents(stage)? == pids, "an agent restarted");
        for (i, samples) in samples.iter_mut().enumerate() {
            let at_h = begun.elapsed().as_secs_f64() / 3_600.0;
            let sample = Sample { at_h, taken: taken(stage, i)? };
            if options.json {
                println!("{}", serde_json::json!({ "node": i, "at_h": at_h, "taken": sample.taken }));
            }
            samples.push(sample);
        }
    }
    Ok((samples, faults))
}

/// In the order of [`stead_lab::soak::Resource::ALL`].
fn taken(stage: &mut LabMesh, i: usize) -> anyhow::Result<[f64; 5]> {
    let footprint = Footprint::of(stage.agent(i)?.pid())?;
    let home = stage.player(i)?.directory();
    let (store, journal) = (disk_bytes(&home.join("data"))?, disk_bytes(&home.join("agent.log"))?);
    Ok([
        footprint.anonymous_kib / 1_024.0,
        footprint.descriptors,
        footprint.threads,
        store / MIB,
        journal / MIB,
    ])
}
