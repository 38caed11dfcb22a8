//! Runs the fencing attempts that the log assigns to this node, once per epoch, and reports each result until
//! it is committed.

use super::{FenceOrder, Fenced};
use crate::id::NodeId;
use crate::limits::FENCE_RESULTS_MAX;
use crate::mesh::{Context, Effect, Task};
use crate::roster::Member;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::net::IpAddr;

/// The epochs of started attempts, and the results of finished ones.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    begun: BTreeSet<u64>,
    ended: BTreeMap<NodeId, Fenced>,
}

impl Attempts {
    /// The uncommitted results, as many as fit in one report.
    pub(crate) fn uncommitted_results(&self) -> Vec<Fenced> {
        self.ended.values().take(FENCE_RESULTS_MAX).cloned().collect()
    }

    /// Forgets the attempts that the log has finished with.
    pub(crate) fn follow(&mut self, state: &State) {
        let current: BTreeSet<u64> = state.fences.values().map(|fencing| fencing.epoch).collect();
        self.begun.retain(|epoch| current.contains(epoch));
        let open = |node: &NodeId| state.fences.get(node).is_some_and(|fencing| fencing.outcome.is_none());
        self.ended.retain(|node, _| open(node));
    }

    /// Starts any attempt that the state assigns to this node.
    pub(crate) fn start_assigned(&mut self, Context { me, state, .. }: Context<'_>, out: &mut Vec<Effect>) {
        let Some(policy) = &state.site.fence else { return };
        for (node, fencing) in
            state.fences.iter().filter(|(_, fencing)| fencing.by == me && fencing.outcome.is_none())
        {
            let Some(member) = state.members.get(node) else { continue };
            if !self.begun.insert(fencing.epoch) {
                continue;
            }
            let address = member
                .addresses
                .first()
                .map_or_else(|| "-".into(), |home| home.ip().to_canonical().to_string());
            let words = ["isolate".into(), member.name.to_string(), address, fencing.epoch.to_string()];
            let words = words.into_iter().filter(|_| !policy.command.is_empty());
            let command = policy.command.iter().cloned().chain(words).collect();
            out.push(Effect::Task(Task::Fence(FenceOrder {
                node: *node,
                epoch: fencing.epoch,
                command,
                steps: policy.steps.clone(),
                name: member.name.clone(),
                addresses: addresses_of_only(state, member),
                has_tokens: state.has_tokens(*node),
            })));
        }
    }

    /// Records the result of an attempt.
    pub(crate) fn take_result(&mut self, node: NodeId, epoch: u64, failed: Option<String>) {
        let failed = failed.map(|why| bounded_text(&why));
        self.ended.insert(node, Fenced { node, epoch, failed });
    }
}

/// The addresses that only `member` has. A hostile server can connect from a floating IP or a shared
/// gateway, and fencing that address would hit another server.
fn addresses_of_only(state: &State, member: &Member) -> BTreeSet<IpAddr> {
    let others = state.members.values().filter(|other| other.id != member.id);
    let others = others.flat_map(|other| &other.addresses).map(|home| home.ip().to_canonical());
    let shared: BTreeSet<IpAddr> =
        others.chain(state.site.endpoints.values().map(|spec| spec.address)).collect();
    member.addresses.iter().map(|home| home.ip().to_canonical()).filter(|ip| !shared.contains(ip)).collect()
}
