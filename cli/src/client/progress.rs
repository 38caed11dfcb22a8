//! Shows a progress line for operations that take longer than a second.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

const AFTER: Duration = Duration::from_secs(1);

/// Awaits `work`. On a terminal, a temporary line shows the elapsed seconds.
pub(crate) async fn during<T>(what: &str, work: impl Future<Output = T>) -> T {
    during_steps(|| what.into(), work).await
}

/// The same with a text that changes.
pub(crate) async fn during_steps<T>(what: impl Fn() -> String, work: impl Future<Output = T>) -> T {
    if !io::stderr().is_terminal() {
        return work.await;
    }
    let mut line = ProgressLine(false);
    let begun = Instant::now();
    let mut ticks = interval_at(begun + AFTER, AFTER);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = ticks.tick() => line.show(&what(), begun.elapsed().as_secs()),
        }
    }
}

/// Erased on drop, including after Ctrl-C.
struct ProgressLine(bool);

impl ProgressLine {
    fn show(&mut self, what: &str, seconds: u64) {
        let _ = write!(io::stderr().lock(), "\r{what} … {seconds} s\x1b[K");
        self.0 = true;
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.0 {
            let _ = write!(io::stderr().lock(), "\r\x1b[K");
        }
    }
}
