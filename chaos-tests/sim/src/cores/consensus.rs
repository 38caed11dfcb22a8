//! A model of Raft, based on reachability. There is one log, a majority commits an entry, and only a node
//! with the whole log is elected (Ongaro & Ousterhout 2014, §5.4).
//!
//! **Invariant.** A leader with a majority has all committed entries.
//!
//! Deliberately absent: individual entries, snapshots and implementation bugs.

use super::host::{Agent, Host};
use super::world::{Leadership, SimEvent, World};
use std::collections::BTreeSet;
use std::sync::Arc;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, RaftFacts};
use stead_proto::state::State;

impl World {
    /// A candidate votes for itself and asks the others.
    pub(super) fn ask_for_votes(&mut self, node: NodeId, told: u64) {
        let campaigns = |host: &&mut Host| !host.disk.full && host.disk.last == host.disk.known();
        let Some(host) = self.hosts.get_mut(&node).filter(campaigns) else { return };
        let term = host.disk.vote.0.max(told) + 1;
        host.disk.vote = (term, node);
        let Some(agent) = host.agent.as_mut().filter(|agent| agent.decided.joined) else { return };
        agent.leader = None;
        let leadership = Leadership { node, life: agent.life, term };
        self.tell_raft(node);
        let round = self.round();
        self.after(round, SimEvent::Count(leadership));
    }

    /// Counts a candidate's votes.
    pub(super) fn count(&mut self, leadership: Leadership) {
        let Leadership { node, term, .. } = leadership;
        if !self.holds(leadership) {
            return;
        }
        let electors: Vec<NodeId> =
            self.voters.iter().copied().filter(|voter| self.votes(*voter, leadership)).collect();
        if 2 * electors.len() <= self.voters.len() {
            return;
        }
        for elector in electors {
            if let Some((disk, agent)) = self.hosts.get_mut(&elector).and_then(Host::parts) {
                disk.vote = (term, node);
                agent.leader = None;
            }
            self.tell_raft(elector);
        }
        let now = self.now;
        if let Some((disk, agent)) = self.hosts.get_mut(&node).and_then(Host::parts) {
            (agent.leader, agent.heard_ns) = (Some(node), now);
            // If the model lost committed entries, the search would find only the model's bugs.
            assert_eq!(disk.last.1, self.state.applied, "the leader must have all committed entries");
        }
        self.checker.leads(node, term);
        self.after(0, SimEvent::Applied { node, state: self.state.clone() });
        self.beat(leadership);
    }

    /// Whether the node's process and vote are unchanged.
    fn holds(&self, Leadership { node, life, term }: Leadership) -> bool {
        let host = self.hosts.get(&node);
        host.is_some_and(|host| {
            host.disk.vote == (term, node) && host.elector().is_some_and(|agent| agent.life == life)
        })
    }

    fn votes(&self, voter: NodeId, Leadership { node, term, .. }: Leadership) -> bool {
        let (Some(host), Some(candidate)) = (self.hosts.get(&voter), self.hosts.get(&node)) else {
            return false;
        };
        let Some(agent) = host.elector() else { return false };
        let follows = agent.leader.is_some() && self.now - agent.heard_ns < self.election_ns();
        voter == node
            || self.carries(voter, node)
                && self.carries(node, voter)
                && !follows
                && !host.disk.full
                && !agent.decided.rejected_leaders.contains(&node)
                && host.disk.vote.0 < term
                && host.disk.known() <= candidate.disk.last
    }

    /// Sends a heartbeat and schedules the next, while the node leads.
    pub(super) fn beat(&mut self, leadership: Leadership) {
        let Leadership { node, life, term } = leadership;
        let Some(host) = self.hosts.get(&node) else { return };
        let leads = |agent: &Agent| agent.life == life && agent.leader == Some(node);
        if host.disk.vote != (term, node) || !host.agent.as_ref().is_some_and(leads) {
            return;
        }
        let stands_still = host.awake().is_none();
        self.after(self.heartbeat_ns(), SimEvent::Beat(leadership));
        if stands_still {
            return;
        }
        let followers = self.reach(leadership);
        let now = self.now;
        if 2 * self.voters.intersection(&followers).count() > self.voters.len()
            && let Some(agent) = self.hosts.get_mut(&node).and_then(|host| host.agent.as_mut())
        {
            agent.heard_ns = now;
        }
        self.tell_raft(node);
    }

