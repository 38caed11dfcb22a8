//! A directory that follows the holder: which server has the original, and which changes the others refuse.
//!
//! Its snapshots have [versions](Version) like those of SQLite. Each start of the jobs on a holder begins a generation.
//!
//! **Invariant.** Once the holder's jobs may run, only an operator's request makes it take another server's files.

use super::brake::{LOST_MIN, is_lasting};
use super::sqlite::{Silence, Version};
use crate::id::NodeId;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// A standby holds a mass deletion for so long: time for the application to fail, and for the site to move to the good copy. It takes
/// no later change meanwhile, so a longer time would turn the holder's next reboot into a loss of data.
pub const HELD_FOR: Duration = Duration::from_secs(600);
/// The losses of so long count as one deletion. It is less than `PACKED_WITHIN_MS`, so that a pack explains its losses to their end.
pub const LOSSES_ADD_UP_FOR_MS: u64 = 1_800_000;
/// New files that have one part in so many of the lost bytes may be the same data, packed.
const PACKED_SHARE: u64 = 100;
/// They were written so shortly before.
const PACKED_WITHIN_MS: u64 = 3_600_000;

/// What the endpoint's jobs on this server may do with the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Standby,
    /// It is the holder, and the jobs wait for the directory.
    Starting,
    Writer,
}

#[derive(Clone, Debug)]
pub struct Facts<'a> {
    pub me: NodeId,
    pub role: Role,
    /// By the log.
    pub holder: Option<NodeId>,
    /// `None` if the directory has no usable state.
    pub own: Option<&'a Version>,
    /// Whether the jobs have run here since this server last took a snapshot.
    pub is_original: bool,
    /// Whether the directory equals the snapshot `own`.
    pub is_whole: bool,
    /// Whether `own` was the latest snapshot until some seconds ago.
    pub was_current: bool,
    /// The jobs run already, an operator has chosen this server's files, or those of the peer look like a mistake.
    pub is_chosen: bool,
    /// Whether a starting holder has had its chance to catch up.
    pub has_tried: bool,
    /// A peer with a state that an operator has asked for.
    pub ordered: Option<NodeId>,
    /// The snapshots of the peers that have just answered.
    pub peers: &'a BTreeMap<NodeId, Version>,
    pub silence: Silence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// Begin a generation with the directory as it is, and let the jobs run.
    Begin,
    Publish,
    Take(NodeId),
}

/// A number of files, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    pub files: u64,
    pub bytes: u64,
}

/// What a snapshot would do to one directory of a copy.
#[derive(Clone, Copy, Debug, Default)]
pub struct Loss {
    /// The [lasting](is_lasting) files of the whole copy, and those of them that are gone from that directory, and not just moved.
    pub before: Amount,
    pub lost: Amount,
    /// Of the [recent](is_recent) files in that directory.
    pub recent_bytes: u64,
}

impl Facts<'_> {
    #[must_use]
    pub fn decide(&self) -> Step {
        if let Some(peer) = self.ordered {
            return Step::Take(peer);
        }
        match (self.role, self.source()) {
            (Role::Writer, _) if self.own.is_none() || !self.is_original => Step::Begin,
            // A peer with a greater version would take nothing from here.
            (Role::Writer, _) if self.peers.values().max() > self.own => Step::Begin,
            (Role::Writer, _) => Step::Publish,
            (Role::Starting, _) if self.is_chosen => Step::Begin,
            (Role::Starting, Some(peer)) if !self.has_tried || self.own.is_none() => Step::Take(peer),
            (Role::Starting, _) if self.may_begin() => Step::Begin,
            (Role::Standby, Some(peer)) => Step::Take(peer),
            // Its jobs may have written after its last snapshot.
            (Role::Standby, None) if self.is_original => Step::Publish,
            (Role::Starting | Role::Standby, _) => Step::Wait,
        }
    }

    /// The holder if it answers, and otherwise the peer with the latest snapshot; unless that has nothing to give.
    fn source(&self) -> Option<NodeId> {
        let of_holder = self.holder.and_then(|holder| self.peers.get_key_value(&holder));
        let (peer, its) = of_holder.or(self.peers.iter().max_by_key(|(_, version)| *version))?;
        let is_wanted = if self.is_original {
            Some(its) > self.own && its.author != self.me
        } else {
            Some(its) > self.own || (Some(its) == self.own && !self.is_whole)
        };
        is_wanted.then_some(*peer)
    }

    /// On an empty directory, an application may offer its installer to any visitor.
    fn may_begin(&self) -> bool {
        match self.own {
            None => self.silence == Silence::Nobody && self.peers.is_empty(),
            Some(_) => self.was_current || self.silence != Silence::Recent,
        }
    }
}

