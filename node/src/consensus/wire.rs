//! The disk and wire formats of consensus, independent of openraft's types.
//!
//! **Invariant.** No openraft type is serialised. Each type here passes through the versioned codec with a
//! size limit, and is converted to openraft's type only after decoding.

use super::types::{Command, Entry, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use super::{FOUNDER, NO_NODE};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use stead_proto::election::{ElectionCertificate, Grant};
use stead_proto::sign::Signed;

/// Bytes that bincode may copy in one piece.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bytes(#[serde(with = "serde_bytes")] pub(crate) Vec<u8>);

/// A vote for `node` in `term`; `committed` once a majority has granted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ballot {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct EntryId {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) index: u64,
}

/// The voters (two sets during a joint membership), and all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    pub(crate) voters: Vec<BTreeSet<u64>>,
    pub(crate) nodes: BTreeSet<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Payload {
    /// Nothing: a new leader's first entry.
    Blank,
    Command(Bytes),
    Members(Members),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEntry {
    pub(crate) id: EntryId,
    pub(crate) payload: Payload,
}

/// A snapshot with openraft's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotImage {
    pub(crate) last: Option<EntryId>,
    pub(crate) members_at: Option<EntryId>,
    pub(crate) members: Members,
    pub(crate) state: Bytes,
}

/// A request from one node to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Frame {
    /// A leader's entries, or its heartbeat.
    Append {
        ballot: Ballot,
        /// The entry before these.
        prev: Option<EntryId>,
        /// Consecutive entries.
        entries: Vec<LogEntry>,
        /// What the leader knows to be committed.
        commit: Option<EntryId>,
    },
    /// A candidate's request.
    Vote {
        ballot: Ballot,
        /// The candidate's last entry.
        last: Option<EntryId>,
    },
    /// A leader's snapshot.
    Snapshot { ballot: Ballot, name: String, image: SnapshotImage },
    /// An election certificate. Any node may send it.
    Elected { ballot: Ballot, certificate: ElectionCertificate },
    /// Requests the digest of the checkpoint at `index`.
    Vouch { index: u64 },
    /// Requests the image of the checkpoint at `index`.
    Image { index: u64 },
}

/// The answer to a [`Frame`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Append(AppendAnswer),
    Vote {
        /// The voter's vote now.
        ballot: Ballot,
        granted: bool,
        /// The voter's last entry.
        last: Option<EntryId>,
        /// The voter's signed grant, if the vote was granted.
        grant: Option<Signed<Grant>>,
    },
    Snapshot {
        /// The receiver's vote.
        ballot: Ballot,
    },
    /// The certificate was accepted.
    Elected {
        /// The receiver's grant, if it follows that leader. Some of the original voters may have left.
        grant: Option<Signed<Grant>>,
    },
    Vouch {
        /// The SHA-256 of the image, if it has one.
        digest: Option<[u8; 32]>,
    },
    Image {
        /// `None` unless the latest checkpoint was requested.
        image: Option<Bytes>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendAnswer {
    /// All entries are durable.
    Success,
    /// The entries up to this one are durable.
    UpTo(Option<EntryId>),
    /// The preceding entry is missing.
    Conflict,
    /// The receiver has a higher vote.
    Higher(Ballot),
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl From<&Vote> for Ballot {
    fn from(vote: &Vote) -> Self {
        let LeaderId { term, node_id } = vote.leader_id;
        Self { term, node: if term == 0 { NO_NODE } else { node_id }, committed: vote.committed }
    }
}

impl From<Ballot> for Vote {
    fn from(ballot: Ballot) -> Self {
        let node_id = if ballot.term == 0 { FOUNDER } else { ballot.node };
        Self { leader_id: LeaderId { term: ballot.term, node_id }, committed: ballot.committed }
    }
}

impl From<&LogId> for EntryId {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
    }
}

impl From<EntryId> for LogId {
    fn from(id: EntryId) -> Self {
        Self::new(LeaderId { term: id.term, node_id: id.node }, id.index)
    }
}

impl EntryId {
    /// Term and index, as the mesh compares logs.
    pub(crate) const fn position(self) -> (u64, u64) {
        (self.term, self.index)
    }
}

impl From<&Membership> for Members {
    fn from(membership: &Membership) -> Self {
        let nodes = membership.nodes().map(|(node, _)| *node).collect();
        Self { voters: membership.get_joint_config().clone(), nodes }
    }
}

impl From<Members> for Membership {
    fn from(members: Members) -> Self {
        Self::new_with_defaults(members.voters, members.nodes)
    }
}

impl From<Entry> for LogEntry {
    fn from(entry: Entry) -> Self {
        let payload = match entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(Command(bytes)) => Payload::Command(Bytes(bytes)),
            EntryPayload::Membership(membership) => Payload::Members(Members::from(&membership)),
        };
        Self { id: EntryId::from(&entry.log_id), payload }
    }
}

impl From<LogEntry> for Entry {
    fn from(entry: LogEntry) -> Self {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Command(Bytes(bytes)) => EntryPayload::Normal(Command(bytes)),
            Payload::Members(members) => EntryPayload::Membership(members.into()),
        };
        Self { log_id: entry.id.into(), payload }
    }
}

impl SnapshotImage {
    /// The image of a state at `last`.
    pub(crate) fn new(last: Option<LogId>, membership: &StoredMembership, state: Vec<u8>) -> Self {
        Self {
            last: last.as_ref().map(EntryId::from),
            members_at: membership.log_id().as_ref().map(EntryId::from),
            members: Members::from(membership.membership()),
            state: Bytes(state),
        }
    }

    pub(crate) fn meta(&self) -> SnapshotMeta {
        let membership = self.members.clone().into();
        SnapshotMeta {
            last_log_id: self.last.map(LogId::from),
            last_membership: StoredMembership::new(self.members_at.map(LogId::from), membership),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::codec::{decode, encode};

    fn id(index: u64) -> EntryId {
        EntryId { term: 3, node: 2, index }
    }

    #[test]
    fn a_frame_keeps_its_bytes_from_version_to_version() {
        let frame = Frame::Append {
            ballot: Ballot { term: 3, node: 2, committed: true },
            prev: Some(id(8)),
            entries: vec![LogEntry { id: id(9), payload: Payload::Command(Bytes(vec![0xAA, 0xBB])) }],
            commit: None,
        };
        let bytes = encode(&frame, 1_000).unwrap();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = concat!(
            "01", "00", "03", "02", "01", "01", "03", "02", "08", "01", "03", "02", "09", "01", "02", "aabb",
            "00",
        );
        assert_eq!(hex, expected);
        assert_eq!(decode::<Frame>(&bytes, 1_000), Ok(frame));
    }

    #[test]
    fn entries_survive_the_way_through_openraft_and_back() {
        let members = Members {
            voters: vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])],
            nodes: BTreeSet::from([1, 2, 3, 4]),
        };
        for payload in [Payload::Blank, Payload::Command(Bytes(vec![1])), Payload::Members(members)] {
            let entry = LogEntry { id: id(7), payload };
            assert_eq!(LogEntry::from(Entry::from(entry.clone())), entry);
        }
    }
}
