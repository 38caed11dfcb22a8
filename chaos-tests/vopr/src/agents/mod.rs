//! Simulates a whole mesh in one process and in virtual time: real agents and real consensus on faulty disks,
//! clocks, gates and links.
//!
//! Everything above [`stead_node::agent::simulated`] is production code. The seed determines a run. The
//! `vopr` binary (named after TigerBeetle's simulator) removes the remaining randomness, which needs one
//! process per run.
//!
//! ```text
//! plan from seed ─▶ faults and operator commands ─────▶ a majority heals ─▶ all heal
//!                   └─ invariants, after each event     └─ leader, holder, new commits, equal states?
//! ```
//!
//! **Invariant.** One thread, no waiting for I/O and no real time: a run does not depend on the machine.

pub mod agent_views;
pub mod attacks;
pub mod client;
pub mod faults;
pub mod flaw;
pub mod invariants;
pub mod machine;
pub mod net;
mod old_image;
pub mod replacement;
mod second_machine;
pub mod time;
pub mod world;

use client::Client;
use faults::Faults;
use flaw::Flaw;
use invariants::Seen;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::roster::{Member, Standing};
use stead_proto::state::State;
use stead_sim::mesh::invariants::Violation;
use stead_sim::mesh::outcome::Outcome;
use stead_sim::mesh::step_log::StepLog;
use stead_sim::mesh::swarm::{Fault, FaultCounts, Plan};
use stead_sim::releases::Releases;
use stead_sim::rng::Rng;
use tokio::time::sleep;
use world::World;

/// The recovery timeout. It covers leases, elections, silent voters, rejected leaders and slow retries in
/// sequence.
const RECOVERY_MS: u64 = 120_000;
/// Timeout until a replacement server votes. Each membership change waits for the previous one and for
/// returning nodes.
const REPLACEMENT_MS: u64 = 300_000;
/// Timeout for isolating a hostile server. It equals [`RECOVERY_MS`], because the commit needs a leader.
const ISOLATION_MS: u64 = RECOVERY_MS;
/// The restart delay for an agent that exited.
const SUPERVISE_MS: u64 = 2_000;
const POLL_EVERY: Duration = Duration::from_millis(500);
/// The number of commands that must commit after recovery.
const FRESH_ORDERS: u32 = 3;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Run {
    pub seed: u64,
    pub schedule: Schedule,
    /// A known bug, planted to be found.
    pub flaw: Option<Flaw>,
    /// The part of the run to trace.
    pub step_log: StepLog,
}

/// Where the faults of a run come from.
#[derive(Clone, Copy, Debug)]
pub enum Schedule {
    /// They are drawn from the seed, and go on for this long.
    Random(Duration),
    /// A server is restored from an image that lacks acknowledged commands, while the only other one that has them is down.
    OldImage,
}

/// Runs the faults, then the recovery. Needs a single-threaded runtime with paused time, and an empty
/// directory.
///
/// # Errors
/// If `dir` cannot be written.
pub async fn play(run: Run, dir: &Path) -> io::Result<Outcome> {
    let Run { seed, schedule, flaw, step_log } = run;
    let mut rng = Rng::new(seed);
    let plan = match schedule {
        Schedule::Random(_) => Plan::draw(&mut rng, Releases::of_seed(seed), Fault::applies_to_vopr),
        Schedule::OldImage => old_image::plan(),
    };
    if let Some(Flaw::Without(rule)) = flaw {
        rule.switch_off();
    }
    let mut world = World::new(plan, flaw, &mut rng, dir, step_log)?;
    let injected = match schedule {
        Schedule::Random(lasts) => play_random(&mut world, lasts, rng).await?,
        Schedule::OldImage => {
            let (client, mail) = (client(&world, &mut rng)?, tokio::spawn(world.net.clone().deliver()));
            start_all(&mut world, &mut rng);
            old_image::play(&mut world, client, &mut rng).await?;
            mail.abort();
            FaultCounts::default()
        }
    };
    Ok(outcome(seed, &world, injected))
}

fn client(world: &World, rng: &mut Rng) -> io::Result<Client> {
    Ok(Client {
        cluster: world.genesis.cluster().map_err(io::Error::other)?,
        nodes: world.machines.keys().copied().collect(),
        views: world.views(),
        net: world.net.clone(),
        time: world.time,
        checker: world.checker.clone(),
        rng: Rng::new(rng.bits()),
    })
}

fn start_all(world: &mut World, rng: &mut Rng) {
    for id in world.machines.keys().copied().collect::<Vec<_>>() {
        world.start(id, rng);
    }
}

