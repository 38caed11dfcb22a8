//! Signatures of simulations: a hash in place of a curve, a thousandth of the work.
//!
//! **Invariant.** They prove nothing: anybody can make them. A simulated node says only what its own key signs, hostile or
//! not; forgeries are the matter of tests with real signatures.

use crate::id::PublicKey;
use core::sync::atomic::{AtomicBool, Ordering};

static IS_ON: AtomicBool = AtomicBool::new(false);

/// From now on, this process makes and believes no others.
pub fn switch_on() {
    IS_ON.store(true, Ordering::Relaxed);
}

pub(super) fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

pub(super) fn signature(by: &PublicKey, covered: &[u8]) -> [u8; 64] {
    let words = by.0.chunks(8).chain(covered.chunks(8)).map(|bytes| {
        let mut word = [0; 8];
        word.iter_mut().zip(bytes).for_each(|(to, from)| *to = *from);
        u64::from_le_bytes(word)
    });
    // The hash of Firefox, whose multiplier this is; a last byte of zero counts by the length.
    let length = u64::try_from(covered.len()).unwrap_or(u64::MAX);
    let mix = |hash: u64, word: u64| (hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    let hash = words.fold(length, mix).to_le_bytes();
    core::array::from_fn(|at| hash.get(at % 8).copied().unwrap_or_default())
}
