//! Logs when this node promises an endpoint to a new holder, and how long the previous holder was silent.
//!
//! **Invariant.** This module only reads the lease records. `stead_proto::lease` makes the decisions.

use std::collections::BTreeMap;

use stead_proto::id::{Name, NodeId};
use stead_proto::lease::Promise;
use stead_proto::mesh::Records;
use stead_proto::plan::Epoch;
use stead_proto::time::Instant;

use crate::log_events;

/// The current promise for each endpoint.
#[derive(Debug, Default)]
pub(crate) struct PromiseLog(BTreeMap<Name, Promised>);

#[derive(Debug)]
struct Promised {
    promise: Promise,
    heard: Instant,
    /// When the previous holder was last heard.
    silent_since: Option<Instant>,
    agreed_at: Instant,
    told: bool,
}

impl PromiseLog {
    /// Starts with the promises of an earlier run, which are not logged again.
    pub(crate) fn resume(records: &Records, now: Instant) -> Self {
        let mut promise_log = Self::default();
        promise_log.follow(records, now);
        promise_log.0.values_mut().for_each(|promised| promised.told = true);
        promise_log
    }

    /// Records new and renewed promises.
    pub(crate) fn follow(&mut self, records: &Records, now: Instant) {
        for (endpoint, promise) in records.promises() {
            match self.0.get_mut(endpoint) {
                Some(promised) if promised.promise == *promise => {}
                Some(promised) if is_same(&promised.promise, promise) => {
                    (promised.promise, promised.heard) = (*promise, now);
                }
                before => {
                    let silent_since = before.map(|promised| promised.heard);
                    let promised =
                        Promised { promise: *promise, heard: now, silent_since, agreed_at: now, told: false };
                    self.0.insert(endpoint.clone(), promised);
                }
            }
        }
    }

    /// When the former holder of an endpoint was heard last, if there was one.
    pub(crate) fn silent_since(&self, endpoint: &Name) -> Option<Instant> {
        self.0.get(endpoint)?.silent_since
    }

    /// Logs new promises. Called after they are sent, so that logging never delays them.
    pub(crate) fn tell(&mut self) {
        for (endpoint, new) in self.0.iter_mut().filter(|(_, promised)| !promised.told) {
            new.told = true;
            let (epoch, holder): (Epoch, NodeId) = (new.promise.epoch, new.promise.to);
            let took_us = new.silent_since.map(|since| new.agreed_at.since(since).as_ns() / 1_000);
            tracing::info!(
                event = %log_events::ENDPOINT_AGREED,
                %endpoint, %epoch, %holder, took_us, "this server agreed that the holder serves the endpoint"
            );
        }
    }
}

/// Whether `new` renews `old`, perhaps under a newer epoch.
fn is_same(old: &Promise, new: &Promise) -> bool {
    (old.to, old.first) == (new.to, new.first)
}
