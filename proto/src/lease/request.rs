//! This node's lease request for one epoch, and the count of the voters' answers.
//!
//! **Invariant.** Only agreements under this node's applied configuration count, each from the time its
//! request was sent, and for the length of that request. Bounded by the number of voters.

use super::{Length, Rules, View};
use crate::config::Config;
use crate::id::NodeId;
use crate::marks::Mark;
use crate::plan::Epoch;
use crate::rules::Rule;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};

#[derive(Clone, Debug)]
pub(crate) struct LeaseRequest {
    pub(crate) epoch: Epoch,
    /// The length of a request that names none.
    pub(crate) planned: Span,
    pub(crate) begun: Instant,
    pub(crate) ask_at: Instant,
    pub(crate) asked_at: Option<Instant>,
    /// A step-down request: sent only to the current holder, which a newer plan replaces.
    pub(crate) step_down: bool,
    /// Refusals of requests sent before this time are ignored.
    refused_from: Instant,
    agreed: BTreeMap<NodeId, Agreement>,
    refused: BTreeMap<NodeId, Refusal>,
}

#[derive(Clone, Copy, Debug)]
struct Agreement {
    config_index: u64,
    until: Instant,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal {
    pub(crate) highest: Epoch,
    pub(crate) ready_at: Instant,
    pub(crate) promised_to: Option<NodeId>,
}

/// Whether a request can still succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prospect {
    /// A majority may agree soon.
    Open,
    /// Too many voters will never agree to this epoch.
    UsedUp,
    /// Too many voters are bound by promises, until about this time.
    Bound(Instant),
}

/// How far the holder has got with prolonging its lease.
#[derive(Clone, Debug)]
pub(crate) enum Prolongation {
    Unwanted,
    Requested(LeaseRequest),
    Granted,
}

impl Prolongation {
    /// When the request is due again.
    pub(crate) const fn deadline(&self) -> Instant {
        match self {
            Self::Requested(request) => request.ask_at,
            Self::Unwanted | Self::Granted => Instant::NEVER,
        }
    }
}

impl LeaseRequest {
    pub(crate) const fn new(epoch: Epoch, planned: Span, now: Instant, step_down: bool) -> Self {
        Self {
            epoch,
            planned,
            begun: now,
            ask_at: now,
            asked_at: None,
            step_down,
            refused_from: now,
            agreed: BTreeMap::new(),
            refused: BTreeMap::new(),
        }
    }

    /// The length that it asks for now.
    pub(crate) fn lease(&self, view: &View<'_>) -> Span {
        view.lease(self.planned)
    }

    /// The interval between retries.
    pub(crate) fn period(&self, view: &View<'_>) -> Span {
        self.lease(view).part(4)
    }

    /// Whether another node has agreed.
    pub(crate) fn has_supporters(&self, me: NodeId) -> bool {
        self.agreed.keys().any(|&voter| voter != me)
    }

    /// Whether another node has answered.
    pub(crate) fn was_answered(&self, me: NodeId) -> bool {
        self.has_supporters(me) || self.refused.keys().any(|&voter| voter != me)
    }

    /// Records an agreement to the request for `length` that was sent at `sent`. Agreements of non-voters are dropped.
    pub(crate) fn agreed(
        &mut self,
        config: &Config,
        voter: NodeId,
        config_index: u64,
        sent: Instant,
        length: Option<Length>,
    ) {
        if !config.voters.contains(&voter) {
            return;
        }
        self.refused.remove(&voter);
        self.agreed.retain(|voter, _| config.voters.contains(voter));
        let until = sent.after(length.map_or(self.planned, Length::lease));
        let known = self.agreed.entry(voter).or_insert(Agreement { config_index, until });
        if (config_index, until) > (known.config_index, known.until) {
            *known = Agreement { config_index, until };
        }
    }

