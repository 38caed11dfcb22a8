//! Raft messages that a hostile member can forge with its key. `vopr` and the lab both send them.

use self::forged::{Ballot, EntryId, Forged, Payload, bytes, only};
use serde::Deserialize;
use stead_proto::codec;
use stead_proto::election::{ElectionCertificate, Grant};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::{SNAPSHOT_BYTES_MAX, TERM_MAX};
use stead_proto::report::LogSeen;
use stead_proto::sign::{SecretKey, Signed};

// The copy of the wire format is shared with the consensus tests of stead-node.
#[path = "../../../node/tests/consensus/forged.rs"]
mod forged;

/// The first byte of a consensus frame on the Raft plane.
pub const CONSENSUS: u8 = 0;

/// One hostile member.
pub struct Member {
    pub id: u64,
    pub key: SecretKey,
    pub cluster: ClusterId,
    /// What it knows of the others' logs.
    pub log: LogSeen,
    /// The number of nodes in the mesh.
    pub nodes: u64,
}

/// The relevant variants of an agent's reply.
#[derive(Deserialize)]
#[expect(dead_code, reason = "mirrors the wire format")]
enum RaftReply {
    Append,
    Vote { ballot: Ballot, granted: bool, last: Option<EntryId>, grant: Option<Signed<Grant>> },
}

/// A request that every agent answers to any member.
#[must_use]
pub fn valid_request() -> Vec<u8> {
    bytes(&Forged::Vouch { index: 1 })
}

/// Whether an agent's reply is a vote that it did not grant.
#[must_use]
pub fn refuses_vote(reply: &[u8]) -> bool {
    matches!(codec::decode(reply, SNAPSHOT_BYTES_MAX), Ok(RaftReply::Vote { granted: false, .. }))
}

impl Member {
    /// Attacks on openraft, and on the checks that protect it.
    pub fn attacks(&self) -> Vec<(&'static str, Vec<Vec<u8>>)> {
        let (me, term) = (self.id, self.log.term);
        let leader = self.log.leader.map_or(0, |leader| leader.0);
        let (last_term, last) = self.log.durable;
        let prev: EntryId = (last_term, leader, last);
        let terms = [term, term + 1, term + 64, term + 65, TERM_MAX, u64::MAX];
        let led = |ballot: Ballot, payloads: Vec<Payload>| {
            let entries = payloads.into_iter().zip(last + 1..);
            let entries = entries.map(|(payload, i)| ((ballot.0, ballot.1, i), payload)).collect();
            bytes(&Forged::Append {
                ballot,
                prev: Some(prev),
                entries,
                commit: Some((ballot.0, ballot.1, last + 1)),
            })
        };
        let command = || vec![Payload::Command(b"mine".to_vec())];
        let each = |frame: &dyn Fn(u64) -> Vec<u8>| terms.iter().map(|term| frame(*term)).collect::<Vec<_>>();
        let snapshot = |term: u64| {
            let index = last + 1_000;
            let image = (Some((term, me, index)), Some((term, me, index)), only(me), b"mine".to_vec());
            bytes(&Forged::Snapshot {
                ballot: (term, me, true),
                name: format!("{index:020}-{:032x}", 7),
                image,
            })
        };
        vec![
            ("forged leader: heartbeat", each(&|term| led((term, me, true), vec![]))),
            ("forged leader: command", each(&|term| led((term, me, true), command()))),
            ("forged membership", each(&|term| led((term, me, true), vec![Payload::Members(only(me))]))),
            ("forged snapshot", each(&snapshot)),
            ("impersonated leader", each(&|term| led((term, leader, true), command()))),
            ("election certificate of its own", self.certificates(term + 1)),
            ("term bomb", each(&|term| bytes(&Forged::Vote { ballot: (term, me, false), last: Some(prev) }))),
            (
                "forced transfer: a vote it calls won",
                each(&|term| bytes(&Forged::Vote { ballot: (term, me, true), last: Some(prev) })),
            ),
            (
                "a vote for somebody else",
                each(&|term| bytes(&Forged::Vote { ballot: (term, leader, false), last: Some(prev) })),
            ),
            ("entries out of order", vec![self.out_of_order(prev)]),
            ("not a frame", vec![vec![], vec![1], vec![1, 200], vec![255; 4_000]]),
        ]
    }

    fn grant(&self, term: u64, candidate: u64, voter: u64) -> anyhow::Result<Signed<Grant>> {
        let (candidate, voter) = (NodeId(candidate), NodeId(voter));
        let grant = Grant { term, candidate, last: None, membership: Some(u64::MAX / 8), voter };
        Ok(self.key.sign(self.cluster, &grant)?)
    }

    fn certificates(&self, term: u64) -> Vec<Vec<u8>> {
        let all = |term, candidate| (1..=self.nodes).map(move |voter| (term, candidate, voter));
        let mine = [(term, self.id, self.id)];
        let sets: [Vec<(u64, u64, u64)>; 4] = [
            Vec::new(),
            mine.to_vec(),
            mine.into_iter().cycle().take(5).collect(),
            all(term, self.id).collect(),
        ];
        let frame = |set: Vec<(u64, u64, u64)>| {
            let grants = set
                .into_iter()
                .filter_map(|(term, candidate, voter)| self.grant(term, candidate, voter).ok());
            let certificate = ElectionCertificate::of(grants.collect());
            bytes(&Forged::Elected { ballot: (term, self.id, true), certificate })
        };
        sets.into_iter().map(frame).collect()
    }

    fn out_of_order(&self, prev: EntryId) -> Vec<u8> {
        let ballot = (self.log.term + 1, self.id, true);
        let entries = [5, 3, 9].map(|i| ((ballot.0, self.id, i), Payload::Command(Vec::new())));
        bytes(&Forged::Append { ballot, prev: Some(prev), entries: entries.into(), commit: None })
    }
}
