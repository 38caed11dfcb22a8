//! One case: the accusations against one node, and this node's own evidence.
//!
//! **Invariant.** A case holds at most one accusation per accuser and sanction. It ends [`CASE_TIMEOUT`] after the
//! last accusation or evidence, so only a new check can keep it open.

use super::Facts;
use super::accusation::{Accusation, EvidenceKind, Sanction};
use super::certificate::SPREAD_MS_MAX;
use crate::id::NodeId;
use crate::sign::Signed;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};

/// How long a case stays open without new accusations or evidence.
pub const CASE_TIMEOUT: Span = Span::from_ms(60_000);
/// How long a node has to answer a challenge about its missing reports.
pub const CHALLENGE_TIMEOUT: Span = Span::from_ms(2_000);
/// How long this node's own evidence is valid.
const EVIDENCE_VALID_FOR: Span = Span::from_ms(10_000);

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) opened: Instant,
    pub(super) last_activity: Instant,
    /// The first accuser; this node if it found evidence before any accusation arrived.
    pub(super) accuser: NodeId,
    pub(super) accusations: BTreeMap<(NodeId, Sanction), (Accusation, Signed<Accusation>)>,
    /// The time and the result of this node's last check.
    pub(super) found: Option<(Instant, Vec<EvidenceKind>)>,
    /// When this node last had enough evidence to isolate.
    pub(super) conclusive_at: Option<Instant>,
    /// When the unanswered challenge was sent.
    pub(super) challenged: Option<Instant>,
    /// Whether the case was counted as a false accusation against its accusers.
    pub(super) counted_false: bool,
}

impl Case {
    pub(super) const fn opened(now: Instant, accuser: NodeId) -> Self {
        Self {
            opened: now,
            last_activity: now,
            accuser,
            accusations: BTreeMap::new(),
            found: None,
            conclusive_at: None,
            challenged: None,
            counted_false: false,
        }
    }

    /// Adds a verified accusation. Returns whether it is new.
    pub(super) fn hear(
        &mut self,
        facts: &Facts<'_>,
        accusation: Accusation,
        signed: Signed<Accusation>,
    ) -> bool {
        let place = (accusation.by, accusation.sanction);
        // A later accusation by the same node replaces the earlier one: it may be close enough in time to
        // complete a quorum. One from the present goes first, because the accuser's clock may have been ahead.
        let rank = |said: &Accusation| (said.unix_ms.abs_diff(facts.unix_ms) <= SPREAD_MS_MAX, said.unix_ms);
        let news = self.accusations.get(&place).is_none_or(|(known, _)| rank(known) < rank(&accusation));
        if news {
            self.last_activity = facts.now;
            self.accusations.insert(place, (accusation, signed));
        }
        news
    }

    /// The evidence that this node can sign now. Missing reports count only after the time to answer has
    /// passed.
    pub(super) fn evidence(&self, now: Instant, rebuttal: bool) -> Vec<EvidenceKind> {
        let Some((at, found)) = &self.found else { return Vec::new() };
        if now.since(*at) > EVIDENCE_VALID_FOR {
            return Vec::new();
        }
        let mute = !rebuttal || self.challenged.is_some_and(|since| now.since(since) >= CHALLENGE_TIMEOUT);
        found.iter().filter(|kind| mute || **kind != EvidenceKind::Silence).copied().collect()
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        now.since(self.last_activity) > CASE_TIMEOUT
    }
}
