//! The recent times in which visitors got no working site, as this node has measured them.
//!
//! **Invariant.** Bounded, and only in memory. It decides what notifications say, and never who serves.

use crate::mesh::Now;
use crate::time::{Instant, Span};
use alloc::collections::VecDeque;

/// Failures with less time between them are one outage.
pub(super) const GAP_MAX: Span = Span::from_ms(3_000);
const OUTAGES_MAX: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outage {
    /// When it was noticed. It may have begun earlier, even before this node started.
    pub(crate) noticed: Instant,
    pub(crate) last: Instant,
    /// It stays what it is if the wall clock is set later.
    pub(crate) began_unix_ms: u64,
    pub(crate) lasted: Span,
    /// Whether this node has found no lease and no promise after its start.
    pub(crate) lacked_majority: bool,
}

/// The oldest first.
#[derive(Debug, Default)]
pub(crate) struct Downtime(VecDeque<Outage>);

impl Downtime {
    /// Adds a time that ends now.
    pub(crate) fn add(&mut self, Now { at: now, unix_ms }: Now, span: Span) {
        if let Some(outage) = self.0.back_mut().filter(|outage| outage.goes_on(now)) {
            outage.last = now;
            outage.lasted = outage.lasted.plus(span);
            outage.began_unix_ms = outage.began_unix_ms.min(unix_ms.saturating_sub(outage.lasted.as_ms()));
            return;
        }
        if self.0.len() == OUTAGES_MAX {
            self.0.pop_front();
        }
        let began_unix_ms = unix_ms.saturating_sub(span.as_ms());
        self.0.push_back(Outage {
            noticed: now,
            last: now,
            began_unix_ms,
            lasted: span,
            lacked_majority: false,
        });
    }

    /// The same for the time before this node's start, in which no majority ran.
    pub(crate) fn add_absence(&mut self, now: Now, span: Span) {
        self.add(now, span);
        if let Some(outage) = self.0.back_mut() {
            outage.lacked_majority = span > Span::ZERO;
        }
    }

    /// Those that lasted beyond `since`.
    pub(super) fn since(&self, since: Instant) -> impl Iterator<Item = &Outage> {
        self.0.iter().filter(move |outage| outage.last > since)
    }
}

impl Outage {
    pub(super) fn goes_on(&self, now: Instant) -> bool {
        now.since(self.last) < GAP_MAX
    }
}
