//! A server that is not the primary: it follows, offers to take over, and repairs its copy.
//!
//! **Invariant.** Data that may hold acknowledged commits which the primary lacks is always kept. It gives way to a new copy only
//! if an operator has named this server, or if it has come after a copy that this server had.

use super::backoff::Backoff;
use super::local::{Action, Data, Marker, Server, Standby};
use super::record::{Change, Position, Record};
use super::replacement::{ABANDONED_AFTER, Continuity};
use super::seen::{DatabaseSeen, Problem, Stage};
use super::turn::Turn;
use crate::marks::Mark;
use crate::rules::Rule;
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::collections::BTreeSet;

/// A copy on an earlier timeline that makes no progress for this long has commits that the primary lacks.
const REWIND_AFTER: Span = Span::from_ms(1_500);
/// Without progress for this long, the primary no longer has the log that the copy needs.
const COPY_AFTER: Span = Span::from_ms(60_000);
/// A copy that lacks that log connects again and again, for a moment each time.
const FOLLOWS_AFTER: Span = Span::from_ms(2_000);
/// The same while the server starts, where progress cannot be seen.
const COPY_AFTER_STARTING: Span = Span::from_ms(900_000);
/// The pause between new copies, in case they do not help.
const COPIES: [Span; 2] = [Span::from_ms(60_000), Span::from_ms(21_600_000)];

#[derive(Debug, Default)]
pub(super) struct Following {
    /// Since when the copy has stayed at one position, although a primary serves.
    stuck: Option<(Option<Position>, Instant)>,
    connected_since: Option<Instant>,
    rewound_in: Option<u64>,
    copies: Backoff,
}

impl Following {
    pub(super) fn restart_timer(&mut self) {
        // Starting again and again is no progress.
        self.stuck.take_if(|(position, _)| position.is_some());
    }

    pub(super) fn step(&mut self, turn: &mut Turn<'_>, record: &Record, continuity: &Continuity) {
        let facts = turn.facts;
        let serves = |peer: &&DatabaseSeen| peer.stage == Stage::Primary && peer.revision >= record.epoch;
        let primary = facts.peers.get(&record.primary).filter(serves);
        if facts.local.is_port_taken {
            if facts.local.server != Server::Stopped {
                turn.act(Action::Kill);
            }
            return;
        }
        let timeline = primary.and_then(|primary| primary.position).map(|position| position.timeline);
        // The primary would refuse a rewind or a new copy.
        let primary = primary.filter(|_| !facts.quarantined.contains(&facts.me));
        let position = facts.local.server.position();
        let was_stuck = self.stuck.take().filter(|(before, _)| *before == position);
        let (stuck, connected_since) =
            (was_stuck.unwrap_or((position, facts.now)), self.connected_since.take());
        if continuity.has_forked() {
            return self.set_aside(turn, primary, Problem::OtherData);
        }
        let marker = match usable_data(turn, record, timeline) {
            Ok(Some(marker)) => marker,
            Err(problem) if !record.replace.contains(&facts.me) => {
                return self.keep_unusable(turn, record, primary, problem);
            }
            Err(_) if is_replaced_primary(turn) => {
                turn.act(Action::Stop);
                return;
            }
            unusable @ (Ok(None) | Err(_)) => {
                if !copy_anew(turn, primary, Action::Copy { keeps_old: unusable.is_err() })
                    && let Data::Present { system_id, marker: Some(marker), .. } = facts.local.data
                    && system_id == record.system_id
                {
                    turn.step.seen.followed = marker.epoch;
                }
                return;
            }
        };
        let patience = match &facts.local.server {
            Server::Writable(_) => {
                turn.act(Action::Kill);
                return;
            }
            Server::Hung => return,
            Server::Stopped if !turn.may_start => return,
            Server::Stopped => COPY_AFTER,
            Server::Unavailable => COPY_AFTER_STARTING,
            Server::Standby(standby) => {
                if follow(turn, record, standby, marker, timeline) {
                    let since = *self.connected_since.insert(connected_since.unwrap_or(facts.now));
                    self.stuck = was_stuck.filter(|_| facts.now.since(since) < FOLLOWS_AFTER);
                    return;
                }
                COPY_AFTER
            }
        };
        self.stuck = primary.map(|_| stuck);
        let stuck_for = self.stuck.map_or(Span::ZERO, |(_, since)| facts.now.since(since));
        let is_on_earlier_timeline = position.zip(timeline).is_some_and(|(own, its)| own.timeline < its);
        let is_told =
            if let Server::Standby(standby) = &facts.local.server { standby.has_diverged } else { None };
        let has_diverged = is_on_earlier_timeline && is_told.unwrap_or(stuck_for >= REWIND_AFTER);
        if has_diverged && primary.is_some() && self.rewound_in != Some(record.epoch) {
            if turn.act(Action::Rewind) {
                Mark::CopyRewound.hit();
                (self.rewound_in, turn.change, turn.step.seen.stage) =
                    (Some(record.epoch), None, Stage::Rewinding);
            }
        } else if stuck_for >= patience
            && self.copies.is_over(facts.now)
            && copy_anew(turn, primary, Action::Copy { keeps_old: false })
        {
            self.copies.extend(facts.now, COPIES);
            self.stuck = None;
        }
        if facts.local.server == Server::Stopped {
            turn.start_if_allowed();
        }
    }

