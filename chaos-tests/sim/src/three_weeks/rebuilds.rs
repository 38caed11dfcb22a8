//! Steps the builder, lets new machines join, and switches off those that they replace.

use super::MINUTE_MS;
use super::provider::Machine;
use super::run::{MS, Run};
use super::server::Server;
use super::site::WITNESS;
use crate::cores::host::Host;
use crate::lease_search::host::{Clock, draw_rate};
use crate::mesh::fixtures::{key, member};
use stead_proto::features::rebuild::{RebuildSeen, RebuildStage};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Observation};
use stead_proto::order::Act;
use stead_proto::roster::Member;

impl Run {
    pub(super) fn step_providers(&mut self, now_ms: u64) {
        let Some(builder) = self.world.hosts.get(&WITNESS).filter(|host| host.agent.is_some()) else {
            return self.join(now_ms);
        };
        let built = self.providers.build(&builder.disk.state, now_ms);
        built.into_iter().for_each(|event| self.world.handle(WITNESS, event));
        self.join(now_ms);
        for rebuild in &self.world.state.clone().rebuilds {
            if let RebuildStage::Joined(new) = rebuild.stage {
                let has_secrets =
                    RebuildSeen { epoch: rebuild.epoch, ticket: None, is_done: true, problem: None };
                self.world.handle(new, Event::Observed(Observation::Rebuild(Some(has_secrets))));
            }
        }
    }

    /// Lets a machine join that has booted. Switches off those that are fenced, or that no agent talks to any more.
    fn join(&mut self, now_ms: u64) {
        let state = self.world.state.clone();
        let is_fenced =
            |node: &NodeId| state.fences.get(node).is_some_and(|fencing| fencing.outcome.is_some());
        if let Some(node) =
            self.servers.keys().copied().find(|node| is_fenced(node) || !state.members.contains_key(node))
        {
            self.discard(node);
        }
        let is_ready = |machine: &Machine| {
            machine.joins_at_ms <= now_ms && self.providers.down.as_ref() != Some(&machine.provider)
        };
        let Some(at) = self.providers.booting.iter().position(is_ready) else { return };
        let (machine, node) = (self.providers.booting.remove(at), NodeId(state.node_id_max.0 + 1));
        let new = Member { name: machine.replaces.name.clone(), role: machine.replaces.role, ..member(node) };
        if !self.world.commit_order(&key(machine.ticket), Act::Admit(new.into())) {
            // `stead join` is repeated, with pauses that let the coarse pace skip.
            return self.providers.booting.push(Machine { joins_at_ms: now_ms + 10 * MINUTE_MS, ..machine });
        }
        if self.world.state.members.contains_key(&node) {
            let clock =
                Clock { rate: draw_rate(&mut self.rng, false), since: self.world.now, base: 60_000 * MS };
            self.world.hosts.insert(node, Host::new(node, clock, self.world.state.clone()));
            self.servers.insert(node, Server::new(&machine.provider, now_ms, None, &mut self.rng));
            self.boot(node);
        }
    }
}
