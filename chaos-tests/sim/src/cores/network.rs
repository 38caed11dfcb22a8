//! The simulated network. Datagrams can be lost. Reports use streams, which retransmit.

use super::world::{SimEvent, World};
use crate::mesh::equivocation::Equivocator;
use crate::mesh::fixtures::key;
use crate::mesh::swarm::Attack;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use stead_proto::codec;
use stead_proto::id::NodeId;
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::report::{Report, VerifiedReport};
use stead_proto::sign::Signed;

const MS: u64 = 1_000_000;
/// The retransmission delay, in addition to a round trip.
const RETRANSMIT_MS: u64 = 25;

impl World {
    /// Whether a packet can travel in this direction. A connection eventually needs both, but packets in
    /// flight still arrive.
    #[must_use]
    pub fn carries(&self, from: NodeId, to: NodeId) -> bool {
        let refuses = |one: NodeId, other: NodeId| {
            self.hosts
                .get(&one)
                .and_then(|host| host.agent.as_ref())
                .is_none_or(|agent| agent.decided.refused.contains(&other))
        };
        !self.cut.contains(&(from, to))
            && !refuses(from, to)
            && !refuses(to, from)
            && !self.has_spare(from, to)
            && !self.has_spare(to, from)
    }

    /// How long a packet takes now, in ns.
    pub fn delay(&mut self) -> u64 {
        // Sub-millisecond jitter makes simultaneous events rare.
        self.link_quality.delay(&mut self.rng) * MS + self.rng.below(MS)
    }

    pub(super) fn send_datagram(&mut self, from: NodeId, to: NodeId, bytes: Vec<u8>) {
        if self.has_spare(from, to) {
            let delay = self.delay();
            return self.after(
                delay,
                SimEvent::SecondMachine { node: to, event: Some(Event::Datagram { from, bytes }) },
            );
        }
        if !self.carries(from, to) || self.rng.chance(self.link_quality.loss_ppm) {
            return;
        }
        if self.rng.chance(self.link_quality.twice_ppm) {
            let late = self.delay();
            self.after(late, SimEvent::Message { to, event: Event::Datagram { from, bytes: bytes.clone() } });
        }
        let delay = self.delay();
        self.after(delay, SimEvent::Message { to, event: Event::Datagram { from, bytes } });
    }

    /// Broadcasts the sender's own report, or a forwarded one.
    pub(super) fn publish(&mut self, from: NodeId, bytes: &[u8]) {
        let peers: Vec<NodeId> = self.hosts.keys().copied().filter(|peer| *peer != from).collect();
        let (mute, attack) =
            self.hosts.get(&from).map_or((true, None), |host| (host.faults.mute, host.faults.attack));
        let deceived = peers.iter().copied().find(|peer| !self.state.is_isolated(*peer));
        let verified = self.verify_own(from, bytes);
        for to in peers {
            if mute || !self.carries(from, to) {
                continue;
            }
            let equivocator = || {
                let face = Equivocator { peer: to, key: key(from.0), cluster: self.state.cluster };
                face.shown(to, &Bytes::copy_from_slice(bytes))
            };
            let shown =
                (attack == Some(Attack::Equivocation) && deceived == Some(to)).then(equivocator).flatten();
            let mut delay = self.delay();
            while self.rng.chance(self.link_quality.loss_ppm) {
                delay += 2 * self.delay() + RETRANSMIT_MS * MS;
            }
            let at = self.hosts.get(&from).map(|host| host.home);
            let event = match (shown, verified.clone()) {
                (Some(shown), _) => Event::Report { from, at, bytes: shown.into() },
                (None, Some(report)) => Event::VerifiedReport { from, at, report },
                (None, None) => Event::Report { from, at, bytes: bytes.to_vec() },
            };
            self.after(delay, SimEvent::Message { to, event });
        }
    }

    /// Decodes a report once for all receivers, unless it is a forwarded one.
    fn verify_own(&self, from: NodeId, bytes: &[u8]) -> Option<Arc<VerifiedReport>> {
        let signed: Signed<Report> = codec::decode(bytes, REPORT_FRAME_BYTES_MAX).ok()?;
        self.state.members.get(&from).filter(|member| member.key == signed.claimed_signer())?;
        VerifiedReport::new(self.state.cluster, signed).ok().map(Arc::new)
    }

    /// Replaces the set of cut links. Returns how many changed.
    pub fn cut(&mut self, links: BTreeSet<(NodeId, NodeId)>) -> u64 {
        let changed: Vec<_> = self.cut.symmetric_difference(&links).copied().collect();
        self.cut = links;
        for (from, to) in &changed {
            self.connect(*from, *to);
        }
        u64::try_from(changed.len()).unwrap_or(u64::MAX)
    }

    /// Notifies two agents if they can reach each other.
    pub(super) fn connect(&mut self, one: NodeId, other: NodeId) {
        if self.carries(one, other) && self.carries(other, one) {
            for to in [one, other] {
                let delay = 2 * self.delay();
                self.after(delay, SimEvent::Message { to, event: Event::Reached });
            }
        }
    }
}
