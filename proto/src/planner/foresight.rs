//! Foresight: what would be left of a mesh if it lost some nodes, or had some more.
//!
//! The answer comes from the mesh's own rules, not from a copy of them: nodes are taken in as an order admits them, voters
//! change as the planner proposes it and the configuration allows it, an endpoint goes to the first of its plan who can
//! serve it. Only what the nodes would report is made up, from what they report now.
//!
//! **Invariant.** Pure; the state that is asked about does not change. Nobody is counted on who does not report now.

use crate::config::Confirmation;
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

/// Longer than any charter waits.
const LONG_MS: u32 = u32::MAX;
/// Changes of the voters that one question can lead to.
const CHANGES_MAX: usize = 4 * VOTERS_MAX;

/// How a mesh stands, or would stand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    /// Who votes.
    pub voters: BTreeSet<NodeId>,
    /// Those of them who are there.
    pub present: BTreeSet<NodeId>,
    /// Whether they can decide anything.
    pub decides: bool,
    /// Who serves each endpoint; nobody, or one with only the holding page to show.
    pub endpoints: BTreeMap<Name, Option<Server>>,
    /// Whether the others could cut off a hostile node, whichever it is.
    pub isolates: bool,
    /// How many nodes may be lost at the same moment, whichever they are, with every endpoint still served.
    pub spare: usize,
}

/// Who serves an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Server {
    /// Which node.
    pub node: NodeId,
    /// Whether the application is well there; otherwise visitors get the holding page.
    pub ready: bool,
}

/// A mesh on paper.
#[derive(Clone, Debug)]
pub struct Foresight {
    state: State,
    /// What those who are there report.
    there: BTreeMap<NodeId, Report>,
}

impl Foresight {
    /// Begins with the mesh as it is: its state, and the latest reports of all who answer.
    #[must_use]
    pub fn of(state: &State, there: BTreeMap<NodeId, Report>) -> Self {
        let mut there = there;
        there.retain(|node, _| state.members.contains_key(node) && !state.is_isolated(*node));
        Self { state: state.clone(), there }
    }

    /// Who there is, with the names of those who were added.
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Admits one more node, which is as well as the best of the others, and waits until it has its vote.
    ///
    /// # Errors
    /// The [`Refusal`] with which the mesh would answer.
    pub fn add(&mut self, name: Name, role: Role) -> Result<NodeId, Refusal> {
        let id = NodeId(self.state.node_id_max.0.saturating_add(1));
        let mut seed = Zeroizing::new([0x5f; 32]);
        seed.iter_mut().zip(id.0.to_le_bytes()).for_each(|(place, byte)| *place = byte);
        let key = SecretKey::from_seed(&seed).public();
        let member = Member { id, name, key, role, addresses: Vec::new(), standing: Standing::Active };
        self.state.enlist(member)?;
        let like = self.there.values().next().cloned();
        let like = like.ok_or_else(|| Refusal::Forbidden("nobody is there who could take it in".into()))?;
        let services = self.state.site.services.keys();
        let services = services.map(|service| (service.clone(), ServiceSeen::Healthy)).collect();
        self.there.insert(id, Report { from: id, services, unwell: Vec::new(), ..like });
        self.settle();
        Ok(id)
    }

    /// Loses nodes, all in one moment.
    pub fn lose(&mut self, nodes: &BTreeSet<NodeId>) {
        self.there.retain(|node, _| !nodes.contains(node));
    }

    /// Waits until the voters have changed as far as the charter lets them by themselves.
    pub fn settle(&mut self) {
        for _ in 0..CHANGES_MAX {
            if !self.decides() {
                return;
            }
            self.record_holders();
            let inventory = self.inventory();
            let Some(change) = planner::next_voters(&self.state, &inventory) else { return };
            let said: Vec<Confirmation> = inventory.live_reports().map(Report::confirmation).collect();
            let index = self.state.applied.saturating_add(1);
            let Ok(next) = self.state.config.next(index, change, &said) else { return };
            (self.state.config, self.state.applied) = (next, index);
        }
    }

    /// How the mesh stands now.
    #[must_use]
    pub fn outlook(&self) -> Outlook {
        let config = &self.state.config;
        let names = self.state.site.endpoints.keys();
        Outlook {
            voters: config.voters.clone(),
            present: config.voters.iter().copied().filter(|voter| self.there.contains_key(voter)).collect(),
            decides: self.decides(),
            endpoints: names.map(|name| (name.clone(), self.server_of(name))).collect(),
            isolates: self.isolates(),
            spare: self.spare(),
        }
    }

