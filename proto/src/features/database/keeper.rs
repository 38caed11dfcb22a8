//! The decisions of one server about one database.

use super::backoff::Backoff;
use super::copy::Following;
use super::local::{Action, Awaited, Data, Marker, Server};
use super::primary::Leading;
use super::record::{Change, Position, Record, Request};
use super::relay::Access;
use super::replacement::{self, Continuity};
use super::seen::{Problem, Stage};
use super::spec::Engine;
use super::turn::{Facts, Step, Turn};
use crate::rules::{Rule, Rules};
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, format, string::String};
use serde::{Deserialize, Serialize};

/// With fewer, the loss of a copy would also end the majority that lets the primary go on without it.
const VOTERS_MIN: usize = 3;
/// The pause after a failed action, and between promotions of a primary that keeps crashing.
const RETRY: [Span; 2] = [Span::from_ms(500), Span::from_ms(60_000)];
/// Without the relay, visitors wait out that pause. So restarts that are further apart count as the operator's, and do not prolong it.
const CRASHES_WITHIN: Span = Span::from_ms(5_000);
/// A server that is hung for this long is stopped, and started again.
const HUNG_MAX: Span = Span::from_ms(30_000);
/// A package manager that takes longer has hung, or waits for an answer.
const UPGRADE_MAX: Span = Span::from_ms(900_000);

/// The highest position that a primary has seen on all synchronous copies. Without it, a primary that returns would
/// hand over to a copy that was restored from an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmed {
    system_id: u64,
    epoch: u64,
    position: Position,
}

/// Call [`Keeper::step`] a few times a second, and [`Keeper::finished`] after each action.
#[derive(Debug)]
pub struct Keeper {
    nonce: u64,
    rules: Rules,
    leading: Leading,
    following: Following,
    continuity: Continuity,
    /// The epoch in which this keeper last asked to be promoted. Each entry allows one promotion.
    offered_in: Option<u64>,
    promotions: Backoff,
    read_only_since: Option<Instant>,
    hung_since: Option<Instant>,
    /// Since when the server does not run while a package manager is at work.
    upgraded_since: Option<Instant>,
    has_stopped_it: bool,
    is_shutting_down: bool,
    /// By [`Action::as_str`].
    failures: BTreeMap<&'static str, (Backoff, String)>,
    access: Access,
    confirmed: Confirmed,
}

impl Keeper {
    /// `nonce` must be random. `confirmed` is the last [`Self::confirmed`] of an earlier keeper.
    #[must_use]
    pub fn new(nonce: u64, confirmed: Confirmed, rules: Rules) -> Self {
        Self {
            nonce,
            rules,
            leading: Leading::default(),
            following: Following::default(),
            continuity: Continuity::default(),
            offered_in: None,
            promotions: Backoff::default(),
            read_only_since: None,
            hung_since: None,
            upgraded_since: None,
            has_stopped_it: false,
            is_shutting_down: false,
            failures: BTreeMap::new(),
            access: Access::default(),
            confirmed,
        }
    }

    /// Store it before a step is published.
    #[must_use]
    pub const fn confirmed(&self) -> Confirmed {
        self.confirmed
    }

    /// The machine is about to shut down. A primary hands over, and a copy leaves the synchronous set while it still confirms commits.
    pub const fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    pub fn step(&mut self, facts: &Facts<'_>) -> Step {
        let paused = self.failures.iter().filter(|(_, (pause, _))| !pause.is_over(facts.now));
        let is_off = facts.local.is_being_upgraded && facts.local.server.position().is_none();
        self.upgraded_since = is_off.then(|| self.upgraded_since.unwrap_or(facts.now));
        let is_upgraded = self.upgraded_since.is_some_and(|since| facts.now.since(since) < UPGRADE_MAX);
        let is_left_alone = is_upgraded || facts.local.is_left_stopped;
        let is_in_service = facts.in_service.contains(&facts.me);
        let mut turn = Turn {
            facts,
            step: Step::default(),
            change: None,
            nonce: self.nonce,
            rules: self.rules,
            paused: paused.map(|(action, _)| *action).collect(),
            may_start: !is_left_alone && !self.is_shutting_down && (self.has_stopped_it || is_in_service),
            must_leave: self.is_shutting_down || !is_in_service || facts.quarantined.contains(&facts.me),
            wants_action: false,
        };
        self.hung_since = (facts.local.server == Server::Hung).then(|| self.hung_since.unwrap_or(facts.now));
        self.has_stopped_it &= facts.local.server.position().is_none();
        match facts.record {
            None => adopt(&mut turn),
            Some(record) => self.keep(&mut turn, record),
        }
        self.conclude(turn)
    }

