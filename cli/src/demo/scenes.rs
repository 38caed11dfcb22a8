//! The demo's scenes: each injects a fault, waits for the mesh to react, and measures the outage.

use std::time::Duration;

use anyhow::{anyhow, bail};
use stead_deploy::lab::{now, outage, visitor::Visitor};
use stead_proto::admin::Answer;
use stead_proto::command::Outcome;
use stead_proto::order::Act as Order;
use stead_proto::time::{Instant, Span};

use super::lab_mesh::LabMesh;

/// The time limit for the site to be served again.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long measuring continues after recovery.
pub(super) const MEASURE_AFTER: Duration = Duration::from_millis(1_500);

/// A fault or a repair. The variant names appear in the JSON output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scene {
    HostLost,
    HostReturns,
    ApplicationDies,
    ApplicationReturns,
    Partition,
    PartitionEnds,
    PlannedMove,
    AgentKilled,
    /// Runs last, because its node does not return. See [`super::malware`].
    Malware,
    /// Runs on a second mesh. See [`super::dns_failover`].
    RentedServerLost,
    ProviderLost,
    ForwardedApplicationDies,
    /// Runs on a third mesh. See [`super::database`].
    PrimaryLost,
}

impl Scene {
    /// The scenes that every node can recover from, in order.
    pub(super) const ALL: [Self; 8] = [
        Self::HostLost,
        Self::HostReturns,
        Self::ApplicationDies,
        Self::ApplicationReturns,
        Self::Partition,
        Self::PartitionEnds,
        Self::PlannedMove,
        Self::AgentKilled,
    ];

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::HostLost => "the active server loses power and network",
            Self::HostReturns => "the failed server comes back",
            Self::ApplicationDies => "the application on the active server is killed",
            Self::ApplicationReturns => "the application is restarted",
            Self::Partition => "the active server loses its network, but keeps running",
            Self::PartitionEnds => "the network is restored",
            Self::PlannedMove => "the operator moves the site: stead move www --to …",
            Self::AgentKilled => "the agent on the active server is killed (kill -9)",
            Self::Malware => "malware starts a SYN flood on the active server, the leader",
            Self::RentedServerLost => "the server that the domain points to fails",
            Self::ProviderLost => "the provider of the new active server goes offline",
            Self::PrimaryLost => "the server with the database's primary is lost",
            Self::ForwardedApplicationDies => {
                "with forwarding: the application on the active server is killed"
            }
        }
    }

    /// The longest acceptable outage, excluding the gate's slack.
    pub(super) const fn goal(self) -> Span {
        match self {
            Self::Malware => Span::from_ms(1_000),
            // It covers an election, in case that server also leads.
            Self::PrimaryLost => Span::from_ms(5_000),
            // The TTL plus one second.
            Self::RentedServerLost | Self::ProviderLost => Span::from_ms(11_000),
            Self::HostLost | Self::Partition | Self::AgentKilled => Span::from_ms(800),
            Self::ApplicationDies | Self::ForwardedApplicationDies => Span::from_ms(400),
            Self::PlannedMove => Span::from_ms(50),
            Self::HostReturns | Self::ApplicationReturns | Self::PartitionEnds => Span::from_ms(20),
        }
    }

    /// Whether the takeover waits for a lease to expire, which adds the gate's slack.
    const fn waits_for_lease(self) -> bool {
        matches!(self, Self::HostLost | Self::Partition | Self::AgentKilled | Self::Malware)
    }
}

/// Runs one scene and measures the outage at the visitor.
pub(super) fn play(
    scene: Scene,
    mesh: &mut LabMesh,
    visitor: &Visitor,
    slack: Duration,
) -> anyhow::Result<SceneResult> {
    let before = mesh.until_served()?;
    let begin = now();
    let (who, moves) = inject(scene, mesh, before)?;
    let after = match moves {
        true => mesh.until("another node serves", TIMEOUT, |mesh| {
            (0..mesh.players.len()).find(|place| *place != before && serves(mesh, *place))
        })?,
        false => before,
    };
    std::thread::sleep(MEASURE_AFTER);
    let slack = if scene.waits_for_lease() { u64::try_from(slack.as_millis())? } else { 0 };
    Ok(SceneResult {
        scene,
        who: mesh.player(who)?.name.to_string(),
        from: mesh.player(before)?.name.to_string(),
        to: mesh.player(after)?.name.to_string(),
        outage: longest_outage(visitor, begin),
        goal: scene.goal().plus(Span::from_ms(slack)),
    })
}

fn serves(mesh: &LabMesh, i: usize) -> bool {
    mesh.status(i).is_ok_and(|status| status.endpoints.iter().any(|endpoint| endpoint.serving.is_some()))
}

