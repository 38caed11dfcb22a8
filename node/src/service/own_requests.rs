//! Keeps stead's own requests from troubling a site: they take turns, and none is needed while visitors get pages.
//!
//! The state belongs to the process, because health checks and the fetches of pages have nothing else in common.
//!
//! **Invariant.** A request that hangs delays another by [`TURN_AWAITED_FOR`] at most. The answer to one of stead's own requests never
//! counts as a visitor's.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::time::timeout;

use super::status_tap::StatusTap;

pub(crate) const TURN_AWAITED_FOR: Duration = Duration::from_millis(2_500);
/// A visitor's page stands for a check for so long.
const PAGE_COUNTS_FOR: Duration = Duration::from_secs(5);
/// After an error, the checks go on for so long, whatever other visitors get.
const ERROR_COUNTS_FOR: Duration = Duration::from_secs(10);

static TURNS: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
static TRAFFIC: Mutex<Traffic> = Mutex::new(Traffic { tap: None, answers: Answers::NONE });

/// A request may be under way until this is dropped.
pub(crate) struct Turn {
    _lock: Option<tokio::sync::MutexGuard<'static, ()>>,
}

struct Traffic {
    tap: Option<StatusTap>,
    answers: Answers,
}

struct Answers {
    /// How many of stead's own requests are under way.
    own_requests: usize,
    page_at: Option<Instant>,
    error_at: Option<Instant>,
}

impl Turn {
    /// Waits for the requests before it, but no longer than `patience`.
    pub(crate) async fn take(patience: Duration) -> Self {
        let lock = timeout(patience, TURNS.lock()).await.ok();
        traffic().answers.own_requests += 1;
        Self { _lock: lock }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        traffic().answers.own_requests -= 1;
    }
}

/// Whether visitors have just got pages, and none an error. Without a tap, nothing is seen.
pub(crate) fn are_visitors_served() -> bool {
    traffic().answers.are_visitors_served(Instant::now())
}

/// Blocks for a moment, because the kernel waits when a tap is closed.
pub(crate) fn set_tap(tap: Option<StatusTap>) {
    let earlier = std::mem::replace(&mut traffic().tap, tap);
    drop(earlier);
}

/// With all that the tap has caught so far.
fn traffic() -> MutexGuard<'static, Traffic> {
    let mut traffic = TRAFFIC.lock().unwrap_or_else(PoisonError::into_inner);
    let statuses = traffic.tap.as_ref().map(StatusTap::take_all).unwrap_or_default();
    for status in statuses {
        traffic.answers.take(Instant::now(), status);
    }
    traffic
}

impl Answers {
    const NONE: Self = Self { own_requests: 0, page_at: None, error_at: None };

    /// A proxy redirects and refuses by itself, so those answers show nothing.
    const fn take(&mut self, now: Instant, status: u16) {
        match status {
            200..300 | 304 if self.own_requests == 0 => self.page_at = Some(now),
            500.. => self.error_at = Some(now),
            _ => {}
        }
    }

    fn are_visitors_served(&self, now: Instant) -> bool {
        let is_within = |at: Option<Instant>, span| at.is_some_and(|at| now.duration_since(at) < span);
        is_within(self.page_at, PAGE_COUNTS_FOR) && !is_within(self.error_at, ERROR_COUNTS_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_page_of_a_visitor_replaces_a_check_and_an_error_ends_that() {
        let (mut answers, now) = (Answers { own_requests: 1, ..Answers::NONE }, Instant::now());
        answers.take(now, 200);
        answers.own_requests = 0;
        answers.take(now, 301);
        assert!(!answers.are_visitors_served(now));
        answers.take(now, 200);
        assert!(answers.are_visitors_served(now));
        assert!(!answers.are_visitors_served(now + PAGE_COUNTS_FOR));
        answers.take(now, 500);
        answers.take(now, 200);
        assert!(!answers.are_visitors_served(now));
    }
}
