//! Detects equivocation: two signed reports of one node that cannot both belong to one hash chain.
//!
//! ```text
//! report from its author ──▶ kept for a while ◀── compared with the head that a peer reports for that author
//!                                 │                  └─ mismatch: forward our report to all peers
//! conflicting report, forwarded ──┴─▶ proof
//! ```
//!
//! No peer has to be trusted: a proof is two signatures by the same key (rule P4; PeerReview, SOSP 2007).
//!
//! **Invariant.** Bounded per author: [`KEPT`] direct and [`FORWARDED_KEPT`] forwarded reports, one proof, and one
//! report forwarded per [`FORWARD_EVERY`].

use crate::id::NodeId;
use crate::isolation::{EvidenceKind, Place};
use crate::marks::Mark;
use crate::report::{self, Head, Report, VerifiedReport};
use crate::rules::Rule;
use crate::sign::Signed;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;

/// Reports kept per author: enough to cover the delay until peers name them as heads.
const KEPT: usize = 16;
/// Forwarded reports kept per author.
const FORWARDED_KEPT: usize = 4;
/// The minimum interval between forwarding two reports of one author.
const FORWARD_EVERY: Span = Span::from_ms(500);

/// The recent reports of each peer.
#[derive(Debug, Default)]
pub(crate) struct Chains(BTreeMap<NodeId, Chain>);

#[derive(Debug, Default)]
struct Chain {
    /// Received from the author, in arrival order.
    heard: VecDeque<Link>,
    /// Forwarded by other peers.
    shown: VecDeque<Link>,
    showed: Option<Instant>,
    proof: Option<[Signed<Report>; 2]>,
}

/// A signed report and its position in the chain.
#[derive(Clone, Debug)]
struct Link {
    at: Place,
    link: [u8; 32],
    previous: [u8; 32],
    signed: Arc<Signed<Report>>,
}

impl Chains {
    /// Records a verified report from its author. Returns whether it completes a proof.
    pub(crate) fn hear(&mut self, verified: &VerifiedReport) -> bool {
        let chain = self.0.entry(verified.report.from).or_default();
        let link = Link::of(verified);
        let proves = chain.compare(&link);
        if !chain.knows(&link) {
            keep(&mut chain.heard, link, KEPT);
        }
        proves
    }

    /// Records a verified report that a peer forwarded. Returns whether it completes a proof.
    pub(crate) fn see(&mut self, verified: &VerifiedReport) -> bool {
        let chain = self.0.entry(verified.report.from).or_default();
        let link = Link::of(verified);
        let proves = chain.compare(&link);
        if !chain.knows(&link) {
            keep(&mut chain.shown, link, FORWARDED_KEPT);
        }
        proves
    }

    /// Whether this exact report is already stored, and so needs no verification.
    pub(crate) fn knows(&self, author: NodeId, signed: &Signed<Report>) -> bool {
        self.0.get(&author).is_some_and(|chain| chain.all().any(|known| *known.signed == *signed))
    }

    /// The newest report received from `author`.
    pub(crate) fn head(&self, author: NodeId) -> Option<Head> {
        let latest = self.0.get(&author)?.heard.iter().max_by_key(|link| link.at)?;
        Some(Head { at: latest.at, link: latest.link })
    }

    /// The report to forward, if a stored one conflicts with the `head` that a peer has seen.
    pub(crate) fn conflicting_report(
        &mut self,
        now: Instant,
        author: NodeId,
        head: Head,
    ) -> Option<Signed<Report>> {
        let chain = self.0.get_mut(&author)?;
        if chain.proof.is_some() || chain.showed.is_some_and(|at| now.since(at) < FORWARD_EVERY) {
            return None;
        }
        let other = chain.heard.iter().find(|link| {
            (link.at == head.at && link.link != head.link)
                || (follows(head.at, link.at) && link.previous != head.link)
        })?;
        chain.showed = Some(now);
        Some(Signed::clone(&other.signed))
    }

    /// The proof against `author`, as evidence for an accusation.
    pub(crate) fn evidence(&self, author: NodeId) -> Option<EvidenceKind> {
        let [one, other] = self.proof(author)?;
        Some(EvidenceKind::Contradiction { one: report::link(one), other: report::link(other) })
    }

    /// Two conflicting reports signed by `author`.
    pub(crate) fn proof(&self, author: NodeId) -> Option<&[Signed<Report>; 2]> {
        self.0.get(&author)?.proof.as_ref()
    }

    /// All proofs, by author.
    pub(crate) fn proven(&self) -> impl Iterator<Item = (NodeId, &[Signed<Report>; 2])> {
        self.0.iter().filter_map(|(author, chain)| Some((*author, chain.proof.as_ref()?)))
    }

    pub(crate) fn retain(&mut self, belongs: impl Fn(NodeId) -> bool) {
        self.0.retain(|author, _| belongs(*author));
    }
}

impl Chain {
    fn all(&self) -> impl Iterator<Item = &Link> {
        self.heard.iter().chain(&self.shown)
    }

    fn knows(&self, link: &Link) -> bool {
        self.all().any(|known| known.link == link.link)
    }

    fn compare(&mut self, link: &Link) -> bool {
        if self.proof.is_some() || !Rule::Equivocation.holds() {
            return false;
        }
        let Some(other) = self.all().find(|known| contradict(known, link)) else { return false };
        let mut both = [other, link].map(|link| Signed::clone(&link.signed));
        Mark::Contradicted.hit();
        // Sort, so that the proof does not depend on arrival order.
        both.sort_by_key(report::link);
        self.proof = Some(both);
        true
    }
}

impl Link {
    fn of(VerifiedReport { report, signed, link, .. }: &VerifiedReport) -> Self {
        Self { at: report.place(), previous: report.previous, link: *link, signed: signed.clone() }
    }
}

fn keep(links: &mut VecDeque<Link>, link: Link, most: usize) {
    links.push_back(link);
    let excess = links.len().saturating_sub(most);
    links.drain(..excess);
}

/// Whether two different reports have the same position, or consecutive ones do not link.
fn contradict(one: &Link, other: &Link) -> bool {
    let broken = |before: &Link, after: &Link| follows(before.at, after.at) && after.previous != before.link;
    (one.at == other.at && one.link != other.link) || broken(one, other) || broken(other, one)
}

fn follows(before: Place, after: Place) -> bool {
    before.incarnation == after.incarnation && before.sequence.checked_add(1) == Some(after.sequence)
}