impl Amount {
    pub const fn add_file(&mut self, bytes: u64) {
        (self.files, self.bytes) = (self.files.saturating_add(1), self.bytes.saturating_add(bytes));
    }
}

impl Loss {
    /// A held snapshot stops all copying, so `git gc` and the compaction of a store must pass.
    #[must_use]
    pub const fn is_suspect(&self) -> bool {
        let Self { before, lost, recent_bytes } = *self;
        let is_large =
            lost.files >= LOST_MIN && lost.files >= before.files / 4 && lost.bytes >= before.bytes / 4;
        is_large && recent_bytes <= lost.bytes / PACKED_SHARE
    }
}

#[must_use]
pub const fn is_recent(modified_unix_ms: u64, shared_unix_ms: u64, now_unix_ms: u64) -> bool {
    !is_lasting(modified_unix_ms, shared_unix_ms, now_unix_ms)
        && now_unix_ms.saturating_sub(modified_unix_ms) < PACKED_WITHIN_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: NodeId = NodeId(1);
    const PEER: NodeId = NodeId(2);
    const NO_PEERS: &BTreeMap<NodeId, Version> = &BTreeMap::new();

    #[test]
    fn a_writer_takes_a_newer_snapshot_only_on_request() {
        let (own, peers) = (version(1, ME), [(PEER, version(9, PEER))].into());
        let writer = Facts { is_original: true, ..facts(Role::Writer, &own, &peers) };
        assert_eq!(writer.decide(), Step::Begin);
        assert_eq!(Facts { ordered: Some(PEER), ..writer }.decide(), Step::Take(PEER));
    }

    #[test]
    fn a_new_holder_catches_up_before_its_jobs_start() {
        let (own, peers) = (version(1, ME), [(PEER, version(2, PEER))].into());
        let starting = facts(Role::Starting, &own, &peers);
        assert_eq!(starting.decide(), Step::Take(PEER));
        assert_eq!(Facts { has_tried: true, ..starting.clone() }.decide(), Step::Begin);
        assert_eq!(Facts { is_chosen: true, ..starting }.decide(), Step::Begin);
    }

    #[test]
    fn a_holder_waits_for_a_silent_peer_unless_its_copy_was_current() {
        let own = version(1, PEER);
        let alone = Facts { silence: Silence::Recent, ..facts(Role::Starting, &own, NO_PEERS) };
        assert_eq!(alone.decide(), Step::Wait);
        assert_eq!(Facts { was_current: true, ..alone.clone() }.decide(), Step::Begin);
        assert_eq!(Facts { silence: Silence::Lasting, ..alone.clone() }.decide(), Step::Begin);
        assert_eq!(Facts { silence: Silence::Lasting, own: None, ..alone }.decide(), Step::Wait);
    }

    #[test]
    fn a_standby_follows_the_holder_whatever_a_third_server_claims() {
        let (own, peers) =
            (version(1, PEER), [(PEER, version(1, PEER)), (NodeId(3), version(9, NodeId(3)))].into());
        let standby = Facts { holder: Some(PEER), ..facts(Role::Standby, &own, &peers) };
        assert_eq!(standby.decide(), Step::Wait);
        assert_eq!(Facts { is_whole: false, ..standby }.decide(), Step::Take(PEER));
    }

    fn version(generation: u64, author: NodeId) -> Version {
        Version { generation, author, ..Version::default() }
    }

    fn facts<'a>(role: Role, own: &'a Version, peers: &'a BTreeMap<NodeId, Version>) -> Facts<'a> {
        Facts {
            me: ME,
            role,
            holder: Some(ME),
            own: Some(own),
            is_original: false,
            is_whole: true,
            was_current: false,
            is_chosen: false,
            has_tried: false,
            ordered: None,
            peers,
            silence: Silence::Nobody,
        }
    }
}
