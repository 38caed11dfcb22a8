//! Liveness checks: after the faults the mesh must recover in time and then stay stable.

use super::host::Host;
use super::world::{SimEvent, Trouble, World, encoded};
use crate::mesh::fixtures::{home, operator, www};
use crate::mesh::swarm::{Fault, HostFault, Stop};
use std::collections::BTreeSet;
use stead_proto::command::Command;
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::order::{Act, Order};
use stead_proto::plan::Plan;
use stead_proto::roster::Standing;
use stead_proto::sign::{SecretKey, Signed};

const MS: u64 = 1_000_000;
/// The recovery timeout, as in `vopr`.
const RECOVERY: u64 = 120_000 * MS;
/// Time for the last moves after recovery, as demoted nodes and rejected leaders return.
const SETTLES: u64 = 60_000 * MS;
/// The mesh must then be stable for this long.
const RESTS: u64 = 60_000 * MS;
const POLL_EVERY: u64 = 500 * MS;
/// The number of commands that must commit after recovery.
const FRESH_ORDERS: u32 = 3;

impl World {
    /// Repairs all faults and checks in turn: hostile servers are isolated, a majority works alone, all nodes
    /// work, nothing moves, visitors find the holder, and the database takes commits.
    pub fn heal(&mut self) {
        self.repair_all();
        self.restore_host_keys();
        self.restore_addresses();
        self.until("convicts", |world| match world.hostile() {
            Some(hostile) if !world.is_lost_without(hostile) => {
                Err(format!("hostile node {hostile} is not isolated"))
            }
            _ => Ok(()),
        });
        if self.hostile().is_some() {
            self.checker.log_step(|| "one of two voters is isolated: the mesh needs `stead recover`".into());
            return;
        }
        self.remove_isolated();
        self.until("obeys", |world| world.repair_as_operator());
        self.until("votes_again", |world| {
            let missing: Vec<_> = world.hosts.keys().filter(|node| !world.voters.contains(node)).collect();
            missing.is_empty().then_some(()).ok_or_else(|| format!("{missing:?} do not vote"))
        });
        // A server that may be an old image or a copy needs more than a bare majority to join (rules P3 and P13).
        let doubts = [Fault::Stop(Stop::Restore), Fault::Host(HostFault::Copy)];
        if doubts.iter().any(|fault| self.injected.faults.contains_key(fault)) {
            self.until("comes_back", |world| {
                let lacks = |host: &&Host| {
                    host.disk.last < host.disk.known()
                        || host.awake().is_none_or(|agent| !agent.decided.joined)
                };
                let lacking: Vec<_> = world.hosts.values().filter(lacks).map(|host| host.id).collect();
                lacking.is_empty().then_some(()).ok_or_else(|| format!("{lacking:?} do not rejoin"))
            });
        }
        let nodes: BTreeSet<NodeId> = self.hosts.keys().copied().collect();
        let mut voters: Vec<NodeId> = nodes.intersection(&self.voters).copied().collect();
        self.rng.shuffle(&mut voters);
        let core: BTreeSet<NodeId> = voters.into_iter().take(self.voters.len() / 2 + 1).collect();
        for node in nodes.difference(&core) {
            let how =
                self.rng.pick(&[HostFault::Halt, HostFault::FullDisk, HostFault::Mute, HostFault::Censor]);
            self.inject_host_fault(how, *node, true);
            self.troubles.insert(Trouble::Host(how, *node), u64::MAX);
            self.checker.log_step(|| format!("{how:?} ({node})"));
        }
        self.recover(&core);
        self.repair_all();
        self.recover(&nodes);
        self.rest();
        self.until("routes_visitors", |world| world.routes_visitors());
        let before = self.companions.writes;
        self.until("writes_again", |world| {
            let works = world.companions.writes > before || !world.must_write();
            works
                .then_some(())
                .ok_or_else(|| format!("no commit is acknowledged: {:?}", world.state.databases))
        });
    }

    /// Gives each server the host key that the mesh knows, which it may have learnt while that was exchanged. A node that sees two
    /// wrong keys rightly trusts neither.
    fn restore_host_keys(&mut self) {
        for (node, host) in &mut self.hosts {
            host.faults.exchanged =
                self.state.host_keys.get(node).is_some_and(|known| *known != host.host_key());
        }
    }

