//! Syncs that begin without an order: the holder shares its new release, or a server that has missed the approved one catches up.
//!
//! A server asks for either with a [`Wish`] in its report. The log checks who may ask, and when. What the release may contain is checked
//! by each server that installs it, with [`super::signature`].
//!
//! **Invariant.** Nothing follows during an absence, from a suspect server, or from one that has missed the approved release.

use super::{Ending, Origin, Stored, SyncRecord, Wish};
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Digest, NodeId};
use crate::limits::{DAY_MS, FOLLOWS_PER_DAY_MAX};
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::sign::Signed;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{format, string::String};
use core::fmt;

/// The pause after a failed sync. It grows fourfold with each further failure of the same release.
const RETRY_MS: u64 = 30_000;
const GROWS_TIMES_MAX: u8 = 5;
/// So often a server may try again after it has lost the site. The new holder hands over for that, so it must not go on for ever.
const RETRIES_AS_STANDBY_MAX: u8 = 2;

/// Why a server's change does not follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// The site has no `follow`, or no signed release.
    Off,
    /// With the first difference that needs it.
    Signature(String),
    Standby,
    Older,
    Absence,
    Suspect,
    Pages,
    TooOften,
    /// With the server and its reason.
    Failed(String),
}

/// What a server knows when it decides on a wish.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub state: &'a State,
    pub own: &'a Report,
    /// The fresh reports of all servers.
    pub reports: &'a [&'a Report],
    /// Of its last scan.
    pub fingerprint: Digest,
    /// The first of its changes that needs a signature.
    pub unsigned: Option<&'a str>,
}

impl Facts<'_> {
    /// Whether its release is not that of its last sync.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.state.release_had_by(self.own.from).is_some_and(|had| had != self.fingerprint)
    }

    /// What keeps its change from following now.
    #[must_use]
    pub fn hindrance(&self) -> Option<Hindrance> {
        let Self { state, own, fingerprint, unsigned, .. } = *self;
        let is_served = || {
            let held = state.site.endpoints.keys().filter(|name| own.holds(name));
            held.into_iter().all(|name| own.serves_visitors(&state.site, name))
        };
        let failure = state.failed_sync().filter(|sync| sync.fingerprint == fingerprint);
        state
            .hindrance_to_follow(own, fingerprint, own.unix_ms)
            .or_else(|| unsigned.map(|what| Hindrance::Signature(what.into())))
            .or_else(|| (!is_served()).then_some(Hindrance::Pages))
            .or_else(|| {
                let (node, why) =
                    failure.filter(|_| !state.may_retry(fingerprint, own.unix_ms))?.failure()?;
                Some(Hindrance::Failed(format!("{}: {why}", state.name_of(node))))
            })
    }

    /// `is_quiet` tells that its release has not changed for a while.
    #[must_use]
    pub fn wish(&self, is_quiet: bool) -> Option<Wish> {
        let Self { state, own, reports, .. } = *self;
        let approved = state.releases.approved?.fingerprint;
        let fingerprint = if self.has_changed() && self.fingerprint != approved {
            (is_quiet && self.hindrance().is_none()).then_some(self.fingerprint)?
        } else {
            let others = || reports.iter().filter(|report| report.from != own.from);
            let is_offered = others().any(|report| state.release_had_by(report.from) == Some(approved));
            let is_next_near =
                others().filter_map(|report| report.release_change()).any(|it| it.waits.is_none());
            (is_offered && !is_next_near).then_some(approved)?
        };
        let wish = Wish { after: state.last_sync_index(), fingerprint };
        (state.may_retry(fingerprint, own.unix_ms) && state.sync_for(own, wish, 0, own.unix_ms).is_some())
            .then_some(wish)
    }
}

impl State {
    /// Whether the log would begin the sync that this report asks for.
    pub(crate) fn grants_wish_of(&self, report: &Report, unix_ms: u64) -> bool {
        report.release_wish().is_some_and(|wish| self.sync_for(report, wish, 0, unix_ms).is_some())
    }

    pub(crate) fn grant_wish(
        &mut self,
        index: u64,
        report: &Signed<Report>,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let report = evidence::verify(self, report).ok_or(Reason::NotDue)?;
        let sync = report.release_wish().and_then(|wish| self.sync_for(&report, wish, index, unix_ms));
        let sync = sync.ok_or(Reason::NotDue)?;
        if matches!(sync.origin, Origin::Followed(_)) {
            self.releases.followed = (unix_ms / DAY_MS, self.follows_on_day_of(unix_ms).saturating_add(1));
        }
        self.releases.sync = Some(sync);
        Ok(Outcome::Done)
    }

