//! Shows a progress line for operations that take longer than a second.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

const AFTER: Duration = Duration::from_secs(1);
/// Between two lines in a log.
const LOG_EVERY: Duration = Duration::from_secs(30);

/// Whether progress is also written to a log.
static IS_LOGGED: AtomicBool = AtomicBool::new(false);
/// Whether the cursor stands at the end of a progress line.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);
/// See [`Remark`].
static REMARK: Mutex<String> = Mutex::new(String::new());

/// Awaits `work`. On a terminal, a temporary line shows the elapsed seconds.
pub(crate) async fn during<T>(what: &str, work: impl Future<Output = T>) -> T {
    during_steps(|| what.into(), work).await
}

/// The same with a text that changes.
pub(crate) async fn during_steps<T>(what: impl Fn() -> String, work: impl Future<Output = T>) -> T {
    let is_terminal = io::stderr().is_terminal();
    if !is_terminal && !IS_LOGGED.load(Ordering::Relaxed) {
        return work.await;
    }
    let line = ProgressLine;
    let begun = Instant::now();
    let every = if is_terminal { AFTER } else { LOG_EVERY };
    let mut ticks = interval_at(begun + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    tokio::pin!(work);
    loop {
        tokio::select! {
            done = &mut work => return done,
            _ = ticks.tick() => {
                let what = what() + &REMARK.lock().unwrap_or_else(PoisonError::into_inner);
                let what = crate::words::terminal_safe(&what);
                let seconds = begun.elapsed().as_secs();
                if is_terminal {
                    line.show(&what, seconds);
                } else {
                    let _ = writeln!(io::stderr().lock(), "{what} … {seconds} s");
                }
            }
        }
    }
}

/// From now on, a line every half minute shows the progress where there is no terminal. For a command that takes many minutes.
pub(crate) fn show_without_terminal() {
    IS_LOGGED.store(true, Ordering::Relaxed);
}

/// Makes room for another line on standard error. The progress returns within a second.
pub(crate) fn erase() {
    if IS_SHOWN.swap(false, Ordering::Relaxed) {
        let _ = write!(io::stderr().lock(), "\r\x1b[K");
    }
}

/// Words that each progress line gets until this is dropped, such as the time left.
pub(crate) struct Remark;

impl Remark {
    pub(crate) fn set(&self, words: &str) {
        *REMARK.lock().unwrap_or_else(PoisonError::into_inner) = format!(": {words}");
    }
}

impl Drop for Remark {
    fn drop(&mut self) {
        REMARK.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// Erased on drop, including after Ctrl-C.
struct ProgressLine;

impl ProgressLine {
    fn show(&self, what: &str, seconds: u64) {
        let _ = write!(io::stderr().lock(), "\r{what} … {seconds} s\x1b[K");
        IS_SHOWN.store(true, Ordering::Relaxed);
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        erase();
    }
}