    /// Mesh version 1 does not follow a server to a new address, and a self-report from there rightly isolates nobody (rule P11).
    fn restore_addresses(&mut self) {
        if self.state.knows_new_addresses() {
            return;
        }
        for (node, host) in &mut self.hosts {
            host.home = home(*node);
        }
    }

    /// Removes isolated servers permanently.
    fn remove_isolated(&mut self) {
        for node in self.state.isolations.keys().copied().collect::<Vec<_>>() {
            self.hosts.remove(&node);
            self.checker.down(node);
        }
    }

    /// A hostile server that is not isolated yet.
    fn hostile(&self) -> Option<NodeId> {
        let is_there = |id: &NodeId| !self.state.is_isolated(*id);
        self.hosts.values().filter(|host| host.faults.attack.is_some()).map(|host| host.id).find(is_there)
    }

    /// Whether the peers have isolated it but lack the majority to commit that. While a third voter rejoins
    /// two, both are needed.
    fn is_lost_without(&self, hostile: NodeId) -> bool {
        let cut_off =
            |host: &Host| host.agent.as_ref().is_some_and(|agent| agent.decided.refused.contains(&hostile));
        self.sets_of_voters().iter().any(|voters| {
            let others = voters.iter().filter(|voter| **voter != hostile);
            let others: Vec<&Host> = others.filter_map(|voter| self.hosts.get(voter)).collect();
            2 * others.len() <= voters.len() && others.into_iter().all(cut_off)
        })
    }

    /// Raft's voters and those of the state. They differ during a change, and the mesh then needs a majority of each.
    pub(super) fn sets_of_voters(&self) -> [&BTreeSet<NodeId>; 2] {
        [&self.voters, &self.state.config.voters]
    }

    /// These nodes must elect a leader, serve, commit commands and agree.
    fn recover(&mut self, nodes: &BTreeSet<NodeId>) {
        self.checker.log_step(|| format!("{nodes:?} are healthy"));
        let mut committed = 0;
        self.until("works_again", |world| {
            if committed < FRESH_ORDERS {
                let to = nodes.iter().nth(world.rng.place(nodes.len())).copied().unwrap_or_default();
                committed += u32::from(world.order(Act::Move { endpoint: www(), to }));
            }
            let hosts: Vec<&Host> = nodes.iter().filter_map(|id| world.hosts.get(id)).collect();
            let (leader, holders) = (world.leader(), world.holders());
            let agree = hosts.iter().all(|host| host.disk.state.applied == world.state.applied);
            if leader.is_some() && holders.iter().all(Option::is_some) && committed == FRESH_ORDERS && agree {
                return Ok(());
            }
            let views: Vec<_> = hosts
                .iter()
                .map(|host| (host.id, host.disk.state.applied, host.disk.vote, world.follows(host.id)))
                .collect();
            Err(format!(
                "{leader:?}, holders {holders:?}, {committed} commands committed, (node, applied, vote, \
                 follows): {views:?}"
            ))
        });
    }

    /// Without faults or commands, holders and leader must not change.
    fn rest(&mut self) {
        self.run(self.now + SETTLES);
        let first = |plan: &Plan| plan.seats.first().map(|successor| successor.node);
        let wanted: Vec<_> =
            self.state.site.endpoints.keys().map(|name| first(self.state.plans.get(name)?)).collect();
        if self.holders() != wanted {
            // The preferred node may stay demoted for a few more minutes.
            return;
        }
        let before = (self.holders(), self.checker.takeovers(), self.checker.leaders);
        let leader = self.leader().map(|leadership| leadership.node);
        let rejected_before = std::mem::take(&mut self.once_rejected);
        self.run(self.now + RESTS);
        let after = (self.holders(), self.checker.takeovers(), self.checker.leaders);
        // The primary may follow the holder this late. If that node leads, it then steps down, and an election may take several rounds.
        let is_primary =
            self.state.databases.values().any(|record| leader.is_none_or(|node| node == record.primary));
        let has_stepped_down = is_primary && (&after.0, after.1) == (&before.0, before.1);
        // Demotions beyond the limit are suspended. When one of them expires, another comes into force again.
        let mut in_office = before.0.iter().flatten().chain(&leader);
        let is_demoted_again =
            in_office.any(|node| rejected_before.contains(node) && self.once_rejected.contains(node));
        if before != after && !has_stepped_down && !is_demoted_again {
            let what = format!(
                "holders, takeovers and leaders changed without a cause, from {before:?} to {after:?}"
            );
            self.checker.fail("rests", what);
        }
    }

