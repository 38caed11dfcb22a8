//! The backup on one server, with the agent's real rules for when it runs, and for what is worth an incident. A run takes no time.

use crate::models::view::{Told, View};
use crate::three_weeks::MINUTE_MS;
use stead_proto::features::backup::{BackupRequest, BackupSeen, Ledger, Snapshot};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Observation};

/// After so long, restic takes a lock for stale.
const LOCK_MS: u64 = 30 * MINUTE_MS;

#[derive(Debug)]
pub(super) struct Backup {
    ledger: Ledger,
    newest: Option<Snapshot>,
    locked_until_ms: u64,
    next_look_ms: u64,
    told: Told<BackupSeen>,
}

impl Backup {
    pub(super) fn new(now_ms: u64) -> Self {
        let ledger = Ledger { since_unix_ms: now_ms, ..Ledger::default() };
        Self { ledger, newest: None, locked_until_ms: 0, next_look_ms: 0, told: Told::nothing() }
    }

    pub(super) fn restart_agent(&mut self) {
        self.told = Told::nothing();
    }

    /// A run is cut short, and leaves its lock. The next one is due at once.
    pub(super) const fn leave_lock(&mut self, now_ms: u64) {
        self.locked_until_ms = now_ms + LOCK_MS;
        self.ledger.run_unix_ms = 0;
    }

    /// When a run that has failed may be repeated. While runs succeed, the time between them can be skipped.
    pub(super) fn deadline_ms(&self) -> Option<u64> {
        let earlier = self.ledger.failures.checked_sub(1).filter(|earlier| *earlier < 6)?;
        Some(self.ledger.run_unix_ms + (MINUTE_MS << earlier))
    }

    /// `has_dump` tells which servers could send a dump now.
    pub(super) fn step(
        &mut self,
        view: &View<'_>,
        has_dump: impl Fn(NodeId) -> bool,
        events: &mut Vec<Event>,
    ) {
        let now_ms = view.now.unix_ms;
        let Some(spec) = view.state.site.backups.get(view.name).filter(|_| now_ms >= self.next_look_ms)
        else {
            return;
        };
        self.next_look_ms = now_ms + 1_000;
        if let Some(run) = self.ledger.due(spec, BackupRequest::default(), now_ms) {
            let sources = view.state.backup_sources(view.name, view.me);
            if !sources.is_empty() {
                self.ledger.run_unix_ms = now_ms;
                let result = self.dump(view, sources.into_iter().find(|source| has_dump(*source)));
                if run.checks && result.is_ok() {
                    self.ledger.checked_unix_ms = now_ms;
                }
                self.ledger.dumped(result.map_err(Into::into));
            }
        }
        if let Some(seen) = self.told.news(self.ledger.seen(view.name, spec, self.newest.as_slice(), now_ms))
        {
            events.push(Observation::Backup { name: view.name.clone(), seen: seen.into() }.into());
        }
    }

    fn dump(&mut self, view: &View<'_>, source: Option<NodeId>) -> Result<(), &'static str> {
        if view.is_full {
            return Err("no space left on device");
        }
        if view.now.unix_ms < self.locked_until_ms {
            return Err("the repository is locked");
        }
        let from = view.state.name_of(source.ok_or("no server sends a dump")?);
        self.newest = Some(Snapshot { id: "1".into(), unix_ms: view.now.unix_ms, bytes: 1_000, from });
        Ok(())
    }
}
