//! What follows from the outcomes of an endpoint's checks: what this node reports, and when it checks again.
//!
//! **Invariant.** A holder that visitors reach never reports [`Progress::Unable`], because that hands the endpoint over.
//! The trouble of a service hits all servers, and the next holder could not get the visitors.

use std::time::Duration;

use stead_proto::roster::bounded_text;
use stead_proto::routing::Progress;
use stead_proto::site::{Driver, EndpointSpec};
use stead_proto::time::{Instant, Span};

use super::router::{GRACE_PERIOD, Outcome};
use crate::api::Failure;
use crate::dns;

/// How often a holder checks a complete change.
const CHECK_EVERY: Duration = Duration::from_secs(20);
/// The first and the longest pause of a holder that waits for a change.
const WAIT: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(10)];
/// The shortest pause of another node after a failure.
const DRY_RUN_AGAIN: Duration = Duration::from_secs(30);
/// Services fail for a moment all the time. A longer failure is worth an incident, since a takeover would not work.
const UNCHECKED_MAX: Span = Span::from_ms(120_000);

/// How often a service may be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    /// Between the checks of a node that does not hold the endpoint.
    pub(super) dry_run_every: Duration,
    /// The first and the longest pause after a failure.
    retry: [Duration; 2],
}

impl Pace {
    pub(super) const USUAL: Self = Self { dry_run_every: Duration::from_secs(300), retry: WAIT };
    /// Robot allows 100 reads and 50 moves an hour, and blocks an address after three failed logins in ten minutes.
    const ROBOT: Self = Self {
        dry_run_every: Duration::from_secs(900),
        retry: [Duration::from_secs(75), Duration::from_secs(600)],
    };
    /// One check is several runs of lexicon, and deSEC allows 2,000 requests a day.
    const LEXICON: Self = Self {
        dry_run_every: Duration::from_secs(3_600),
        retry: [Duration::from_secs(1), Duration::from_secs(900)],
    };

    pub(super) fn of(spec: &EndpointSpec, alias: Option<&str>) -> Self {
        let domain = spec.domains().find(|(_, host)| alias.is_none_or(|alias| alias == *host));
        match &spec.driver {
            Driver::FloatingIp(floating) if floating.service == "hetzner-robot" && alias.is_none() => {
                Self::ROBOT
            }
            _ if domain.is_some_and(|(dns, _)| dns::is_rationed(dns)) => Self::LEXICON,
            Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) | Driver::Dns(_) | Driver::FloatingIp(_) => {
                Self::USUAL
            }
        }
    }
}

/// What a holder knows of the way of its visitors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Route {
    #[default]
    Missing,
    /// The previous agent held the endpoint until a moment ago.
    Inherited,
    /// The last answer of the service showed it.
    Seen,
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    pub(super) route: Route,
    /// Consecutive unsuccessful ones.
    pub(super) failed: u32,
    unchecked_since: Option<Instant>,
}

impl Checks {
    /// Takes an outcome. Returns what to report, unless the last report stands, and the pause until the next check.
    pub(super) fn take(
        &mut self,
        now: Instant,
        outcome: Outcome,
        held_for: Option<Span>,
        pace: Pace,
    ) -> (Option<Progress>, Duration) {
        let failed = self.failed;
        let backoff =
            |[first, longest]: [Duration; 2]| first.saturating_mul(2_u32.saturating_pow(failed)).min(longest);
        let unchecked_since = self.unchecked_since.take().unwrap_or(now);
        self.failed = failed.saturating_add(1);
        let problem = match outcome {
            Outcome::Done(progress) => {
                (self.route, self.failed) =
                    (if held_for.is_some() { Route::Seen } else { Route::Missing }, 0);
                return (Some(progress), if held_for.is_some() { CHECK_EVERY } else { pace.dry_run_every });
            }
            Outcome::Waits => return (Some(Progress::Pending), backoff(WAIT)),
            Outcome::Blocked(why) => Progress::Blocked(bounded_text(&why)),
            Outcome::Unchecked(failure) if self.is_routed_despite(&failure) => {
                self.unchecked_since = Some(unchecked_since);
                if !matches!(failure, Failure::Refused(_)) && now.since(unchecked_since) < UNCHECKED_MAX {
                    return (
                        (self.route == Route::Inherited).then_some(Progress::Pending),
                        backoff(pace.retry),
                    );
                }
                let why = format!("{failure}. The site stays here, but could not move now");
                Progress::Blocked(bounded_text(&why))
            }
            Outcome::Failed(failure) | Outcome::Unchecked(failure) => {
                self.route = Route::Missing;
                Progress::Unable(bounded_text(&failure.to_string()))
            }
        };
        match held_for {
            // A reported failure can cost the holder its endpoint, so a new holder retries first.
            Some(held_for) if held_for < GRACE_PERIOD => (Some(Progress::Pending), backoff(pace.retry)),
            Some(_) => (Some(problem), backoff(pace.retry)),
            None => (Some(problem), backoff(pace.retry).max(DRY_RUN_AGAIN)),
        }
    }