    /// Whether a refusal of the request sent at `sent` is still relevant.
    pub(crate) fn is_refusal_current(&self, sent: Instant) -> bool {
        sent >= self.refused_from
    }

    pub(crate) fn refused(&mut self, config: &Config, voter: NodeId, refusal: Refusal) {
        if config.voters.contains(&voter) {
            self.refused.insert(voter, refusal);
        }
    }

    /// Whether some voter has a higher epoch, and no other node has agreed.
    pub(crate) fn is_superseded(&self, me: NodeId) -> bool {
        self.refused.values().any(|refusal| refusal.highest > self.epoch) && !self.has_supporters(me)
    }

    /// The node that most refusing voters have promised to, so that a few hostile voters cannot name another.
    pub(crate) fn named_holder(&self, me: NodeId) -> Option<NodeId> {
        let mut votes: BTreeMap<NodeId, usize> = BTreeMap::new();
        for holder in self.refused.values().filter_map(|refusal| refusal.promised_to) {
            *votes.entry(holder).or_default() += 1;
        }
        votes.remove(&me);
        votes.into_iter().max_by_key(|&(_, votes)| votes).map(|(holder, _)| holder)
    }

    /// Clears the refusals and asks all voters again at once.
    pub(crate) fn retry_now(&mut self, now: Instant) {
        if self.step_down {
            self.begun = now;
        }
        self.refused.clear();
        (self.step_down, self.ask_at, self.refused_from) = (false, now, now);
    }

    /// The end of the lease that the agreements support, if any.
    pub(crate) fn backed_until(&self, rules: Rules, view: &View<'_>) -> Option<Instant> {
        self.backed_with(rules, view, None)
    }

    /// The same without the third vote; [`Instant::ZERO`] if there is no majority.
    pub(crate) fn majority_until(&self, rules: Rules, view: &View<'_>) -> Instant {
        self.backed_until(rules, &View { third_vote: None, ..*view }).unwrap_or(Instant::ZERO)
    }

    /// [`LeaseRequest::backed_until`] as if this node's own voter agreed at `own`.
    pub(crate) fn backed_with(&self, rules: Rules, view: &View<'_>, own: Option<Instant>) -> Option<Instant> {
        let config = view.config;
        let mut alone = own.filter(|_| config.voters.contains(&view.me)).map(|at| at.after(self.lease(view)));
        let mut ends = Vec::from_iter(alone);
        for (&voter, agreement) in &self.agreed {
            let counts = config.voters.contains(&voter)
                && (!rules.has(Rule::P2) || agreement.config_index == config.index)
                && !(voter == view.me && own.is_some());
            if counts {
                ends.push(agreement.until);
                alone = if voter == view.me { Some(agreement.until) } else { alone };
            }
        }
        ends.sort_unstable_by(|a, b| b.cmp(a));
        let majority = ends.get(config.majority().saturating_sub(1)).copied();
        let alone = alone.zip(view.alone_until(rules)).map(|(own, until)| own.min(until));
        if alone > majority {
            Mark::HoldsAlone.hit();
        }
        majority.max(alone)
    }

    /// Whether a majority can still agree before `patience`.
    pub(crate) fn prospect(
        &self,
        view: &View<'_>,
        own_ready_at: Instant,
        now: Instant,
        patience: Instant,
    ) -> Prospect {
        let ready = |voter: &NodeId| match self.refused.get(voter) {
            _ if *voter == view.me => own_ready_at,
            Some(refusal) if refusal.highest > self.epoch => Instant::NEVER,
            Some(refusal) => refusal.ready_at,
            None => now,
        };
        let mut times: Vec<Instant> = view.config.voters.iter().map(ready).collect();
        times.sort_unstable();
        match times.get(view.config.majority().saturating_sub(1)) {
            Some(&Instant::NEVER) | None => Prospect::UsedUp,
            Some(&at) if at > patience => Prospect::Bound(at),
            Some(_) => Prospect::Open,
        }
    }
}
