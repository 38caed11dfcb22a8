//! Applies changes of the databases' records.
//!
//! **Invariant.** A change is a request in the signed report of the server that it concerns. A copy replaces a
//! primary that has not asked for it only if a majority of the voters sign that the primary is silent, or if the
//! primary signs that its disk is full, or is in quarantine. A copy in quarantine replaces none.
//! During an absence, the best copy replaces an isolated primary at once. [`super::late`] has all other takeovers that may lose commits.

use super::LATE_COPIES_SINCE;
use super::spec::{DatabaseSpec, Engine};
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::evidence;
use crate::features::database::{Change, Problem, Record, Takeover};
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::marks::Mark;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::{Member, Operator, Standing};
use crate::rules::Rules;
use crate::sign::Signed;
use crate::state::State;
use alloc::{collections::BTreeSet, vec::Vec};

/// The first mesh version in which the best copy replaces an isolated primary.
const SALVAGE_SINCE: MeshVersion = MeshVersion(13);
/// The first mesh version in which a primary's new data becomes the database.
const REPLACEMENT_SINCE: MeshVersion = MeshVersion(22);
/// How long after an isolation a synchronous copy has to offer itself, and how long if one of them does not report.
const SALVAGE_AFTER_MS: [u64; 2] = [30_000, 600_000];
/// How long a primary in quarantine has for a switchover, which ends no transaction.
const SWITCHOVER_MS_MAX: u64 = 15_000;

impl State {
    /// The primaries that a copy could replace.
    pub(crate) fn replaceable_primaries(&self) -> impl Iterator<Item = NodeId> {
        self.databases.values().filter(|record| !record.synced.is_empty()).map(|record| record.primary)
    }

    /// The servers that should have a copy of a database, and its primary. None of them is isolated.
    #[must_use]
    pub fn database_servers(&self, name: &Name) -> BTreeSet<NodeId> {
        let named =
            self.named_for(name).filter(|member| !matches!(member.standing, Standing::Probation { .. }));
        let primary = self.databases.get(name).map(|record| record.primary);
        let all =
            primary.into_iter().chain(named.map(|member| member.id).filter(|node| Some(*node) != primary));
        // A primary that is no longer named comes on top, unless the engine cannot have another copy.
        let most = match self.site.databases.get(name).map(DatabaseSpec::engine) {
            Some(Engine::MariaDb) => Engine::MariaDb.servers_max(),
            Some(Engine::Postgres) | None => usize::MAX,
        };
        all.filter(|node| self.members.contains_key(node) && !self.is_isolated(*node)).take(most).collect()
    }

    /// The servers that should be the primary if they can.
    #[must_use]
    pub fn database_candidates(&self, name: &Name) -> BTreeSet<NodeId> {
        let candidates = self.candidates();
        self.named_for(name).map(|member| member.id).filter(|node| candidates.contains(node)).collect()
    }

    /// The server whose database is adopted.
    #[must_use]
    pub fn database_origin(&self, name: &Name) -> Option<NodeId> {
        Some(self.member_named(self.site.databases.get(name)?.on.first()?.as_str())?.id)
    }

    /// The recorded holder of the endpoint that a database follows.
    #[must_use]
    pub fn database_holder(&self, name: &Name) -> Option<NodeId> {
        let endpoint = self.site.databases.get(name)?.endpoint.as_ref()?;
        Some(self.plans.get(endpoint)?.seats.first()?.node)
    }

    /// A database without which the application of an endpoint could not work on `node`.
    #[must_use]
    pub fn database_lacking_on(&self, endpoint: &Name, node: NodeId) -> Option<Name> {
        let lacks = |record: &Record| record.primary != node && !record.synced.contains(&node);
        self.site
            .direct_databases(endpoint)
            .find(|name| self.databases.get(*name).is_some_and(lacks))
            .cloned()
    }

    /// Whether new data in a primary's place on `node` can be an operator's work. A hostile primary could otherwise make its copies useless.
    #[must_use]
    pub fn accepts_new_database_on(&self, node: NodeId) -> bool {
        self.version >= REPLACEMENT_SINCE && !self.is_absence_declared() && !self.is_quarantined(node)
    }

    /// The record after an entry at `index` with the request of `by`, if that would be accepted.
    pub(crate) fn database_after(
        &self,
        index: u64,
        name: &Name,
        by: NodeId,
        reports: &[&Report],
    ) -> Option<Record> {
        self.requested_record(index, name, by, reports)
            .or_else(|| self.salvaged_record(index, name, by, reports))
    }

