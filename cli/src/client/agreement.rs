//! Compares the nodes' answers: what a majority of voters agrees on, and which nodes differ or are silent. No
//! I/O.
//!
//! Answers are not simultaneous, so a node that only lacks the latest entries is behind, not in disagreement.
//! At the same applied index the state digests are compared; otherwise the site, voters, plans, roster and
//! operators.
//!
//! **Invariant.** Agreement requires a majority of voters. The voter set comes from the configuration that
//! most answering nodes share, never from a single node.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::admin::{EndpointStatus, Status};
use stead_proto::config::Config;
use stead_proto::id::{Name, NodeId};
use stead_proto::plan::Epoch;
use stead_proto::report::Report;
use stead_proto::state::State;

/// The common view of the mesh.
#[derive(Debug)]
pub struct Agreement<'a> {
    pub answers: &'a Answers,
    /// The answer that most others match, whose state is displayed. `None` if no node answered.
    pub basis: Option<&'a Status>,
    /// The voters whose answers match `basis`.
    pub agreeing: BTreeSet<NodeId>,
    /// Whether `agreeing` is a majority.
    pub quorum: bool,
    /// The leader that a majority of voters follows and has recently heard from.
    pub leader: Option<NodeId>,
    pub opinions: BTreeMap<NodeId, Comparison>,
}

/// How one node's answer compares with the majority's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    Agrees,
    /// The state is outdated by this many log entries.
    Behind(u64),
    /// Lists the differences.
    Differs(Vec<String>),
    /// The node did not answer, for this reason.
    Silent(String),
}

/// The holder of an endpoint and the promises for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The node with a majority of promises, or else the only node that serves the endpoint.
    pub holder: Option<NodeId>,
    pub epoch: Option<Epoch>,
    /// Every node that claims to serve the endpoint.
    pub serving: BTreeSet<NodeId>,
    /// Whether the holder has a majority of promises, or may hold the endpoint alone.
    pub agreed: bool,
    /// Each answering voter's promise.
    pub promises: BTreeMap<NodeId, Option<(NodeId, Epoch)>>,
}

impl<'a> Agreement<'a> {
    #[must_use]
    pub fn of(answers: &'a Answers) -> Self {
        let heard: Vec<&Status> = answers.values().filter_map(|heard| heard.answer.as_deref().ok()).collect();
        let voters = shared_config(&heard).map(|config| config.voters.clone()).unwrap_or_default();
        let supporters = |basis: &Status| -> BTreeSet<NodeId> {
            let fitting = heard.iter().filter(|other| voters.contains(&other.node) && fits(basis, other));
            fitting.map(|status| status.node).collect()
        };
        // On equal support, prefer a state that several nodes report identically.
        let twins = |basis: &Status| {
            let same = |other: &&&Status| {
                other.state.applied == basis.state.applied && other.state.digest == basis.state.digest
            };
            heard.iter().filter(same).count()
        };
        let weight = |status: &&Status| (supporters(status).len(), twins(status), status.state.applied);
        let basis = heard.iter().copied().max_by_key(weight);
        let agreeing = basis.map(supporters).unwrap_or_default();
        let majority = voters.len() / 2 + 1;
        let leader = leader(&heard, &voters);
        let opinion = |heard: &Result<Box<Status>, String>| match (heard, basis) {
            (Ok(status), Some(basis)) => opinion(status, basis, leader),
            (Ok(_), None) => Comparison::Agrees,
            (Err(why), _) => Comparison::Silent(why.clone()),
        };
        let opinions = answers.iter().map(|(id, heard)| (*id, opinion(&heard.answer))).collect();
        let quorum = !voters.is_empty() && agreeing.len() >= majority;
        Self { answers, basis, agreeing, quorum, leader, opinions }
    }

