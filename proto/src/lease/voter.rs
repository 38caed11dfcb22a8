//! The voter's side: one promise at a time, which is never broken.
//!
//! **Invariant.** Only a release from its holder ends a promise early. Agreed epochs always rise, except for
//! renewals of the current promise.
//!
//! A non-voter runs the same code but sends no answers. So it knows the holder, and its promises already bind
//! if it becomes a voter.

use super::record::{BootId, Promise, Record};
use super::span::{OUTLIVED, prolonged_promise, promise_span};
use super::{Length, Rules, Verdict, View};
use crate::id::NodeId;
use crate::marks::Mark;
use crate::plan::Epoch;
use crate::rules::Rule;
use crate::time::{Instant, Span};

/// The retry delay when a refusal depends on a missing log entry instead of a timer.
pub(crate) const RETRY: Span = Span::from_ms(25);

/// How far a rank may exceed the highest known one, so that a hostile node cannot use up all ranks of a plan.
pub(crate) const RANK_JUMP_MAX: u32 = 65_536;

#[derive(Clone, Debug)]
pub(crate) struct Voter {
    rules: Rules,
    boot_id: BootId,
    highest: Epoch,
    spent: bool,
    promise: Option<Promise>,
    config_index: u64,
    config_since: Instant,
    silent_until: Instant,
}

impl Voter {
    /// Resumes from `record`. Without a record from this boot, starts silent (P7).
    pub(crate) fn start(
        rules: Rules,
        boot_id: BootId,
        record: Option<&Record>,
        durable_index: u64,
        now: Instant,
    ) -> Self {
        if let Some(record) = record.filter(|record| record.boot_id == boot_id) {
            return Self {
                rules,
                boot_id,
                highest: record.highest,
                spent: record.spent,
                promise: record.promise,
                config_index: record.config_index,
                config_since: Instant::from_ns(record.config_since_ns),
                silent_until: Instant::from_ns(record.silent_until_ns),
            };
        }
        let (highest, silent_until) = if rules.has(Rule::P7) {
            (Epoch::last_of(durable_index), now.after(OUTLIVED))
        } else {
            (Epoch::default(), Instant::ZERO)
        };
        let (config_index, config_since) = (0, now);
        Self { rules, boot_id, highest, spent: true, promise: None, config_index, config_since, silent_until }
    }

    pub(crate) const fn highest(&self) -> Epoch {
        self.highest
    }

    pub(crate) const fn promise(&self) -> Option<&Promise> {
        self.promise.as_ref()
    }

    /// Until when this voter refuses every request.
    pub(crate) fn silent_until(&self, view: &View<'_>) -> Instant {
        self.silent_until.max(view.free_at)
    }

    /// The newest configuration seen, and since when.
    pub(crate) const fn config(&self) -> (u64, Instant) {
        (self.config_index, self.config_since)
    }

    /// The promise that is valid at `now` and was given to a node other than `me`.
    pub(crate) fn bound(&self, me: NodeId, now: Instant) -> Option<&Promise> {
        self.promise.as_ref().filter(|promise| promise.binds_against(me, now))
    }

    /// The last epoch that is used up here. A new request must be above it.
    pub(crate) fn floor(&self) -> Option<Epoch> {
        match self.highest.rank.checked_sub(1) {
            _ if self.rules.has(Rule::P8) || self.spent => Some(self.highest),
            Some(rank) => Some(Epoch { rank, ..self.highest }),
            None => None,
        }
    }

    pub(crate) fn record(&self) -> Record {
        Record {
            boot_id: self.boot_id,
            highest: self.highest,
            spent: self.spent,
            promise: self.promise,
            config_index: self.config_index,
            config_since_ns: self.config_since.as_ns(),
            silent_until_ns: self.silent_until.as_ns(),
            held: None,
        }
    }

    /// Records the applied configuration. Returns whether it is new.
    pub(crate) fn observe(&mut self, config_index: u64, now: Instant) -> bool {
        let newer = config_index > self.config_index;
        if newer {
            (self.config_index, self.config_since) = (config_index, now);
        }
        newer
    }

    /// Answers a request. An agreement binds at once and must be recorded before it is sent.
    pub(crate) fn judge(
        &mut self,
        now: Instant,
        view: &View<'_>,
        asker: NodeId,
        epoch: Epoch,
        config_index: u64,
        length: Option<Length>,
    ) -> Verdict {
        match self.refusal_delay(now, view, asker, epoch, config_index) {
            Some(retry_after) => self.refusal(now, retry_after),
            None => {
                self.agree(now, view, asker, epoch, length.map(Length::promise));
                Verdict::Agreed
            }
        }
    }

    /// Makes the promise that [`Voter::judge`] has given at `now` cover a prolonged lease.
    pub(crate) fn prolong(&mut self, now: Instant) {
        let Some(promise) = self.promise.as_mut().filter(|_| self.rules.has(Rule::P15)) else { return };
        let end = now.after(prolonged_promise(promise.length.max(promise.length_before)));
        promise.end_ns = promise.end_ns.max(end.as_ns());
    }

    /// Whether [`Voter::judge`] would agree.
    pub(crate) fn would_agree(&self, now: Instant, view: &View<'_>, asker: NodeId, epoch: Epoch) -> bool {
        self.refusal_delay(now, view, asker, epoch, view.config.index).is_none()
    }

