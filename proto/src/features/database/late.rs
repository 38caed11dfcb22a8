//! A late copy is better than a dead site: if the primary stays lost, the best copy takes over although it lacks commits.
//!
//! ```text
//! the primary is lost ─▶ the log announces the takeover ─▶ the wait ─▶ the copy takes over ─▶ the old primary sets its data aside
//!                                  └─▶ the primary returns, or an operator decides to wait for it
//! ```
//!
//! The wait is as long as the time whose commits the copy may lack. So the outage is never much worse than the loss that it could avoid.
//!
//! **Invariant.** Like an operator's promotion, this one raises [`Record::epoch_min`], so the old primary's data is kept. With the relay
//! no application reaches the old primary afterwards. Without it, the application runs only on the holder.

use super::spec::{Alone, DatabaseSpec};
use super::{DatabaseSeen, Problem, Record, Stage};
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::Operator;
use crate::rules::Rule;
use crate::sentences::Lasted;
use crate::sign::Signed;
use crate::state::State;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The first mesh version in which a late copy takes over.
pub const LATE_COPIES_SINCE: MeshVersion = MeshVersion(23);
/// Longer than a reboot.
const WAIT_MS_MIN: u64 = 120_000;
/// If a synchronous copy is lost too, or the primary's server lives: an operator may be at work there.
const LONG_WAIT_MS_MIN: u64 = 900_000;
/// From the announcement on, so that the notification comes first.
const TOLD_MS_MIN: u64 = 90_000;
/// How much longer than the database's patience a primary is silent before the announcement.
const ANNOUNCED_AFTER_MS: u32 = 3_000;
/// An agent that has just started has not heard the primary, although that may be there.
const SILENT_MS_MIN: u32 = 30_000;
/// An older report of the primary does not tell how it is now.
const REPORT_AGE_MS_MAX: u64 = 10_000;

/// What is known of the copies of one database that lack commits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateCopies {
    /// Until when each of these servers had every acknowledged commit.
    pub complete_unix_ms: BTreeMap<NodeId, u64>,
    /// When the primary was promoted. A copy that has followed it has all commits from before.
    pub promoted_unix_ms: u64,
    pub loss: Option<PrimaryLoss>,
}

/// An announced takeover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimaryLoss {
    /// The primary has acknowledged no commit since then.
    pub since_unix_ms: u64,
    pub announced_unix_ms: u64,
    /// That of the copy which was the best at the announcement; `None` if an operator has stopped the takeover.
    pub due_unix_ms: Option<u64>,
}

pub(super) enum Step {
    Announce { loss: PrimaryLoss, copy: LateCopy },
    TakeOver(LateCopy),
    CallOff,
}

#[derive(Clone, Copy)]
pub(super) struct LateCopy {
    node: NodeId,
    /// It may lack the commits of so long before the loss of the primary.
    lacks_ms: u64,
}

/// Why the primary acknowledges nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// For so long, by a majority of the voters.
    Silent { ms: u32 },
    /// It is isolated, or removed.
    Gone,
    /// It says itself that its database does not start.
    Broken,
    /// Its disk is full. It may still acknowledge some commits, so only a copy that has all of its log replaces it.
    Full,
    /// Its disk is full, and it fails to start, or to write what a copy needs to catch up, such as a slot or a checkpoint.
    Stuck,
}

/// One database, as the reports in one entry show it.
struct Case<'a> {
    state: &'a State,
    name: &'a Name,
    spec: &'a DatabaseSpec,
    record: &'a Record,
    reports: &'a [&'a Report],
    now_unix_ms: u64,
}

impl State {
    /// The loss of this database's primary, if the log has announced a takeover for it.
    #[must_use]
    pub fn primary_loss(&self, name: &Name) -> Option<PrimaryLoss> {
        self.late_copies.get(name)?.loss
    }