/// Ends at the first violation.
async fn play_random(world: &mut World, lasts: Duration, mut rng: Rng) -> io::Result<FaultCounts> {
    let (orders, last_orders, replacer) =
        (client(world, &mut rng)?, client(world, &mut rng)?, client(world, &mut rng)?);
    let replacer =
        replacement::replace_lost(world.replacements.clone(), world.views(), replacer, world.machines.len());
    let replacer = tokio::spawn(replacer);
    let mail = tokio::spawn(world.net.clone().deliver());
    let orders = tokio::spawn(orders.run(world.plan.orders_ms));
    start_all(world, &mut rng);
    let mut faults = Faults::default();
    let (checker, lasts_ms) = (world.checker.clone(), u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX));
    tokio::select! {
        biased;
        _ = checker.violated() => {}
        done = run_faults(world, &mut faults, &mut rng, lasts_ms) => done?,
    }
    orders.abort();
    if checker.verdict().is_none() {
        faults.end(world, &mut rng)?;
        tokio::select! {
            biased;
            _ = checker.violated() => {}
            healed = heal(world, &mut faults, last_orders, &mut rng) => healed?,
        }
    }
    replacer.abort();
    mail.abort();
    Ok(faults.injected)
}

async fn run_faults(world: &mut World, faults: &mut Faults, rng: &mut Rng, lasts_ms: u64) -> io::Result<()> {
    let mut strike_ms = rng.between(1_000, world.plan.calm_ms);
    while world.time.ms() < lasts_ms {
        let now = world.time.ms();
        let next = faults.next_ms().unwrap_or(u64::MAX).min(strike_ms).min(lasts_ms).min(now + SUPERVISE_MS);
        sleep(Duration::from_millis(next.saturating_sub(now))).await;
        let now = world.time.ms();
        world.supervise(rng)?;
        faults.pass(world, rng, now)?;
        if now >= strike_ms {
            faults.inject(world, rng, now)?;
            strike_ms = now + rng.between(100, world.plan.calm_ms);
        }
    }
    Ok(())
}

/// First a majority must work while the other nodes are unreachable or degraded, since gray failures do more
/// harm than crashes (Huang et al., HotOS 2017). Then all nodes must recover.
async fn heal(world: &mut World, faults: &mut Faults, mut client: Client, rng: &mut Rng) -> io::Result<()> {
    until_isolated(world, rng).await?;
    replace(world, rng).await?;
    if let Some(node) = left_behind(world) {
        world.lose(node, rng)?;
        replace(world, rng).await?;
    }
    if lacks_witnesses_of_snapshot(world) {
        world.checker.log_step(|| "too few servers can confirm a snapshot: this needs an operator".into());
        return Ok(());
    }
    undrain(world, &mut client).await;
    let mut nodes: Vec<NodeId> = world.machines.keys().copied().collect();
    rng.shuffle(&mut nodes);
    let all: BTreeSet<NodeId> = nodes.iter().copied().collect();
    let core: BTreeSet<NodeId> = nodes.iter().copied().take(nodes.len() / 2 + 1).collect();
    // A server with an old disk needs all others to rejoin. A snapshot needs more witnesses than the rest of a bare majority.
    let has_old_disk = world
        .machines
        .values()
        .any(|machine| machine.disk.is_copied() || machine.disk.is_corrupt_or_outdated());
    if has_old_disk || !core.is_subset(&within_reach_of_log(world)) {
        recover(world, &mut client, &all, rng).await?;
    }
    let apart = |one: &NodeId, other: &NodeId| core.contains(one) != core.contains(other);
    if rng.chance(500_000) {
        let links = nodes.iter().flat_map(|one| nodes.iter().map(|other| (*one, *other)));
        world.net.cut(links.filter(|(one, other)| apart(one, other)).collect());
        world.checker.log_step(|| format!("{core:?} are partitioned from the rest"));
    } else {
        faults.degrade(world, all.difference(&core), rng);
        world.checker.log_step(|| format!("only {core:?} are healthy"));
    }
    recover(world, &mut client, &core, rng).await?;
    world.net.cut(BTreeSet::new());
    faults.end(world, rng)?;
    world.checker.log_step(|| "all nodes are healthy and connected".into());
    recover(world, &mut client, &all, rng).await
}

/// Waits until the hostile server, if any, is isolated.
async fn until_isolated(world: &mut World, rng: &mut Rng) -> io::Result<()> {
    let begun = world.time.ms();
    while let Some(hostile) = world.hostile() {
        if world.time.ms() - begun > ISOLATION_MS {
            world
                .checker
                .fail("convicts", format!("hostile node {hostile} is not isolated after {ISOLATION_MS} ms"));
            return Ok(());
        }
        sleep(POLL_EVERY).await;
        world.supervise(rng)?;
    }
    Ok(())
}

