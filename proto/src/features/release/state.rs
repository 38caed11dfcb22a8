//! A sync, one log entry for each server.
//!
//! **Invariant.** Only one server has the turn, and holders get it last. The first failure ends the sync. A server that is down
//! gets no turn, not even later: by then the operator may have deployed something else.

use super::listing::Fidelity;
use super::scope::Scope;
use super::{Ending, FOLLOW_SINCE, FULL_SINCE, Progress, Releases, Stored, SyncRecord};
use crate::command::Outcome;
use crate::evidence;
use crate::features::integrity::baseline::{Baseline, FileChange};
use crate::id::{Digest, NodeId};
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::sign::Signed;
use crate::site::Site;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

/// What a server has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Store its release, if that still has this fingerprint.
    Store { index: u64, fingerprint: Digest },
    /// Install a release, test it, and undo it if it fails.
    Install { release: Stored, from: NodeId },
    /// The same for a release that this or any other server has stored before.
    InstallKept { index: u64, release: Stored },
    /// As a rebuilt server, install the approved release from any other, until it works.
    Equip(Stored),
}

impl Duty {
    /// The log index of the order.
    #[must_use]
    pub const fn index(self) -> u64 {
        match self {
            Self::Store { index, .. } | Self::InstallKept { index, .. } => index,
            Self::Install { release, .. } | Self::Equip(release) => release.index,
        }
    }
}

impl State {
    #[must_use]
    pub fn release_fidelity(&self) -> Fidelity {
        if self.version >= FULL_SINCE { Fidelity::Full } else { Fidelity::Basic }
    }

    #[must_use]
    pub fn is_installing_release(&self, node: NodeId) -> bool {
        matches!(self.release_duty(node), Some(Duty::Install { .. } | Duty::InstallKept { .. }))
    }

    /// Whether the site has a release, and this node should have it and may see it.
    #[must_use]
    pub fn has_release(&self, node: NodeId) -> bool {
        self.site.release.is_some() && self.is_server(node) && !self.is_isolated(node)
    }