    /// Follows each change of a record.
    pub(super) fn track_late_copies(&mut self, name: &Name, before: Option<&Record>, unix_ms: u64) {
        let Some(next) = self.databases.get(name).filter(|_| self.version >= LATE_COPIES_SINCE) else {
            return;
        };
        let complete = |record: &Record| &record.synced | &BTreeSet::from([record.primary]);
        let late = self.late_copies.entry(name.clone()).or_default();
        match before.filter(|before| before.epoch_min == next.epoch_min) {
            Some(before) => {
                late.complete_unix_ms.extend(complete(before).into_iter().map(|node| (node, unix_ms)))
            }
            // The other servers have the data of another database, or of a history that was given up.
            None => late.complete_unix_ms.clear(),
        }
        let still_complete = complete(next);
        late.complete_unix_ms
            .retain(|node, _| !still_complete.contains(node) && self.members.contains_key(node));
        if before.is_none_or(|before| before.epoch != next.epoch) {
            late.promoted_unix_ms = unix_ms;
        }
    }

    /// What these reports justify now.
    pub(super) fn next_late_step(&self, name: &Name, reports: &[&Report]) -> Option<Step> {
        let (spec, record) = (self.site.databases.get(name)?, self.databases.get(name)?);
        let case =
            Case { state: self, name, spec, record, reports, now_unix_ms: self.time_of_majority(reports)? };
        let is_allowed =
            self.version >= LATE_COPIES_SINCE && spec.lets_late_copy_take_over() && Rule::LateCopy.holds();
        let Some(loss) = self.primary_loss(name) else {
            return case.announcement().filter(|_| is_allowed);
        };
        if !is_allowed || case.is_primary_back(loss) || case.has_synchronous_offer() {
            return Some(Step::CallOff);
        }
        let failure = case.failure(SILENT_MS_MIN).filter(|_| loss.due_unix_ms.is_some())?;
        let copy = case.best_copy(failure, loss.since_unix_ms)?;
        if case.now_unix_ms < case.due_unix_ms(failure, loss, copy) {
            return None;
        }
        if failure == Failure::Stuck && case.is_primary_writable() {
            // It may have acknowledged commits during the wait.
            return case.best_copy(failure, case.now_unix_ms).map(Step::TakeOver);
        }
        Some(Step::TakeOver(copy))
    }

