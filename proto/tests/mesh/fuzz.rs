//! One node sends random mutations of the messages that it has seen, under its own name and signature. In
//! some meshes it also leads and appends mutated commands to the log.
//!
//! No node may panic, no honest node may be isolated, nothing that needs an operator may change, and the site
//! must be served afterwards.

use stead_proto::codec;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::message::Message;
use stead_proto::sign::{Signed, Statement};

use crate::world::{World, home, key, settled};

const LIAR: NodeId = NodeId(3);
/// Virtual time per mesh.
const LASTS_MS: u64 = 1_500;
const MESSAGES_PER_MS: usize = 3;
/// How many observed messages are kept for mutation.
const HEARD_MAX: usize = 500;

/// SplitMix64.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ (z >> 31)) as usize % bound.max(1)
    }

    /// The bytes, changed in one to four places.
    fn changed(&mut self, bytes: &[u8], other: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for _ in 0..=self.below(4) {
            let at = self.below(bytes.len());
            let end = (at + self.below(16)).min(bytes.len());
            match self.below(6) {
                0 => bytes.truncate(at),
                1 => drop(bytes.drain(at..end)),
                // The prefixes of bincode's integers of 2, 4, 8 and 16 bytes.
                2 => bytes.insert(at, 251 + self.below(4) as u8),
                3 => {
                    let from = self.below(other.len());
                    let piece: Vec<u8> = other.iter().skip(from).take(self.below(40)).copied().collect();
                    drop(bytes.splice(at..end, piece));
                }
                kind => {
                    let (bit, value) = (1 << self.below(8), [0, 1, 127, 250, 255][self.below(5)]);
                    bytes
                        .get_mut(at)
                        .into_iter()
                        .for_each(|byte| *byte = if kind == 4 { *byte ^ bit } else { value });
                }
            }
        }
        bytes
    }
}

/// A node that records messages and sends mutations of them.
struct Liar {
    rng: Rng,
    /// Whether it was a report, and its bytes.
    heard: Vec<(bool, Vec<u8>)>,
    /// How many mutations could be decoded.
    understood: u64,
}

impl Liar {
    fn listen(&mut self, world: &World) {
        for (_, event) in world.queue.values() {
            let heard = if let Event::Datagram { bytes, .. } = event {
                (false, bytes.clone())
            } else if let Event::Report { bytes, .. } = event {
                (true, bytes.clone())
            } else {
                continue;
            };
            if self.heard.len() < HEARD_MAX {
                self.heard.push(heard);
            } else {
                let forgotten = self.rng.below(HEARD_MAX);
                self.heard[forgotten] = heard;
            }
        }
    }

    fn speak(&mut self, world: &mut World) {
        if self.heard.is_empty() {
            return;
        }
        let (is_report, bytes) = self.heard[self.rng.below(self.heard.len())].clone();
        let other = self.heard[self.rng.below(self.heard.len())].1.clone();
        let bytes = match self.rng.below(2) {
            0 => {
                let changed = self.rng.changed(&bytes, &other);
                self.understood += u64::from(changed != bytes && Message::decode(&changed).is_ok());
                changed
            }
            _ if is_report => self.signed_report(world, &bytes).unwrap_or(bytes),
            _ => self.signed_testimony(world, &bytes).unwrap_or(bytes),
        };
        let to = NodeId(1 + self.rng.below(2) as u64);
        let event = if is_report {
            Event::Report { from: LIAR, at: Some(home(LIAR)), bytes }
        } else {
            Event::Datagram { from: LIAR, bytes }
        };
        world.push(world.now, to, event);
    }

    fn signed_report(&mut self, world: &World, bytes: &[u8]) -> Option<Vec<u8>> {
        let signed: Signed<stead_proto::report::Report> =
            codec::decode(bytes, COMMAND_FRAME_BYTES_MAX).ok()?;
        codec::encode(&self.own(world, &signed)?, COMMAND_FRAME_BYTES_MAX).ok()
    }

    fn signed_testimony(&mut self, world: &World, bytes: &[u8]) -> Option<Vec<u8>> {
        let Message::Testimony(signed) = Message::decode(bytes).ok()? else { return None };
        Message::Testimony(self.own(world, &signed)?).encode().ok()
    }

    /// A mutation of `signed`, with the liar's signature.
    fn own<T: Statement>(&mut self, world: &World, signed: &Signed<T>) -> Option<Signed<T>> {
        let plain = codec::encode(&signed.verify(world.cluster).ok()?, T::BYTES_MAX).ok()?;
        let other: T = codec::decode(&self.rng.changed(&plain, &plain), T::BYTES_MAX).ok()?;
        self.understood += 1;
        key(LIAR.0 as u8).sign(world.cluster, &other).ok()
    }

    /// Appends a mutation of an earlier command, as a hostile leader could.
    fn commit(&mut self, world: &mut World) {
        let command = world.log[self.rng.below(world.log.len())].clone();
        let other = self.heard[self.rng.below(self.heard.len())].1.clone();
        world.log.push(self.rng.changed(&command, &other));
        world.publish();
    }
}

#[test]
fn mutated_messages_from_one_node_do_not_harm_the_others() {
    let meshes = std::env::var("STEAD_MESHES").ok().and_then(|meshes| meshes.parse().ok()).unwrap_or(40);
    for seed in 0..meshes {
        let (mut world, _) = settled(3);
        let before = world.state_at(world.log.len());
        let mut liar = Liar { rng: Rng(seed), heard: Vec::new(), understood: 0 };
        let leads = seed % 2 == 1;
        if leads {
            world.leader = Some(LIAR);
            world.tell_raft();
        }
        for ms in 0..LASTS_MS {
            world.run_ms(1);
            liar.listen(&world);
            (0..MESSAGES_PER_MS).for_each(|_| liar.speak(&mut world));
            if leads && ms % 20 == 19 {
                liar.commit(&mut world);
            }
        }
        assert!(liar.understood > 100, "seed {seed}: only {} mutations could be decoded", liar.understood);
        let after = world.state_at(world.log.len());
        assert_eq!(after.operators, before.operators, "seed {seed}");
        assert_eq!((after.site_version, &after.site), (before.site_version, &before.site), "seed {seed}");
        let keys = |state: &stead_proto::state::State| -> Vec<_> {
            state.members.values().map(|member| (member.id, member.key, member.role)).collect()
        };
        assert_eq!(keys(&after), keys(&before), "seed {seed}");
        let cut_off: Vec<NodeId> = after.isolations.keys().copied().collect();
        assert!(cut_off.iter().all(|node| *node == LIAR), "seed {seed}: {cut_off:?}");
        for honest in [NodeId(1), NodeId(2)] {
            let refused = &world.nodes[&honest].decided.refused;
            assert!(refused.iter().all(|node| *node == LIAR), "seed {seed}: {honest} refuses {refused:?}");
        }
        world.isolate(LIAR, true);
        world.leader = Some(NodeId(1));
        world.tell_raft();
        world.until_served(Some(LIAR), 20_000);
    }
}