    /// The server with which all compare their releases: the holder of the first endpoint, as far as the log knows.
    #[must_use]
    pub fn release_reference(&self) -> Option<NodeId> {
        let holders = self.plans.values().filter_map(|plan| Some(plan.seats.first()?.node));
        holders.chain(self.trusted()).find(|node| self.has_release(*node))
    }

    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.releases.sync.as_ref().is_some_and(|sync| sync.turn.is_some())
    }

    /// The servers that are not known to store the approved release.
    #[must_use]
    pub fn servers_without_approved_release(&self) -> Vec<NodeId> {
        let Releases { approved, sync, had, .. } = &self.releases;
        let sync = sync.as_ref().filter(|sync| approved.is_some_and(|approved| approved.index == sync.index));
        let lacks = |node: &NodeId| {
            if had.is_empty() {
                return matches!(
                    sync.and_then(|sync| sync.endings.get(node)),
                    None | Some(Ending::Failed(_))
                );
            }
            had.get(node).map(|had| had.index) != approved.map(|approved| approved.index)
        };
        self.trusted().filter(|node| self.has_release(*node)).filter(lacks).collect()
    }

    #[must_use]
    pub fn release_duty(&self, node: NodeId) -> Option<Duty> {
        if let Some(sync) = self.releases.sync.as_ref().filter(|sync| sync.turn == Some(node)) {
            let SyncRecord { index, from, fingerprint, .. } = *sync;
            let install = |release| match sync.source() {
                Some(_) => Duty::Install { release, from },
                None => Duty::InstallKept { index, release },
            };
            return Some(sync.stored().map_or(Duty::Store { index, fingerprint }, install));
        }
        self.releases
            .approved
            .filter(|_| self.has_release(node) && self.is_being_rebuilt(node))
            .map(Duty::Equip)
    }

    /// Whether a rebuilt server has yet to install the approved release.
    pub(crate) fn lacks_release(&self, report: &Report) -> bool {
        self.release_duty(report.from)
            .is_some_and(|duty| matches!(ending_in(report, duty.index()), None | Some(Ending::Failed(_))))
    }

    /// Whether the last sync may have made this change of a system file: the source's baseline has the file like that.
    #[must_use]
    pub fn is_made_by_sync(&self, node: NodeId, change: &FileChange) -> bool {
        let has_had_turn = |sync: &&SyncRecord| {
            sync.source() != Some(node) && (sync.turn == Some(node) || sync.endings.contains_key(&node))
        };
        let sync = self.releases.sync.as_ref().filter(has_had_turn);
        let source = sync.and_then(SyncRecord::source);
        let of_approved =
            self.has_release(node) && (self.is_being_rebuilt(node) || (sync.is_some() && source.is_none()));
        let sources =
            self.baselines.of.iter().filter(|(of, _)| Some(**of) == source || (of_approved && **of != node));
        !change.grants_access
            && sources
                .map(|(_, baseline)| baseline.items.get(&change.name))
                .any(|item| item == change.now.as_ref())
            && Scope::of(&self.site).is_some_and(|scope| scope.is_written_by_sync(&change.name))
    }

    /// Takes the place of a sync that is under way, so that a server that never ends its turn blocks nothing.
    pub(crate) fn begin_sync(
        &mut self,
        index: u64,
        from: NodeId,
        fingerprint: Digest,
        on: BTreeSet<NodeId>,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if !self.has_release(from) {
            return Err(Reason::NoRelease { node: self.name_of(from) }.into());
        }
        let unix_ms = if self.version < FOLLOW_SINCE { 0 } else { unix_ms };
        self.releases.sync = Some(SyncRecord { on, unix_ms, ..SyncRecord::new(index, from, fingerprint) });
        Ok(Outcome::Done)
    }

    /// The sync after these reports, if they end a turn.
    pub(crate) fn next_sync_step(&self, reports: &[&Report]) -> Option<SyncRecord> {
        let sync = self.releases.sync.as_ref()?;
        let (node, servers) = (sync.turn?, || reports.iter().filter(|report| self.has_release(report.from)));
        let (report, mut is_skipped) = (servers().find(|report| report.from == node), false);
        let ending = match report {
            Some(report) => match (ending_in(report, sync.index)?, Some(node) == sync.source()) {
                (Ending::Failed(why), _) => Ending::Failed(bounded_text(why)),
                (ending @ Ending::Stored(_), true)
                | (ending @ (Ending::Same | Ending::Tested | Ending::Untested), false) => ending.clone(),
                (Ending::Stored(_), false) | (Ending::Same | Ending::Tested | Ending::Untested, true) => {
                    return None;
                }
            },
            None if !self.has_release(node) => Ending::Failed("it is no longer a server of the mesh".into()),
            None if servers().any(|report| report.has_lost(node)) => {
                // Nobody has seen that it is up.
                is_skipped = sync.source().is_none() && sync.endings.is_empty();
                Ending::Failed("it stopped responding".into())
            }
            None => return None,
        };
        let (goes_on, mut next) = (is_skipped || !matches!(ending, Ending::Failed(_)), sync.clone());
        next.endings.insert(node, ending);
        let is_named = |node: &NodeId| sync.on.is_empty() || sync.on.contains(node);
        let waiting = servers().filter(|report| {
            is_named(&report.from) && !next.endings.contains_key(&report.from) && !report.stores_nothing()
        });
        let first = waiting.min_by_key(|report| (report.holds_any(), report.from));
        next.turn = first.map(|report| report.from).filter(|_| goes_on);
        Some(next)
    }

    pub(crate) fn advance_sync(
        &mut self,
        index: u64,
        reports: &[Signed<Report>],
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let next = self.next_sync_step(&Vec::from_iter(reports.values())).ok_or(Reason::NotDue)?;
        let node = self.releases.sync.as_ref().and_then(|sync| sync.turn).ok_or(Reason::NotDue)?;
        let is_approved = match next.endings.get(&node) {
            Some(Ending::Same | Ending::Tested | Ending::Untested) => true,
            Some(Ending::Stored(_)) => next.turn.is_none(),
            Some(Ending::Failed(_)) | None => false,
        };
        if let Some(release) = next.stored().filter(|_| is_approved) {
            self.approve(release, &next, &Vec::from_iter(next.source().into_iter().chain([node])));
            let mut others = self.trusted().filter(|other| *other != node && self.has_release(*other));
            let source = next.source().or_else(|| others.find(|other| !self.is_suspect(*other)));
            drop(others);
            source.and_then(|source| self.copy_baseline(index, source, node));
        }
        self.releases.sync = Some(next);
        Ok(Outcome::Done)
    }

    /// Gives a rebuilt server's baseline the files that it has installed.
    pub(crate) fn record_approved_release(&mut self, index: u64, node: NodeId) {
        if let Some(from) = self.release_reference().filter(|_| self.releases.approved.is_some()) {
            self.copy_baseline(index, from, node);
        }
        self.record_release_of(&[node]);
    }

    /// A listing means something only for the scope that it was made of.
    pub(crate) fn adapt_releases(&mut self, next: &Site) {
        if Scope::of(next) != Scope::of(&self.site) {
            self.releases = Releases::default();
        }
    }

    /// Copies the items that a sync writes.
    fn copy_baseline(&mut self, index: u64, from: NodeId, to: NodeId) -> Option<()> {
        let (scope, source, own) =
            (Scope::of(&self.site)?, self.baselines.of.get(&from)?, self.baselines.of.get(&to)?);
        let names = own.items.keys().chain(source.items.keys()).filter(|name| scope.is_written_by_sync(name));
        let mut baseline = Baseline::clone(own);
        // What does not fit stays a change.
        baseline
            .record(names.map(|name| (name.clone(), source.items.get(name).cloned())), self.baseline_room());
        if baseline != **own {
            self.baselines.of.insert(to, Arc::new(Baseline { revision: index, ..baseline }));
        }
        Some(())
    }
}

fn ending_in(report: &Report, index: u64) -> Option<&Ending> {
    if let Progress::Ended(ending) = report.release()?.progress(index)? { Some(ending) } else { None }
}