    /// Takes the result of the last step's action.
    pub fn finished(&mut self, now: Instant, action: &Action, result: Result<(), String>) {
        if matches!(action, Action::Await(_) | Action::Relax(_)) {
            self.leading.setting_changed(now, result.is_ok());
        }
        self.has_stopped_it |=
            matches!(action, Action::Stop | Action::Kill | Action::Rewind | Action::Copy { .. });
        self.following.restart_timer();
        if matches!(action, Action::Copy { .. }) && result.is_ok() {
            self.continuity.take_new_copy();
        }
        match result {
            Ok(()) => drop(self.failures.remove(action.as_str())),
            Err(why) => {
                let (pause, text) = self.failures.entry(action.as_str()).or_default();
                pause.extend(now, RETRY);
                *text = bounded_text(&format!("cannot {}: {why}", action.as_str()));
            }
        }
    }

    fn keep(&mut self, turn: &mut Turn<'_>, record: &Record) {
        let facts = turn.facts;
        let is_restarted = record.primary == facts.me && matches!(facts.local.server, Server::Standby(_));
        self.read_only_since = is_restarted.then(|| self.read_only_since.unwrap_or(facts.now));
        // The data knows a later epoch, so the record is outdated.
        if matches!(facts.local.data, Data::Present { marker: Some(marker), .. } if marker.epoch > record.epoch)
        {
            return;
        }
        if record.primary == facts.me {
            self.keep_primary(turn, record);
        } else if self.is_shutting_down {
            turn.step.seen.stage = Stage::Waiting;
        } else if !facts.local.is_left_stopped {
            self.following.step(turn, record, &self.continuity);
        }
        if turn.step.seen.problem.is_none()
            && (self.upgraded_since.is_none() || turn.may_start)
            && !facts.local.is_left_stopped
            && self.hung_since.is_some_and(|since| facts.now.since(since) >= HUNG_MAX)
        {
            turn.act(Action::Kill);
        }
        if turn.change == Some(Change::Promote) {
            self.offered_in = Some(record.epoch);
        }
    }

    fn keep_primary(&mut self, turn: &mut Turn<'_>, record: &Record) {
        let local = turn.facts.local;
        if !record.synced.is_empty() && !turn.must_stay() {
            turn.change = Some(Change::HandOver);
        }
        let Data::Present { system_id, marker, starts_read_only } = local.data else {
            turn.step.has_newcomer = true;
            return turn.complain(Problem::DataLost);
        };
        // It was chosen as a copy, and has restarted before its promotion. Without a floor, an operator chose it.
        let has_forgotten = matches!(&local.server, Server::Standby(standby) if standby.may_have_forgotten)
            && marker.is_some_and(|marker| marker.primary != record.primary)
            && record.floor != Position::default()
            && self.rules.has(Rule::D6Forgotten);
        if has_forgotten && record.previous.is_some_and(|previous| turn.facts.servers.contains(&previous)) {
            (self.offered_in, turn.change) = (None, Some(Change::GiveBack));
            return;
        }
        if has_forgotten {
            return turn.complain(Problem::DataLost);
        }
        if system_id != record.system_id {
            return replacement::judge(turn, record, system_id);
        }
        if self.continuity.is_older(turn, record, self.confirmed_in(record)) {
            return self.keep_older(turn, record);
        }
        turn.step.seen.position = local.server.position();
        match &local.server {
            Server::Stopped => turn.start_if_allowed(),
            Server::Unavailable => {}
            // It may only be slow, so its sessions go on until a copy has taken over.
            Server::Hung => {
                turn.step.access = Access { cancels: false, keeps_sessions: false, ..self.access.clone() }
            }
            Server::Standby(standby) => self.resume(turn, record, standby.position),
            Server::Writable(server) => {
                let restarts_writable = turn.facts.restarts_writable();
                let has_started = restarts_writable && !self.leading.is_under_way();
                if has_started && !self.continuity.is_checked(turn, record, server) {
                    turn.step.seen.stage = Stage::Waiting;
                    return;
                }
                (self.offered_in, turn.change) = (None, None);
                let may_start_writable = restarts_writable && server.waits_for_copy();
                if marker != Some(Marker::of(record)) || starts_read_only == may_start_writable {
                    turn.act(Action::Mark(Marker::of(record)));
                }
                self.leading.step(turn, record, server);
            }
        }
    }

    /// The primary's data is its own, but older than it was.
    fn keep_older(&self, turn: &mut Turn<'_>, record: &Record) {
        let facts = turn.facts;
        // Nothing but a person puts older files under a running agent.
        if facts.is_direct && self.continuity.has_served() {
            return replacement::judge(turn, record, record.system_id);
        }
        if facts.restarts_writable() && matches!(facts.local.server, Server::Writable(_)) {
            turn.act(Action::Kill);
        }
        turn.complain(Problem::DataLost);
    }

