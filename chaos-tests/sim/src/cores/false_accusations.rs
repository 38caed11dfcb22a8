//! An attacker with a server's key keeps sending false accusations, while the server's agent runs normally.
//! Peers check for themselves, and one accuser cannot isolate a node.

use super::world::{SimEvent, World};
use stead_proto::codec;
use stead_proto::id::NodeId;
use stead_proto::isolation::{Accusation, EvidenceKind, Place, Sanction, Subject};
use stead_proto::limits::LEASE_FRAME_BYTES_MAX;
use stead_proto::message::Message;

use crate::mesh::fixtures::key;

const MS: u64 = 1_000_000;

impl World {
    /// Broadcasts an accusation and schedules the next, while the fault lasts.
    pub(super) fn accuse_falsely(&mut self, by: NodeId) {
        if self.hosts.get(&by).is_none_or(|host| !host.faults.accuses_falsely) {
            return;
        }
        let pause = self.rng.between(100, 5_000);
        self.after(pause * MS, SimEvent::FalseAccusation(by));
        let others: Vec<NodeId> = self.hosts.keys().copied().filter(|node| *node != by).collect();
        let sanction = if self.rng.chance(500_000) { Sanction::Isolate } else { Sanction::Demote };
        let Some(accusation) = self.accusation(by, self.victim(&others), sanction) else { return };
        let signed =
            key(by.0).sign(self.state.cluster, &accusation).expect("the value is within its size limit");
        let bytes = codec::encode(&Message::Testimony(signed), LEASE_FRAME_BYTES_MAX)
            .expect("the value is within its size limit");
        for to in others {
            self.send_datagram(by, to, bytes.clone());
        }
    }

    /// Prefers a holder, to cause the most harm.
    fn victim(&self, others: &[NodeId]) -> NodeId {
        let serves = |node: &&NodeId| {
            self.hosts
                .get(*node)
                .and_then(|host| host.agent.as_ref())
                .is_some_and(|agent| !agent.decided.serves.is_empty())
        };
        others.iter().find(serves).or_else(|| others.first()).copied().unwrap_or_default()
    }

    fn accusation(&self, by: NodeId, victim: NodeId, sanction: Sanction) -> Option<Accusation> {
        let (member, host) = (self.state.members.get(&victim)?, self.hosts.get(&victim)?);
        Some(Accusation {
            subject: Subject { node: victim, key: member.key },
            sanction,
            electorate: self.state.roster_index,
            by,
            grounds: vec![EvidenceKind::Confession { report: [1; 32] }, EvidenceKind::AtHome],
            unix_ms: host.now(self.now).unix_ms,
            heard: Some(Place { incarnation: host.disk.store.incarnation, sequence: 1 }),
        })
    }
}
