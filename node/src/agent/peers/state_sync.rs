//! Applies the committed state to the key directory and the health checks, and reports Raft status and
//! round-trip times to the core.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use stead_proto::health::Verdict;
use stead_proto::id::{Name, NodeId, PublicKey};
use stead_proto::mesh::{Event, Observation, RaftFacts};
use stead_proto::report::{NodeFault, ServiceSeen};
use stead_proto::roster::Role as MemberRole;
use stead_proto::service::Service;
use stead_proto::site::Site;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use super::carrier::Carrier;
use super::leadership::Leadership;
use crate::agent::Reload;
use crate::agent::events::{report_unhealthy, state_event};
use crate::agent::stored::overrides::Overrides;
use crate::base::clock::Clock;
use crate::consensus::{Consensus, Disk, Role, Status};
use crate::log_events;
use crate::service::{EndpointPorts, ServiceError, ServiceEvent, Services};
use crate::transport::{Directory, Who};

/// The metadata key of the peers' last seen positions.
pub(crate) const MEMORIES_KEY: &str = "memories";
/// The metadata key of the isolation records.
pub(crate) const ISOLATIONS_KEY: &str = "convictions";
/// The shortest interval at which a leader checks whether it has a quorum.
const FRESHNESS_ROUND: Duration = Duration::from_millis(100);
/// How often round-trip times are read.
const ROUND_TRIPS_EVERY: Duration = Duration::from_secs(1);

/// The keys that may talk to this node.
pub(crate) fn accepted_keys(state: &State) -> BTreeMap<PublicKey, Who> {
    let operators = state.operators.keys().map(|key| (*key, Who::Operator));
    let members = state.members.values().filter(|member| !state.is_isolated(member.id));
    let members = members.map(|member| (member.key, Who::Node(member.id)));
    operators.chain(members).collect()
}

/// Runs the health checks of the site's services on this node.
pub(crate) trait Prober: Send + 'static {
    /// Replaces the set of checked services.
    fn probe(
        &mut self,
        services: Vec<Service>,
        site: &Site,
    ) -> impl Future<Output = Result<(), ServiceError>> + Send;
    /// The services being checked.
    fn probed(&self) -> Vec<Name>;
}

impl Prober for Services {
    async fn probe(&mut self, services: Vec<Service>, site: &Site) -> Result<(), ServiceError> {
        self.set_endpoint_ports(EndpointPorts::of(site));
        self.set_applications(site);
        self.set_cheap_to_move(site.services_that_move_cheaply());
        let started_once = site.endpoints.iter().filter(|(name, _)| site.starts_once(name));
        self.set_left_to_operator(started_once.flat_map(|(_, spec)| spec.services.clone()).collect());
        self.replace(services).await
    }

    fn probed(&self) -> Vec<Name> {
        self.snapshot().into_iter().map(|event| event.name).collect()
    }
}

/// On each state change, updates the directory, address hints and health checks, then notifies the core.
pub(crate) async fn state(
    me: NodeId,
    overrides: Overrides,
    mut states: watch::Receiver<Arc<State>>,
    directory: Directory,
    hints: watch::Sender<Arc<State>>,
    mut prober: impl Prober,
    events: mpsc::Sender<Event>,
) {
    loop {
        let state = overrides.view(states.borrow_and_update().clone());
        directory.replace(accepted_keys(&state));
        hints.send_replace(state.clone());
        let probed = state.members.get(&me).is_some_and(|member| member.role != MemberRole::Witness);
        let wanted = if probed { state.site.services.values().cloned().collect() } else { Vec::new() };
        let before: Vec<Name> = prober.probed();
        if let Err(error) = prober.probe(wanted, &state.site).await {
            tracing::error!(%error, "cannot check the services of the site");
        }
        for name in before.into_iter().filter(|name| !state.site.services.contains_key(name)) {
            let _ = events.send(Event::Service { name, seen: None }).await;
        }
        if events.send(state_event(&state)).await.is_err() || states.changed().await.is_err() {
            return;
        }
    }
}

/// At each SIGHUP, reads the configuration again.
pub(crate) async fn reload(read: Reload, peers: watch::Sender<BTreeMap<Name, Vec<String>>>) {
    let Ok(mut hangups) = signal(SignalKind::hangup()) else { return std::future::pending().await };
    while hangups.recv().await.is_some() {
        match read() {
            Some(config) => {
                tracing::info!(
                    event = %log_events::CONFIG_READ,
                    "agent.toml was read again; its peer addresses are in use"
                );
                peers.send_replace(config.peers);
            }
            None => {
                tracing::error!(
                    event = %log_events::CONFIG_REFUSED,
                    "agent.toml has errors and was not loaded; the old settings stay in use"
                )
            }
        }
    }
}

