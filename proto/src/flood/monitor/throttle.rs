//! When a node starts and stops throttling itself.
//!
//! A throttled node sends too little for its detectors to see. So dropped SYNs count as well: the flood is
//! not over while programs send more than the limit allows.
//!
//! | state | tick | then |
//! |---|---|---|
//! | Free | nothing | Free |
//! | Free | suspected | Throttled, suspected |
//! | Free | confirmed | Throttled, confirmed |
//! | Free | only drops | Free |
//! | Free | 20 quiet seconds | Free |
//! | Free | 70 seconds of drops | Free |
//! | Throttled, suspected | nothing | Throttled, suspected |
//! | Throttled, suspected | suspected | Throttled, suspected |
//! | Throttled, suspected | confirmed | Throttled, confirmed |
//! | Throttled, suspected | only drops | Throttled, suspected |
//! | Throttled, suspected | 20 quiet seconds | Free |
//! | Throttled, suspected | 70 seconds of drops | Free |
//! | Throttled, confirmed | nothing | Throttled, confirmed |
//! | Throttled, confirmed | suspected | Throttled, confirmed |
//! | Throttled, confirmed | confirmed | Throttled, confirmed |
//! | Throttled, confirmed | only drops | Throttled, confirmed |
//! | Throttled, confirmed | 20 quiet seconds | Free |
//! | Throttled, confirmed | 70 seconds of drops | Throttled, confirmed |
//!
//! **Invariant.** After a confirmed flood, a node stays throttled for as long as SYNs are dropped. After a
//! suspected one, it lifts the throttle as a test after [`LIFT_DELAY_MIN`], because a busy crawler always
//! exceeds the limit. Each failed lift doubles that delay, up to [`LIFT_DELAY_MAX`].

use crate::detect::Level;
use crate::time::Span;

/// The throttle is lifted after this long without drops or alarms.
const QUIET: Span = Span::from_ms(10_000);
/// The first delay before the throttle of a suspected flood is lifted as a test.
const LIFT_DELAY_MIN: Span = Span::from_ms(60_000);
/// The longest delay between two lifts.
const LIFT_DELAY_MAX: Span = Span::from_ms(3_600_000);

/// Whether this node throttles itself.
#[derive(Clone, Debug)]
pub(super) struct Throttle {
    /// The highest level since throttling began; `Calm` while not throttled.
    worst: Level,
    quiet: Span,
    /// The time since the throttle last went on or off.
    lasted: Span,
    lift_delay: Span,
}

impl Throttle {
    /// `worst` is the level that the previous agent left behind, or `Calm`.
    pub(super) const fn resumed(worst: Level) -> Self {
        Self { worst, quiet: Span::ZERO, lasted: Span::ZERO, lift_delay: LIFT_DELAY_MIN }
    }

    pub(super) fn is_on(&self) -> bool {
        self.worst >= Level::Suspect
    }

    /// Takes the alarm level and the dropped SYNs of a tick. Returns whether the node is throttled.
    pub(super) fn update(&mut self, elapsed: Span, level: Level, cut: u64) -> bool {
        self.lasted = self.lasted.plus(elapsed);
        if self.is_on() {
            self.stay(elapsed, level, cut)
        } else {
            self.begin(level)
        }
        self.is_on()
    }

    fn begin(&mut self, level: Level) {
        if self.lasted >= self.lift_delay {
            self.lift_delay = LIFT_DELAY_MIN;
        }
        if level >= Level::Suspect {
            (self.worst, self.quiet, self.lasted) = (level, Span::ZERO, Span::ZERO);
        }
    }

    fn stay(&mut self, elapsed: Span, level: Level, cut: u64) {
        self.worst = self.worst.max(level);
        let has_alarm = level >= Level::Suspect;
        self.quiet = if has_alarm || cut > 0 { Span::ZERO } else { self.quiet.plus(elapsed) };
        let tries = !has_alarm && self.worst < Level::Convict && self.lasted >= self.lift_delay;
        if self.quiet >= QUIET {
            (self.worst, self.lasted) = (Level::Calm, Span::ZERO);
        } else if tries {
            (self.worst, self.lasted) = (Level::Calm, Span::ZERO);
            self.lift_delay = self.lift_delay.times(2).min(LIFT_DELAY_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, string::String, vec::Vec};

    fn tick(throttle: &mut Throttle, level: Level, cut: u64) {
        throttle.update(Span::from_ms(100), level, cut);
    }

    fn ticks(throttle: &mut Throttle, seconds: u64, level: Level, cut: u64) {
        (0..seconds * 10).for_each(|_| tick(throttle, level, cut));
    }

    fn state(throttle: &Throttle) -> &'static str {
        match throttle.worst {
            Level::Blind | Level::Calm => "Free",
            Level::Suspect => "Throttled, suspected",
            Level::Convict => "Throttled, confirmed",
        }
    }

    type Drive = (&'static str, fn(&mut Throttle));

    #[test]
    fn the_table_in_the_docs_is_what_the_throttle_does() {
        let drives: [Drive; 6] = [
            ("nothing", |t| tick(t, Level::Calm, 0)),
            ("suspected", |t| tick(t, Level::Suspect, 0)),
            ("confirmed", |t| tick(t, Level::Convict, 0)),
            ("only drops", |t| tick(t, Level::Calm, 5)),
            ("20 quiet seconds", |t| ticks(t, 20, Level::Calm, 0)),
            ("70 seconds of drops", |t| ticks(t, 70, Level::Calm, 1)),
        ];
        let mut rows = Vec::new();
        for worst in [Level::Calm, Level::Suspect, Level::Convict] {
            for (name, drive) in &drives {
                let mut throttle = Throttle::resumed(worst);
                let before = state(&throttle);
                drive(&mut throttle);
                rows.push(format!("//! | {before} | {name} | {} |", state(&throttle)));
            }
        }
        let docs: Vec<String> = include_str!("throttle.rs")
            .lines()
            .filter(|line| line.starts_with("//! | ") && !line.contains("| state |"))
            .map(String::from)
            .collect();
        assert_eq!(docs, rows);
    }

    #[test]
    fn a_flood_that_is_only_suspected_is_tried_at_ever_longer_intervals() {
        let mut throttle = Throttle::resumed(Level::Calm);
        let mut tries = Vec::new();
        for tick in 0..4 * 36_000_u64 {
            let was_on = throttle.is_on();
            // Whenever it is free, the flood is suspected again.
            let level = if was_on { Level::Calm } else { Level::Suspect };
            throttle.update(Span::from_ms(100), level, 90);
            if was_on && !throttle.is_on() {
                tries.push(tick / 600);
            }
        }
        assert_eq!(tries, [1, 3, 7, 15, 31, 63, 123, 183]);
    }

    #[test]
    fn a_quiet_hour_resets_the_lift_delay() {
        let mut throttle = Throttle::resumed(Level::Suspect);
        ticks(&mut throttle, 61, Level::Calm, 9);
        assert!(!throttle.is_on());
        ticks(&mut throttle, 3_600, Level::Calm, 0);
        throttle.update(Span::from_ms(100), Level::Suspect, 0);
        ticks(&mut throttle, 61, Level::Calm, 9);
        assert!(!throttle.is_on(), "sixty seconds again");
    }
}
