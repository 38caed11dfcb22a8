//! When a server orders a certificate, how long it waits after a failure, and when it warns.

use super::seen::Condition;
use crate::id::NodeId;
use crate::state::State;

pub const HOUR_S: u64 = 3_600;
pub const DAY_S: u64 = 24 * HOUR_S;
const WARN_BEFORE_S: u64 = 21 * DAY_S;
/// Multiplied by four after each failure. That makes five attempts in the first hour: Let's Encrypt allows an
/// account five failed validations per name and hour.
const RETRY_S_MIN: u64 = 15;
const RETRY_S_MAX: u64 = 6 * HOUR_S;
/// The longest `Retry-After` that is followed: the longest window of Let's Encrypt's limits.
const RETRY_AFTER_S_MAX: u64 = 7 * DAY_S;

/// A certificate's lifetime, or the CA's window for its renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub from_s: u64,
    pub until_s: u64,
}

/// A node's position among the servers that need certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rank {
    pub place: u64,
    pub of: u64,
}

/// The pause before the next attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    pub failures: u32,
    pub since_s: u64,
    pub wait_s: u64,
}

impl Rank {
    /// `None` for a witness, and for an isolated or removed node.
    #[must_use]
    pub fn of(state: &State, node: NodeId) -> Option<Self> {
        let servers =
            || state.members.values().filter(|member| member.role.serves() && !state.is_isolated(member.id));
        let place = servers().position(|member| member.id == node)?;
        Some(Self { place: place.try_into().ok()?, of: servers().count().try_into().ok()? })
    }

    fn share_of(self, length_s: u64) -> u64 {
        length_s / self.of.max(1) * self.place
    }
}

impl Period {
    const fn length_s(self) -> u64 {
        self.until_s.saturating_sub(self.from_s)
    }
}

/// When to renew: within the CA's `window` (RFC 9773), or else from two thirds of the lifetime on. The servers
/// are spread out, so that they neither reload together nor reach a rate limit together.
#[must_use]
pub fn renews_at_s(lifetime: Period, window: Option<Period>, rank: Rank) -> u64 {
    match window.filter(|window| window.length_s() > 0 && window.until_s <= lifetime.until_s) {
        Some(window) => window.from_s + rank.share_of(window.length_s()),
        None => lifetime.from_s + lifetime.length_s() * 2 / 3 + rank.share_of(lifetime.length_s() / 24),
    }
}

/// Rates the installed certificate, given the number of orders that have failed since the last success.
///
/// A certificate of 45 days is not yet due 21 days before its end. So the warning also needs a repeated
/// failure, or less than a quarter of the lifetime left.
#[must_use]
pub fn condition(lifetime: Option<Period>, failures: u32, now_s: u64) -> Condition {
    let Some(lifetime) = lifetime else {
        return if failures == 0 { Condition::Pending } else { Condition::Missing };
    };
    match lifetime.until_s.saturating_sub(now_s) {
        0 => Condition::Expired,
        left_s if left_s <= WARN_BEFORE_S && (failures > 1 || left_s < lifetime.length_s() / 4) => {
            Condition::Expiring { days_left: left_s / DAY_S }
        }
        _ => Condition::Valid,
    }
}

impl Backoff {
    /// After one more failure. `retry_after_s` is the pause that the CA asks for, or zero.
    #[must_use]
    pub fn failed(self, now_s: u64, retry_after_s: u64) -> Self {
        let own_s = RETRY_S_MIN.saturating_mul(4_u64.saturating_pow(self.failures)).min(RETRY_S_MAX);
        let wait_s = own_s.max(retry_after_s.min(RETRY_AFTER_S_MAX));
        Self { failures: self.failures.saturating_add(1), since_s: now_s, wait_s }
    }

    /// After a success. The pause prevents a loop if the new certificate is due at once.
    #[must_use]
    pub fn succeeded(now_s: u64, lifetime: Period) -> Self {
        Self { failures: 0, since_s: now_s, wait_s: (lifetime.length_s() / 3).clamp(1, RETRY_S_MAX) }
    }

    #[must_use]
    pub const fn until_s(self) -> u64 {
        self.since_s.saturating_add(self.wait_s)
    }

    /// A pause that begins far in the future was taken from a wrong clock, and does not count.
    #[must_use]
    pub const fn is_over(self, now_s: u64) -> bool {
        now_s >= self.until_s() || self.since_s > now_s.saturating_add(HOUR_S)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn days(from: u64, until: u64) -> Period {
        Period { from_s: from * DAY_S, until_s: until * DAY_S }
    }

    fn hours_of_renewal(window: Option<Period>) -> [u64; 3] {
        [0, 1, 2].map(|place| renews_at_s(days(0, 90), window, Rank { place, of: 3 }) / HOUR_S)
    }

    #[test]
    fn servers_renew_one_after_the_other_from_two_thirds_of_the_lifetime() {
        assert_eq!(hours_of_renewal(None), [60 * 24, 60 * 24 + 30, 60 * 24 + 60]);
    }

    #[test]
    fn the_window_of_the_ca_is_followed_unless_it_is_impossible() {
        assert_eq!(hours_of_renewal(Some(days(10, 13))), [240, 264, 288]);
        assert_eq!(hours_of_renewal(Some(days(13, 10))), hours_of_renewal(None));
        assert_eq!(hours_of_renewal(Some(days(89, 95))), hours_of_renewal(None));
    }

    #[test]
    fn the_warning_begins_21_days_before_the_end() {
        let on = |day, failures| condition(Some(days(0, 90)), failures, day * DAY_S);
        assert_eq!(on(68, 9), Condition::Valid);
        assert_eq!(on(69, 0), Condition::Expiring { days_left: 21 });
        assert_eq!(on(90, 0), Condition::Expired);
    }

    #[test]
    fn a_short_lifetime_causes_a_warning_only_if_the_renewal_fails() {
        for lifetime in [days(0, 6), days(0, 45), days(0, 64)] {
            let due_s = renews_at_s(lifetime, None, Rank { place: 31, of: 32 });
            assert_eq!(condition(Some(lifetime), 0, due_s + HOUR_S), Condition::Valid);
            assert!(matches!(condition(Some(lifetime), 2, due_s), Condition::Expiring { .. }));
        }
    }

    #[test]
    fn no_hour_has_more_than_five_attempts() {
        let mut backoff = Backoff::default();
        for failures in 1..100 {
            backoff = backoff.failed(backoff.until_s(), 0);
            assert_eq!(backoff.until_s() < HOUR_S, failures < 5);
        }
        assert_eq!(backoff.wait_s, RETRY_S_MAX);
    }

    #[test]
    fn a_pause_lasts_as_long_as_the_ca_asks_but_not_for_ever() {
        let backoff = Backoff::default().failed(10 * DAY_S, DAY_S);
        assert!(!backoff.is_over(11 * DAY_S - 1) && backoff.is_over(11 * DAY_S));
        assert!(!backoff.is_over(10 * DAY_S - 2) && backoff.is_over(9 * DAY_S), "the clock was corrected");
        assert_eq!(backoff.failed(0, u64::MAX).wait_s, RETRY_AFTER_S_MAX);
    }
}
