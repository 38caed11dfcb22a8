//! A database that somebody has replaced: by a major upgrade, by a restore, or by mistake.
//!
//! The new data is the *newcomer*. It may be what the operator wants from now on, or what an image has made in a volume that he has
//! deleted. Both begin empty, and an application would fill either with its tables. So the application is kept out, and the newcomer's
//! rows are compared with those that the primary had.
//!
//! **Invariant.** The application gets a newcomer only once the log names it as the primary, or if it is full already. The data that loses
//! is set aside, never deleted.

use super::census::Content;
use super::local::{Server, Writable};
use super::record::{Change, Position, Record};
use super::seen::{Problem, Stage};
use super::spec::Engine;
use super::turn::Turn;
use crate::time::{Instant, Span};

/// MariaDB's promotion changes the `server_id`, which a load that is under way would not notice.
const LOADED_AFTER: Span = Span::from_ms(2_000);
/// A newcomer that has lost is set aside once nobody has written to it for this long.
pub(super) const ABANDONED_AFTER: Span = Span::from_ms(10_000);

/// What a keeper remembers in order to notice that the primary's data has become older, as by a restore of its files.
#[derive(Debug, Default)]
pub(super) struct Continuity {
    /// Whether this keeper has seen the primary serve under a current record. If so, the machine was not restored from an image.
    has_served: bool,
    /// The epoch in which the running server was found to be older. Its position may grow past the evidence.
    older_in: Option<u64>,
    /// Whether the data has a history of its own on the primary's timeline, which no rewind would find.
    has_forked: bool,
    /// Since when a server that has started writable waits for its check.
    unchecked_since: Option<Instant>,
    /// What the copies have claimed in the last step.
    claimed: Option<Position>,
}

impl Continuity {
    pub(super) const fn has_served(&self) -> bool {
        self.has_served
    }

    pub(super) const fn has_forked(&self) -> bool {
        self.has_forked
    }

    pub(super) const fn take_new_copy(&mut self) {
        self.has_forked = false;
    }

    /// Call it at the end of each step.
    pub(super) fn follow(&mut self, turn: &Turn<'_>) {
        let facts = turn.facts;
        if facts.record.is_none_or(|record| record.primary != facts.me) {
            self.has_served = false;
        } else if turn.step.seen.stage == Stage::Primary {
            // An agent from an image has an outdated record at first, under which anything looks right.
            let has_copy =
                matches!(&facts.local.server, Server::Writable(server) if !server.senders.is_empty());
            self.has_served |= has_copy || facts.record.is_some_and(|record| record.nonce == turn.nonce);
            self.has_forked = false;
        }
        if facts.local.server == Server::Stopped {
            self.older_in = None;
        }
        if !matches!(facts.local.server, Server::Writable(_)) || turn.step.seen.stage != Stage::Waiting {
            self.unchecked_since = None;
            self.claimed = None;
        }
    }

    /// Whether the primary lacks something that it had. `confirmed` is the most that it has seen on its copies in this epoch.
    pub(super) fn is_older(&mut self, turn: &Turn<'_>, record: &Record, confirmed: Position) -> bool {
        let facts = turn.facts;
        let is_writable = matches!(facts.local.server, Server::Writable(_));
        let is_watched = facts.is_direct && (self.has_served || (is_writable && facts.restarts_writable()));
        let Some(position) = facts.local.server.position().filter(|_| is_watched) else {
            return turn.is_below_floor(record);
        };
        if turn.is_below_floor(record) || position < confirmed || Some(position) < self.claimed {
            self.older_in = Some(record.epoch);
            self.has_forked |= is_writable;
        }
        self.older_in == Some(record.epoch)
    }

    /// Whether a primary that has started writable may admit its copies. Until then, its commits wait for them.
    ///
    /// A report may be newer than the last look at the server. So a copy's claim is judged in the next step, by [`Self::is_older`].
    pub(super) fn is_checked(&mut self, turn: &Turn<'_>, record: &Record, server: &Writable) -> bool {
        let facts = turn.facts;
        let since = *self.unchecked_since.get_or_insert(facts.now);
        self.claimed = turn.furthest_copy(record).filter(|position| *position > server.position);
        let is_heard = |node| {
            server.senders.contains_key(node)
                || facts.peers.get(node).is_some_and(|peer| peer.position.is_some())
        };
        let is_streaming = !server.senders.is_empty();
        let copies_had_time = facts.now.since(since) >= facts.patience.times(2);
        is_streaming || (self.claimed.is_none() && (copies_had_time || record.synced.iter().all(is_heard)))
    }
}

/// The primary's place has a newcomer. It asks to become the primary, or stays closed until a copy takes over.
pub(super) fn judge(turn: &mut Turn<'_>, record: &Record, system_id: u64) {
    let facts = turn.facts;
    turn.step.has_newcomer = true;
    if record.is_chosen_by_operator() {
        turn.change = Some(Change::Adopt { system_id });
        return;
    }
    let Some(newcomer) = facts.local.newcomer else { return turn.complain(Problem::DataLost) };
    // Otherwise a copy is about to take over, with whatever was written there.
    let keeps_the_site = turn.must_stay() || record.synced.is_empty();
    let is_loaded = facts.engine == Engine::Postgres || newcomer.quiet_for >= LOADED_AFTER;
    match newcomer.content {
        Content::Full if keeps_the_site && is_loaded => turn.change = Some(Change::Adopt { system_id }),
        Content::Full => {}
        Content::Lacking => turn.complain(Problem::Failed(
            "a database that lacks the site's rows has taken its place, and is closed to the application. Load your dump into it, or \
             log out, and the copy takes over"
                .into(),
        )),
    }
}

#[cfg(test)]
mod tests;