/// Injects the fault or repair. Returns the affected node and whether the endpoint must move.
fn inject(scene: Scene, mesh: &mut LabMesh, holder: usize) -> anyhow::Result<(usize, bool)> {
    let others =
        |mesh: &LabMesh| (0..mesh.players.len()).filter(|place| *place != holder).collect::<Vec<_>>();
    match scene {
        Scene::HostLost => mesh.lose_host(holder).map(|()| (holder, true)),
        Scene::HostReturns => {
            let gone = find(mesh, |mesh, place| mesh.status(place).is_err())?;
            mesh.return_host(gone)?;
            mesh.until("the node has rejoined", TIMEOUT, |mesh| has_joined(mesh, gone))?;
            Ok((gone, false))
        }
        Scene::ApplicationDies => mesh.kill_site(holder).map(|()| (holder, true)),
        Scene::ApplicationReturns => {
            let dead = find(mesh, |mesh, place| {
                mesh.status(place).is_ok_and(|status| status.endpoints.iter().any(|endpoint| !endpoint.ready))
            })?;
            mesh.start_site(dead)?;
            mesh.until("the application is healthy", TIMEOUT, |mesh| {
                let status = mesh.status(dead).ok()?;
                status.endpoints.iter().all(|endpoint| endpoint.ready).then_some(())
            })?;
            Ok((dead, false))
        }
        Scene::Partition => mesh.set_partitioned(holder, true).map(|()| (holder, true)),
        Scene::PartitionEnds => {
            let cut = mesh
                .players
                .iter()
                .position(|player| {
                    mesh.lab.cuts().iter().any(|(from, _)| {
                        *from == player.place && mesh.lab.cuts().iter().filter(|(f, _)| f == from).count() > 1
                    })
                })
                .ok_or_else(|| anyhow!("no node is partitioned"))?;
            mesh.set_partitioned(cut, false)?;
            mesh.until("the node has rejoined", TIMEOUT, |mesh| has_joined(mesh, cut))?;
            Ok((cut, false))
        }
        Scene::PlannedMove => {
            let to = *others(mesh).first().ok_or_else(|| anyhow!("there is only one node"))?;
            let order = Order::Move { endpoint: "www".parse()?, to: mesh.player(to)?.id };
            let answer = mesh.order(to, order)?;
            let Answer::Committed { outcome: Outcome::Done, .. } = answer else {
                bail!("the move command failed: {answer:?}")
            };
            Ok((to, true))
        }
        Scene::AgentKilled => mesh.kill_agent(holder).map(|()| (holder, true)),
        Scene::Malware
        | Scene::RentedServerLost
        | Scene::ProviderLost
        | Scene::ForwardedApplicationDies
        | Scene::PrimaryLost => {
            bail!("this scene has its own runner")
        }
    }
}

fn find(mesh: &LabMesh, wanted: impl Fn(&LabMesh, usize) -> bool) -> anyhow::Result<usize> {
    (0..mesh.players.len()).find(|place| wanted(mesh, *place)).ok_or_else(|| anyhow!("no such node"))
}

/// `Some` once the node follows a leader and its services are healthy.
fn has_joined(mesh: &LabMesh, i: usize) -> Option<()> {
    let status = mesh.status(i).ok()?;
    let ready = status.endpoints.iter().all(|endpoint| endpoint.ready);
    (status.waiting.is_none() && status.leader_fresh && ready).then_some(())
}

pub(super) fn all_joined(mesh: &mut LabMesh) -> Option<()> {
    (0..mesh.players.len()).try_for_each(|place| has_joined(mesh, place))
}

/// `Some` once 50 requests have succeeded.
pub(super) fn is_answered(visitor: &Visitor) -> Option<()> {
    let good = visitor.so_far().visits.iter().filter(|visit| outage::is_good(visit)).count();
    (good >= 50).then_some(())
}

/// The longest outage since `begin`; `None` if every request was answered.
pub(super) fn longest_outage(visitor: &Visitor, begin: Instant) -> Option<Span> {
    let gaps = outage::outages(&visitor.so_far().visits);
    let since_begin = gaps.iter().filter(|gap| gap.until.is_none_or(|until| until >= begin));
    since_begin.map(|gap| gap.length().unwrap_or_else(|| now().since(begin))).max()
}

#[derive(Clone, Debug)]
pub(super) struct SceneResult {
    pub(super) scene: Scene,
    pub(super) who: String,
    pub(super) from: String,
    pub(super) to: String,
    /// The longest outage at the visitor; `None` if every request was answered.
    pub(super) outage: Option<Span>,
    pub(super) goal: Span,
}

impl SceneResult {
    pub(super) fn passed(&self) -> bool {
        self.outage.is_none_or(|outage| outage <= self.goal)
    }
}
