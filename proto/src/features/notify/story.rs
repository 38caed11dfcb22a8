//! Decides when a recipient hears of a failure. One failure opens many incidents, such as a lost server, a move and a database
//! without a copy. Together they are a story, which is told once when it begins, and once when it is over.
//!
//! ```text
//! cause ─10 s─▶ first notification ─▶ what follows is held back ─▶ all is closed, 20 s of calm ─▶ all-clear
//! ```
//!
//! **Invariant.** An outage, its end, anything urgent, a skipped run of cron, and the loss or fault of a server are never held back for the story's end. Each notification has
//! all that is pending, so what is held back is late, and not lost.

use super::downtime::Outage;
use super::kinds::{is_cause, is_loss, is_part, is_passing, means_down};
use super::{PendingNotification, Phase};
use crate::id::Name;
use crate::incident::{Incident, IncidentKind};
use crate::state::State;
use crate::time::{Instant, Span};

/// The first consequences of a failure are known after this time.
pub(super) const GATHER: Span = Span::from_ms(10_000);
/// For a further kind of outage, and for routing that often heals at its next try. A second sender waits for a minute.
const GATHER_LONGER: Span = Span::from_ms(40_000);
/// So long nothing must have happened before an all-clear.
const CALM: Span = Span::from_ms(20_000);
/// How long the end of one incident waits for that of others, such as the new copy of a database.
const WAIT_MAX: Span = Span::from_ms(900_000);
/// An incident that opens so soon after a cause, or after a server's return, follows from that.
const FOLLOWS_WITHIN_MS: u64 = 120_000;
/// A shorter outage is not worth a notification of its own.
pub(super) const OUTAGE_MIN: Span = Span::from_ms(5_000);

/// A notification that is pending, of an incident that belongs in a story.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) pending: PendingNotification<'a>,
    /// Since it has been pending in this phase.
    pub(super) waited: Span,
    /// Whether the same matter was notified a moment ago.
    pub(super) is_repeat: bool,
}

/// What one recipient has been told, and what has happened since.
pub(super) struct Story<'a> {
    pub(super) state: &'a State,
    pub(super) to: &'a Name,
    pub(super) now: Instant,
    pub(super) entries: &'a [Entry<'a>],
    /// Those that were not planned, and have lasted beyond the last notification.
    pub(super) outages: &'a [Outage],
    /// Whether the last notification said that the site is down.
    pub(super) was_down: bool,
}

