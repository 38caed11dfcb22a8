//! Runs the fencing attempts that the log assigns to this node, once per epoch, and reports each result until
//! it is committed.
//!
//! **Invariant.** An isolated or demoted node runs no attempt.

use crate::fence::{FenceOrder, Fenced};
use crate::id::NodeId;
use crate::limits::FENCE_RESULTS_MAX;
use crate::mesh::{Effect, Mesh, Task};
use crate::roster::Member;
use crate::text::bounded_text;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::net::IpAddr;

/// The epochs of started attempts, and the results of finished ones.
#[derive(Debug, Default)]
pub(crate) struct Fences {
    begun: BTreeSet<u64>,
    ended: BTreeMap<NodeId, Fenced>,
}

impl Fences {
    /// The uncommitted results, as many as fit in one report.
    pub(crate) fn uncommitted_results(&self) -> Vec<Fenced> {
        self.ended.values().take(FENCE_RESULTS_MAX).cloned().collect()
    }
}

impl Mesh {
    /// Starts any attempt that the new state assigns to this node.
    pub(crate) fn start_assigned_fencing(&mut self, out: &mut Vec<Effect>) {
        let current: BTreeSet<u64> = self.state.fences.values().map(|fencing| fencing.epoch).collect();
        self.fences.begun.retain(|epoch| current.contains(epoch));
        let open =
            |node: &NodeId| self.state.fences.get(node).is_some_and(|fencing| fencing.outcome.is_none());
        self.fences.ended.retain(|node, _| open(node));
        let Some(policy) = &self.state.site.fence else { return };
        if !self.trusts(self.me) || self.sanctions.demoted().contains(&self.me) {
            return;
        }
        for (node, fencing) in
            self.state.fences.iter().filter(|(_, f)| f.by == self.me && f.outcome.is_none())
        {
            let Some(member) = self.state.members.get(node) else { continue };
            if !self.fences.begun.insert(fencing.epoch) {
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
                addresses: self.addresses_of_only(member),
            })));
        }
    }

    /// The addresses that only `member` has. A hostile server can connect from a floating IP or a shared
    /// gateway, and fencing that address would hit another server.
    fn addresses_of_only(&self, member: &Member) -> BTreeSet<IpAddr> {
        let others = self.state.members.values().filter(|other| other.id != member.id);
        let others = others.flat_map(|other| &other.addresses).map(|home| home.ip().to_canonical());
        let shared: BTreeSet<IpAddr> =
            others.chain(self.state.site.endpoints.values().map(|spec| spec.address)).collect();
        member
            .addresses
            .iter()
            .map(|home| home.ip().to_canonical())
            .filter(|ip| !shared.contains(ip))
            .collect()
    }

    /// Records the result of an attempt.
    pub(crate) fn take_fenced(&mut self, node: NodeId, epoch: u64, failed: Option<String>) {
        let failed = failed.map(|why| bounded_text(&why));
        self.fences.ended.insert(node, Fenced { node, epoch, failed });
        self.reporter.expedite();
    }
}
