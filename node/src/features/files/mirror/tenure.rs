//! Since when this server has held a mirror's endpoint. From then on no other server has taken a visitor's write, even if the jobs here
//! start much later, as after the wait for a late copy.
//!
//! **Invariant.** The answer is never too early, because that would make the loss of a takeover look smaller.

use std::collections::BTreeSet;
use std::time::Instant;

use stead_proto::id::Name;
use tokio::sync::watch;

pub(super) struct Tenure {
    /// The endpoints that this server holds.
    held: watch::Receiver<BTreeSet<Name>>,
    endpoint: Option<Name>,
    since: Option<Instant>,
}

impl Tenure {
    pub(super) const fn new(held: watch::Receiver<BTreeSet<Name>>, endpoint: Option<Name>) -> Self {
        Self { held, endpoint, since: None }
    }

    pub(super) fn update(&mut self, now: Instant) {
        let held = self.held.borrow_and_update();
        if !self.endpoint.as_ref().is_some_and(|endpoint| held.contains(endpoint)) {
            self.since = None;
        } else if self.since.is_none() || held.has_changed() {
            // During one long round, the lease may have gone and come back.
            self.since = Some(now);
        }
    }

    pub(super) const fn since(&self) -> Option<Instant> {
        self.since
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn it_begins_anew_after_each_break_of_the_lease_also_an_unseen_one() {
        let www: Name = "www".parse().unwrap();
        let held = watch::Sender::new(BTreeSet::new());
        let mut tenure = Tenure::new(held.subscribe(), Some(www.clone()));
        let start = Instant::now();
        let mut since_at = |seconds| {
            tenure.update(start + Duration::from_secs(seconds));
            tenure.since().map(|since| since.duration_since(start).as_secs())
        };
        assert_eq!(since_at(0), None);

        held.send_replace([www.clone()].into());
        assert_eq!([since_at(1), since_at(120)], [Some(1); 2]);

        held.send_replace(BTreeSet::new());
        held.send_replace([www].into());
        assert_eq!(since_at(600), Some(600));

        held.send_replace(BTreeSet::new());
        assert_eq!(since_at(601), None);
    }
}