    /// A hostile primary can drop its copies, or raise the floor, before it is isolated. Nobody would promote a copy by hand for weeks.
    fn salvaged_record(&self, index: u64, name: &Name, by: NodeId, reports: &[&Report]) -> Option<Record> {
        let record =
            self.databases.get(name).filter(|_| self.version >= SALVAGE_SINCE && self.absence.is_some())?;
        let isolated_for_ms =
            self.time_of_majority(reports)?.checked_sub(self.isolations.get(&record.primary)?.unix_ms)?;
        let servers = self.database_servers(name);
        let position = |node: &NodeId| {
            let seen = reports.iter().find(|report| report.from == *node)?.database(name)?;
            seen.position.filter(|_| seen.revision == record.revision && !self.is_quarantined(*node))
        };
        let [usual_ms, longest_ms] = SALVAGE_AFTER_MS;
        let has_all = record.synced.intersection(&servers).all(|node| position(node).is_some());
        let is_best = position(&by).is_some() && servers.iter().all(|node| position(node) <= position(&by));
        let is_due = is_best && isolated_for_ms >= if has_all { usual_ms } else { longest_ms };
        (is_due && servers.contains(&by)).then(|| Record::begin_anew(index, by, record.system_id, &servers))
    }

    fn requested_record(&self, index: u64, name: &Name, by: NodeId, reports: &[&Report]) -> Option<Record> {
        let seen_by = |node| reports.iter().find(|report| report.from == node)?.database(name);
        let seen = seen_by(by)?;
        let (request, servers) = (seen.request.as_ref()?, self.database_servers(name));
        let spec = self.site.databases.get(name).filter(|_| servers.contains(&by))?;
        let Some(record) = self.databases.get(name) else {
            let Change::Adopt { system_id } = request.change else { return None };
            return (self.database_origin(name) == Some(by)).then(|| Record::begin(index, by, system_id));
        };
        if let Change::Adopt { system_id } = request.change {
            let is_ordered = self.version >= REPLACEMENT_SINCE && record.is_chosen_by_operator();
            let is_current = by == record.primary && request.revision == record.revision;
            let next = Record { nonce: request.nonce, ..Record::begin_anew(index, by, system_id, &servers) };
            return (is_current && (is_ordered || self.accepts_new_database_on(by))).then_some(next);
        }
        if by != record.primary && self.is_quarantined(by) {
            return None;
        }
        let is_past =
            |unix_ms: u64| self.time_of_majority(reports) >= Some(unix_ms.saturating_add(SWITCHOVER_MS_MAX));
        let quarantine =
            self.quarantines.get(&record.primary).filter(|_| self.is_quarantined(record.primary));
        let primary = seen_by(record.primary).filter(|seen| seen.revision == record.revision);
        let hands_over = primary
            .and_then(|seen| seen.request.as_ref())
            .is_some_and(|request| request.change == Change::HandOver);
        let voters = &self.config.voters;
        let missing = reports
            .iter()
            .filter(|report| voters.contains(&report.from) && self.misses(report, spec, record));
        let takeover = Takeover {
            is_due: hands_over
                || quarantine.is_some_and(|quarantine| is_past(quarantine.unix_ms))
                || self.is_full_for(record.primary, spec.patience_ms, reports)
                    && !self.is_full_for(by, 0, reports)
                || !servers.contains(&record.primary)
                || 2 * missing.count() > voters.len(),
            position: seen.position.unwrap_or_default(),
            // A primary in quarantine could keep its place by claiming more.
            confirmed: primary
                .filter(|_| quarantine.is_none())
                .map(|seen| seen.confirmed)
                .unwrap_or_default(),
        };
        let next = record.after(index, by, request, takeover, Rules::SOUND)?;
        let mut added = next.synced.difference(&record.synced);
        added.all(|node| servers.contains(node)).then_some(next)
    }

