//! The providers, the builder that rents machines from them, and the first boot of those.

use super::MINUTE_MS;
use crate::mesh::fixtures::key;
use crate::models::view::Told;
use crate::rng::Rng;
use std::collections::BTreeMap;
use stead_proto::features::rebuild::spec::ServerSource;
use stead_proto::features::rebuild::{RebuildSeen, RebuildStage};
use stead_proto::mesh::{Event, Observation};
use stead_proto::roster::Member;
use stead_proto::state::State;

/// From the request until `stead join`, with the installation of the application.
const BOOT_MS: [u64; 2] = [2 * MINUTE_MS, 8 * MINUTE_MS];
/// The builder's longest pause after a failure.
const RETRY_MS: u64 = 5 * MINUTE_MS;
/// The number of the first ticket's key, above those of nodes and operator.
const FIRST_TICKET: u64 = 100;

#[derive(Debug)]
pub(super) struct Providers {
    /// The one that is down.
    pub(super) down: Option<String>,
    pub(super) booting: Vec<Machine>,
    /// By the epoch of its rebuild, the number of each ticket's key.
    tickets: BTreeMap<u64, u64>,
    retry_at_ms: u64,
    told: Told<Option<RebuildSeen>>,
    rng: Rng,
}

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) provider: String,
    pub(super) joins_at_ms: u64,
    pub(super) ticket: u64,
    pub(super) replaces: Member,
}

impl Providers {
    pub(super) const fn new(rng: Rng) -> Self {
        Self {
            down: None,
            booting: Vec::new(),
            tickets: BTreeMap::new(),
            retry_at_ms: 0,
            told: Told::nothing(),
            rng,
        }
    }

    /// After a power cut of the builder.
    pub(super) fn restart_builder(&mut self) {
        self.told = Told::nothing();
    }

    /// When a machine joins, or the builder finds its provider back.
    pub(super) fn deadlines_ms(&self) -> impl Iterator<Item = u64> {
        self.booting
            .iter()
            .map(|machine| machine.joins_at_ms)
            .chain(self.down.is_none().then_some(self.retry_at_ms))
    }

    /// The builder's step, with its state.
    pub(super) fn build(&mut self, state: &State, now_ms: u64) -> Option<Event> {
        let seen = self.advance(state, now_ms);
        self.told.news(seen).map(|seen| Event::Observed(Observation::Rebuild(seen)))
    }

    fn advance(&mut self, state: &State, now_ms: u64) -> Option<RebuildSeen> {
        let rebuild = state.awaited_rebuild()?;
        let before = self.told.last().cloned().flatten().filter(|seen| seen.epoch == rebuild.epoch);
        let next = self.tickets.values().max().map_or(FIRST_TICKET, |last| last + 1);
        let (epoch, ticket) = (rebuild.epoch, *self.tickets.entry(rebuild.epoch).or_insert(next));
        let mut seen = RebuildSeen { epoch, ticket: None, is_done: false, problem: None };
        if rebuild.stage == RebuildStage::Ordered {
            return before.or_else(|| Some(RebuildSeen { ticket: Some(key(ticket).public()), ..seen }));
        }
        if before
            .as_ref()
            .is_some_and(|seen| seen.is_done || seen.problem.is_some() && now_ms < self.retry_at_ms)
        {
            return before;
        }
        let ServerSource::Provider(template) = state.site.rebuild.as_ref()?.source_for(&rebuild.old.name)
        else {
            return None;
        };
        let provider = template.account.service.clone();
        if self.down.as_ref() == Some(&provider) {
            (self.retry_at_ms, seen.problem) =
                (now_ms + RETRY_MS, Some("the provider does not answer".into()));
            return Some(seen);
        }
        if self.booting.iter().all(|machine| machine.ticket != ticket) {
            let [shortest, longest] = BOOT_MS;
            let joins_at_ms = now_ms + self.rng.between(shortest, longest);
            self.booting.push(Machine { provider, joins_at_ms, ticket, replaces: rebuild.old.clone() });
        }
        Some(RebuildSeen { is_done: true, ..seen })
    }
}
