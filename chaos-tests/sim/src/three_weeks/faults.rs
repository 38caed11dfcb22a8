//! Lets the faults of [`crate::absence`] strike.

use super::HOUR_MS;
use super::run::Run;
use super::server::Services;
use super::site::{PROVIDERS, REBUILD_AFTER_MS, WITNESS};
use crate::absence::{Fault, Strike};
use crate::mesh::swarm::{Attack, HostFault, Stop};
use crate::rng::Rng;
use stead_proto::id::NodeId;

/// How long a leaking application serves before it hangs.
const LEAK_MS: [u64; 2] = [24 * HOUR_MS, 48 * HOUR_MS];

impl Run {
    pub(super) fn inject(&mut self) {
        let now_ms = self.now_ms();
        if let Some(strike) = self.strikes.pop_if(|strike| self.left_at_ms + strike.at_ms <= now_ms) {
            let Some(victim) = self.strike(strike) else { return self.strikes.push(strike) };
            self.world.checker.log_step(|| format!("FAULT {:?} ({victim})", strike.fault));
            self.outcome.faults.push((strike.at_ms, strike.fault, victim, 0));
            self.stay_awake(0);
        }
        if self.hangs_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            self.leak();
            if let Some(holder) = self.holder().and_then(|node| self.servers.get_mut(&node))
                && let Services::Warm(application) = &mut holder.services
            {
                application.is_hung = true;
            }
        }
    }

    /// Returns the victim, or `None` if the fault cannot strike yet.
    fn strike(&mut self, Strike { fault, choice, .. }: Strike) -> Option<String> {
        let (mut rng, now_ms) = (Rng::new(choice), self.now_ms());
        let running = Vec::from_iter(self.up().into_iter().filter(|node| !self.world.liars.contains(node)));
        let (any, holder) = (running.get(rng.place(running.len())).copied(), self.holder());
        let node = holder.filter(|node| rng.chance(500_000) && running.contains(node)).or(any);
        let victim = node.map(|node| {
            format!(
                "{}{}",
                self.world.state.name_of(node),
                if Some(node) == holder { ", the holder" } else { "" }
            )
        });
        match fault {
            Fault::Loss => {
                self.power_off(node?);
                self.discard(node?);
            }
            Fault::Compromise => self.world.compromise(node?, Attack::Flood),
            Fault::FullDisk => {
                self.world.inject_host_fault(HostFault::FullDisk, node?, true);
                self.stay_awake(REBUILD_AFTER_MS.into());
            }
            Fault::ExpiredToken => self.servers.get_mut(&node?)?.has_token = false,
            Fault::Leak => {
                self.leak();
                return Some("all".into());
            }
            Fault::WrongConfiguration => return self.push("wrong").then(|| "all".into()),
            Fault::ProviderDown => {
                let provider = rng.pick(&PROVIDERS);
                self.hosted_by(provider).into_iter().for_each(|node| self.power_off(node));
                return Some(self.providers.down.insert(provider.into()).clone());
            }
            Fault::ProviderBack => {
                let provider = self.providers.down.take()?;
                for node in self.hosted_by(&provider) {
                    match self.servers.get_mut(&node) {
                        Some(server) => server.restart(now_ms, &mut self.rng),
                        None => self.providers.restart_builder(),
                    }
                    self.boot(node);
                }
                return Some(provider);
            }
        }
        victim
    }

    fn leak(&mut self) {
        let [shortest, longest] = LEAK_MS;
        self.hangs_at_ms = Some(self.now_ms() + self.story_rng.between(shortest, longest));
    }

    fn hosted_by(&self, provider: &str) -> Vec<NodeId> {
        let servers =
            self.servers.iter().filter(|(_, server)| server.provider == provider).map(|(node, _)| *node);
        servers.chain((PROVIDERS.last() == Some(&provider)).then_some(WITNESS)).collect()
    }

    fn power_off(&mut self, node: NodeId) {
        self.world.stop(node, Stop::PowerLoss);
        if let Some(server) = self.servers.get_mut(&node) {
            server.postgres.crash();
        }
        self.stay_awake(REBUILD_AFTER_MS.into());
    }

    pub(super) fn holder(&self) -> Option<NodeId> {
        self.world.checker.holder(self.world.state.site.endpoints.values().next()?.address)
    }
}
