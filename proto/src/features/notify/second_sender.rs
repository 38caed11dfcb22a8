//! Urgent notifications do not depend on the leader alone.
//!
//! A hostile leader can withhold an incident or its notification, and can claim a delivery that it never made. So another voter
//! follows each urgent problem, whether the log has it or only this voter's own planner finds it:
//!
//! | the log shows | who sends | after |
//! |---|---|---|
//! | no delivery | the first voter that is not the leader | [`WITHHELD_AFTER`] |
//! | a delivery | the first voter that did not make it, as a reminder | [`REMINDER_AFTER`] |
//!
//! **Invariant.** A voter sends at most once for as long as a problem lasts, and nothing of it enters the log.

use crate::command::Command;
use crate::id::{Name, NodeId};
use crate::incident::{Incident, IncidentKind};
use crate::limits::NOTIFY_QUIET;
use crate::mesh::Now;
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString as _},
};

const WITHHELD_AFTER: Span = Span::from_ms(60_000);
const REMINDER_AFTER: Span = Span::from_ms(600_000);

/// What a voter knows in one run.
pub(crate) struct Facts<'a> {
    pub(crate) me: NodeId,
    pub(crate) now: Now,
    pub(crate) state: &'a State,
    pub(crate) leader: NodeId,
    /// The voters that it hears and trusts, itself included, in the order of their IDs.
    pub(crate) voters: &'a [NodeId],
    /// The entries that its own planner finds due.
    pub(crate) due: &'a [Command],
    /// The last entry that it had applied at its start. An earlier agent has reminded of the incidents up to there.
    pub(crate) applied_at_start: u64,
}

/// The urgent problems of the moment, for one recipient.
#[derive(Debug, Default)]
pub(super) struct SecondSender(BTreeMap<IncidentKind, Problem>);

#[derive(Clone, Copy, Debug)]
struct Problem {
    since: Instant,
    is_sent: bool,
}

/// One notification of a second sender.
pub(super) struct Second {
    pub(super) kind: IncidentKind,
    pub(super) title: String,
    pub(super) text: String,
}

impl SecondSender {
    /// Follows the problems. Returns the first one that this node should send to the recipient `to`.
    pub(super) fn step(&mut self, facts: &Facts<'_>, to: &Name) -> Option<Second> {
        let Facts { me, now, state, leader, .. } = *facts;
        let current = urgent_problems(facts);
        self.0.retain(|kind, _| current.contains_key(kind));
        let mut first = None;
        for (kind, line) in current {
            let Problem { since, is_sent } =
                *self.0.entry(kind.clone()).or_insert(Problem { since: now.at, is_sent: false });
            let delivery = last_delivery(facts, to, kind);
            let (suspect, wait) = delivery.map_or((leader, WITHHELD_AFTER), |(_, by)| (by, REMINDER_AFTER));
            let is_mine = facts.voters.iter().find(|voter| **voter != suspect) == Some(&me);
            let is_old = delivery.is_some_and(|(id, _)| id <= facts.applied_at_start);
            if first.is_none() && is_mine && !is_sent && !is_old && now.at.since(since) >= wait {
                let (title, me) = (state.title_of(kind), state.name_of(me));
                let (title, why) = match delivery {
                    Some(_) => (format!("still open: {title}"), "This has lasted for ten minutes.".into()),
                    None => (
                        title,
                        format!("{me} sends this, because the leader {} has not.", state.name_of(leader)),
                    ),
                };
                let text = format!("- {line}\n\n{why} Run `stead status` for details.\n");
                first = Some(Second { kind: kind.clone(), title, text });
            }
        }
        first
    }

    pub(super) fn mark_sent(&mut self, kind: &IncidentKind) {
        self.0.get_mut(kind).into_iter().for_each(|problem| problem.is_sent = true);
    }
}

/// Each with its first line.
fn urgent_problems<'a>(facts: &Facts<'a>) -> BTreeMap<&'a IncidentKind, String> {
    let unrecorded = facts.due.iter().rev().filter_map(|command| {
        let Command::Note { matter, remark: Some(line), closes: false, .. } = command else { return None };
        matter.is_urgent().then(|| (matter, line.to_string()))
    });
    let open = facts
        .state
        .incidents
        .iter()
        .filter(|incident| incident.closed_unix_ms.is_none() && incident.matter.is_urgent());
    let recorded = open.filter_map(|incident| Some((&incident.matter, incident.lines.first()?.to_string())));
    unrecorded.chain(recorded).collect()
}

/// The incident of the last delivery that covers a problem, and its sender. An honest leader holds back the repeat of a recent one.
fn last_delivery(facts: &Facts<'_>, to: &Name, kind: &IncidentKind) -> Option<(u64, NodeId)> {
    let is_quiet =
        |closed: u64| !kind.is_outage() && facts.now.unix_ms.saturating_sub(closed) < NOTIFY_QUIET.as_ms();
    let covers =
        |incident: &&Incident| incident.matter == *kind && incident.closed_unix_ms.is_none_or(is_quiet);
    let marks = facts.state.told.get(to)?;
    facts
        .state
        .incidents
        .iter()
        .rev()
        .filter(covers)
        .find_map(|incident| Some((incident.id, marks.get(&incident.id)?.by?)))
}
