//! The malware scene: a SYN flood from the server that is both leader and holder.
//!
//! **Invariant.** Results are observed by the other servers, the visitor and the victim.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::anyhow;
use stead_deploy::lab::malware::{Malware, Stranger};
use stead_deploy::lab::visitor::Visitor;
use stead_deploy::lab::{Place, now};
use stead_proto::id::NodeId;
use stead_proto::order::Act as Order;
use stead_proto::time::{Instant, Span};

use super::acts::{self, Act, Played};
use super::stage::Stage;

const PATIENCE: Duration = Duration::from_secs(15);
const PER_S: u32 = 1_000;
const LASTS: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct Night {
    pub(super) played: Played,
    /// The cumulative number of SYNs that reached the victim, over time.
    pub(super) arrived: Vec<(Instant, u64)>,
    /// Extra lines for the timeline.
    pub(super) told: Vec<String>,
}

/// Restarts killed agents and makes one node both leader and holder. Returns `None` if the agents cannot
/// detect a flood on this kernel.
pub(super) fn prepare(stage: &mut Stage) -> anyhow::Result<Option<usize>> {
    for i in 0..stage.players.len() {
        if stage.agent(i).is_err() {
            stage.start_agent(i)?;
        }
    }
    stage.until("every node has joined", PATIENCE, acts::all_take_part)?;
    if !stage.until("every agent reports its sensors", PATIENCE, all_see)? {
        return Ok(None);
    }
    let leads_and_serves =
        |stage: &mut Stage| stage.leader().filter(|leader| stage.holder() == Some(*leader));
    let leader = stage.until("a leader is elected", PATIENCE, |stage| stage.leader())?;
    if leads_and_serves(stage).is_none() {
        let order = Order::Move { endpoint: "www".parse()?, to: stage.player(leader)?.id };
        stage.order(leader, order)?;
    }
    stage.until("the leader serves the site", PATIENCE, leads_and_serves).map(Some)
}

/// Whether every agent has a sensor for raw packets; `None` until all have reported.
fn all_see(stage: &mut Stage) -> Option<bool> {
    let sees = |i: usize| {
        let rungs = stage.status(i).ok()?.rungs;
        let mut sensors = rungs.iter().filter(|rung| rung.part.contains("sensor")).peekable();
        sensors.peek()?;
        Some(sensors.any(|rung| rung.rung != "none"))
    };
    let told = (0..stage.players.len()).map(sees).collect::<Option<Vec<bool>>>()?;
    Some(told.into_iter().all(|sees| sees))
}

/// Starts the malware on node `bad` and measures the reaction.
pub(super) fn play(
    stage: &mut Stage,
    visitor: &Visitor,
    bad: usize,
    stranger: Place,
    slack: Duration,
) -> anyhow::Result<Night> {
    let (place, id) = (stage.player(bad)?.place, stage.player(bad)?.id);
    let counting = Stranger::start(&stage.lab, stranger)?;
    let begin = now();
    let malware = Malware::start(&stage.lab, place, stranger, PER_S, LASTS)?;
    let (cut_off, after) = watch(stage, bad, id)?;
    let led = now();
    let sent = malware.ended()?;
    std::thread::sleep(acts::AFTERMATH); // the measurement period
    let arrived = counting.told()?;
    let reached = arrived.last().map_or(0, |(_, count)| *count);
    let name = stage.player(bad)?.name.to_string();
    let told = vec![
        format!("{name} detected the flood and reported itself; the others checked the report and agreed"),
        format!(
            "after {} all servers had isolated {name}; after {} there was a new leader",
            ms(begin, cut_off),
            ms(begin, led)
        ),
        format!("{reached} of {sent} SYNs reached the victim"),
    ];
    let played = Played {
        act: Act::Malware,
        who: name.clone(),
        from: name,
        to: stage.player(after)?.name.to_string(),
        outage: acts::longest_outage(visitor, begin),
        goal: Act::Malware.goal().plus(Span::from_ms(u64::try_from(slack.as_millis())?)),
    };
    Ok(Night { played, arrived, told })
}

/// Waits for a new leader. Returns the time by which all peers had isolated `bad`, and the new holder.
fn watch(stage: &mut Stage, bad: usize, id: NodeId) -> anyhow::Result<(Instant, usize)> {
    let honest: Vec<usize> = (0..stage.players.len()).filter(|i| *i != bad).collect();
    let (mut done, mut all, mut serves) = (BTreeSet::new(), None, None);
    stage.until("the compromised node is isolated and replaced", PATIENCE, |stage| {
        let mut led = false;
        for i in &honest {
            let Ok(status) = stage.status(*i) else { continue };
            if status.own.isolated.contains(&id) {
                done.insert(*i);
            }
            if status.endpoints.iter().any(|endpoint| endpoint.serving.is_some()) {
                serves = Some(*i);
            }
            led |= status.leader_fresh && status.own.log.leader.is_some_and(|leader| leader != id);
        }
        if done.len() == honest.len() {
            all.get_or_insert_with(now);
        }
        (all.is_some() && serves.is_some() && led).then_some(())
    })?;
    all.zip(serves).ok_or_else(|| anyhow!("the compromised node was not isolated"))
}

fn ms(from: Instant, to: Instant) -> String {
    format!("{} ms", to.since(from).as_ms())
}