    pub(crate) fn advance_late_copy(
        &mut self,
        index: u64,
        name: &Name,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let step = self.next_late_step(name, &Vec::from_iter(reports.values())).ok_or(Reason::NotDue)?;
        let before = self.databases.get(name).cloned().ok_or(Reason::NotDue)?;
        let (kind, primary) = (IncidentKind::LateCopy(name.clone()), self.name_of(before.primary));
        match step {
            Step::Announce { loss, copy } => {
                self.late_copies.entry(name.clone()).or_default().loss = Some(loss);
                let wait_ms = loss.due_unix_ms.unwrap_or_default().saturating_sub(loss.announced_unix_ms);
                let line = IncidentText::LateCopyDue {
                    database: name.clone(),
                    primary,
                    node: self.name_of(copy.node),
                    wait: Lasted(wait_ms),
                    loss: Lasted(copy.lacks_ms.max(1_000)),
                };
                self.note(index, &kind, unix_ms, line);
            }
            Step::TakeOver(LateCopy { node, lacks_ms }) => {
                let record = Record::begin_anew(index, node, before.system_id, &self.database_servers(name));
                self.databases.insert(name.clone(), record);
                let late = self.late_copies.entry(name.clone()).or_default();
                // Their data is the best that is left if the new primary is lost before they have a new copy.
                late.complete_unix_ms
                    .extend(before.synced.iter().chain([&before.primary]).map(|node| (*node, unix_ms)));
                late.complete_unix_ms.remove(&node);
                late.promoted_unix_ms = unix_ms;
                late.loss = None;
                let (to, loss) = (self.name_of(node), Lasted(lacks_ms.max(1_000)));
                let line = IncidentText::LateCopyPromoted { from: primary, to, loss };
                self.close(&kind, unix_ms, line);
            }
            Step::CallOff => self.call_off_late_copy(name, unix_ms),
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn wait_for_primary(
        &mut self,
        index: u64,
        name: &Name,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let record =
            self.databases.get(name).ok_or_else(|| Reason::NoSuchDatabase { database: name.clone() })?;
        let line =
            IncidentText::LateCopyStopped { by: by.name.clone(), primary: self.name_of(record.primary) };
        let loss = self.late_copies.get_mut(name).and_then(|late| late.loss.as_mut());
        loss.ok_or_else(|| Reason::NoLateCopy { database: name.clone() })?.due_unix_ms = None;
        self.note(index, &IncidentKind::LateCopy(name.clone()), unix_ms, line);
        Ok(Outcome::Done)
    }

    pub(super) fn call_off_late_copy(&mut self, name: &Name, unix_ms: u64) {
        if self.late_copies.get_mut(name).and_then(|late| late.loss.take()).is_some() {
            self.close(&IncidentKind::LateCopy(name.clone()), unix_ms, IncidentText::LateCopyUnneeded);
        }
    }
}

impl DatabaseSpec {
    /// With `alone = "wait"`, the operator has chosen an outage over a lost commit.
    #[must_use]
    pub fn lets_late_copy_take_over(&self) -> bool {
        !self.waits_for_primary && self.alone == Alone::Write
    }
}

impl Case<'_> {
    fn announcement(&self) -> Option<Step> {
        let failure = self.failure(self.spec.patience_ms.saturating_add(ANNOUNCED_AFTER_MS))?;
        if self.has_synchronous_offer() {
            return None;
        }
        let since_unix_ms = match failure {
            Failure::Silent { ms } => self.now_unix_ms.saturating_sub(ms.into()),
            Failure::Gone | Failure::Broken | Failure::Full | Failure::Stuck => self.now_unix_ms,
        };
        let copy = self.best_copy(failure, since_unix_ms)?;
        let mut loss = PrimaryLoss { since_unix_ms, announced_unix_ms: self.now_unix_ms, due_unix_ms: None };
        loss.due_unix_ms = Some(self.due_unix_ms(failure, loss, copy));
        Some(Step::Announce { loss, copy })
    }

    fn failure(&self, silent_ms_min: u32) -> Option<Failure> {
        let (primary, voters) = (self.record.primary, &self.state.config.voters);
        if !self.state.database_servers(self.name).contains(&primary) {
            return Some(Failure::Gone);
        }
        let current =
            self.reports.iter().filter(|report| self.is_current(report) && voters.contains(&report.from));
        let silences = current.filter_map(|report| Some(report.reach_of(primary)?.heard_ms_ago));
        let silences = Vec::from_iter(silences.filter(|ms| *ms >= silent_ms_min));
        if 2 * silences.len() > voters.len() {
            return silences.into_iter().min().map(|ms| Failure::Silent { ms });
        }
        let own = self.report_of(primary).filter(|report| self.is_current(report))?;
        let seen = own.database(self.name)?;
        let has_failed = matches!(seen.problem, Some(Problem::DataLost | Problem::Failed(_)));
        if own.full_ms().is_some() {
            return Some(if has_failed { Failure::Stuck } else { Failure::Full });
        }
        (has_failed && !self.is_primary_writable()).then_some(Failure::Broken)
    }

    fn is_primary_writable(&self) -> bool {
        let seen = self.seen_by(self.record.primary);
        seen.is_some_and(|seen| matches!(seen.stage, Stage::Primary | Stage::Switching))
    }

    fn is_primary_back(&self, loss: PrimaryLoss) -> bool {
        self.report_of(self.record.primary).is_some_and(|report| {
            let serves = report.database(self.name).is_some_and(|seen| seen.stage == Stage::Primary);
            let is_news = self.is_current(report) && report.unix_ms > loss.announced_unix_ms;
            serves && is_news && report.full_ms().is_none()
        })
    }

    /// Whether a copy could take over without a loss.
    fn has_synchronous_offer(&self) -> bool {
        let confirmed = self.seen_by(self.record.primary).map(|seen| seen.confirmed).unwrap_or_default();
        let mut copies = self.record.synced.iter().filter_map(|node| self.seen_by(*node));
        copies.any(|seen| seen.offers_takeover(self.record) && seen.position >= Some(confirmed))
    }

    fn best_copy(&self, failure: Failure, lost_unix_ms: u64) -> Option<LateCopy> {
        let copy = |node: NodeId| {
            let report = self
                .report_of(node)
                .filter(|report| self.is_current(report) && report.full_ms().is_none())?;
            let seen = report.database(self.name).filter(|seen| seen.revision == self.record.revision)?;
            let has_data = seen.position.is_some() || seen.followed > 0;
            let is_usable = has_data && !matches!(seen.problem, Some(Problem::Setting(_)));
            let has_all = failure != Failure::Full || self.last_report_within(seen).is_some();
            let lacks_ms = lost_unix_ms.saturating_sub(self.complete_unix_ms(node, seen)?);
            (is_usable && has_all).then_some((LateCopy { node, lacks_ms }, seen.position))
        };
        let candidates = self.state.database_candidates(self.name).into_iter();
        let others = candidates
            .filter(|node| *node != self.record.primary && !self.state.quarantines.contains_key(node));
        let best =
            others.filter_map(copy).max_by_key(|(copy, position)| (*position, u64::MAX - copy.lacks_ms));
        best.map(|(copy, _)| copy)
    }

    /// The latest time up to which a copy is known to have every acknowledged commit.
    fn complete_unix_ms(&self, node: NodeId, seen: &DatabaseSeen) -> Option<u64> {
        let late = self.state.late_copies.get(self.name);
        let by_log = late.and_then(|late| late.complete_unix_ms.get(&node).copied());
        let by_promotion =
            late.map(|late| late.promoted_unix_ms).filter(|at| *at > 0 && seen.followed == self.record.epoch);
        let confirmed = self.seen_by(self.record.primary).map(|seen| seen.confirmed).unwrap_or_default();
        let is_synchronous =
            self.record.synced.contains(&node) && seen.position >= Some(self.record.floor.max(confirmed));
        let by_record = is_synchronous.then_some(self.now_unix_ms);
        [by_log, by_promotion, by_record, self.last_report_within(seen)].into_iter().flatten().max()
    }

    /// The time of the primary's last report, if this copy has all that the primary had then.
    fn last_report_within(&self, copy: &DatabaseSeen) -> Option<u64> {
        let report = self.report_of(self.record.primary)?;
        let seen = report.database(self.name).filter(|seen| seen.stage == Stage::Primary)?;
        let (of_primary, of_copy) = seen.position.zip(copy.position)?;
        (of_copy.timeline == of_primary.timeline && of_copy.lsn >= of_primary.lsn).then_some(report.unix_ms)
    }

    fn due_unix_ms(&self, failure: Failure, loss: PrimaryLoss, copy: LateCopy) -> u64 {
        let servers = self.state.database_servers(self.name);
        let may_have_all = |node: &NodeId| *node != copy.node && servers.contains(node);
        let is_long = failure == Failure::Broken || self.record.synced.iter().any(may_have_all);
        let least_ms = if is_long { LONG_WAIT_MS_MIN } else { WAIT_MS_MIN };
        let wait_ms = if Rule::LateCopyWaits.holds() { copy.lacks_ms.max(least_ms) } else { least_ms };
        loss.since_unix_ms.saturating_add(wait_ms).max(loss.announced_unix_ms.saturating_add(TOLD_MS_MIN))
    }

    fn is_current(&self, report: &Report) -> bool {
        self.now_unix_ms <= report.unix_ms.saturating_add(REPORT_AGE_MS_MAX)
    }

    fn report_of(&self, node: NodeId) -> Option<&Report> {
        self.reports.iter().copied().find(|report| report.from == node)
    }

    fn seen_by(&self, node: NodeId) -> Option<&DatabaseSeen> {
        self.report_of(node)?.database(self.name)
    }
}
