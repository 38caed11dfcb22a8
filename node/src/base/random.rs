//! Random numbers from the operating system.

use std::io;

use ring::rand::{SecureRandom as _, SystemRandom};

/// Fills `bytes` with what nobody can guess.
///
/// # Errors
/// The operating system has no random numbers.
pub fn fill(bytes: &mut [u8]) -> io::Result<()> {
    SystemRandom::new().fill(bytes).map_err(|_| io::Error::other("the system has no random numbers"))
}

/// A number that differs from node to node and from start to start. It is no secret: if [`fill`] fails, it is the time.
#[must_use]
pub fn number() -> u64 {
    let mut bytes = [0; 8];
    fill(&mut bytes).map_or_else(|_| super::clock::now().as_ns(), |()| u64::from_ne_bytes(bytes))
}
