//! What a server remembers of its runs, and what follows from it. Times are the server's own, in Unix milliseconds.

use super::offsite::PROVE_EVERY_MS;
use super::spec::BackupSpec;
use super::{BackupRequest, BackupSeen, Snapshot};
use crate::codec::versions::is_default;
use crate::id::{Name, NodeId};
use crate::limits::{BACKUP_GRACE_MS, DAY_MS};
use crate::text::bounded_text;
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

const MINUTE_MS: u64 = 60_000;
/// The pause after a failed dump. It doubles with each further one.
const RETRY_MS: u64 = MINUTE_MS;
/// Failed dumps in a row that open an incident.
const FAILURES_TOLERATED: u32 = 2;
/// A step that is slower than 1 MB/s has hung, or is held up on purpose.
const BYTES_PER_MS_MIN: u64 = 1_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    /// When the server first had this backup to make.
    pub since_unix_ms: u64,
    /// When the last run began.
    pub run_unix_ms: u64,
    /// When the last run began that checked the repository without a failure.
    pub checked_unix_ms: u64,
    pub proven_unix_ms: Option<u64>,
    pub answered: u64,
    /// Failed dumps in a row.
    pub failures: u32,
    pub dump_failure: Option<String>,
    pub copy_failure: Option<String>,
    pub check_failure: Option<String>,
    /// Snapshots in the repository that stead did not make.
    pub foreign: u32,
    /// The locations to which the last run has copied its snapshot, or has tried to.
    #[serde(default, skip_serializing_if = "is_default")]
    pub locations: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub others: Vec<OtherProof>,
    /// It names the server that has set the files aside.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set_aside_failure: Option<String>,
}

/// The last restore of a snapshot from a server that proves none itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherProof {
    pub node: NodeId,
    pub unix_ms: u64,
    /// It names that server.
    pub failure: Option<String>,
}

/// A dump, and its copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Whether the repository is also checked, the dump restored, and old snapshots removed.
    pub checks: bool,
}

impl Ledger {
    /// The run that should begin now.
    #[must_use]
    pub fn due(&self, spec: &BackupSpec, request: BackupRequest, now_unix_ms: u64) -> Option<Run> {
        let every_ms = u64::from(spec.every_ms);
        let pause_ms = self
            .failures
            .checked_sub(1)
            .map_or(every_ms, |earlier| every_ms.min(RETRY_MS << earlier.min(20)));
        // A clock that was set back begins another night, too.
        let night =
            |unix_ms: u64| unix_ms.saturating_sub(u64::from(spec.proof.at_minute) * MINUTE_MS) / DAY_MS;
        let is_requested = request.index != 0 && request.index != self.answered;
        let is_due = is_requested
            || now_unix_ms.abs_diff(self.run_unix_ms) >= pause_ms
            || every_ms <= DAY_MS && night(now_unix_ms) != night(self.run_unix_ms);
        let checks = is_requested && request.prove
            || self.check_failure.is_some()
            || night(now_unix_ms) != night(self.checked_unix_ms);
        is_due.then_some(Run { checks })
    }

    /// Makes a run due if a location is new, or if the last run failed: new settings may have mended the cause.
    pub fn retry(&mut self, spec: &BackupSpec) {
        let failures = [&self.dump_failure, &self.copy_failure, &self.check_failure, &self.set_aside_failure];
        if failures.into_iter().any(Option::is_some) || self.new_location(spec).is_some() {
            self.run_unix_ms = 0;
        }
    }

    /// Whether the snapshot of another server should be restored now.
    #[must_use]
    pub fn is_proof_due(&self, spec: &BackupSpec, node: NodeId, now_unix_ms: u64) -> bool {
        self.others.iter().find(|proof| proof.node == node).is_none_or(|last| {
            let pause_ms = if last.failure.is_some() { spec.every_ms.into() } else { PROVE_EVERY_MS };
            now_unix_ms.abs_diff(last.unix_ms) >= pause_ms
        })
    }