    /// Replicates to all reachable followers. Returns them and the leader.
    fn reach(&mut self, Leadership { node, term, .. }: Leadership) -> BTreeSet<NodeId> {
        let Some(leader) = self.hosts.get(&node) else { return BTreeSet::new() };
        let (state, last) = (leader.disk.state.clone(), leader.disk.last);
        let mut followers = BTreeSet::from([node]);
        let members: Vec<NodeId> =
            self.voters.union(&self.learners).copied().filter(|other| *other != node).collect();
        for peer in members {
            if !self.carries(node, peer)
                || !self.carries(peer, node)
                || self.rng.chance(self.link_quality.loss_ppm)
            {
                continue;
            }
            let now = self.now;
            let Some((disk, agent)) = self.hosts.get_mut(&peer).and_then(Host::parts) else { continue };
            if agent.still.is_some()
                || !agent.decided.joined
                || agent.decided.rejected_leaders.contains(&node)
                || disk.vote > (term, node)
                || disk.full
            {
                continue;
            }
            (disk.vote, disk.last) = ((term, node), last);
            (agent.leader, agent.heard_ns) = (Some(node), now);
            let lags = disk.state.applied < state.applied;
            followers.insert(peer);
            self.tell_raft(peer);
            let delay = self.delay();
            self.after(delay, SimEvent::Message { to: peer, event: Event::LeaderHeard });
            if lags {
                self.after(delay, SimEvent::Applied { node: peer, state: state.clone() });
            }
        }
        followers
    }

    /// Commits a command if the leader still has a majority. Returns whether it did.
    pub(super) fn commit(&mut self, leadership: Leadership, command: &[u8]) -> bool {
        let leads = self.holds(leadership) && self.follows(leadership.node) == Some(leadership.node);
        if !leads || self.hosts.get(&leadership.node).is_none_or(|host| host.disk.full) {
            return false;
        }
        let followers = self.reach(leadership);
        if 2 * self.voters.intersection(&followers).count() <= self.voters.len() {
            return false;
        }
        let index = self.state.applied + 1;
        let mut state = State::clone(&self.state);
        state.apply(index, command);
        self.state = Arc::new(state);
        self.checker.committed(command, &self.state);
        for node in followers {
            if let Some(host) = self.hosts.get_mut(&node) {
                host.disk.last = (leadership.term, index);
            }
            self.tell_raft(node);
            let delay = if node == leadership.node { 0 } else { self.delay() };
            self.after(delay, SimEvent::Applied { node, state: self.state.clone() });
        }
        true
    }

    /// Changes the membership if both the old and the new majority agree.
    pub(super) fn follow(
        &mut self,
        leadership: Leadership,
        voters: BTreeSet<NodeId>,
        learners: BTreeSet<NodeId>,
    ) {
        if !self.holds(leadership) || self.follows(leadership.node) != Some(leadership.node) {
            return;
        }
        let before = (self.voters.clone(), std::mem::replace(&mut self.learners, &learners | &voters));
        let followers = self.reach(leadership);
        let agree = |set: &BTreeSet<NodeId>| 2 * set.intersection(&followers).count() > set.len();
        (self.voters, self.learners) =
            if agree(&before.0) && agree(&voters) { (voters, learners) } else { before };
        for node in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.tell_raft(node);
        }
    }

    /// A leader accepts a higher vote and steps down.
    pub(super) fn admit(&mut self, node: NodeId, vote: (u64, NodeId)) {
        if let Some((disk, agent)) = self.hosts.get_mut(&node).and_then(Host::parts)
            && disk.vote < vote
        {
            (disk.vote, agent.leader) = (vote, None);
        }
        self.tell_raft(node);
    }

    /// The leader that `node` follows.
    #[must_use]
    pub fn follows(&self, node: NodeId) -> Option<NodeId> {
        self.hosts.get(&node)?.agent.as_ref()?.leader
    }

    /// The leader that has a majority.
    #[must_use]
    pub fn leader(&self) -> Option<Leadership> {
        self.hosts.values().find_map(|host| {
            let agent = host.elector().filter(|agent| agent.told.leading)?;
            Some(Leadership { node: host.id, life: agent.life, term: host.disk.vote.0 })
        })
    }

    /// Sends a core its Raft status, if that has changed.
    pub(super) fn tell_raft(&mut self, node: NodeId) {
        let (now, lasts) = (self.now, self.election_ns());
        let Some(host) = self.hosts.get_mut(&node) else { return };
        let Some(agent) = host.agent.as_mut().filter(|agent| agent.decided.joined) else { return };
        let disk = &host.disk;
        let is_fresh = now - agent.heard_ns < lasts;
        let facts = RaftFacts {
            term: disk.vote.0,
            voted_for: disk.vote.1,
            last: disk.last,
            durable: disk.last,
            leader: agent.leader.filter(|leader| *leader == node || is_fresh),
            leading: agent.leader == Some(node) && is_fresh,
            able: !disk.full,
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            joint: false,
        };
        if agent.told != facts {
            agent.told = facts.clone();
            let life = agent.life;
            self.after(0, SimEvent::Inner { node, life, event: Event::Raft(facts) });
        }
    }

    /// A write and a round trip, in ns.
    pub(super) fn round(&mut self) -> u64 {
        2 * self.delay() + self.plan.sync_ms * 1_000_000
    }

    fn heartbeat_ns(&self) -> u64 {
        u64::try_from(self.plan.heartbeat.as_nanos()).unwrap_or(u64::MAX)
    }

    pub(super) fn election_ns(&self) -> u64 {
        u64::try_from(self.plan.election_timeout.as_nanos()).unwrap_or(u64::MAX)
    }
}
