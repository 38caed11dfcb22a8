//! Mock signatures for simulations: a hash instead of Ed25519, at a thousandth of the cost.
//!
//! **Invariant.** They can be forged and prove nothing. A simulated node, even a hostile one, signs only with
//! its own key. Forgeries are tested with real signatures.

use crate::id::PublicKey;
use core::sync::atomic::{AtomicBool, Ordering};

static IS_ON: AtomicBool = AtomicBool::new(false);

/// From now on, this process creates and accepts only mock signatures.
pub fn switch_on() {
    IS_ON.store(true, Ordering::Relaxed);
}

pub(super) fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

pub(super) fn signature(by: &PublicKey, covered: &[u8]) -> [u8; 64] {
    let (whole, rest) = covered.as_chunks();
    let last = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = by.0.as_chunks().0.iter().chain(whole).copied().map(u64::from_le_bytes);
    let words = words.chain((!rest.is_empty()).then_some(last));
    // FxHash, as in Firefox. It starts from the length so that trailing zeros change the hash.
    let length = u64::try_from(covered.len()).unwrap_or(u64::MAX);
    let mix = |hash: u64, word: u64| (hash.rotate_left(5) ^ word).wrapping_mul(0x517c_c1b7_2722_0a95);
    let hash = words.fold(length, mix).to_le_bytes();
    core::array::from_fn(|at| hash.get(at % 8).copied().unwrap_or_default())
}