    /// The holder of each endpoint.
    fn holders(&self) -> Vec<Option<NodeId>> {
        self.state.site.endpoints.values().map(|spec| self.checker.holder(spec.address)).collect()
    }

    /// Runs until the condition holds. A timeout violates `rule`.
    pub(super) fn until(
        &mut self,
        rule: &'static str,
        mut is_so: impl FnMut(&mut Self) -> Result<(), String>,
    ) {
        let end = self.now + RECOVERY;
        loop {
            self.run(self.now + POLL_EVERY);
            match is_so(self) {
                _ if self.checker.violation.is_some() => return,
                Ok(()) => return,
                Err(why) if self.now >= end => {
                    return self
                        .checker
                        .fail(rule, format!("{} ms after the last fault: {why}", RECOVERY / MS));
                }
                Err(_) => {}
            }
        }
    }

    /// Makes the repairs that need an operator: undrains servers so that they can serve, and accepts changed
    /// host keys so that they can lead.
    fn repair_as_operator(&mut self) -> Result<(), String> {
        let drained = self.state.members.values().find(|member| member.standing == Standing::Drained);
        let undrains = drained.map(|member| Act::Drain { node: member.id, drained: false });
        let keys = self.hosts.values().map(|host| (host.id, host.host_key()));
        let changed = keys
            .into_iter()
            .find(|(node, key)| self.state.host_keys.get(node).is_some_and(|known| known != key));
        let accepts = changed.map(|(node, key)| Act::AcceptHostKey { node, key });
        let Some(act) = undrains.or(accepts) else { return Ok(()) };
        let why = format!("{act:?} is not applied yet");
        self.order(act);
        Err(why)
    }

    /// Submits a random command and schedules the next, while faults are on.
    pub(super) fn submit_random_command(&mut self) {
        if self.plan.faults.is_empty() {
            return;
        }
        let pause = self.rng.between(1, self.plan.orders_ms);
        self.after(pause * MS, SimEvent::Order);
        if let Some(act) = self.add_features() {
            self.order(act);
            return;
        }
        let members: Vec<NodeId> = self.state.members.keys().copied().collect();
        let node = self.rng.pick(&members);
        let act = match self.rng.below(5) {
            0 => Act::Drain { node, drained: self.rng.chance(300_000) },
            1 => Act::TryNotices,
            2 => self.another_site(),
            _ => Act::Move { endpoint: www(), to: node },
        };
        self.order(act);
    }

    /// Submits a command through a random node. Returns whether it was committed.
    pub(super) fn order(&mut self, act: Act) -> bool {
        let followers: Vec<(NodeId, NodeId)> =
            self.hosts.values().filter_map(|host| Some((host.id, host.elector()?.leader?))).collect();
        let (asked, leader) = self.rng.pick(&followers);
        let proposes = self.hosts.get(&leader).is_some_and(|host| {
            !host.faults.censors
                && host.agent.as_ref().is_some_and(|agent| !agent.told.defers(&act, &self.state))
        });
        let signed = self.sign(operator(), act);
        let done = self
            .leader()
            .filter(|leadership| leadership.node == leader && proposes)
            .is_some_and(|leadership| self.commit(leadership, &encoded(&Command::Order(signed.clone()))));
        if done {
            self.checker.acked += 1;
        } else {
            self.handle(asked, Event::OrderWaits(Box::new(signed)));
        }
        done
    }

    /// Gives a command to the leader. Returns whether it was committed; the state may still refuse it.
    pub(crate) fn commit_order(&mut self, key: &SecretKey, act: Act) -> bool {
        let command = encoded(&Command::Order(self.sign(key, act)));
        self.leader().is_some_and(|leadership| self.commit(leadership, &command))
    }

    fn sign(&self, key: &SecretKey, act: Act) -> Signed<Order> {
        let order = Order { serial: 1_800_000_000_000_000 + self.now / 1_000, act };
        key.sign(self.state.cluster, &order).expect("the command fits into a frame")
    }
}
