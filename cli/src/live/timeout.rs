//! The adaptive query timeout. A short one never succeeds on a slow connection; a long one delays every
//! update when a server is dead.

use super::snapshot::{Asked, Coverage};

/// The bounds suit a normal and a very slow connection.
const TIMEOUT_MS_MIN: u64 = 1_500;
const TIMEOUT_MS_MAX: u64 = 24_000;

#[derive(Debug)]
pub(super) struct AdaptiveTimeout {
    pub(super) ms: u64,
    /// The lower bound, derived from the last round in which all nodes answered.
    least_ms: u64,
}

impl Default for AdaptiveTimeout {
    fn default() -> Self {
        Self { ms: TIMEOUT_MS_MIN, least_ms: TIMEOUT_MS_MIN }
    }
}

impl AdaptiveTimeout {
    /// Adapts to a round of answers; `None` if no node answered.
    pub(super) fn learn(&mut self, hearing: Option<&Coverage>, asked: Asked) {
        self.ms = match hearing {
            None => self.ms * 2,
            Some(all) if all.here == all.nodes => {
                self.least_ms = (asked.took_ms * 4).clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX);
                self.least_ms
            }
            // The missing nodes are up, but unreachable from here.
            Some(some) if !some.told.is_empty() => self.ms,
            // The missing nodes are unreachable for their peers too.
            Some(_) => (self.ms / 2).max(self.least_ms),
        };
        self.ms = self.ms.min(TIMEOUT_MS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_grows_for_a_slow_connection_but_not_for_a_dead_server() {
        let hearing = |here, told: &[&str]| Coverage {
            nodes: 3,
            here,
            told: told.iter().map(|node| ((*node).into(), "a".into())).collect(),
        };
        let mut patience = AdaptiveTimeout::default();
        let mut after = |hearing: Option<Coverage>, took_ms| {
            patience.learn(hearing.as_ref(), Asked { unix_ms: 0, took_ms });
            patience.ms
        };
        assert_eq!([after(None, 1_500), after(None, 3_000)], [3_000, 6_000]);
        assert_eq!(after(Some(hearing(1, &["b", "c"])), 6_000), 6_000);
        assert_eq!(after(Some(hearing(3, &[])), 1_000), 4_000);
        let outage: Vec<u64> = (0..9).map(|_| after(None, 0)).collect();
        assert_eq!(outage.last(), Some(&TIMEOUT_MS_MAX));
        let back: Vec<u64> = (0..4).map(|_| after(Some(hearing(2, &[])), TIMEOUT_MS_MAX)).collect();
        assert_eq!(back, [12_000, 6_000, 4_000, 4_000]);
    }
}
