//! What-if analysis: what would still work if the mesh lost or gained nodes.
//!
//! The answer comes from the real rules, not from a copy: nodes are admitted as by an operator command,
//! voters change as the planner proposes and the configuration allows, and an endpoint goes to the first node
//! in its plan that can serve it. Only the reports are simulated, based on the current ones.
//!
//! **Invariant.** Pure: the given state does not change. A node that does not report now counts as lost.

use crate::config::Confirmation;
use crate::features::database::spec::Alone;
use crate::id::{Name, NodeId};
use crate::inventory::{Inventory, NodeNow};
use crate::isolation::Sanction;
use crate::limits::VOTERS_MAX;
use crate::liveness::Liveness;
use crate::planner;
use crate::reason::Refusal;
use crate::report::{Reach, Report, ServiceSeen};
use crate::roster::{Member, Role, Standing};
use crate::sign::{SecretKey, Signed};
use crate::state::State;
use crate::time::Span;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    vec::Vec,
};
use zeroize::Zeroizing;

/// Longer than any delay in the policy.
const LONG_MS: u32 = u32::MAX;
/// Upper bound on the voter changes in one simulation.
const CHANGES_MAX: usize = 4 * VOTERS_MAX;

/// The actual or predicted condition of a mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prediction {
    pub voters: BTreeSet<NodeId>,
    /// The voters that are up.
    pub present: BTreeSet<NodeId>,
    /// Whether they form a quorum.
    pub decides: bool,
    /// The server of each endpoint, if it has one.
    pub endpoints: BTreeMap<Name, Option<Server>>,
    /// The primary of each adopted database, if one would accept writes.
    pub databases: BTreeMap<Name, Option<NodeId>>,
    /// Whether the others could isolate any single hostile node.
    pub isolates: bool,
    /// How many arbitrary nodes may fail at once with every endpoint and database still served.
    pub spare: usize,
}

/// The node that serves an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    pub node: NodeId,
    /// Whether its services are healthy. Otherwise visitors get the holding page.
    pub ready: bool,
    /// Whether its pages fail, or are not the site's.
    pub has_bad_pages: bool,
}

/// A simulated mesh.
#[derive(Clone, Debug)]
pub struct SimulatedMesh {
    state: State,
    /// The reports of the nodes that are up.
    up: BTreeMap<NodeId, Report>,
}

impl SimulatedMesh {
    /// Starts from the real state and the latest reports of the nodes that answer.
    #[must_use]
    pub fn of(state: &State, up: BTreeMap<NodeId, Report>) -> Self {
        let mut up = up;
        up.retain(|node, _| state.members.contains_key(node) && !state.is_isolated(*node));
        let mut state = state.clone();
        for (name, record) in &mut state.databases {
            let is_able = |node: &NodeId| {
                up.get(node)
                    .is_none_or(|report| report.database(name).is_some_and(|seen| seen.can_take_over(record)))
            };
            record.synced = record.synced.iter().copied().filter(is_able).collect();
        }
        Self { state, up }
    }

    /// The simulated state, including added nodes.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Admits a healthy node and simulates the voter changes that follow.
    ///
    /// # Errors
    /// The [`Refusal`] that the mesh would return.
    pub fn add(&mut self, name: Name, role: Role) -> Result<NodeId, Refusal> {
        let id = NodeId(self.state.node_id_max.0.saturating_add(1));
        let mut seed = Zeroizing::new([0x5f; 32]);
        seed.iter_mut().zip(id.0.to_le_bytes()).for_each(|(place, byte)| *place = byte);
        let key = SecretKey::from_seed(&seed).public();
        let member = Member { id, name, key, role, addresses: Vec::new(), standing: Standing::Active };
        self.state.add_member(member)?;
        let like = self.up.values().next().cloned();
        let like = like.ok_or_else(|| Refusal::Forbidden("no server is up that could admit it".into()))?;
        let services = self.state.site.services.keys();
        let services = services.map(|service| (service.clone(), ServiceSeen::Healthy)).collect();
        self.up.insert(id, Report { from: id, services, unwell: Vec::new(), pages: BTreeMap::new(), ..like });
        self.settle();
        Ok(id)
    }

