//! The certificate of one server, with the agent's real rules for its renewal, and a CA that fails now and then.

use crate::models::view::{Told, View};
use crate::rng::Rng;
use stead_proto::features::certificates::renewal::{Backoff, DAY_S, Period, Rank, condition, renews_at_s};
use stead_proto::features::certificates::seen::CertificateSeen;
use stead_proto::mesh::{Event, Observation};

const LIFETIME_S: u64 = 45 * DAY_S;
/// At the start of a run. It is due within five days, and would expire before the operator is back.
pub(super) const AGE_DAYS: [u64; 2] = [25, 29];
const ORDER_S: u64 = 30;
const FAILS_PPM: u64 = 200_000;

#[derive(Debug)]
pub(super) struct Certificate {
    lifetime: Option<Period>,
    backoff: Backoff,
    /// When the order under way ends, or the next one begins.
    due_s: u64,
    is_ordered: bool,
    told: Told<CertificateSeen>,
    rng: Rng,
}

impl Certificate {
    pub(super) fn new(issued_s: Option<u64>, rng: Rng) -> Self {
        let lifetime = issued_s.map(lifetime);
        Self {
            lifetime,
            backoff: Backoff::default(),
            due_s: 0,
            is_ordered: false,
            told: Told::nothing(),
            rng,
        }
    }

    pub(super) fn restart(&mut self) {
        (self.due_s, self.is_ordered, self.told) = (0, false, Told::nothing());
    }

    pub(super) fn is_valid(&self, now_ms: u64) -> bool {
        self.lifetime.is_some_and(|lifetime| now_ms / 1_000 < lifetime.until_s)
    }

    /// When an order begins or ends, or the certificate expires.
    pub(super) fn deadlines_ms(&self) -> impl Iterator<Item = u64> {
        self.lifetime
            .map(|lifetime| lifetime.until_s)
            .into_iter()
            .chain([self.due_s])
            .map(|at_s| at_s * 1_000)
    }

    pub(super) fn step(&mut self, view: &View<'_>, events: &mut Vec<Event>) {
        let now_s = view.now.unix_ms / 1_000;
        if now_s < self.due_s {
            return;
        }
        let Some(rank) = Rank::of(view.state, view.me) else { return };
        if std::mem::take(&mut self.is_ordered) {
            if view.has_token && !view.is_full && !self.rng.chance(FAILS_PPM) {
                self.lifetime = Some(lifetime(now_s));
                self.backoff = Backoff::succeeded(now_s, lifetime(now_s));
            } else {
                self.backoff = self.backoff.failed(now_s, 0);
            }
        }
        let renews_s =
            self.lifetime.map_or(0, |lifetime| renews_at_s(lifetime, None, rank)).max(self.backoff.until_s());
        self.is_ordered = now_s >= renews_s;
        self.due_s = if self.is_ordered { now_s + ORDER_S } else { renews_s };
        let seen = CertificateSeen {
            name: view.name.clone(),
            condition: condition(self.lifetime, self.backoff.failures, now_s),
            expires_unix_s: self.lifetime.map(|lifetime| lifetime.until_s),
            renews_unix_s: Some(renews_s),
            error: (self.backoff.failures > 0).then(|| "the order failed".into()),
            revocation_error: None,
        };
        events.extend(
            self.told
                .news(seen)
                .map(|seen| Event::Observed(Observation::Certificate { seen: seen.into(), claim: None })),
        );
    }
}

const fn lifetime(from_s: u64) -> Period {
    Period { from_s, until_s: from_s + LIFETIME_S }
}