    fn sync_for(&self, report: &Report, wish: Wish, index: u64, unix_ms: u64) -> Option<SyncRecord> {
        let (node, Wish { after, fingerprint }) = (report.from, wish);
        let approved = self.followed_release().filter(|_| self.has_release(node))?;
        if self.is_syncing() || after != self.last_sync_index() {
            return None;
        }
        let failures = self.failures_of(fingerprint);
        if fingerprint == approved.fingerprint {
            let has_copy = self.releases.had.get(&node).is_some_and(|had| had.index == approved.index);
            let is_due = self.releases.had.contains_key(&node) && !has_copy && !self.is_suspect(node);
            return is_due.then(|| SyncRecord {
                failures,
                ..self.sync_of_kept(index, approved, [node].into(), unix_ms)
            });
        }
        // A new server gets its first release by an order.
        let (origin, on) = (Origin::Followed(approved.signed()), self.releases.had.keys().copied().collect());
        let sync = SyncRecord { origin, on, failures, unix_ms, ..SyncRecord::new(index, node, fingerprint) };
        self.hindrance_to_follow(report, fingerprint, unix_ms).is_none().then_some(sync)
    }

    /// All that the log can check.
    fn hindrance_to_follow(&self, report: &Report, fingerprint: Digest, unix_ms: u64) -> Option<Hindrance> {
        let node = report.from;
        let was_cut_short = self.failed_sync().is_some_and(|sync| {
            (sync.from, sync.fingerprint) == (node, fingerprint)
                && matches!(sync.origin, Origin::Followed(_))
                && sync.failures < RETRIES_AS_STANDBY_MAX
        });
        let grants_access =
            report.integrity.iter().flat_map(|seen| &seen.changes).any(|change| change.grants_access);
        if self.followed_release().is_none() {
            Some(Hindrance::Off)
        } else if self.is_suspect(node) || grants_access {
            Some(Hindrance::Suspect)
        } else if self.release_reference() != Some(node) && !was_cut_short {
            Some(Hindrance::Standby)
        } else if self.has_older_release(node) || self.release_had_by(node).is_none() {
            Some(Hindrance::Older)
        } else if self.is_absence_declared() {
            Some(Hindrance::Absence)
        } else {
            (self.follows_on_day_of(unix_ms) >= FOLLOWS_PER_DAY_MAX).then_some(Hindrance::TooOften)
        }
    }

    /// The approved release, if the site lets others follow it.
    fn followed_release(&self) -> Option<Stored> {
        self.site.release.as_ref()?.follow.as_ref()?;
        self.releases.approved
    }

    fn may_retry(&self, fingerprint: Digest, unix_ms: u64) -> bool {
        let Some(earlier) = self.failures_of(fingerprint).checked_sub(1) else { return true };
        let pause_ms = RETRY_MS << (2 * earlier.min(GROWS_TIMES_MAX));
        self.failed_sync().is_none_or(|sync| unix_ms.abs_diff(sync.unix_ms) >= pause_ms)
    }

    /// In a row, up to now.
    fn failures_of(&self, fingerprint: Digest) -> u8 {
        let last = self.failed_sync().filter(|sync| sync.fingerprint == fingerprint);
        last.map_or(0, |sync| sync.failures.saturating_add(1))
    }

    fn failed_sync(&self) -> Option<&SyncRecord> {
        self.releases.sync.as_ref().filter(|sync| sync.failure().is_some())
    }

    fn last_sync_index(&self) -> u64 {
        self.releases.sync.as_ref().map_or(0, |sync| sync.index)
    }

    const fn follows_on_day_of(&self, unix_ms: u64) -> u16 {
        let (day, count) = self.releases.followed;
        if day == unix_ms / DAY_MS { count } else { 0 }
    }
}

impl SyncRecord {
    /// The server on which it has failed, and why.
    #[must_use]
    pub fn failure(&self) -> Option<(NodeId, &str)> {
        self.endings.iter().find_map(|(node, ending)| match ending {
            Ending::Failed(why) => Some((*node, why.as_str())),
            Ending::Stored(_) | Ending::Same | Ending::Tested | Ending::Untested => None,
        })
    }
}

impl Hindrance {
    /// For a report.
    #[must_use]
    pub fn text(&self) -> String {
        bounded_text(&format!("{self}"))
    }
}

/// Completes "It does not follow by itself, because …".
impl fmt::Display for Hindrance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("[release] has no `follow`, or no release is signed"),
            Self::Signature(what) => write!(f, "{what} needs your signature"),
            Self::Standby => f.write_str("that server does not serve the site"),
            Self::Older => f.write_str("that server has missed a release"),
            Self::Absence => f.write_str("you are away"),
            Self::Suspect => f.write_str("that server may have an intruder: see `stead status`"),
            Self::Pages => f.write_str("a page or a service fails there"),
            Self::TooOften => {
                write!(f, "it has changed {FOLLOWS_PER_DAY_MAX} times today, perhaps by the application")
            }
            Self::Failed(why) => write!(f, "it has failed on {why}"),
        }
    }
}