/// Waits until a lost server has been replaced.
async fn replace(world: &mut World, rng: &mut Rng) -> io::Result<()> {
    let begun = world.time.ms();
    // Until Raft has counted the new voter and left joint consensus, not every majority of the servers can elect a leader.
    let is_between = |world: &World| {
        let (views, all) = (world.views(), world.machines.keys().copied().collect());
        !views.all_vote(&all) || !views.joint(&all).is_empty()
    };
    while world.replacements.lost().is_some() || is_between(world) {
        if world.time.ms() - begun > REPLACEMENT_MS {
            if lacks_witnesses_of_snapshot(world) {
                return Ok(());
            }
            let lost = world.replacements.lost();
            let state = world.views().newest().map(|(state, _)| (state.config.clone(), state.node_id_max));
            world
                .checker
                .fail("replaces", format!("{lost:?} is not replaced after {REPLACEMENT_MS} ms: {state:?}"));
            return Ok(());
        }
        sleep(POLL_EVERY).await;
        world.supervise(rng)?;
    }
    Ok(())
}

/// A node that was away while half of its voters or more were replaced. It rightly trusts none of the new ones, so the operator has to
/// replace it too, once the last replacement is done.
fn left_behind(world: &World) -> Option<NodeId> {
    if world.replacements.lost().is_some() {
        return None;
    }
    let knows_too_few = |state: &State| {
        let remaining = state.config.voters.iter().filter(|voter| world.machines.contains_key(voter));
        remaining.count() <= state.config.voters.len() / 2
    };
    world.views().states().into_iter().find(|(_, state)| knows_too_few(state)).map(|(node, _)| node)
}

/// Whether a server was lost while so many others were beyond the reach of the log that no majority has the snapshot that they need.
/// They rightly refuse it, so nothing is committed any more.
fn lacks_witnesses_of_snapshot(world: &World) -> bool {
    let running = world.views().states().len();
    let all_run = running == world.machines.len();
    world.replacements.lost().is_some() && all_run && within_reach_of_log(world).len() <= running / 2
}

/// The running nodes that can catch up without a snapshot.
fn within_reach_of_log(world: &World) -> BTreeSet<NodeId> {
    let applied = Vec::from_iter(world.views().states().iter().map(|(node, state)| (*node, state.applied)));
    let newest = applied.iter().map(|(_, index)| *index).max().unwrap_or_default();
    let current = applied.into_iter().filter(|(_, index)| index + world.entries_kept() >= newest);
    current.map(|(node, _)| node).collect()
}

/// A drained server does not serve, even if it is the last one.
async fn undrain(world: &World, client: &mut Client) {
    let drained = |state: &State| {
        let drained = |member: &&Member| member.standing == Standing::Drained;
        state.members.values().find(drained).map(|member| member.id)
    };
    let end = world.time.ms() + RECOVERY_MS;
    while let Some(node) = world.views().newest().and_then(|(state, _)| drained(&state)) {
        if world.time.ms() > end {
            return world.checker.fail("works_again", format!("cannot undrain {node}"));
        }
        client.refresh_nodes();
        client.give(Act::Drain { node, drained: false }).await;
        sleep(POLL_EVERY).await;
    }
}

/// These nodes must elect a leader, serve, commit commands and agree.
async fn recover(
    world: &mut World,
    client: &mut Client,
    nodes: &BTreeSet<NodeId>,
    rng: &mut Rng,
) -> io::Result<()> {
    let (begun, views) = (world.time.ms(), world.views());
    client.nodes = nodes.iter().copied().collect();
    let mut carried_out = 0;
    loop {
        sleep(POLL_EVERY).await;
        world.supervise(rng)?;
        let leader = views.leader();
        if leader.is_some() && carried_out < FRESH_ORDERS {
            carried_out += u32::from(client.order_move().await);
        }
        let states: Vec<_> = views.states().into_iter().filter(|(id, _)| nodes.contains(id)).collect();
        let agree = states.windows(2).all(|two| matches!(two, [(_, a), (_, b)] if a.digest == b.digest));
        let (served, joint) = (world.checker.is_served(), views.joint(nodes));
        let works = leader.is_some() && carried_out == FRESH_ORDERS && served && joint.is_empty();
        if works && agree && states.len() == nodes.len() {
            world.checker.durable(&states);
            return Ok(());
        }
        if world.time.ms() - begun > RECOVERY_MS {
            let applied: Vec<_> = states.iter().map(|(id, state)| (id.0, state.applied)).collect();
            world.checker.fail(
                "works_again",
                format!(
                    "{RECOVERY_MS} ms after the last fault: leader {leader:?}, {carried_out} commands \
                     committed, served: {served}, applied {applied:?}, in joint consensus: {joint:?}"
                ),
            );
            return Ok(());
        }
    }
}

fn outcome(seed: u64, world: &World, injected: FaultCounts) -> Outcome {
    let Seen { leaders, takeovers, entries, acked, isolated } = world.checker.seen();
    let violations: Vec<String> = world.checker.violations().iter().map(Violation::to_string).collect();
    Outcome {
        seed,
        trace: world.checker.trace().to_string(),
        simulated_ms: world.time.ms(),
        faults: injected.faults.into_iter().map(|(fault, count)| (fault.name().to_owned(), count)).collect(),
        link_faults: injected.links,
        leaders,
        takeovers,
        entries,
        acked,
        isolated,
        violation: (!violations.is_empty()).then(|| violations.join("; ")),
    }
}
