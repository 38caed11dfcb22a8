//! What one server remembers of one page: its last answers, its problems, and which other servers do better.

use super::fetch::{Answer, Certificate, FETCH_WITHIN, Response, is_nothing};
use super::look::{Look, Responses};
use super::problem::Problem;
use super::spec::{Aspect, Page};
use super::{CONFIRMED_MS, DEPLOYMENT_MS, FETCHES_MIN, PageSeen};
use crate::id::NodeId;
use crate::site::answers::TOO_MANY_REQUESTS;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString as _};

/// The pause between the first requests, and after a new failure, whose end the report needs.
const AT_ONCE: Span = Span::from_ms(1_000);
/// The pause while any server has a new problem with the page.
const SOON: Span = Span::from_ms(2_000);
/// The pause while visitors get pages, or a rate limit holds. Titles and certificates must still be compared.
const RARELY: Span = Span::from_ms(60_000);
/// A request that a full queue has dropped is repeated after this time.
pub(super) const LOST_AFTER: Span = FETCH_WITHIN.times(2);
/// An idle standby that needs this long would not bear the holder's visitors either.
const SLOW: Span = FETCH_WITHIN.part(3);

#[derive(Debug)]
pub(super) struct Record {
    pub(super) page: Page,
    pub(super) url: String,
    /// When the request under way began.
    begun: Option<Instant>,
    /// When the last one ended; `None` if the next is due at once.
    ended: Option<Instant>,
    fetches: u32,
    responses: Responses,
    look: Option<Look>,
    worked_at: Option<Instant>,
    /// Whether the last answer was that of a rate limit.
    is_limited: bool,
    failure: Lasting,
    difference: Lasting,
    from_outside: Lasting,
    /// The servers on which the page works while it does not here: since when, and their `fetches` at that time.
    leads: BTreeMap<NodeId, (Instant, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visitors {
    /// They are seen to get pages, and none an error.
    Served,
    NotSeen,
}

/// A problem, and since when there has been one.
#[derive(Debug, Default)]
struct Lasting(Option<(Problem, Instant)>);

impl Lasting {
    fn set(&mut self, problem: Option<Problem>, since: Instant) {
        let since = self.0.as_ref().map_or(since, |(_, earlier)| *earlier);
        self.0 = problem.map(|problem| (problem, since));
    }
}

impl Record {
    pub(super) fn new(page: Page) -> Self {
        Self {
            url: page.to_string(),
            page,
            begun: None,
            ended: None,
            fetches: 0,
            responses: Responses::default(),
            look: None,
            worked_at: None,
            is_limited: false,
            failure: Lasting::default(),
            difference: Lasting::default(),
            from_outside: Lasting::default(),
            leads: BTreeMap::new(),
        }
    }

    /// When the next request is due. `holder` and `peers` are this page on the holder and on the other servers.
    pub(super) fn due<'a>(
        &self,
        now: Instant,
        usual: Span,
        holder: Option<&PageSeen>,
        mut peers: impl Iterator<Item = &'a PageSeen>,
    ) -> Instant {
        if let Some(begun) = self.begun {
            return begun.after(LOST_AFTER);
        }
        let is_new = |lasting: &Lasting| {
            lasting.0.as_ref().is_some_and(|(_, since)| ms(now.since(*since)) < DEPLOYMENT_MS)
        };
        // While the holder fails, the failures of the standbys stay new.
        let is_old_news =
            holder.is_some_and(|holder| holder.has_failed() && holder.problem_ms >= DEPLOYMENT_MS);
        let pause = if self.fetches < FETCHES_MIN {
            AT_ONCE
        } else if is_old_news {
            usual
        } else if is_new(&self.failure) {
            AT_ONCE
        } else if is_new(&self.difference)
            || peers.any(|peer| peer.problem.is_some() && peer.problem_ms < DEPLOYMENT_MS)
        {
            SOON
        } else {
            usual
        };
        self.ended.map_or(Instant::ZERO, |ended| ended.after(pause.min(usual)))
    }

    /// The pause between two requests while all is well. Visitors who get pages show as much as a request would.
    pub(super) fn usual_pause(&mut self, now: Instant, chosen: Span, visitors: Visitors) -> Span {
        let is_shown_to_work = visitors == Visitors::Served && self.worked_at.is_some() && !self.has_failed();
        if is_shown_to_work && self.begun.is_none() {
            self.worked_at = Some(now);
        }
        if is_shown_to_work || self.is_limited { chosen.max(RARELY) } else { chosen }
    }

    pub(super) const fn begin(&mut self, now: Instant) {
        self.begun = Some(now);
    }

    /// Makes the next request due at once.
    pub(super) fn expedite(&mut self) {
        (self.ended, self.worked_at) = (None, None);
        self.leads.clear();
    }

    /// While a service fails, its health check says all. The page counts as not checked until it is fetched again.
    pub(super) fn suspend(&mut self) {
        self.expedite();
        (self.begun, self.fetches, self.failure) = (None, 0, Lasting::default());
    }

    pub(super) fn forget(&mut self) {
        *self = Self::new(self.page.clone());
    }

    /// Records a result. Returns whether the page works and has changed.
    pub(super) fn take(
        &mut self,
        now: Instant,
        result: Result<Answer, Problem>,
        ignore: &BTreeSet<Aspect>,
    ) -> bool {
        let Some(begun) = self.begun.take() else { return false };
        (self.ended, self.fetches) = (Some(now), self.fetches.saturating_add(1));
        let result = result.and_then(|answer| self.failure_in(&answer, ignore).map_or(Ok(answer), Err));
        // It has failed at some time since it last worked.
        let since = self.worked_at.map_or(begun, |worked| worked.after(begun.since(worked).part(2)));
        self.failure.set(result.as_ref().err().cloned(), since);
        let Ok(Answer { certificate, response, .. }) = result else { return false };
        self.is_limited = response.as_ref().is_some_and(|response| response.status == TOO_MANY_REQUESTS);
        // A rate limit says nothing about the page.
        if self.is_limited && self.look.is_some() {
            self.worked_at = Some(now);
            return false;
        }
        let content = response.map(|response| self.responses.add(response));
        let look = Look { certificate, content, is_slow: now.since(begun) >= SLOW };
        let has_changed = self.look.as_ref().is_some_and(|before| look.difference(before, ignore).is_some());
        (self.look, self.worked_at) = (Some(look), Some(now));
        has_changed
    }

    fn failure_in(&self, answer: &Answer, ignore: &BTreeSet<Aspect>) -> Option<Problem> {
        match answer.certificate.filter(|_| !ignore.contains(&Aspect::Certificate)) {
            Some(Certificate::Expired) => return Some(Problem::Expired),
            Some(Certificate::OtherName) => return Some(Problem::OtherName),
            Some(Certificate::Valid | Certificate::UnknownCa) | None => {}
        }
        let Response { status, bytes, has_retry_after, .. } = *answer.response.as_ref()?;
        // An API may have no front page, or an empty one.
        let before = self.look.as_ref().and_then(|look| look.content.as_ref());
        let was_a_page =
            answer.has_been_a_page || before.is_some_and(|before| !is_nothing(before.status, before.bytes));
        match status {
            503 if has_retry_after || answer.is_deliberate => Some(Problem::Maintenance),
            500.. => Some(Problem::Status(status)),
            404 | 410 if was_a_page || self.page.path != "/" => Some(Problem::Status(status)),
            403 if was_a_page && !answer.is_deliberate => Some(Problem::Status(status)),
            200 if was_a_page && bytes == 0 => Some(Problem::Empty),
            _ => None,
        }
    }

    /// Compares the page with that of the reference. What is known stays while that server has no answer to show.
    pub(super) fn compare(&mut self, now: Instant, reference: &PageSeen, ignore: &BTreeSet<Aspect>) {
        if let Some((here, there)) = self.look.as_ref().zip(reference.look.as_ref()) {
            self.difference.set(here.difference(there, ignore), now);
        }
    }

    /// A failure that the holder has too is not this server's.
    pub(super) fn excuse_failure(&mut self, now: Instant) {
        self.failure.0.iter_mut().for_each(|(_, since)| *since = now);
    }

    pub(super) fn forget_difference(&mut self) {
        self.difference = Lasting::default();
    }

    pub(super) fn take_from_outside(&mut self, now: Instant, problem: Option<Problem>) {
        self.from_outside.set(problem, now);
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failure.0.is_some()
    }

    pub(super) const fn differs(&self) -> bool {
        self.difference.0.is_some()
    }

    /// On the holder: notes on which of `peers` this page works while it fails here, or is not that of `reference`.
    pub(super) fn note_leads<'a>(
        &mut self,
        now: Instant,
        reference: Option<NodeId>,
        peers: impl Iterator<Item = (NodeId, &'a PageSeen)>,
    ) {
        let fails = self.failure.0.as_ref().is_some_and(|(problem, _)| *problem != Problem::Maintenance);
        let differs =
            self.difference.0.as_ref().is_some_and(|(_, since)| ms(now.since(*since)) >= DEPLOYMENT_MS);
        // An open port says too little for a move.
        let is_sound = |look: &Look| !look.is_slow && look.content.is_some();
        let leading = peers.filter(|(node, peer)| {
            (fails || (differs && reference == Some(*node)))
                && !peer.has_failed()
                && peer.look.as_ref().is_some_and(is_sound)
        });
        self.leads = leading
            .map(|(node, peer)| (node, *self.leads.get(&node).unwrap_or(&(now, peer.fetches))))
            .collect();
    }

    /// Whether the page has worked on `node` throughout a time in which it did not here. When a shared database fails or returns,
    /// one server notices first, so both must have fetched again in that time.
    pub(super) fn is_better_on(&self, node: NodeId, peer: &PageSeen) -> bool {
        self.leads.get(&node).zip(self.ended).is_some_and(|((since, fetches), ended)| {
            ms(ended.since(*since)) >= CONFIRMED_MS && peer.fetches >= fetches.saturating_add(2)
        })
    }

    pub(super) fn seen(&self, now: Instant) -> PageSeen {
        let problem = [&self.failure, &self.difference, &self.from_outside]
            .into_iter()
            .find_map(|lasting| lasting.0.as_ref());
        PageSeen {
            url: self.url.clone(),
            fetches: self.fetches,
            look: self.look.clone(),
            problem: problem.map(|(problem, _)| problem.clone()),
            problem_ms: problem.map_or(0, |(_, since)| ms(now.since(*since))),
        }
    }
}

fn ms(span: Span) -> u32 {
    u32::try_from(span.as_ms()).unwrap_or(u32::MAX)
}
