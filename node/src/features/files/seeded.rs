//! The choices of the tests that make random file operations. A seed determines them all.

use std::io;

pub(super) struct Random(blake3::OutputReader);

impl Random {
    pub(super) fn from_seed(seed: &[u8]) -> Self {
        Self(blake3::Hasher::new().update(seed).finalize_xof())
    }

    pub(super) fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    pub(super) fn below(&mut self, end: u32) -> u32 {
        let mut bytes = [0; 4];
        self.fill(&mut bytes);
        u32::from_le_bytes(bytes) % end
    }

    /// Fails if there is none.
    pub(super) fn one_of<T: Clone>(&mut self, all: &[T]) -> io::Result<T> {
        let at = usize::try_from(self.below(u32::MAX)).unwrap().checked_rem(all.len());
        at.map(|at| all[at].clone()).ok_or(io::ErrorKind::NotFound.into())
    }
}