    /// The state to show.
    #[must_use]
    pub fn state(&self) -> Option<&'a State> {
        self.basis.map(|status| &status.state)
    }

    /// Whether asking again may give a newer result: a voter is ahead of the majority, perhaps by a very
    /// recent commit, or there is no majority and a lagging voter may soon complete one.
    #[must_use]
    pub fn may_be_outdated(&self) -> bool {
        let Some(basis) = self.basis else { return false };
        let voters = basis.state.config.voters.iter().filter_map(|voter| self.status_of(*voter));
        let may_be_outdated = |voter: &Status| match voter.state.applied.cmp(&basis.state.applied) {
            Ordering::Greater => true,
            Ordering::Less => !self.quorum,
            Ordering::Equal => false,
        };
        voters.into_iter().any(|voter| may_be_outdated(voter) && !fits(basis, voter))
    }

    /// The highest value that a majority of voters has reached, counting only agreeing voters. No single node
    /// can raise or lower it.
    #[must_use]
    pub fn majority_has(&self, number: impl Fn(&Status) -> u64) -> u64 {
        let said = self.agreeing.iter().filter_map(|id| self.status_of(*id)).map(number);
        let mut said: Vec<u64> = said.collect();
        said.sort_unstable_by(|a, b| b.cmp(a));
        let majority = self.state().map_or(1, |state| state.config.majority());
        said.get(majority.saturating_sub(1)).copied().unwrap_or_default()
    }

    /// The time according to a majority of voters, or `own` without a majority. The mesh checks operator
    /// commands against its own clocks, and a new server's clock may be off by hours.
    #[must_use]
    pub fn unix_ms(&self, own: u64) -> u64 {
        match self.majority_has(|status| status.own.unix_ms) {
            0 => own,
            unix_ms => unix_ms,
        }
    }

    #[must_use]
    pub fn status_of(&self, node: NodeId) -> Option<&'a Status> {
        self.answers.get(&node)?.answer.as_deref().ok()
    }

    /// A node's own view of an endpoint.
    #[must_use]
    pub fn endpoint_at(&self, node: NodeId, endpoint: &Name) -> Option<&'a EndpointStatus> {
        self.status_of(node)?.endpoints.iter().find(|seen| seen.name == *endpoint)
    }

    /// A node's latest report and its age in milliseconds, from the node itself or else from a peer.
    #[must_use]
    pub fn report_of(&self, node: NodeId) -> Option<(u64, &'a Report)> {
        if let Some(status) = self.status_of(node) {
            return Some((0, &status.own));
        }
        let statuses = self.answers.values().filter_map(|heard| heard.answer.as_deref().ok());
        let seen = statuses.flat_map(|status| &status.peers).filter(|peer| peer.node == node);
        seen.filter_map(|peer| peer.report.as_ref())
            .map(|(age, report)| (*age, report))
            .min_by_key(|(age, _)| *age)
    }

    /// The same, unless the node has been silent since.
    pub(crate) fn recent_report_of(&self, node: NodeId) -> Option<&'a Report> {
        let is_recent = |(age_ms, _): &(u64, _)| *age_ms <= stead_proto::limits::PATIENCE.as_ms();
        self.report_of(node).filter(is_recent).map(|(_, report)| report)
    }

    #[must_use]
    pub fn holding(&self, endpoint: &Name) -> Holding {
        let says_so = |id: &NodeId| {
            self.endpoint_at(*id, endpoint).and_then(|seen| seen.serving).map(|(epoch, _)| epoch)
        };
        let serving: BTreeMap<NodeId, Epoch> =
            self.answers.keys().filter_map(|id| Some((*id, says_so(id)?))).collect();
        let config = self.state().map(|state| &state.config);
        let voters = config.map(|config| config.voters.clone()).unwrap_or_default();
        let promises: BTreeMap<NodeId, Option<(NodeId, Epoch)>> = voters
            .iter()
            .filter_map(|voter| Some((*voter, self.endpoint_at(*voter, endpoint)?.promised)))
            .collect();
        let promised_to = |node: NodeId| promises.values().flatten().filter(|(to, _)| *to == node).count();
        let majority = voters.len() / 2 + 1;
        let elected = promises.values().flatten().find(|(node, _)| promised_to(*node) >= majority);
        let (holder, epoch) = match (elected, serving.first_key_value()) {
            (Some((node, epoch)), _) => (Some(*node), Some(*epoch)),
            (None, Some((node, epoch))) if serving.len() == 1 => (Some(*node), Some(*epoch)),
            (None, Some(_) | None) => (None, None),
        };
        let alone = |node| config.is_some_and(|config| config.may_hold_alone(node));
        let agreed = holder.is_some_and(|node| promised_to(node) >= majority || alone(node));
        Holding { holder, epoch, serving: serving.into_keys().collect(), agreed, promises }
    }
}

/// The configuration that most answering nodes share; the newest one on a tie.
fn shared_config<'a>(heard: &[&'a Status]) -> Option<&'a Config> {
    let configs = heard.iter().map(|status| &status.state.config);
    configs.max_by_key(|config| {
        let sharing = heard.iter().filter(|other| other.state.config == **config).count();
        (sharing, config.index)
    })
}