    pub(crate) fn refusal(&self, now: Instant, retry_after: Span) -> Verdict {
        let promised_to = self.promise.as_ref().filter(|promise| promise.runs(now)).map(|promise| promise.to);
        let retry_after_ms = u32::try_from(retry_after.as_ns().div_ceil(1_000_000)).unwrap_or(u32::MAX);
        Verdict::Refused { highest: self.highest, retry_after_ms, promised_to }
    }

    /// Whether `epoch` renews the current promise: it is for the same node, and the promise is still valid or
    /// nothing was agreed or burned since it expired. A promise for another address binds until it expires
    /// but is not renewed: its holder has not yet learned of the new address.
    pub(crate) fn renews(&self, now: Instant, view: &View<'_>, asker: NodeId, epoch: Epoch) -> bool {
        self.promise.as_ref().is_some_and(|promise| {
            promise.to == asker
                && promise.address == view.address
                && promise.first <= epoch
                && epoch <= promise.epoch
                && (promise.runs(now) || (promise.epoch == self.highest && !self.spent))
        })
    }

    /// The retry delay, if the request must be refused.
    fn refusal_delay(
        &self,
        now: Instant,
        view: &View<'_>,
        asker: NodeId,
        epoch: Epoch,
        config_index: u64,
    ) -> Option<Span> {
        let silent_until = self.silent_until(view);
        if now < silent_until {
            if now < view.free_at {
                Mark::AddressNotFreeYet.hit();
            }
            return Some(silent_until.since(now));
        }
        if self.rules.has(Rule::P2) && view.config.index < self.config_index {
            return Some(RETRY);
        }
        if let Some(promise) = self.bound(asker, now) {
            return Some(promise.end().since(now));
        }
        if self.renews(now, view, asker, epoch) {
            return None;
        }
        if self.promise.is_some_and(|promise| promise.to == asker && promise.address != view.address) {
            Mark::NotRenewedElsewhere.hit();
        }
        let successor = view.valid_plan().and_then(|plan| plan.successor_of(epoch));
        if successor.is_none_or(|successor| successor.node != asker) {
            return Some(RETRY);
        }
        let admitted = config_index == view.config.index && view.config.admits(epoch.plan);
        if self.rules.has(Rule::P2) && !admitted {
            return Some(RETRY);
        }
        let used_up = epoch < self.highest || (epoch == self.highest && self.spent);
        let known = if self.highest.plan == epoch.plan { self.highest.rank } else { 0 };
        let too_far = epoch.rank > known.saturating_add(RANK_JUMP_MAX);
        if used_up || too_far { Some(Span::ZERO) } else { None }
    }

    /// `asked` is the length of the promise, if the request names one.
    fn agree(&mut self, now: Instant, view: &View<'_>, asker: NodeId, epoch: Epoch, asked: Option<Span>) {
        if self.renews(now, view, asker, epoch) {
            let Some(promise) = self.promise.as_mut() else { return };
            if !promise.runs(now) {
                Mark::RenewedAfterTheEnd.hit();
            }
            let earlier = if epoch < promise.epoch { promise.length_before } else { Span::ZERO };
            let end = now.after(asked.unwrap_or(promise.length.max(earlier)));
            let kept_ns = if self.rules.has(Rule::P18Longest) { promise.end_ns } else { 0 };
            promise.end_ns = kept_ns.max(end.as_ns());
            return;
        }
        let Some((plan, successor)) =
            view.valid_plan().and_then(|plan| Some((plan, plan.successor_of(epoch)?)))
        else {
            return;
        };
        let length = promise_span(plan.lease(), successor.slack());
        let end_ns = now.after(asked.unwrap_or(length)).as_ns();
        let (address, length_before) = (view.address, Span::ZERO);
        let fresh = Promise { to: asker, epoch, first: epoch, address, end_ns, length, length_before };
        // A valid promise can only belong to the requester here, so the new epoch continues it. A node that
        // requests another address has left the previous one.
        let runs = |promise: &Promise| promise.runs(now) && promise.address == address;
        self.promise = Some(match self.promise.filter(runs) {
            Some(old) => Promise {
                first: old.first,
                end_ns: end_ns.max(old.end_ns),
                length_before: old.length.max(old.length_before),
                ..fresh
            },
            None => fresh,
        });
        (self.highest, self.spent) = (epoch, false);
    }

    /// `from` released `epoch` and all earlier ones. Returns whether that ended a promise.
    pub(crate) fn release(&mut self, from: NodeId, epoch: Epoch) -> bool {
        let Some(promise) = self.promise.filter(|promise| promise.to == from && promise.epoch <= epoch)
        else {
            return false;
        };
        self.promise = None;
        if self.rules.has(Rule::P8) && self.highest == promise.epoch {
            self.spent = true;
        }
        true
    }

    /// This node will never ask for `epoch`, nor for anything below, again.
    pub(crate) fn retire_epoch(&mut self, epoch: Epoch) {
        if self.rules.has(Rule::P8) && epoch >= self.highest {
            (self.highest, self.spent) = (epoch, true);
        }
    }

    /// This node uses `epoch` itself, whether or not it has a vote.
    pub(crate) fn use_up(&mut self, epoch: Epoch) {
        if epoch > self.highest {
            (self.highest, self.spent) = (epoch, false);
        }
    }
}