    fn new_location<'s>(&self, spec: &'s BackupSpec) -> Option<&'s String> {
        spec.locations.iter().find(|location| !self.locations.contains(location))
    }

    pub fn dumped(&mut self, result: Result<(), String>) {
        self.failures = if result.is_ok() { 0 } else { self.failures.saturating_add(1) };
        self.dump_failure = result.err();
    }

    /// The server that is asked last, because its last dump has failed its proof or has shrunk.
    #[must_use]
    pub fn suspect<'s>(&self, snapshots: &'s [Snapshot], now_unix_ms: u64) -> Option<&'s str> {
        let is_bad = self.check_failure.is_some() || has_shrunk(snapshots, now_unix_ms);
        newest(snapshots, now_unix_ms).filter(|_| is_bad).map(|last| last.from.as_str())
    }

    /// The report of an idle server. `snapshots` are sorted by time.
    #[must_use]
    pub fn seen(
        &self,
        name: &Name,
        spec: &BackupSpec,
        snapshots: &[Snapshot],
        now_unix_ms: u64,
    ) -> BackupSeen {
        let last = newest(snapshots, now_unix_ms);
        let age_ms = now_unix_ms.saturating_sub(last.map_or(self.since_unix_ms, |last| last.unix_ms));
        let is_late = age_ms > spec.age_ms_max();
        let failed = self.dump_failure.as_ref().map(|why| format!("cannot make backup {name}: {why}"));
        // The texts name no size or age, because each new text is a line in the incident.
        let lasting = [
            is_late.then(|| format!("is late with backup {name}. `stead backup run {name}` shows why")),
            self.check_failure.as_ref().map(|why| format!("cannot prove backup {name}: {why}")),
            self.others.iter().find_map(|proof| proof.failure.as_ref()).map(|why| format!("cannot prove backup {name} of {why}")),
            has_shrunk(snapshots, now_unix_ms).then(|| {
                format!("has a backup {name} of less than half the earlier size. If data is missing, see `stead backup list {name}`")
            }),
            self.copy_failure.as_ref().map(|why| format!("cannot copy backup {name} to {why}")),
            self.set_aside_failure.as_ref().map(|why| format!("cannot add to backup {name} the files that were set aside on {why}")),
            (self.foreign > 0).then(|| {
                format!("has snapshots in backup {name} that stead did not make, and ignores them. Find out who did; `restic forget` removes them")
            }),
        ];
        let lasting = lasting.into_iter().flatten().next();
        let uncopied = last
            .and(self.new_location(spec))
            .map(|location| format!("has not yet copied backup {name} to {location}"));
        BackupSeen {
            newest: last.cloned(),
            snapshots: u32::try_from(snapshots.len()).unwrap_or(u32::MAX),
            proven_unix_ms: self.proven_unix_ms,
            proven_of: self
                .others
                .iter()
                .filter(|it| it.failure.is_none())
                .map(|it| (it.node, it.unix_ms))
                .collect(),
            answered: self.answered,
            is_lasting: lasting.is_some() || self.failures > FAILURES_TOLERATED,
            problem: failed.or(lasting).or(uncopied).as_deref().map(bounded_text),
            ..BackupSeen::default()
        }
    }
}

/// The last of the sorted `snapshots`. One from the future was made under a wrong clock, and does not count.
#[must_use]
pub fn newest(snapshots: &[Snapshot], now_unix_ms: u64) -> Option<&Snapshot> {
    snapshots.iter().rfind(|snapshot| snapshot.unix_ms <= now_unix_ms)
}

/// Whether the newest snapshot is less than half as large as the one before it, or any of the day before it.
#[must_use]
pub fn has_shrunk(snapshots: &[Snapshot], now_unix_ms: u64) -> bool {
    let Some(last) = newest(snapshots, now_unix_ms) else { return false };
    let earlier = snapshots.iter().rev().filter(|snapshot| snapshot.unix_ms < last.unix_ms).enumerate();
    let mut recent =
        earlier.take_while(|(place, snapshot)| *place == 0 || last.unix_ms - snapshot.unix_ms <= DAY_MS);
    recent.any(|(_, snapshot)| snapshot.bytes / 2 > last.bytes)
}