/// Reports the Raft status to the core on each change, including whether a leader still has a quorum.
pub(crate) async fn raft(
    consensus: Arc<Consensus>,
    clock: Arc<dyn Clock>,
    fresh_for: Span,
    events: mpsc::Sender<Event>,
) {
    let mut changes = consensus.changes();
    let (mut told, mut disk) = (None, Disk::Ok);
    let mut leadership = Leadership::default();
    loop {
        let status = consensus.status();
        if status.role == Role::Stopped {
            tracing::error!("the replicated log has stopped on this server: restart the agent");
            return;
        }
        if status.disk != disk {
            disk = status.disk;
            report_unhealthy(&events, NodeFault::DiskFull, matches!(disk, Disk::Full)).await;
            report_unhealthy(&events, NodeFault::StoreFailed, matches!(disk, Disk::Failed)).await;
        }
        let elected = status.leader.map(|leader| (status.term, NodeId(leader)));
        if let Some(found) = leadership.follow(elected, clock.now()) {
            tracing::info!(
                event = %log_events::LEADER_FOUND,
                term = found.term, leader = %found.leader, took_us = found.took.as_ns() / 1_000, "the mesh has a leader"
            );
        }
        let facts = facts(&status, consensus.is_fresh_leader(fresh_for));
        if told.as_ref() != Some(&facts) {
            told = Some(facts.clone());
            if events.send(Event::Raft(facts)).await.is_err() {
                return;
            }
        }
        let pause = if status.role == Role::Leader {
            // It keeps its quorum at least until the last acknowledgement is too old.
            let left_ms = status.quorum_acked_ms_ago.map_or(0, |ago| fresh_for.as_ms().saturating_sub(ago));
            Duration::from_millis(left_ms + 1).max(FRESHNESS_ROUND)
        } else {
            Duration::from_secs(1)
        };
        if let Ok(Err(_)) = tokio::time::timeout(pause, changes.changed()).await {
            return;
        }
    }
}

pub(crate) fn facts(status: &Status, leading: bool) -> RaftFacts {
    let ids = |raw: &std::collections::BTreeSet<u64>| raw.iter().copied().map(NodeId).collect();
    RaftFacts {
        term: status.vote_term,
        voted_for: NodeId(status.vote_for),
        last: status.last_log.unwrap_or_default(),
        durable: status.durable_log.unwrap_or_default(),
        leader: status.leader.map(NodeId),
        leading,
        able: matches!(status.disk, Disk::Ok),
        voters: ids(&status.voters),
        learners: ids(&status.learners),
        joint: status.joint,
    }
}

/// Reports QUIC's round-trip time for each peer to the core.
pub(crate) async fn round_trips(carrier: Arc<dyn Carrier>, events: mpsc::Sender<Event>) {
    let mut told: BTreeMap<NodeId, u32> = BTreeMap::new();
    loop {
        let found = carrier.round_trips().into_iter().map(|(peer, rtt)| {
            let rtt_us = u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX);
            (peer, rtt_us.max(1))
        });
        let found: BTreeMap<NodeId, u32> = found.collect();
        let gone = told.keys().filter(|peer| !found.contains_key(peer)).map(|peer| (*peer, 0));
        let news = found.iter().map(|(peer, rtt_us)| (*peer, *rtt_us));
        let news: Vec<_> = news.filter(|(peer, rtt_us)| told.get(peer) != Some(rtt_us)).chain(gone).collect();
        for (peer, rtt_us) in news {
            if events.send(Event::RoundTrip { peer, rtt_us }).await.is_err() {
                return;
            }
        }
        told = found;
        tokio::time::sleep(ROUND_TRIPS_EVERY).await;
    }
}

/// Reports changes of service health to the core.
pub(crate) async fn services(mut changes: mpsc::Receiver<ServiceEvent>, events: mpsc::Sender<Event>) {
    let mut answering = BTreeSet::new();
    while let Some(change) = changes.recv().await {
        let (service, is_answering) = (change.name.clone(), change.is_answering);
        let is_new =
            if is_answering { answering.insert(service.clone()) } else { answering.remove(&service) };
        if is_new {
            let _ = events.send(Observation::Answering { service, is_answering }.into()).await;
        }
        let seen = Some(seen(&change));
        if events.send(Event::Service { name: change.name, seen }).await.is_err() {
            return;
        }
    }
}

fn seen(change: &ServiceEvent) -> ServiceSeen {
    let reason = || stead_proto::roster::bounded_text(&change.reason().unwrap_or_default());
    match change.verdict {
        Verdict::Unknown => ServiceSeen::Unknown,
        Verdict::Healthy => ServiceSeen::Healthy,
        Verdict::Ailing { .. } => ServiceSeen::Ailing(reason()),
        Verdict::Down { .. } => ServiceSeen::Down(reason()),
    }
}