fn fits(one: &Status, other: &Status) -> bool {
    if one.state.cluster != other.state.cluster {
        return false;
    }
    if one.state.applied == other.state.applied {
        // Equal digests imply equal state. Check it anyway: a node may lie about its digest.
        return one.state.digest == other.state.digest && same_decisions(&one.state, &other.state);
    }
    same_decisions(&one.state, &other.state)
}

fn same_decisions(one: &State, other: &State) -> bool {
    let operators = |state: &State| -> Vec<_> {
        // Ignore serial numbers, which change with every operator command.
        let told = state.operators.iter().map(|(key, operator)| (*key, operator.name.clone(), operator.role));
        told.collect()
    };
    one.site_version == other.site_version
        && one.site == other.site
        && one.config == other.config
        && one.plans == other.plans
        && one.members == other.members
        && one.node_id_max == other.node_id_max
        && one.former_keys == other.former_keys
        && operators(one) == operators(other)
}

fn leader(heard: &[&Status], voters: &BTreeSet<NodeId>) -> Option<NodeId> {
    let mut votes: BTreeMap<NodeId, usize> = BTreeMap::new();
    for status in heard.iter().filter(|answer| voters.contains(&answer.node) && answer.leader_fresh) {
        if let Some(leader) = status.own.log.leader {
            *votes.entry(leader).or_default() += 1;
        }
    }
    votes.into_iter().find(|(_, votes)| *votes > voters.len() / 2).map(|(leader, _)| leader)
}

fn opinion(status: &Status, basis: &Status, leader: Option<NodeId>) -> Comparison {
    let (own, common) = (&status.state, &basis.state);
    let mut differences = Vec::new();
    if own.cluster != common.cluster {
        return Comparison::Differs(vec![format!("belongs to another mesh ({})", own.cluster)]);
    }
    if own.applied == common.applied && own.digest != common.digest {
        differences
            .push(format!("different data at entry {}; it will copy the data of its peers", own.applied));
    }
    if own.applied == common.applied && own.digest == common.digest && !same_decisions(own, common) {
        differences.push(format!(
            "the data does not match its digest at entry {}: do not trust this server",
            own.applied
        ));
    }
    let (follows, name) = (status.own.log.leader, |node| common.name_of(node));
    match (leader, follows) {
        (Some(leader), Some(other)) if other != leader => {
            differences.push(format!("follows {}, not {}", name(other), name(leader)));
        }
        (Some(leader), None) => differences.push(format!("does not follow the leader {}", name(leader))),
        (Some(_) | None, Some(_) | None) => {}
    }
    if own.applied > common.applied && !same_decisions(own, common) {
        differences
            .push(format!("is {} entries ahead, with different content", own.applied - common.applied));
    }
    if !differences.is_empty() {
        return Comparison::Differs(differences);
    }
    if own.applied < common.applied && !same_decisions(own, common) {
        return Comparison::Behind(common.applied - own.applied);
    }
    Comparison::Agrees
}

/// The result of querying one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAnswer {
    pub name: Name,
    /// The node's status, or an error message.
    pub answer: Result<Box<Status>, String>,
    /// The node that relayed the query, if any.
    pub via: Option<Name>,
}

pub type Answers = BTreeMap<NodeId, NodeAnswer>;