    fn confirmed_in(&self, record: &Record) -> Position {
        let Confirmed { system_id, epoch, position } = self.confirmed;
        if (system_id, epoch) == (record.system_id, record.epoch) { position } else { Position::default() }
    }

    /// The primary is read-only: it has just been chosen, or it has restarted. A copy is preferred then,
    /// because the cause of a crash may last.
    fn resume(&mut self, turn: &mut Turn<'_>, record: &Record, position: Position) {
        let facts = turn.facts;
        turn.step.seen.stage = Stage::Waiting;
        turn.step.access.applications = !self.rules.has(Rule::D4Closed);
        let is_chosen =
            record.nonce == self.nonce && self.offered_in.is_some_and(|epoch| epoch < record.epoch);
        if is_chosen || !self.rules.has(Rule::D4Entry) {
            if turn.act(Action::Promote(Marker::of(record))) {
                self.offered_in = None;
                if turn.must_stay() {
                    self.promotions.forget_after(facts.now, CRASHES_WITHIN);
                }
                self.promotions.extend(facts.now, RETRY);
            }
            return;
        }
        if turn.furthest_copy(record) > Some(position) {
            return turn.complain(Problem::DataLost);
        }
        let has_offer = turn.believed_copies().any(|peer| peer.offers_takeover(record));
        let waited = self.read_only_since.map_or(Span::ZERO, |since| facts.now.since(since));
        let copies_had_time = waited >= facts.patience.times(if has_offer { 8 } else { 2 });
        // Each offer has shown a position, so none of these copies is ahead.
        let offers = |node| facts.peers.get(node).is_some_and(|peer| peer.offers_takeover(record));
        let goes_on = turn.must_stay() && record.synced.iter().all(offers);
        if (record.synced.is_empty() || copies_had_time || goes_on) && self.promotions.is_over(facts.now) {
            turn.change = Some(Change::Promote);
        }
    }

    fn conclude(&mut self, turn: Turn<'_>) -> Step {
        let Facts { me, record, local, quarantined, is_direct, .. } = *turn.facts;
        self.continuity.follow(&turn);
        if !matches!(turn.step.seen.stage, Stage::Primary | Stage::Switching) {
            self.leading.end();
        }
        if !turn.wants_action && matches!(turn.step.seen.stage, Stage::Primary | Stage::Following) {
            self.failures.clear();
        }
        let failure = self.failures.values().map(|(_, text)| text).next().or(local.error.as_ref());
        let bypass = local.bypassing_user.as_ref().filter(|_| !is_direct && turn.step.seen.stage == Stage::Primary).map(|user| {
            bounded_text(&format!(
                "the user {user} connects past stead, and would not follow a takeover. Point the application to 127.0.0.1 and the \
                 port that `stead status --all` shows"
            ))
        });
        let setting = local.unsafe_setting.clone().or(bypass).map(Problem::Setting);
        let Turn { mut step, change, .. } = turn;
        let revision = record.map_or(0, |record| record.revision);
        if let Some(record) = record.filter(|record| record.primary == me) {
            let Record { system_id, epoch, .. } = *record;
            step.seen.confirmed = step.seen.confirmed.max(self.confirmed_in(record));
            // An agent that has just started may have an outdated record.
            if step.seen.confirmed != Position::default() {
                self.confirmed = Confirmed { system_id, epoch, position: step.seen.confirmed };
            }
        }
        step.access.quarantined.clone_from(quarantined);
        step.access.only_from = is_direct.then_some(me);
        self.access.clone_from(&step.access);
        step.seen.problem = step.seen.problem.or(failure.cloned().map(Problem::Failed)).or(setting);
        step.seen.request = change.map(|change| Request { revision, nonce: self.nonce, change });
        step.seen.revision = revision;
        step.seen.platform.clone_from(&local.platform);
        step
    }
}

/// Changes nothing: the database is configured only once the log has it.
fn adopt(turn: &mut Turn<'_>) {
    let Facts { me, engine, first, voters, local, .. } = *turn.facts;
    if first != Some(me) || local.error.is_some() {
        return;
    }
    let (Data::Present { system_id, .. }, Server::Writable(server)) = (local.data, &local.server) else {
        return turn.complain(Problem::NothingToAdopt);
    };
    if voters < VOTERS_MIN {
        turn.complain(Problem::TooFewVoters);
    } else if server.awaited != Some(Awaited::NOBODY) {
        let advice = match engine {
            Engine::Postgres => "synchronous_standby_names is set; stead needs it empty",
            Engine::MariaDb => "semi-synchronous replication is on; stead needs it off",
        };
        turn.complain(Problem::Setting(advice.into()));
    } else if local.unsafe_setting.is_none() {
        turn.change = Some(Change::Adopt { system_id });
    }
}