impl Story<'_> {
    pub(super) fn is_due(&self) -> bool {
        self.has_new_outage() || self.is_up_again() || self.entries.iter().any(|entry| self.is_ripe(entry))
    }

    pub(super) fn is_down(&self) -> bool {
        self.outages.iter().any(|outage| outage.goes_on(self.now))
            || self.open().any(|it| means_down(&it.matter))
    }

    /// The open incidents of all stories.
    pub(super) fn open(&self) -> impl Iterator<Item = &Incident> {
        self.state
            .incidents
            .iter()
            .filter(|incident| incident.closed_unix_ms.is_none() && is_part(&incident.matter))
    }

    /// Whether an incident has come and gone after the all-clear of its cause, and needs no notification.
    pub(super) fn is_echo(&self, Entry { pending, .. }: &Entry<'_>) -> bool {
        let incident = pending.incident;
        let mut causes = self.causes_of(incident).peekable();
        !pending.begun
            && pending.phase == Phase::Over
            && is_passing(&incident.matter)
            && !incident.matter.is_outage()
            && !incident.lines.iter().any(|line| is_loss(line.remark.as_ref()))
            && causes.peek().is_some()
            && causes.all(|cause| self.told_phase(cause) == Some(Phase::Over))
    }

    /// The agents measure it, whether or not it opens an incident.
    fn has_new_outage(&self) -> bool {
        !self.was_down
            && self
                .outages
                .iter()
                .any(|outage| outage.lasted >= OUTAGE_MIN && self.now.since(outage.noticed) >= GATHER)
    }

    /// It waits a little for the rest of the story, so that it can be the all-clear too.
    fn is_up_again(&self) -> bool {
        if !self.was_down || self.is_down() {
            return false;
        }
        let measured = self.outages.iter().map(|outage| self.now.since(outage.last));
        let ended = self.entries.iter().filter(|entry| means_down(&entry.pending.incident.matter));
        let up_for = measured.chain(ended.map(|entry| entry.waited)).min().unwrap_or(GATHER_LONGER);
        up_for >= if self.open().next().is_some() { GATHER_LONGER } else { CALM }
    }

    fn is_ripe(&self, entry: &Entry<'_>) -> bool {
        let Entry { pending, waited, is_repeat } = *entry;
        let (kind, is_open) = (&pending.incident.matter, pending.phase == Phase::Begun);
        if pending.begun {
            return waited >= WAIT_MAX || (self.is_calm() && !self.goes_on_beside(pending.incident));
        }
        if is_open && kind.is_outage() {
            return waited >= if means_down(kind) && !self.was_down { GATHER } else { GATHER_LONGER };
        }
        if is_repeat && !kind.is_outage() {
            return false;
        }
        let is_loss = pending.incident.lines.iter().any(|line| is_loss(line.remark.as_ref()));
        let mut causes = self.causes_of(pending.incident).peekable();
        let is_of_server = matches!(kind, IncidentKind::NodeLost(_) | IncidentKind::NodeUnwell(_));
        let cannot_wait = is_open && (kind.is_urgent() || is_of_server);
        // The all-clear of a lost server may take days, and the operator may have to run that line by hand.
        let is_task = *kind == IncidentKind::CronSkipped;
        if is_loss || is_task || causes.peek().is_none() || cannot_wait {
            return waited >= GATHER;
        }
        // The all-clear of its cause will have it.
        if causes.any(|cause| self.told_phase(cause) == Some(Phase::Begun)) {
            return false;
        }
        waited >= if is_open { GATHER_LONGER } else { GATHER }
    }

    /// The incidents that were notified, and from which this one follows.
    fn causes_of<'s>(&'s self, incident: &'s Incident) -> impl Iterator<Item = &'s Incident> {
        self.state.incidents.iter().filter(move |cause| {
            is_cause(&cause.matter)
                && cause.matter != incident.matter
                && self.told_phase(cause).is_some()
                && follows(incident, cause)
        })
    }

    /// Whether another incident of the same story is still open.
    fn goes_on_beside(&self, incident: &Incident) -> bool {
        self.open().any(|other| follows(other, incident) || follows(incident, other))
    }

    fn is_calm(&self) -> bool {
        self.entries.iter().all(|entry| entry.waited >= CALM)
            && self.outages.iter().all(|outage| self.now.since(outage.last) >= CALM)
    }

    fn told_phase(&self, incident: &Incident) -> Option<Phase> {
        let mark = self.state.told.get(self.to)?.get(&incident.id)?;
        mark.by.and(Some(mark.phase))
    }
}

fn follows(incident: &Incident, cause: &Incident) -> bool {
    // A rehearsal comes at its own time, and finds the failure that is known already.
    if let IncidentKind::ServiceDown(node, _) = cause.matter
        && incident.matter == IncidentKind::Rehearsal(node)
        && (cause.opened_unix_ms..cause.closed_unix_ms.unwrap_or(u64::MAX)).contains(&incident.opened_unix_ms)
    {
        return true;
    }
    let is_soon_after = |unix_ms: u64| {
        let earliest = unix_ms.saturating_sub(GATHER.as_ms());
        (earliest..unix_ms.saturating_add(FOLLOWS_WITHIN_MS)).contains(&incident.opened_unix_ms)
    };
    is_soon_after(cause.opened_unix_ms) || cause.closed_unix_ms.is_some_and(is_soon_after)
}