    fn decides(&self) -> bool {
        let voters = &self.state.config.voters;
        voters.iter().filter(|voter| self.there.contains_key(voter)).count() >= self.state.config.majority()
    }

    /// The first of the plan who is there and well; where nobody is well, the first who is there, with the holding page.
    fn server_of(&self, name: &Name) -> Option<Server> {
        let (spec, plan) = self.state.endpoint(name)?;
        let inventory = self.inventory();
        let candidates = self.state.candidates();
        let seats = plan.into_iter().flat_map(|plan| &plan.seats).map(|seat| seat.node);
        // Who was added has no seat yet: the leader gives it one behind the others.
        let order = seats.chain(candidates.iter().copied()).filter(|node| candidates.contains(node));
        let may = |node: &NodeId| self.decides() || self.state.config.may_hold_alone(*node);
        let able: Vec<NodeId> = order.filter(|node| inventory.is_up(*node) && may(node)).collect();
        let ready = able.iter().copied().find(|node| inventory.is_ready(*node, spec));
        let server = |ready: bool| move |node| Server { node, ready };
        ready.map(server(true)).or_else(|| able.first().copied().map(server(false)))
    }

    /// A takeover is recorded: the one who serves comes first from then on.
    fn record_holders(&mut self) {
        for name in self.state.site.endpoints.keys().cloned().collect::<Vec<_>>() {
            let Some(server) = self.server_of(&name) else { continue };
            if let Some(plan) = self.state.plans.get_mut(&name) {
                plan.seats.sort_by_key(|seat| seat.node != server.node);
            }
        }
    }

    /// The accused is never counted, so the hardest case is a voter.
    fn isolates(&self) -> bool {
        let electorate = self.state.electorate();
        let judges = electorate.voters.keys().filter(|judge| self.there.contains_key(judge)).count();
        electorate.judges
            && judges.saturating_sub(1) >= electorate.threshold(Sanction::Isolate)
            && self.state.isolations.len() < electorate.budget()
    }

    /// Whoever is lost may have voted and served, so the smaller of both reserves is what is left.
    fn spare(&self) -> usize {
        let endpoints = &self.state.site.endpoints;
        if !self.decides() || endpoints.keys().any(|name| self.server_of(name).is_none()) {
            return 0;
        }
        let there = |nodes: &BTreeSet<NodeId>| nodes.iter().filter(|n| self.there.contains_key(n)).count();
        let voting = there(&self.state.config.voters).saturating_sub(self.state.config.takeover_quorum());
        let serving = there(&self.state.candidates()).saturating_sub(1);
        if endpoints.is_empty() { voting } else { voting.min(serving) }
    }

    /// The world as the planner would see it, long after the last change.
    fn inventory(&self) -> Inventory {
        let key = SecretKey::from_seed(&Zeroizing::new([0x5f; 32]));
        let since = Span::from_ms(LONG_MS.into());
        let node = |(id, report): (&NodeId, &Report)| {
            let report = self.as_reported(*id, report);
            // The planner hands signatures on, and verifies none.
            let signed: Signed<Report> = key.sign(self.state.cluster, &report).ok()?;
            Some((*id, NodeNow { liveness: Liveness::Up, since, report, signed }))
        };
        Inventory { nodes: self.there.iter().filter_map(node).collect() }
    }

    fn as_reported(&self, id: NodeId, report: &Report) -> Report {
        let mut report = report.clone();
        report.config.index = self.state.config.index;
        report.config.age_ms = LONG_MS.into();
        report.config.pair_left = self.state.config.pair != Some(id);
        report.log.applied = self.state.applied;
        report.leases.clear();
        let reach = |node: NodeId| {
            let heard_ms_ago = if self.there.contains_key(&node) { 0 } else { LONG_MS };
            (node, Reach { heard_ms_ago, ..Reach::default() })
        };
        report.reach =
            self.state.members.keys().filter(|node| **node != id).map(|node| reach(*node)).collect();
        report
    }
}

/// A name for a node that is added: `new1`, `new2`, unless somebody has it.
#[must_use]
pub fn free_name(state: &State) -> Option<Name> {
    (1..=100_u8).find_map(|number| {
        let name: Name = format!("new{number}").parse().ok()?;
        state.member_named(name.as_str()).is_none().then_some(name)
    })
}