    /// Simulates the simultaneous loss of `nodes`.
    pub fn lose(&mut self, nodes: &BTreeSet<NodeId>) {
        self.up.retain(|node, _| !nodes.contains(node));
    }

    /// Applies all automatic voter changes that the policy allows.
    pub fn settle(&mut self) {
        for _ in 0..CHANGES_MAX {
            if !self.decides() {
                return;
            }
            self.record_holders();
            self.record_primaries();
            let inventory = self.inventory();
            let Some(change) = planner::next_voters(&self.state, &inventory) else { return };
            let said: Vec<Confirmation> = inventory.live_reports().map(Report::confirmation).collect();
            let index = self.state.applied.saturating_add(1);
            let Ok(next) = self.state.config.next(index, change, &said) else { return };
            (self.state.config, self.state.applied) = (next, index);
        }
    }

    #[must_use]
    pub fn outlook(&self) -> Prediction {
        let config = &self.state.config;
        let names = self.state.site.endpoints.keys();
        Prediction {
            voters: config.voters.clone(),
            present: config.voters.iter().copied().filter(|voter| self.up.contains_key(voter)).collect(),
            decides: self.decides(),
            endpoints: names.map(|name| (name.clone(), self.server_of(name))).collect(),
            databases: self
                .state
                .databases
                .keys()
                .map(|name| (name.clone(), self.primary_of(name).map(|(node, _)| node)))
                .collect(),
            isolates: self.isolates(),
            spare: self.spare(),
        }
    }

    fn decides(&self) -> bool {
        let voters = &self.state.config.voters;
        voters.iter().filter(|voter| self.up.contains_key(voter)).count() >= self.state.config.majority()
    }

    /// The first healthy node in the plan. If there is none, the first node that is up, with the holding
    /// page.
    fn server_of(&self, name: &Name) -> Option<Server> {
        let (spec, plan) = self.state.endpoint(name)?;
        let inventory = self.inventory();
        let candidates = self.state.candidates();
        let seats = plan.into_iter().flat_map(|plan| &plan.seats).map(|successor| successor.node);
        // An added node is not in the plan yet. The leader will append it.
        let order = seats.chain(candidates.iter().copied()).filter(|node| candidates.contains(node));
        let may = |node: &NodeId| self.decides() || self.state.config.may_hold_alone(*node);
        let able: Vec<NodeId> = order.filter(|node| inventory.is_up(*node) && may(node)).collect();
        let server = |node: NodeId| Server {
            node,
            ready: inventory.is_ready(node, spec),
            has_bad_pages: inventory.has_bad_pages(node, name),
        };
        able.into_iter().map(server).min_by_key(|server| (!server.ready, server.has_bad_pages))
    }

    /// The server that would accept writes, and how many more of the database's servers may be lost.
    fn primary_of(&self, name: &Name) -> Option<(NodeId, usize)> {
        let (record, spec) = self.state.databases.get(name).zip(self.state.site.databases.get(name))?;
        let servers = &self.state.database_servers(name) & &self.up.keys().copied().collect();
        let all = Vec::from_iter([record.primary].into_iter().chain(record.synced.iter().copied()));
        let current = Vec::from_iter(all.iter().filter(|node| servers.contains(node)));
        // Without a majority, a lost primary or copy cannot leave the record.
        let can_go_on = self.decides() || current.len() == all.len();
        let copies = servers.len().checked_sub(1 + usize::from(spec.alone == Alone::Wait))?;
        Some((**current.first().filter(|_| can_go_on)?, copies.min(current.len() - 1)))
    }

