//! Runs `stead restrict-server` on a server that need not have stead.
//!
//! **Invariant.** The program is gone again afterwards, also if the connection is lost.

use std::time::Duration;

use super::ssh::{Host, RemoteError};

const SCRIPT: &str = include_str!("restrictions.sh");
/// For the program to travel over a slow line.
const DEADLINE: Duration = Duration::from_secs(900);

/// `order` is one line. Returns the answer.
pub async fn give(host: &Host, step: &str, program: &[u8], order: &str) -> Result<String, RemoteError> {
    host.run(step, SCRIPT, &[order.as_bytes(), b"\n", program].concat(), DEADLINE).await
}
