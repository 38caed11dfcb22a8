//! The timing with which sessions are ended before a switchover.
//!
//! A pool replaces a session that has ended while it was unused, and the application sees no error. The database
//! cannot tell such a session from one between two queries, so those that have been idle longest go first.

use std::time::{Duration, Instant};

use tokio::time::sleep;

/// Sessions that are still busy then are cut.
const DRAIN_WITHIN: Duration = Duration::from_millis(250);
/// How long a session must be idle at first. It falls to nothing in the same time.
const IDLE_FIRST: Duration = Duration::from_millis(40);
const POLL: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Drain {
    begun: Option<Instant>,
}

impl Drain {
    /// How many milliseconds a session must have been idle to be ended in the next round. `None` once time is up.
    pub(super) async fn next_round(&mut self) -> Option<u128> {
        if self.begun.is_some() {
            sleep(POLL).await;
        }
        let elapsed = self.begun.get_or_insert_with(Instant::now).elapsed();
        (elapsed < DRAIN_WITHIN).then(|| IDLE_FIRST.saturating_sub(elapsed).as_millis())
    }
}