    /// Every copy that is up and has no problem becomes synchronous.
    fn record_primaries(&mut self) {
        for name in self.state.databases.keys().cloned().collect::<Vec<_>>() {
            let Some((primary, _)) = self.primary_of(&name) else { continue };
            let mut synced = self.state.database_servers(&name);
            let is_sound = |report: &Report| report.database(&name).is_none_or(|seen| seen.problem.is_none());
            synced.retain(|node| *node != primary && self.up.get(node).is_some_and(is_sound));
            self.state
                .databases
                .entry(name)
                .and_modify(|record| (record.primary, record.synced) = (primary, synced));
        }
    }

    /// Records takeovers: the serving node moves to the front of its plan.
    fn record_holders(&mut self) {
        for name in self.state.site.endpoints.keys().cloned().collect::<Vec<_>>() {
            let Some(server) = self.server_of(&name) else { continue };
            if let Some(plan) = self.state.plans.get_mut(&name) {
                plan.seats.sort_by_key(|successor| successor.node != server.node);
            }
        }
    }

    /// The accused node never counts, so the hardest case is a hostile voter.
    fn isolates(&self) -> bool {
        let electorate = self.state.electorate();
        let judges = electorate.voters.keys().filter(|judge| self.up.contains_key(judge)).count();
        electorate.judges
            && judges.saturating_sub(1) >= electorate.threshold(Sanction::Isolate)
            && self.state.isolations.len() < electorate.budget()
    }

    /// A lost node may be both a voter and a candidate, so the smaller reserve counts.
    fn spare(&self) -> usize {
        let endpoints = &self.state.site.endpoints;
        if !self.decides() || endpoints.keys().any(|name| self.server_of(name).is_none()) {
            return 0;
        }
        let up = |nodes: &BTreeSet<NodeId>| nodes.iter().filter(|node| self.up.contains_key(node)).count();
        let voting = up(&self.state.config.voters).saturating_sub(self.state.config.takeover_quorum());
        let serving = up(&self.state.candidates()).saturating_sub(1);
        let of_databases =
            self.state.databases.keys().map(|name| self.primary_of(name).map_or(0, |(_, spare)| spare));
        of_databases.fold(if endpoints.is_empty() { voting } else { voting.min(serving) }, usize::min)
    }

    /// The planner's input long after the last change.
    fn inventory(&self) -> Inventory {
        let key = SecretKey::from_seed(&Zeroizing::new([0x5f; 32]));
        let since = Span::from_ms(LONG_MS.into());
        let node = |(id, report): (&NodeId, &Report)| {
            let report = self.as_reported(*id, report);
            // Any key will do: the planner forwards signatures without verifying them.
            let signed: Signed<Report> = key.sign(self.state.cluster, &report).ok()?;
            Some((
                *id,
                NodeNow { liveness: Liveness::Up, since, report: report.into(), signed: signed.into() },
            ))
        };
        Inventory { nodes: self.up.iter().filter_map(node).collect(), ..Inventory::default() }
    }

    fn as_reported(&self, id: NodeId, report: &Report) -> Report {
        let mut report = report.clone();
        report.config.index = self.state.config.index;
        report.config.age_ms = LONG_MS.into();
        report.config.pair_left = self.state.config.pair != Some(id);
        report.log.applied = self.state.applied;
        report.leases.clear();
        let reach = |node: NodeId| {
            let heard_ms_ago = if self.up.contains_key(&node) { 0 } else { LONG_MS };
            (node, Reach { heard_ms_ago, ..Reach::default() })
        };
        report.reach =
            self.state.members.keys().filter(|node| **node != id).map(|node| reach(*node)).collect();
        report
    }
}

/// The first unused name of `new1`, `new2`, and so on.
#[must_use]
pub fn free_name(state: &State) -> Option<Name> {
    (1..=100_u8).find_map(|number| {
        let name: Name = format!("new{number}").parse().ok()?;
        state.member_named(name.as_str()).is_none().then_some(name)
    })
}