    /// The first holder of an endpoint also counts as [`Route::Inherited`], and may never have had a token that works.
    const fn is_routed_despite(&self, failure: &Failure) -> bool {
        match self.route {
            Route::Missing => false,
            Route::Inherited => !matches!(failure, Failure::Refused(_)),
            Route::Seen => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Option<Span> = Some(Span::from_ms(3_600_000));
    const ACTIVE: Progress = Progress::Active { since_unix_ms: 0, took_ms: 0, old_until_unix_ms: 0 };

    #[test]
    fn a_service_that_does_not_answer_is_reported_after_two_minutes_and_moves_nothing() {
        let mut checks = active();
        let mut at =
            |seconds: u64| checks.take(second(seconds), Outcome::Unchecked(outage()), LONG, Pace::USUAL).0;
        assert_eq!([at(20), at(139)], [None, None]);
        assert!(matches!([at(140), at(9_000)], [Some(Progress::Blocked(_)), Some(Progress::Blocked(_))]));
    }

    #[test]
    fn a_revoked_token_is_reported_at_once_and_moves_nothing() {
        assert!(matches!(reported(active(), Outcome::Unchecked(refusal())), Some(Progress::Blocked(_))));
    }

    #[test]
    fn a_holder_that_visitors_do_not_reach_hands_over() {
        let inherited = || Checks { route: Route::Inherited, ..Checks::default() };
        for (checks, outcome) in [
            (Checks::default(), Outcome::Unchecked(outage())),
            (active(), Outcome::Failed(outage())),
            (inherited(), Outcome::Unchecked(refusal())),
        ] {
            assert!(matches!(reported(checks, outcome), Some(Progress::Unable(_))));
        }
        assert_eq!(reported(inherited(), Outcome::Unchecked(outage())), Some(Progress::Pending));
    }

    #[test]
    fn a_failing_holder_stays_within_the_quotas() {
        let checks_within = |seconds: u64, pace| {
            let (mut checks, mut passed, mut count) = (Checks::default(), Duration::ZERO, 0);
            while passed.as_secs() < seconds {
                passed += checks.take(second(0), Outcome::Failed(refusal()), LONG, pace).1;
                count += 1;
            }
            count
        };
        assert!(checks_within(3_600, Pace::ROBOT) < 50 / 3);
        assert!(checks_within(86_400, Pace::LEXICON) < 2_000 / 12);
    }

    fn active() -> Checks {
        let mut checks = Checks::default();
        checks.take(second(0), Outcome::Done(ACTIVE), LONG, Pace::USUAL);
        checks
    }

    fn reported(mut checks: Checks, outcome: Outcome) -> Option<Progress> {
        checks.take(second(20), outcome, LONG, Pace::USUAL).0
    }

    fn second(number: u64) -> Instant {
        Instant::from_ns(number * 1_000_000_000)
    }

    fn outage() -> Failure {
        Failure::Transient("no answer".into())
    }

    fn refusal() -> Failure {
        Failure::Refused("the token is refused".into())
    }
}
