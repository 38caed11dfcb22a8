//! When a holder with `start = "once"` starts a job.
//!
//! Docker cannot be left to restart a container, because it would then also start that after a boot, when another server may be the
//! holder. So the guard does what `unless-stopped` would.

use crate::time::{Instant, Span};

/// The pause between two starts doubles from the first of these to the second.
const PAUSES: [Span; 2] = [Span::from_ms(100), Span::from_ms(10_000)];
/// A container waits so long for those that it depends on.
const DEPENDENCIES_WITHIN: Span = Span::from_ms(60_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Run {
    Running,
    /// It has ended without being asked to.
    Failed,
    /// Somebody has stopped it, or has made it anew and not started it.
    Stopped,
}

/// One job, from the time at which it may run on this server.
#[derive(Clone, Copy, Debug)]
pub struct Starts {
    since: Instant,
    has_run: bool,
    not_before: Instant,
    pause: Span,
}

impl Starts {
    #[must_use]
    pub const fn new(now: Instant) -> Self {
        Self { since: now, has_run: false, not_before: now, pause: Span::ZERO }
    }

    /// For a job that an earlier guard has started.
    #[must_use]
    pub const fn resumed(now: Instant) -> Self {
        Self { has_run: true, ..Self::new(now) }
    }

    #[must_use]
    pub const fn has_run(&self) -> bool {
        self.has_run
    }

    /// Returns whether to start it now.
    pub fn decide(&mut self, now: Instant, run: Run, has_dependencies: bool) -> bool {
        self.has_run |= run == Run::Running;
        let is_wanted = if self.has_run {
            run == Run::Failed
        } else {
            has_dependencies || now.since(self.since) >= DEPENDENCIES_WITHIN
        };
        if !is_wanted || now < self.not_before {
            return false;
        }
        let [least, most] = PAUSES;
        self.pause =
            if now.since(self.not_before) >= most { least } else { self.pause.times(2).clamp(least, most) };
        self.not_before = now.after(self.pause);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_starts_after_its_dependencies_and_again_only_if_it_fails() {
        let mut starts = Starts::new(Instant::ZERO);
        for (ms, run, has_dependencies, is_started) in [
            (0, Run::Stopped, false, false),
            (1_000, Run::Stopped, true, true),
            (2_000, Run::Running, true, false),
            (3_000, Run::Stopped, true, false),
            (90_000, Run::Stopped, true, false),
            (91_000, Run::Failed, false, true),
            (91_050, Run::Failed, false, false),
            (91_100, Run::Failed, false, true),
        ] {
            let now = Instant::ZERO.after(Span::from_ms(ms));
            assert_eq!(starts.decide(now, run, has_dependencies), is_started, "at {ms} ms");
        }
    }

    #[test]
    fn a_restarted_guard_leaves_a_stopped_job_alone() {
        assert!(!Starts::resumed(Instant::ZERO).decide(Instant::ZERO, Run::Stopped, true));
        assert!(Starts::resumed(Instant::ZERO).decide(Instant::ZERO, Run::Failed, true));
    }

    #[test]
    fn a_dependency_that_never_works_only_delays_the_start() {
        assert!(Starts::new(Instant::ZERO).decide(
            Instant::ZERO.after(DEPENDENCIES_WITHIN),
            Run::Stopped,
            false
        ));
    }
}
