//! Since when something has held without a break, for each of several keys.

use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;

#[derive(Debug)]
pub(super) struct Since<K>(BTreeMap<K, Instant>);

impl<K> Default for Since<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Since<K> {
    /// It holds for `keys` now, and for no others. New ones count from `begun`.
    pub(super) fn update(&mut self, keys: impl IntoIterator<Item = K>, begun: Instant) {
        let mut next = BTreeMap::new();
        for key in keys {
            let since = self.of(&key).unwrap_or(begun);
            next.insert(key, since);
        }
        self.0 = next;
    }

    pub(super) fn of(&self, key: &K) -> Option<Instant> {
        self.0.get(key).copied()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&K, Instant)> {
        self.0.iter().map(|(key, since)| (key, *since))
    }

    /// The keys for which it has held for at least `span`.
    pub(super) fn lasting(&self, now: Instant, span: Span) -> impl Iterator<Item = &K> {
        self.all().filter(move |(_, since)| now.since(*since) >= span).map(|(key, _)| key)
    }
}