/// A node's name, or its id if the name is unknown.
pub(crate) fn node_name(agreement: &Agreement<'_>, node: NodeId) -> String {
    match (agreement.state(), agreement.answers.get(&node)) {
        (Some(state), _) if state.members.contains_key(&node) => state.name_of(node),
        (_, Some(heard)) => heard.name.to_string(),
        (_, None) => node.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn three_equal_answers_agree() {
        let answers = sample::healthy();
        let agreement = Agreement::of(&answers);
        assert!(agreement.quorum);
        assert_eq!(agreement.leader, Some(NodeId(1)));
        assert!(agreement.opinions.values().all(|o| *o == Comparison::Agrees));
        let holding = agreement.holding(&sample::name("www"));
        assert_eq!((holding.holder, holding.agreed), (Some(NodeId(1)), true));
    }

    #[test]
    fn one_answer_of_three_is_no_quorum() {
        let answers = sample::silent(&[2, 3]);
        let agreement = Agreement::of(&answers);
        assert!(!agreement.quorum);
        assert_eq!(agreement.leader, None);
        assert!(!agreement.holding(&sample::name("www")).agreed);
    }

    #[test]
    fn a_digest_that_differs_at_the_same_entry_is_a_disagreement_of_the_minority() {
        for odd in [1, 2, 3] {
            let answers = sample::disagreeing(odd);
            let agreement = Agreement::of(&answers);
            assert!(agreement.quorum);
            assert!(!agreement.agreeing.contains(&NodeId(odd)));
            assert!(matches!(agreement.opinions[&NodeId(odd)], Comparison::Differs(_)), "node {odd}");
        }
    }

    #[test]
    fn a_lagging_voter_that_the_quorum_needs_is_asked_again() {
        let mut answers = sample::silent(&[3]);
        assert!(!Agreement::of(&answers).may_be_outdated());
        sample::status(&mut answers, 1).state.applied += 1;
        sample::status(&mut answers, 1).state.site_version += 1;
        let agreement = Agreement::of(&answers);
        assert!(!agreement.quorum && agreement.may_be_outdated());
    }

    #[test]
    fn a_voter_with_a_newer_site_shows_that_the_majority_trails() {
        let mut answers = sample::healthy();
        assert!(!Agreement::of(&answers).may_be_outdated());
        // Entries that change nothing are no reason to ask again.
        sample::status(&mut answers, 1).state.applied += 1;
        assert!(!Agreement::of(&answers).may_be_outdated());
        sample::status(&mut answers, 1).state.site_version += 1;
        assert!(Agreement::of(&answers).may_be_outdated());
        sample::status(&mut answers, 2).state.applied += 1;
        sample::status(&mut answers, 2).state.site_version += 1;
        assert!(!Agreement::of(&answers).may_be_outdated(), "the majority has the newer site");
    }

    #[test]
    fn a_node_is_behind_only_if_its_missing_entries_changed_the_state() {
        let mut answers = sample::healthy();
        sample::status(&mut answers, 3).state.applied -= 2;
        sample::status(&mut answers, 3).state.digest = [9; 32];
        assert_eq!(Agreement::of(&answers).opinions[&NodeId(3)], Comparison::Agrees);
        sample::status(&mut answers, 3).state.site_version -= 1;
        assert_eq!(Agreement::of(&answers).opinions[&NodeId(3)], Comparison::Behind(2));
    }

    #[test]
    fn a_node_that_claims_to_vote_alone_makes_no_majority_of_itself() {
        let mut answers = sample::healthy();
        let liar = sample::status(&mut answers, 2);
        liar.state.config.voters = [NodeId(2)].into();
        liar.state.config.index = 9_999;
        let agreement = Agreement::of(&answers);
        assert_eq!(agreement.agreeing, [NodeId(1), NodeId(3)].into());
        assert_eq!(agreement.basis.unwrap().state.config.voters.len(), 3);
    }

    #[test]
    fn one_node_that_claims_to_be_ahead_does_not_choose_the_roster_that_others_are_shown() {
        let lies: [fn(&mut State); 5] = [
            |state| drop(state.members.remove(&NodeId(1))),
            |state| state.node_id_max = NodeId(u64::MAX - 1),
            |state| state.operators.clear(),
            |state| state.former_keys.push(state.members[&NodeId(1)].key),
            |state| state.site = Default::default(),
        ];
        for lie in lies {
            let mut answers = sample::healthy();
            let liar = sample::status(&mut answers, 3);
            (liar.state.applied, liar.state.digest) = (liar.state.applied + 1, [7; 32]);
            lie(&mut liar.state);
            let agreement = Agreement::of(&answers);
            assert_eq!(agreement.agreeing, [NodeId(1), NodeId(2)].into());
            assert!(agreement.quorum && agreement.basis.unwrap().node != NodeId(3));
        }
    }

    #[test]
    fn a_state_shared_by_two_nodes_is_preferred_to_a_newer_one() {
        let mut answers = sample::healthy();
        let ahead = sample::status(&mut answers, 3);
        (ahead.state.applied, ahead.state.digest) = (ahead.state.applied + 1, [7; 32]);
        let applied = Agreement::of(&answers).state().unwrap().applied;
        assert_eq!(applied, sample::status(&mut answers, 1).state.applied);
        assert_eq!(Agreement::of(&answers).majority_has(|status| status.state.applied), applied);
    }

    #[test]
    fn a_stale_leader_is_not_reported() {
        let mut answers = sample::healthy();
        for node in [1, 2, 3] {
            sample::status(&mut answers, node).leader_fresh = false;
        }
        assert_eq!(Agreement::of(&answers).leader, None);
    }

    #[test]
    fn without_answers_there_is_no_state_or_quorum() {
        let answers = sample::silent(&[1, 2, 3]);
        let agreement = Agreement::of(&answers);
        assert!(agreement.basis.is_none() && !agreement.quorum);
    }
}
