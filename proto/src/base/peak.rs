//! The longest of some recent delays.

use crate::time::{Instant, Span};

/// It fades evenly, so that a rare delay is still known when it recurs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peak {
    fades_in: Span,
    longest: Span,
    at: Instant,
}

impl Peak {
    #[must_use]
    pub(crate) const fn fading_in(fades_in: Span) -> Self {
        Self { fades_in, longest: Span::ZERO, at: Instant::ZERO }
    }

    pub(crate) fn record(&mut self, now: Instant, delay: Span) {
        if delay >= self.at(now) {
            (self.longest, self.at) = (delay, now);
        }
    }

    #[must_use]
    pub(crate) fn at(&self, now: Instant) -> Span {
        let left_ms = self.at.after(self.fades_in).since(now).as_ms();
        self.longest.times(left_ms).part(self.fades_in.as_ms().max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_fades_until_a_shorter_one_is_the_longest() {
        let (mut peak, at) =
            (Peak::fading_in(Span::from_ms(1_000)), |ms| Instant::ZERO.after(Span::from_ms(ms)));
        peak.record(at(0), Span::from_ms(80));
        peak.record(at(250), Span::from_ms(30));
        assert_eq!([250, 500, 1_000, 9_000].map(|ms| peak.at(at(ms)).as_ms()), [60, 40, 0, 0]);
        peak.record(at(750), Span::from_ms(30));
        assert_eq!(peak.at(at(750)).as_ms(), 30);
    }
}