/// How long one step may take for a dump of this size.
#[must_use]
pub fn time_allowed_ms(bytes: u64) -> u64 {
    (BACKUP_GRACE_MS + bytes / BYTES_PER_MS_MIN).min(DAY_MS)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::features::backup::spec::{Keep, Proof};

    const HOUR_MS: u64 = 60 * MINUTE_MS;
    const MIDNIGHT: u64 = 20_000 * DAY_MS;
    const NOBODY_ASKS: BackupRequest = BackupRequest { index: 0, prove: false };

    #[test]
    fn the_first_backup_is_proven_and_then_one_each_night() {
        let start = MIDNIGHT + 10 * HOUR_MS;
        let hours = |every_h| {
            let (spec, mut ledger) = (spec(every_h), Ledger::default());
            let run = |hour: u64| {
                ledger.run_unix_ms = ledger.due(&spec, NOBODY_ASKS, start + hour * HOUR_MS).map(|run| {
                    if run.checks {
                        ledger.checked_unix_ms = start + hour * HOUR_MS;
                    }
                    start + hour * HOUR_MS
                })?;
                Some((hour, ledger.checked_unix_ms == ledger.run_unix_ms))
            };
            (0..50).filter_map(run).collect::<Vec<_>>()
        };
        assert_eq!(hours(12), [(0, true), (12, false), (18, true), (30, false), (42, true)]);
        assert_eq!(hours(24), [(0, true), (18, true), (42, true)]);
        assert_eq!(hours(48), [(0, true), (48, true)]);
    }

    #[test]
    fn a_request_and_a_clock_that_was_set_back_begin_a_run() {
        let ledger =
            Ledger { run_unix_ms: MIDNIGHT, checked_unix_ms: MIDNIGHT, answered: 7, ..Ledger::default() };
        let due = |index, prove, now| {
            ledger.due(&spec(1), BackupRequest { index, prove }, now).map(|run| run.checks)
        };
        assert_eq!(
            [due(7, true, MIDNIGHT), due(8, false, MIDNIGHT), due(8, true, MIDNIGHT)],
            [None, Some(false), Some(true)]
        );
        assert_eq!(due(7, false, MIDNIGHT - 400 * DAY_MS), Some(true));
    }

    #[test]
    fn failed_dumps_are_retried_ever_later_and_the_third_is_an_incident() {
        let mut ledger = Ledger { since_unix_ms: MIDNIGHT, run_unix_ms: MIDNIGHT, ..Ledger::default() };
        let failure = |_| {
            ledger.dumped(Err("no".into()));
            let pause =
                (0..99).find(|n| ledger.due(&spec(1), NOBODY_ASKS, MIDNIGHT + n * MINUTE_MS).is_some());
            (pause.unwrap(), seen(&ledger, &[], MIDNIGHT).is_lasting)
        };
        let all: Vec<_> = (0..80).map(failure).collect();
        assert_eq!((&all[..3], all[79]), (&[(1, false), (2, false), (4, true)][..], (60, true)));
        ledger.dumped(Ok(()));
        assert_eq!(seen(&ledger, &[], MIDNIGHT).problem, None);
    }

    #[test]
    fn a_backup_is_late_after_two_intervals_even_with_a_snapshot_from_the_future() {
        let snapshots = [snapshot(0, 9), snapshot(9_000, 9)];
        let problem = |hours| seen(&Ledger::default(), &snapshots, MIDNIGHT + hours * HOUR_MS).problem;
        assert_eq!(problem(2), None);
        assert!(problem(3).unwrap().starts_with("is late"));
    }

    #[test]
    fn files_that_were_set_aside_and_could_not_be_fetched_are_a_problem() {
        let ledger = Ledger { set_aside_failure: Some("web1: no room".into()), ..Ledger::default() };
        let seen = seen(&ledger, &[snapshot(0, 9)], MIDNIGHT);
        assert!(seen.is_lasting && seen.problem.unwrap().ends_with("set aside on web1: no room"));
    }

    #[test]
    fn a_shrunken_backup_is_reported_for_a_day() {
        let shrunk = |sizes: &[(u64, u64)]| {
            has_shrunk(&Vec::from_iter(sizes.iter().map(|(hour, bytes)| snapshot(*hour, *bytes))), u64::MAX)
        };
        assert!(shrunk(&[(0, 100), (1, 40), (24, 40)]) && shrunk(&[(0, 100), (168, 40)]));
        assert!(shrunk(&[(0, 100), (1, 70), (2, 49)]), "in steps");
        assert!(!shrunk(&[(0, 100), (1, 40), (25, 40)]) && !shrunk(&[(0, 100), (1, 50)]) && !shrunk(&[]));
    }

    #[test]
    fn a_new_location_is_a_problem_and_begins_a_run() {
        let spec = BackupSpec { locations: Vec::from(["/mnt".into()]), ..spec(1) };
        let mut ledger = Ledger { run_unix_ms: MIDNIGHT, checked_unix_ms: MIDNIGHT, ..Ledger::default() };
        let problem = |ledger: &Ledger| ledger.seen(&spec.of, &spec, &[snapshot(0, 9)], MIDNIGHT).problem;
        ledger.retry(&spec);
        assert!(ledger.due(&spec, NOBODY_ASKS, MIDNIGHT).is_some() && problem(&ledger).is_some());
        ledger.locations.clone_from(&spec.locations);
        assert_eq!(problem(&ledger), None);
    }

    fn seen(ledger: &Ledger, snapshots: &[Snapshot], now_unix_ms: u64) -> BackupSeen {
        let spec = spec(1);
        ledger.seen(&spec.of, &spec, snapshots, now_unix_ms)
    }

    fn snapshot(hour: u64, bytes: u64) -> Snapshot {
        Snapshot { id: String::new(), unix_ms: MIDNIGHT + hour * HOUR_MS, bytes, from: String::new() }
    }

    pub(in crate::features::backup) fn spec(every_h: u32) -> BackupSpec {
        BackupSpec {
            of: "main".parse().unwrap(),
            servers: Vec::new(),
            locations: Vec::new(),
            every_ms: every_h * 3_600_000,
            keep: Keep { within_ms: 0, daily: 0, monthly: 0 },
            directory: String::new(),
            password_file: String::new(),
            credentials_file: None,
            proof: Proof { on: Vec::new(), at_minute: 240, database: String::new(), query: None, least: 1 },
            point_in_time_ms: 0,
        }
    }
}
