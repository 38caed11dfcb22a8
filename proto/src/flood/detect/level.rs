//! Alarm levels and their hysteresis.
//!
//! **Invariant.** An alarm rises in the tick that shows its cause, and falls only after [`HOLD`] without one.
//! Losing a sensor does not end an alarm early: otherwise an attacker could clear it by unloading the sensor.

use crate::time::{Instant, Span};
use serde::{Deserialize, Serialize};

/// How long an alarm lasts after its cause has ended.
pub const HOLD: Span = Span::from_ms(10_000);

/// A detector's alarm level, in order of severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// No input: the sensor is missing.
    #[default]
    Blind,
    /// No alarm.
    Calm,
    /// A suspected flood: the node throttles itself.
    Suspect,
    /// A confirmed flood: the peers act, too.
    Convict,
}

impl Level {
    /// `self` if `reached`, calm otherwise.
    pub(super) const fn when(self, reached: bool) -> Self {
        if reached { self } else { Self::Calm }
    }
}

/// The state of one detector, with its figures for display.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DetectorState {
    pub level: Level,
    /// When the level last changed.
    pub since: Instant,
    /// Events per second, over the detector's window.
    pub rate: u64,
    /// The value that is compared with `threshold`.
    pub sum: u64,
    pub threshold: u64,
}

/// The result of one tick, before hysteresis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Reading {
    pub(super) level: Level,
    pub(super) rate: u64,
    pub(super) sum: u64,
    pub(super) threshold: u64,
}

/// The hysteresis state of one alarm.
#[derive(Clone, Debug, Default)]
pub(super) struct Alarm {
    level: Level,
    since: Instant,
    quiet: Span,
}

impl Alarm {
    /// Takes the reading of a tick that ended at `now` and lasted `elapsed`.
    pub(super) fn update(&mut self, now: Instant, elapsed: Span, reading: Reading) -> DetectorState {
        let next = self.next(elapsed, reading.level);
        if next != self.level {
            (self.level, self.since) = (next, now);
        }
        let Reading { rate, sum, threshold, .. } = reading;
        DetectorState { level: self.level, since: self.since, rate, sum, threshold }
    }

    fn next(&mut self, elapsed: Span, seen: Level) -> Level {
        if seen >= self.level || self.level <= Level::Calm {
            self.quiet = Span::ZERO;
            return seen;
        }
        self.quiet = self.quiet.plus(elapsed);
        if self.quiet < HOLD {
            return self.level;
        }
        self.quiet = Span::ZERO;
        seen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(alarm: &mut Alarm, now_ms: u64, level: Level) -> Level {
        let now = Instant::ZERO.after(Span::from_ms(now_ms));
        alarm.update(now, Span::from_ms(1_000), Reading { level, ..Reading::default() }).level
    }

    #[test]
    fn an_alarm_rises_at_once_and_falls_after_ten_quiet_seconds() {
        let mut alarm = Alarm::default();
        assert_eq!(update(&mut alarm, 0, Level::Convict), Level::Convict);
        for second in 1..10 {
            assert_eq!(update(&mut alarm, second * 1_000, Level::Calm), Level::Convict);
        }
        assert_eq!(update(&mut alarm, 10_000, Level::Calm), Level::Calm);
    }

    #[test]
    fn a_reason_in_between_starts_the_ten_seconds_again() {
        let mut alarm = Alarm::default();
        update(&mut alarm, 0, Level::Suspect);
        for second in 1..=9 {
            update(&mut alarm, second * 1_000, Level::Calm);
        }
        update(&mut alarm, 10_000, Level::Suspect);
        assert_eq!(update(&mut alarm, 11_000, Level::Calm), Level::Suspect);
    }

    #[test]
    fn losing_a_sensor_does_not_end_an_alarm_early() {
        let mut alarm = Alarm::default();
        update(&mut alarm, 0, Level::Convict);
        assert_eq!(update(&mut alarm, 1_000, Level::Blind), Level::Convict);
        for second in 2..10 {
            update(&mut alarm, second * 1_000, Level::Blind);
        }
        assert_eq!(update(&mut alarm, 10_000, Level::Blind), Level::Blind);
    }
}