    /// No operator has allowed a new copy. A server that had one gets it anyhow.
    fn keep_unusable(
        &mut self,
        turn: &mut Turn<'_>,
        record: &Record,
        primary: Option<&DatabaseSeen>,
        problem: Problem,
    ) {
        let local = turn.facts.local;
        let is_other = matches!(local.data, Data::Present { system_id, .. } if system_id != record.system_id);
        let is_abandoned = local.newcomer.is_some_and(|newcomer| newcomer.quiet_for >= ABANDONED_AFTER)
            || (local.server == Server::Stopped && turn.may_start);
        // A copy that somebody has promoted is left alone: he may be using it.
        let was_written_to = matches!(&local.server, Server::Standby(standby) if standby.has_own_data);
        turn.step.has_newcomer = local.has_held_database && is_other;
        if local.has_held_database && if is_other { is_abandoned } else { was_written_to } {
            self.set_aside(turn, primary, problem);
        } else {
            turn.complain(problem);
        }
    }

    fn set_aside(&mut self, turn: &mut Turn<'_>, primary: Option<&DatabaseSeen>, problem: Problem) {
        let now = turn.facts.now;
        if self.copies.is_over(now) && copy_anew(turn, primary, Action::Copy { keeps_old: true }) {
            self.copies.extend(now, COPIES);
        } else {
            turn.complain(problem);
        }
    }
}

/// It waits for no copy. Without the relay, it would acknowledge commits until its new copy begins, and all of those would be lost.
fn is_replaced_primary(turn: &Turn<'_>) -> bool {
    let facts = turn.facts;
    let Data::Present { marker: Some(marker), .. } = facts.local.data else { return false };
    marker.primary == facts.me && matches!(facts.local.server, Server::Writable(_))
}

/// The marker of a complete copy, or `None` if there is nothing to lose.
fn usable_data(
    turn: &Turn<'_>,
    record: &Record,
    primary_timeline: Option<u32>,
) -> Result<Option<Marker>, Problem> {
    let (me, local) = (turn.facts.me, turn.facts.local);
    match local.data {
        Data::Damaged if !turn.rules.has(Rule::D5Complete) => Ok(Some(Marker::of(record))),
        Data::Missing | Data::Damaged => Ok(None),
        Data::Present { system_id, marker: Some(marker), starts_read_only }
            if system_id == record.system_id && marker.epoch >= record.epoch_min =>
        {
            let was_promoted = !starts_read_only || matches!(local.server, Server::Writable(_));
            let timeline = local.server.position().map(|position| position.timeline);
            let is_ahead = timeline.zip(primary_timeline).is_some_and(|(own, its)| own > its);
            let has_own_data = matches!(&local.server, Server::Standby(standby) if standby.has_own_data);
            if (was_promoted && marker.primary != me) || is_ahead || has_own_data {
                Err(Problem::PromotedByHand)
            } else {
                Ok(Some(marker))
            }
        }
        Data::Present { .. } | Data::Unknown => Err(Problem::OtherData),
    }
}

/// Returns whether the copy receives the primary's log.
fn follow(
    turn: &mut Turn<'_>,
    record: &Record,
    standby: &Standby,
    marker: Marker,
    timeline: Option<u32>,
) -> bool {
    let is_following = standby.is_streaming && timeline == Some(standby.position.timeline);
    turn.step.seen.position = Some(standby.position);
    (turn.step.seen.stage, turn.step.seen.followed) = (Stage::Waiting, marker.epoch);
    let is_synced = record.synced.contains(&turn.facts.me) || !turn.rules.has(Rule::D3Synced);
    let is_whole = !standby.may_have_forgotten && !standby.is_paused;
    // The relay would open such a primary to everybody on every server.
    let is_safe = !turn.facts.local.needs_no_password;
    if is_synced && is_whole && is_safe && !turn.is_below_floor(record) {
        turn.change = Some(Change::Promote);
    }
    if !standby.is_configured {
        turn.act(Action::Configure);
    }
    if standby.has_slots {
        turn.act(Action::SetSlots { add: BTreeSet::new(), keep: BTreeSet::new() });
    }
    if is_following && marker != Marker::of(record) {
        turn.act(Action::Mark(Marker::of(record)));
    } else if is_following && is_whole {
        turn.step.seen.stage = Stage::Following;
    }
    is_following
}

/// Returns whether the copying begins.
fn copy_anew(turn: &mut Turn<'_>, primary: Option<&DatabaseSeen>, action: Action) -> bool {
    let Some(primary) = primary else { return false };
    if primary.platform != turn.facts.local.platform {
        turn.complain(Problem::Platform(bounded_text(&primary.platform)));
        return false;
    }
    let begins = turn.act(action);
    if begins {
        (turn.change, turn.step.seen.stage) = (None, Stage::Copying { percent: 0 });
    }
    begins
}
