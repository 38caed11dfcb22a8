//! What the thread that has Redis save tells the thread that copies its files.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_proto::features::files::unsaved::{SaveObstacle, Unsaved};

use super::lag::{self, Lag};

#[derive(Default)]
pub(super) struct Saves {
    /// One for each Redis without a log.
    all: Mutex<Vec<Saved>>,
    has_news: AtomicBool,
}

/// How far the files of one Redis are behind its memory.
#[derive(Clone, Debug, Default)]
pub(super) struct Saved {
    pub(super) lag: Lag,
    /// How long the next change may wait for its save, also if none has had to so far.
    pub(super) wait: Duration,
    pub(super) obstacle: Option<SaveObstacle>,
}

impl Saves {
    pub(super) fn set(&self, all: Vec<Saved>) {
        *self.all.lock().unwrap_or_else(PoisonError::into_inner) = all;
    }

    /// The worst of all.
    pub(super) fn unsaved(&self, now: Instant) -> Option<Unsaved> {
        let all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        let longest = all.iter().map(|saved| saved.bound(now)).max()?;
        Some(Unsaved { ms: lag::as_ms(longest), obstacle: all.iter().find_map(|saved| saved.obstacle) })
    }

    pub(super) fn announce_dump(&self) {
        self.has_news.store(true, Ordering::Relaxed);
    }

    /// Whether there is a new dump since the last call.
    pub(super) fn take_news(&self) -> bool {
        self.has_news.swap(false, Ordering::Relaxed)
    }
}

impl Saved {
    pub(super) fn bound(&self, now: Instant) -> Duration {
        self.lag.bound(now).unwrap_or_default().max(self.wait)
    }
}
