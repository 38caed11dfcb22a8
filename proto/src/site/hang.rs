//! When an application that usually answers at once counts as hung, before its checks have timed out.
//!
//! **Invariant.** This only lets an endpoint move sooner. Restarts follow [`super::health`] alone.

use super::Site;
use crate::id::Name;
use crate::peak::Peak;
use crate::service::{Check, FALL, Service, TIMEOUT_MS};
use crate::time::{Instant, Span};
use alloc::collections::BTreeSet;

/// A visitor who has waited for so long is a reason for a check.
pub const WAIT_MIN: Span = Span::from_ms(50);
const SILENCE_MIN: Span = Span::from_ms(250);
/// The silence must last so many times as long as the slowest recent answer.
const ANSWERS: u64 = 5;
const REMEMBERED_FOR: Span = Span::from_ms(3_600_000);

/// How long the checks of a healthy application have taken.
#[derive(Clone, Copy, Debug)]
pub struct AnswerTimes(Peak);

impl Default for AnswerTimes {
    fn default() -> Self {
        Self(Peak::fading_in(REMEMBERED_FOR))
    }
}

impl AnswerTimes {
    pub fn record(&mut self, now: Instant, took: Span) {
        self.0.record(now, took.min(Span::from_ms(TIMEOUT_MS.into())));
    }

    /// For how long it must answer nobody. `None` for a slow application, and if the operator has chosen a timeout.
    #[must_use]
    pub fn hangs_after(&self, service: &Service, now: Instant) -> Option<Span> {
        let is_usual = matches!(service.check, Check::Http { .. })
            && (service.timeout_ms, service.fall) == (TIMEOUT_MS, FALL);
        let silence = self.0.at(now).times(ANSWERS).max(SILENCE_MIN);
        (is_usual && silence.as_ms() < TIMEOUT_MS.into()).then_some(silence)
    }
}

impl Site {
    /// The services of which all endpoints [move cheaply](Self::moves_cheaply).
    #[must_use]
    pub fn services_that_move_cheaply(&self) -> BTreeSet<Name> {
        let of = |is_cheap: bool| {
            let endpoints = self.endpoints.iter().filter(|(name, _)| self.moves_cheaply(name) == is_cheap);
            BTreeSet::from_iter(endpoints.flat_map(|(_, spec)| spec.services.iter().cloned()))
        };
        &of(true) - &of(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fast_application_with_the_usual_timeout_is_judged_early() {
        let service = Service::new("web".parse().unwrap(), Check::http(80, "/"));
        let after = |took_ms, service: &Service, later: Span| {
            let mut times = AnswerTimes::default();
            times.record(Instant::ZERO, Span::from_ms(took_ms));
            times.hangs_after(service, Instant::ZERO.after(later)).map(Span::as_ms)
        };
        assert_eq!([2, 70, 80].map(|ms| after(ms, &service, Span::ZERO)), [Some(250), Some(350), None]);
        assert_eq!(after(9_000, &service, REMEMBERED_FOR), Some(250));
        assert_eq!(after(2, &Service { timeout_ms: 2_000, ..service.clone() }, Span::ZERO), None);
        assert_eq!(after(2, &Service { fall: 3, ..service }, Span::ZERO), None);
    }
}