    pub(crate) fn change_database(
        &mut self,
        index: u64,
        name: &Name,
        by: NodeId,
        reports: &[Signed<Report>],
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let next = self.database_after(index, name, by, &reports.values().collect::<Vec<_>>());
        let next = next.ok_or_else(|| Reason::DatabaseChangeUnjustified { database: name.clone() })?;
        let (is_promotion, is_forced, node) =
            (next.epoch == index, next.epoch_min == index, self.name_of(by));
        let before = self.databases.insert(name.clone(), next);
        self.track_late_copies(name, before.as_ref(), unix_ms);
        // A primary that cannot start asks again and again. That is no return.
        let problem = reports.get(&by).and_then(|report| report.database(name)?.problem.as_ref());
        let has_failed = matches!(problem, Some(Problem::Failed(_)));
        if !has_failed || before.as_ref().is_none_or(|before| before.primary != by) {
            self.call_off_late_copy(name, unix_ms);
        }
        let line = match before.map(|before| before.primary) {
            None => IncidentText::DatabaseAdopted { node },
            Some(_) if !is_promotion => return Ok(Outcome::Done),
            Some(before) if is_forced && before == by => IncidentText::DatabaseAdopted { node },
            Some(before) if is_forced => {
                IncidentText::DatabaseSalvaged { from: self.name_of(before), to: node }
            }
            Some(before) if before == by => {
                Mark::DatabaseResumed.hit();
                IncidentText::DatabaseResumed { node }
            }
            Some(before) => {
                Mark::DatabaseTakenOver.hit();
                IncidentText::DatabaseMoved { from: self.name_of(before), to: node }
            }
        };
        self.note(index, &IncidentKind::Database(name.clone()), unix_ms, line);
        Ok(Outcome::Done)
    }

    pub(crate) fn allow_replacement(&mut self, name: &Name, node: NodeId) -> Result<Outcome, Refusal> {
        let servers = self.database_servers(name);
        let record = self.record_with_copy(name, node)?;
        record.replace.insert(node);
        record.replace.retain(|node| servers.contains(node));
        Ok(Outcome::Done)
    }

    pub(crate) fn force_primary(
        &mut self,
        index: u64,
        name: &Name,
        node: NodeId,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        // The former primary may return when the operator has left. Its data is then set aside, as after a late copy.
        let servers =
            if self.version < LATE_COPIES_SINCE { BTreeSet::new() } else { self.database_servers(name) };
        let record = self.record_with_copy(name, node)?;
        *record = Record::begin_anew(index, node, record.system_id, &servers);
        self.track_late_copies(name, None, unix_ms);
        self.call_off_late_copy(name, unix_ms);
        let line = IncidentText::DatabaseForced { by: by.name.clone(), node: self.name_of(node) };
        self.note(index, &IncidentKind::Database(name.clone()), unix_ms, line);
        Ok(Outcome::Done)
    }

    /// A recovery may lose the entry that removed a copy from the synchronous ones.
    pub(crate) fn distrust_copies(&mut self, index: u64) {
        for record in self.databases.values_mut() {
            (record.revision, record.nonce, record.synced) = (index, 0, BTreeSet::new());
        }
    }

    fn record_with_copy(&mut self, name: &Name, node: NodeId) -> Result<&mut Record, Reason> {
        if self.databases.contains_key(name) && !self.database_servers(name).contains(&node) {
            return Err(Reason::NoCopyThere { database: name.clone(), node: self.name_of(node) });
        }
        self.databases.get_mut(name).ok_or_else(|| Reason::NoSuchDatabase { database: name.clone() })
    }

    fn named_for(&self, name: &Name) -> impl Iterator<Item = &Member> {
        let names = self.site.databases.get(name).into_iter().flat_map(|spec| &spec.on);
        names.filter_map(|name| self.member_named(name.as_str())).filter(|member| member.role.serves())
    }

    /// Whether the author of a report has lost the primary. A holder is heard many times in each lease, so its
    /// silence counts as soon as its endpoint is taken over.
    fn misses(&self, report: &Report, spec: &DatabaseSpec, record: &Record) -> bool {
        let taken_over = || {
            let endpoint = spec.endpoint.as_ref()?;
            let (plan, (to, epoch)) = (self.plans.get(endpoint)?, report.lease(endpoint)?.promised?);
            let was_holder = plan.seats.first()?.node == record.primary;
            (was_holder && to != record.primary && epoch.plan == plan.index).then_some(plan.lease_ms / 2)
        };
        let silence_ms_min = taken_over().map_or(spec.patience_ms, |ms| ms.min(spec.patience_ms));
        report.log.applied >= record.revision
            && report.reach_of(record.primary).is_some_and(|reach| reach.heard_ms_ago >= silence_ms_min)
    }
}
