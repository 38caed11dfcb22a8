//! Notices a copy that no longer follows, and what a takeover with such a copy has lost.
//!
//! A copy can stand still for many reasons: its thread fails or hangs, its disk is full, or the holder gets no snapshot. None of them
//! is asked for here. Only the time counts at which the copy last had everything.

use super::FilesSeen;
use super::spec::FilesSpec;
use crate::id::{Name, NodeId};
use crate::state::State;
use crate::time::{Instant, Span};
use alloc::collections::BTreeMap;
use serde::{Deserialize, Serialize};

/// A copy stands still once it is so much older than two of its intervals.
const STILL_AFTER_MS: u64 = 60_000;
/// A copy that has never caught up may be a first one, for which the holder must read everything.
const FIRST_COPY_WITHIN: Span = Span::from_ms(900_000);
/// A loss is reported for so long, which is enough for any leader to record it.
pub const LOSS_TOLD_FOR: Span = Span::from_ms(600_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standstill {
    /// This copy may lack the changes of so many last milliseconds.
    Lasts { ms: u64 },
    /// This server has taken over with such a copy.
    Lost { ms: u64 },
}

/// How much older the data of a dump is than the request for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Age {
    Ms(u64),
    /// A part stands still, and the rest is current.
    PartlyOld,
}

impl Default for Age {
    fn default() -> Self {
        Self::Ms(0)
    }
}

/// Those of this server's copies.
#[derive(Debug, Default)]
pub(crate) struct Standstills(BTreeMap<Name, Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// When its thread last reported.
    seen_at: Instant,
    /// The copy has all that the others had at this time. Until it has caught up once: when it last got further.
    current_at: Instant,
    /// So much must be added for the age of the copy, which may be older than this agent.
    behind: Span,
    has_caught_up: bool,
    was_holder: bool,
    /// When it took over, and how old its copy was then.
    loss: Option<(Instant, Span)>,
}

impl FilesSpec {
    /// The age from which a copy counts as standing still.
    #[must_use]
    pub fn still_after(&self) -> Span {
        Span::from_ms(STILL_AFTER_MS + 2 * u64::from(self.every_ms))
    }
}

impl Standstills {
    /// Takes what the thread of a copy has just seen.
    pub(crate) fn take(&mut self, state: &State, me: NodeId, now: Instant, name: &Name, seen: &FilesSeen) {
        self.0.retain(|name, _| state.files_servers(name).contains(&me));
        let Some(spec) = state.site.files.get(name) else { return };
        let holder = state.files_holder(name).map(|(holder, _)| holder);
        let is_holder = holder == Some(me);
        let new = Progress {
            seen_at: now,
            current_at: now,
            behind: Span::from_ms(0),
            has_caught_up: false,
            was_holder: is_holder,
            loss: None,
        };
        let progress = self.0.entry(name.clone()).or_insert(new);

        // A mirror catches up before its jobs start, so only its own thread can tell what is lost.
        let has_taken_over = is_holder && !progress.was_holder && spec.mirror().is_none();
        if has_taken_over && progress.stands_still(spec, now) {
            progress.loss = Some((now, progress.age(now)));
        }
        progress.was_holder = is_holder;
        progress.seen_at = now;

        let behind_ms = match holder {
            Some(_) if is_holder => Some(0),
            Some(holder) => seen.behind_ms.get(&holder).copied(),
            None => seen.behind_ms.values().max().copied(),
        };
        if let Some(behind_ms) = behind_ms {
            progress.current_at = now;
            progress.behind = Span::from_ms(behind_ms.into());
            progress.has_caught_up = true;
        } else if !progress.has_caught_up && (seen.waiting > 0 || seen.problem.is_none()) {
            progress.current_at = now;
        }
    }

    /// Adds what it knows to the reports of the threads, also of one that has hung.
    pub(crate) fn marked(
        &self,
        state: &State,
        now: Instant,
        mut all: BTreeMap<Name, FilesSeen>,
    ) -> BTreeMap<Name, FilesSeen> {
        for (name, seen) in &mut all {
            let (Some(progress), Some(spec)) = (self.0.get(name), state.site.files.get(name)) else {
                continue;
            };
            // A thread's figure holds until its next report is due.
            let overdue_ms = now.since(progress.seen_at).as_ms().saturating_sub(u64::from(spec.every_ms) / 2);
            for behind_ms in seen.behind_ms.values_mut() {
                *behind_ms = behind_ms.saturating_add(overdue_ms.try_into().unwrap_or(u32::MAX));
            }
            if let Some((_, age)) = progress.loss.filter(|(at, _)| now.since(*at) < LOSS_TOLD_FOR) {
                seen.standstill = Some(Standstill::Lost { ms: age.as_ms() });
            } else if seen.standstill.is_none() && !progress.was_holder && progress.stands_still(spec, now) {
                seen.standstill = Some(Standstill::Lasts { ms: progress.age(now).as_ms() });
            }
        }
        all
    }
}

impl Progress {
    fn age(&self, now: Instant) -> Span {
        now.since(self.current_at).plus(self.behind)
    }

    fn stands_still(&self, spec: &FilesSpec, now: Instant) -> bool {
        let allowed =
            if self.has_caught_up { spec.still_after() } else { spec.still_after().max(FIRST_COPY_WITHIN) };
        self.age(now) > allowed
    }
}
