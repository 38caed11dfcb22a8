//! Raises the mesh version after an upgrade: each node declares the newest version that it reads, and the
//! leader proposes the minimum.
//!
//! **Invariant.** A node declares a version only when it is healthy and has run long enough that a downgrade
//! is unlikely.

use super::{Effect, Mesh, send};
use crate::codec::versions::MeshVersion;
use crate::command::Command;
use crate::id::NodeId;
use crate::limits::READY_EVERY;
use crate::message::Message;
use crate::readiness::{Readiness, ReadyWhen};
use crate::sign::Signed;
use crate::time::Instant;
use alloc::{collections::BTreeMap, vec::Vec};

/// The version declarations of all nodes.
#[derive(Debug)]
pub(super) struct Upgrading {
    when: ReadyWhen,
    declared: BTreeMap<NodeId, (MeshVersion, Signed<Readiness>)>,
    due: Instant,
    has_declared: bool,
}

impl Upgrading {
    pub(super) fn new(started: Instant, when: ReadyWhen) -> Self {
        Self { when, declared: BTreeMap::new(), due: started.after(when.up_for), has_declared: false }
    }

    /// Resends this node's declaration, if it has made one, for a newly connected peer.
    pub(super) fn on_peer_connected(&mut self, now: Instant) {
        if self.has_declared {
            self.due = self.due.min(now);
        }
    }

    /// When the next declaration is due, in a mesh of `version`.
    pub(super) fn deadline(&self, version: MeshVersion) -> Instant {
        if self.when.version_max > version { self.due } else { Instant::NEVER }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.declared.retain(|node, _| keep(node));
    }

    /// The version that each node has declared.
    pub(super) fn readable(&self) -> BTreeMap<NodeId, MeshVersion> {
        self.declared.iter().map(|(node, (version, _))| (*node, *version)).collect()
    }
}

impl Mesh {
    /// Sends this node's declaration if it is due.
    pub(super) fn declare_version(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.upgrading.deadline(self.state.version) {
            return;
        }
        self.upgrading.due = now.after(READY_EVERY);
        if !self.health.faults(now).is_empty() {
            return;
        }
        let version = self.upgrading.when.version_max;
        let declaration = Readiness { node: self.me, version, applied: self.state.applied };
        let signed = self.reporter.key().sign(self.state.cluster, &declaration);
        let signed = signed.expect("three numbers fit");
        for peer in self.peers() {
            send(out, peer, &Message::Ready(signed.clone()));
        }
        self.upgrading.has_declared = true;
        self.upgrading.declared.insert(self.me, (version, signed));
        self.leader_loop.expedite(now);
    }

    /// Records a peer's declaration, if it is the peer's own.
    pub(super) fn take_version_declaration(&mut self, from: NodeId, signed: Signed<Readiness>) {
        let key = self.state.members.get(&from).map(|member| member.key);
        let declaration =
            signed.verify(self.state.cluster).ok().filter(|declaration| declaration.node == from);
        if let Some(declaration) = declaration.filter(|_| key == Some(signed.claimed_signer())) {
            self.upgrading.declared.insert(from, (declaration.version, signed));
        }
    }

    /// The command that raises the version, once all members can read a newer one.
    pub(super) fn raise(&self) -> Option<Command> {
        self.upgrading.declared.values().find(|(version, _)| *version > self.state.version)?;
        let ready: Vec<_> = self.upgrading.declared.values().map(|(_, signed)| signed.clone()).collect();
        let version = self.state.readable_by_all(self.state.applied.saturating_add(1), &ready)?;
        (version > self.state.version).then_some(Command::Raise(ready))
    }
}
