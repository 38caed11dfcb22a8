//! Format-agnostic mutations.

use stead_sim::rng::Rng;

/// Boundary values, bincode's varint tags, and text delimiters.
const INTERESTING_BYTES: [u8; 12] = [0, 1, 127, 128, 250, 251, 252, 253, 255, b'"', b'[', b'\n'];

/// `input`, changed in one to four places, with pieces of `other`.
pub fn mutate(rng: &mut Rng, input: &[u8], other: &[u8]) -> Vec<u8> {
    let mut bytes = input.to_vec();
    for _ in 0..=rng.below(4) {
        let at = rng.place(bytes.len() + 1);
        let end = (at + rng.place(17)).min(bytes.len());
        match rng.below(6) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => bytes.insert(at, rng.pick(&INTERESTING_BYTES)),
            3 => {
                let from = rng.place(other.len() + 1);
                let piece: Vec<u8> = other.iter().skip(from).take(rng.place(64)).copied().collect();
                drop(bytes.splice(at..end, piece));
            }
            4 => {
                let twice: Vec<u8> = bytes.get(at..end).unwrap_or_default().to_vec();
                drop(bytes.splice(at..at, twice));
            }
            _ => {
                let bit = 1 << rng.below(8);
                bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= bit);
            }
        }
    }
    bytes
}
