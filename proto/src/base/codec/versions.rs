//! The fields and variants that each format version added.
//!
//! A new field goes last in its struct, with `#[serde(default, skip_serializing_if = "is_default")]`; a new
//! variant goes last in its enum. Each needs a row here. A value that uses nothing new is written as in the
//! first version.
//!
//! **Invariant.** The rows of a released version never change. New rows go into the next version.

use core::fmt;
use serde::{Deserialize, Serialize};

/// The newest version of this release.
const NEWEST: u8 = 23;

/// The newest version that this build reads and writes. The feature `next` simulates a later release.
pub const VERSION: u8 = if cfg!(feature = "next") { NEWEST + 1 } else { NEWEST };

/// Used for every value that needs no later version.
pub const FIRST: u8 = 1;

/// The version that a mesh writes: the newest that all members can read. It never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MeshVersion(pub u8);

impl MeshVersion {
    /// The newest that this build knows.
    pub const NEWEST: Self = Self(VERSION);

    /// The version of `frame`, capped at this build's. Its sender can read that version.
    #[must_use]
    pub fn of(frame: &[u8]) -> Self {
        Self(frame.first().copied().unwrap_or(FIRST).clamp(FIRST, VERSION))
    }

    /// Whether every member of a mesh of this version can read `frame`.
    #[must_use]
    pub fn has(self, frame: &[u8]) -> bool {
        frame.first().is_none_or(|version| *version <= self.0)
    }
}

impl Default for MeshVersion {
    fn default() -> Self {
        Self(FIRST)
    }
}

impl fmt::Display for MeshVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A field or a variant that the first version did not have.
#[derive(Clone, Copy, Debug)]
pub struct Added {
    pub version: u8,
    /// The struct, enum, or `Enum::Variant` that it was added to, by its name in Rust.
    pub to: &'static str,
    /// The field or the variant.
    pub name: &'static str,
}

/// All additions, oldest first.
pub const ADDED: &[Added] = &[
    Added { version: 2, to: "State", name: "version" },
    Added { version: 2, to: "Command", name: "Raise" },
    Added { version: 2, to: "Message", name: "Ready" },
    Added { version: 2, to: "Status", name: "readable" },
    Added { version: 2, to: "Refusal", name: "Because" },
    Added { version: 2, to: "Line", name: "remark" },
    Added { version: 2, to: "Command::Note", name: "remark" },
    Added { version: 2, to: "Command::Voters", name: "cause" },
    Added { version: 2, to: "PlanReason::Witnessed", name: "cause" },
    Added { version: 2, to: "IncidentKind", name: "Diverged" },
    Added { version: 2, to: "Frame", name: "Image" },
    Added { version: 2, to: "Answer", name: "Image" },
    Added { version: 2, to: "Check::Http", name: "tls" },
    Added { version: 2, to: "Check::Http", name: "socket" },
    Added { version: 2, to: "Check", name: "Socket" },
    Added { version: 2, to: "Reach", name: "at" },
    Added { version: 2, to: "Reach", name: "looked" },
    Added { version: 2, to: "Reach", name: "copy" },
    Added { version: 2, to: "Command", name: "Address" },
    Added { version: 2, to: "IncidentKind", name: "Copied" },
    Added { version: 3, to: "Driver", name: "Dns" },
    Added { version: 3, to: "Driver", name: "FloatingIp" },
    Added { version: 3, to: "Report", name: "routing" },
    Added { version: 3, to: "IncidentKind", name: "RoutingFailed" },
    Added { version: 3, to: "IncidentText", name: "RoutingFailed" },
    Added { version: 3, to: "IncidentText", name: "RoutingUnready" },
    Added { version: 3, to: "IncidentText", name: "RoutingWorks" },
    Added { version: 3, to: "IncidentText", name: "RoutingEnded" },
    Added { version: 4, to: "MembershipPolicy", name: "tiebreaker" },
    Added { version: 4, to: "Config", name: "tiebreaker" },
    Added { version: 4, to: "Change", name: "EnterTiebreak" },
    Added { version: 4, to: "ChangeError", name: "Tiebreaker" },
    Added { version: 4, to: "Reason", name: "TiebreakerUnwanted" },
    Added { version: 4, to: "IncidentText", name: "TiebreakerDecides" },
    Added { version: 4, to: "Cause", name: "TiebreakerChanged" },
    Added { version: 4, to: "FloatingIp", name: "region" },
    Added { version: 4, to: "FencePolicy", name: "steps" },
    Added { version: 4, to: "FencePolicy", name: "by" },
    Added { version: 4, to: "Status", name: "vendor" },
    Added { version: 5, to: "EndpointSpec", name: "forward" },
    Added { version: 5, to: "Report", name: "forwarder" },
    Added { version: 5, to: "Site", name: "certificates" },
    Added { version: 5, to: "Report", name: "certificates" },
    Added { version: 5, to: "Report", name: "certificate_claim" },
    Added { version: 5, to: "IncidentKind", name: "Certificate" },
    Added { version: 5, to: "IncidentText", name: "CertificateProblem" },
    Added { version: 5, to: "IncidentText", name: "CertificateValid" },
    Added { version: 5, to: "IncidentText", name: "CertificateUnneeded" },
    Added { version: 5, to: "IncidentKind", name: "ForwardingFailed" },
    Added { version: 5, to: "IncidentText", name: "ForwarderFails" },
    Added { version: 5, to: "IncidentText", name: "ForwarderUnreachable" },
    Added { version: 5, to: "IncidentText", name: "ForwarderWorks" },
    Added { version: 5, to: "IncidentText", name: "ForwarderUnneeded" },
    Added { version: 6, to: "Message", name: "Prolong" },
    Added { version: 6, to: "Message", name: "Prolonged" },
    Added { version: 7, to: "Site", name: "databases" },
    Added { version: 7, to: "State", name: "databases" },
    Added { version: 7, to: "Report", name: "databases" },
    Added { version: 7, to: "Command", name: "Database" },
    Added { version: 7, to: "Act", name: "ReplaceCopy" },
    Added { version: 7, to: "Act", name: "ForcePrimary" },
    Added { version: 7, to: "IncidentKind", name: "Database" },
    Added { version: 7, to: "IncidentKind", name: "DatabaseDown" },
    Added { version: 7, to: "IncidentText", name: "DatabaseAdopted" },
    Added { version: 7, to: "IncidentText", name: "DatabaseMoved" },
    Added { version: 7, to: "IncidentText", name: "DatabaseResumed" },
    Added { version: 7, to: "IncidentText", name: "DatabaseForced" },
    Added { version: 7, to: "IncidentText", name: "DatabaseProblem" },
    Added { version: 7, to: "IncidentText", name: "DatabaseAlone" },
    Added { version: 7, to: "IncidentText", name: "DatabaseDown" },
    Added { version: 7, to: "IncidentText", name: "DatabaseSafe" },
    Added { version: 7, to: "IncidentText", name: "DatabaseRemoved" },
    Added { version: 7, to: "Reason", name: "NoSuchDatabase" },
    Added { version: 7, to: "Reason", name: "NoCopyThere" },
    Added { version: 7, to: "Reason", name: "DatabaseChangeUnjustified" },
    Added { version: 7, to: "Site", name: "backups" },
    Added { version: 7, to: "State", name: "backups" },
    Added { version: 7, to: "Report", name: "backups" },
    Added { version: 7, to: "Act", name: "RunBackup" },
    Added { version: 7, to: "Request", name: "Snapshots" },
    Added { version: 7, to: "Answer", name: "Snapshots" },
    Added { version: 7, to: "IncidentKind", name: "Backup" },
    Added { version: 7, to: "IncidentText", name: "DataProblem" },
    Added { version: 7, to: "IncidentText", name: "BackupWithoutServer" },
    Added { version: 7, to: "IncidentText", name: "BackupWorks" },
    Added { version: 7, to: "IncidentText", name: "BackupRemoved" },
    Added { version: 7, to: "Reason", name: "NoSuchBackup" },
    Added { version: 7, to: "Site", name: "files" },
    Added { version: 7, to: "Report", name: "files" },
    Added { version: 7, to: "IncidentKind", name: "Files" },
    Added { version: 7, to: "IncidentText", name: "FilesCopied" },
    Added { version: 7, to: "IncidentText", name: "FilesRemoved" },
    Added { version: 8, to: "Access", name: "keeps_sessions" },
    Added { version: 8, to: "Installation", name: "Container" },
    Added { version: 8, to: "Installation", name: "MySql" },
    Added { version: 8, to: "Request", name: "Survey" },
    Added { version: 8, to: "Answer", name: "Survey" },
    Added { version: 8, to: "BackupSpec", name: "point_in_time_ms" },
    Added { version: 8, to: "BackupSeen", name: "restorable_unix_ms" },
    Added { version: 8, to: "Read", name: "fetch" },
    Added { version: 8, to: "Plan", name: "renews" },
    Added { version: 8, to: "Site", name: "firewall" },
    Added { version: 8, to: "Site", name: "integrity" },
    Added { version: 8, to: "State", name: "trial" },
    Added { version: 8, to: "State", name: "baselines" },
    Added { version: 8, to: "Report", name: "firewall" },
    Added { version: 8, to: "Report", name: "integrity" },
    Added { version: 8, to: "Command", name: "Baseline" },
    Added { version: 8, to: "Act", name: "TryFirewall" },
    Added { version: 8, to: "Act", name: "AcceptFiles" },
    Added { version: 8, to: "Act", name: "ExpectFiles" },
    Added { version: 8, to: "Act", name: "AnnounceChanges" },
    Added { version: 8, to: "Request", name: "Inspect" },
    Added { version: 8, to: "Answer", name: "Inspection" },
    Added { version: 8, to: "EvidenceKind", name: "AccessChanged" },
    Added { version: 8, to: "IncidentKind", name: "Firewall" },
    Added { version: 8, to: "IncidentKind", name: "Integrity" },
    Added { version: 8, to: "IncidentKind", name: "Access" },
    Added { version: 8, to: "Reason", name: "FirewallUntried" },
    Added { version: 8, to: "Reason", name: "BaselineOutdated" },
    Added { version: 8, to: "Reason", name: "BaselineFull" },
    Added { version: 8, to: "IncidentText", name: "FirewallFails" },
    Added { version: 8, to: "IncidentText", name: "FirewallRestored" },
    Added { version: 8, to: "IncidentText", name: "FirewallWorks" },
    Added { version: 8, to: "IncidentText", name: "FileChanged" },
    Added { version: 8, to: "IncidentText", name: "FilesAdvice" },
    Added { version: 8, to: "IncidentText", name: "FilesAccepted" },
    Added { version: 8, to: "IncidentText", name: "FilesAsBefore" },
    Added { version: 8, to: "IncidentText", name: "FilesUnwatched" },
    Added { version: 8, to: "Watch", name: "login" },
    Added { version: 8, to: "Watch", name: "ports" },
    Added { version: 8, to: "Report", name: "access" },
    Added { version: 8, to: "IncidentKind", name: "LoginFails" },
    Added { version: 8, to: "IncidentKind", name: "OpenPorts" },
    Added { version: 8, to: "IncidentText", name: "LoginRefused" },
    Added { version: 8, to: "IncidentText", name: "LoginWithoutShell" },
    Added { version: 8, to: "IncidentText", name: "WrongKeyAccepted" },
    Added { version: 8, to: "IncidentText", name: "LoginWorks" },
    Added { version: 8, to: "IncidentText", name: "LoginUnchecked" },
    Added { version: 8, to: "IncidentText", name: "PortOpen" },
    Added { version: 8, to: "IncidentText", name: "PortsAdvice" },
    Added { version: 8, to: "IncidentText", name: "PortsNamed" },
    Added { version: 8, to: "Site", name: "configuration" },
    Added { version: 8, to: "Site", name: "rebuild" },
    Added { version: 8, to: "Site", name: "status" },
    Added { version: 8, to: "Site", name: "abuse" },
    Added { version: 8, to: "HoldingText", name: "language" },
    Added { version: 8, to: "HoldingText", name: "translations" },
    Added { version: 8, to: "State", name: "absence" },
    Added { version: 8, to: "State", name: "rebuilds" },
    Added { version: 8, to: "State", name: "rollouts" },
    Added { version: 8, to: "Report", name: "upkeep" },
    Added { version: 8, to: "Command", name: "EndAbsence" },
    Added { version: 8, to: "Command", name: "Rebuild" },
    Added { version: 8, to: "Command", name: "Rollout" },
    Added { version: 8, to: "Act", name: "Away" },
    Added { version: 8, to: "Request", name: "Forecast" },
    Added { version: 8, to: "Request", name: "Secrets" },
    Added { version: 8, to: "Answer", name: "Forecast" },
    Added { version: 8, to: "Answer", name: "Secrets" },
    Added { version: 8, to: "EvidenceKind", name: "FilesChanged" },
    Added { version: 8, to: "IncidentKind", name: "Rebuild" },
    Added { version: 8, to: "IncidentKind", name: "Locked" },
    Added { version: 8, to: "IncidentKind", name: "Configuration" },
    Added { version: 8, to: "IncidentKind", name: "ErrorPage" },
    Added { version: 8, to: "Reason", name: "AbsenceTooLong" },
    Added { version: 8, to: "Reason", name: "NotDue" },
    Added { version: 8, to: "IncidentText", name: "AbsenceBegun" },
    Added { version: 8, to: "IncidentText", name: "AbsenceEnded" },
    Added { version: 8, to: "IncidentText", name: "RebuildBegun" },
    Added { version: 8, to: "IncidentText", name: "RebuildDelayed" },
    Added { version: 8, to: "IncidentText", name: "RebuildCreated" },
    Added { version: 8, to: "IncidentText", name: "RebuildJoined" },
    Added { version: 8, to: "IncidentText", name: "RebuildWaits" },
    Added { version: 8, to: "IncidentText", name: "RebuildDone" },
    Added { version: 8, to: "IncidentText", name: "RebuildUnneeded" },
    Added { version: 8, to: "IncidentText", name: "RebuildNeverJoined" },
    Added { version: 8, to: "IncidentText", name: "RebuildCancelled" },
    Added { version: 8, to: "IncidentText", name: "RebuildEnded" },
    Added { version: 8, to: "IncidentText", name: "Locked" },
    Added { version: 8, to: "IncidentText", name: "Unlocked" },
    Added { version: 8, to: "IncidentText", name: "RolloutFailed" },
    Added { version: 8, to: "IncidentText", name: "ConfigurationFails" },
    Added { version: 8, to: "IncidentText", name: "ConfigurationWorks" },
    Added { version: 8, to: "IncidentText", name: "ErrorPage" },
    Added { version: 8, to: "RebuildPolicy", name: "sources" },
    Added { version: 8, to: "UpkeepSeen", name: "full_ms" },
    Added { version: 8, to: "Cause", name: "DiskFull" },
    Added { version: 9, to: "RoutingSeen", name: "is_fallback" },
    Added { version: 9, to: "Act", name: "Files" },
    Added { version: 9, to: "State", name: "files" },
    Added { version: 9, to: "Reason", name: "NoSuchFiles" },
    Added { version: 9, to: "FilesSeen", name: "is_held" },
    Added { version: 9, to: "FilesSeen", name: "answer" },
    Added { version: 9, to: "Ledger", name: "locations" },
    Added { version: 10, to: "Site", name: "pages" },
    Added { version: 10, to: "Site", name: "heartbeats" },
    Added { version: 10, to: "Report", name: "pages" },
    Added { version: 10, to: "UpkeepSeen", name: "pings" },
    Added { version: 10, to: "IncidentKind", name: "Pages" },
    Added { version: 10, to: "IncidentKind", name: "Standby" },
    Added { version: 10, to: "IncidentText", name: "PageProblem" },
    Added { version: 10, to: "IncidentText", name: "PagesWork" },
    Added { version: 10, to: "IncidentText", name: "PagesUnchecked" },
    Added { version: 10, to: "Cause", name: "PageFailed" },
    Added { version: 10, to: "Forecast", name: "stores" },
    Added { version: 11, to: "EndpointSpec", name: "aliases" },
    Added { version: 11, to: "Service", name: "job" },
    Added { version: 11, to: "Report", name: "idle" },
    Added { version: 11, to: "Inspection", name: "scheduled" },
    Added { version: 12, to: "Site", name: "release" },
    Added { version: 12, to: "Driver", name: "Tunnel" },
    Added { version: 12, to: "State", name: "releases" },
    Added { version: 12, to: "UpkeepSeen", name: "release" },
    Added { version: 12, to: "Act", name: "Sync" },
    Added { version: 12, to: "Command", name: "Sync" },
    Added { version: 12, to: "Request", name: "Release" },
    Added { version: 12, to: "Answer", name: "Release" },
    Added { version: 12, to: "Reason", name: "NoRelease" },
    Added { version: 12, to: "IncidentKind", name: "Release" },
    Added { version: 12, to: "IncidentText", name: "ReleaseProblem" },
    Added { version: 12, to: "IncidentText", name: "ReleaseSame" },
    Added { version: 12, to: "IncidentText", name: "ReleaseUnchecked" },
    Added { version: 13, to: "Memory", name: "proof" },
    Added { version: 13, to: "Report", name: "progress" },
    Added { version: 13, to: "State", name: "quarantines" },
    Added { version: 13, to: "Command", name: "Quarantine" },
    Added { version: 13, to: "Act", name: "EndQuarantine" },
    Added { version: 13, to: "MembershipPolicy", name: "isolate_after_ms" },
    Added { version: 13, to: "IncidentKind", name: "Quarantined" },
    Added { version: 13, to: "IncidentText", name: "LeftEntry" },
    Added { version: 13, to: "IncidentText", name: "Quarantined" },
    Added { version: 13, to: "IncidentText", name: "QuarantineEnded" },
    Added { version: 13, to: "IncidentText", name: "DatabaseSalvaged" },
    Added { version: 13, to: "Reason", name: "QuarantineUnjustified" },
    Added { version: 13, to: "Reason", name: "NotQuarantined" },
    Added { version: 13, to: "Access", name: "quarantined" },
    Added { version: 13, to: "FilesSpec", name: "intake" },
    Added { version: 13, to: "FilesOrder", name: "Undo" },
    Added { version: 13, to: "Request", name: "Undo" },
    Added { version: 13, to: "Answer", name: "Undo" },
    Added { version: 13, to: "Site", name: "tokens" },
    Added { version: 13, to: "Report", name: "routes" },
    Added { version: 13, to: "Request", name: "UseToken" },
    Added { version: 13, to: "Answer", name: "TokenUsed" },
    Added { version: 13, to: "Installation", name: "Bridged" },
    Added { version: 13, to: "RelayRoute", name: "network" },
    Added { version: 14, to: "FilesKind", name: "Redis" },
    Added { version: 15, to: "EndpointSpec", name: "lease_mode" },
    Added { version: 15, to: "Message::Ask", name: "length" },
    Added { version: 15, to: "Message::Answer", name: "length" },
    Added { version: 15, to: "EndpointStatus", name: "lease_ms" },
    Added { version: 15, to: "Status", name: "votes_in_ms" },
    Added { version: 17, to: "Act", name: "ForceMove" },
    Added { version: 17, to: "State", name: "forced_moves" },
    Added { version: 17, to: "UpkeepSeen", name: "called_off" },
    Added { version: 17, to: "Cause", name: "CalledOff" },
    Added { version: 17, to: "IncidentText", name: "MoveCalledOff" },
    Added { version: 18, to: "FilesKind", name: "Mirror" },
    Added { version: 18, to: "FilesSpec", name: "acknowledged" },
    Added { version: 18, to: "FilesSeen", name: "omitted" },
    Added { version: 19, to: "Site", name: "placement" },
    Added { version: 19, to: "State", name: "moves" },
    Added { version: 19, to: "Drill", name: "Price" },
    Added { version: 19, to: "MembershipPolicy", name: "last_server" },
    Added { version: 19, to: "JobTarget", name: "Check" },
    Added { version: 19, to: "DatabaseSpec", name: "is_direct" },
    Added { version: 19, to: "Access", name: "only_from" },
    Added { version: 19, to: "RelayRoute", name: "is_published" },
    Added { version: 19, to: "Cause", name: "Returned" },
    Added { version: 19, to: "Cause", name: "DatabaseFailed" },
    Added { version: 19, to: "Cause", name: "HolderSuffices" },
    Added { version: 19, to: "Listing", name: "fidelity" },
    Added { version: 19, to: "Entry", name: "details" },
    Added { version: 19, to: "CertificateSpec", name: "certbot" },
    Added { version: 19, to: "Condition", name: "NewNames" },
    Added { version: 20, to: "Site", name: "accounting" },
    Added { version: 20, to: "Status", name: "unaccounted" },
    Added { version: 20, to: "Forecast", name: "unaccounted" },
    Added { version: 20, to: "Report", name: "freezes" },
    Added { version: 21, to: "ReleaseSpec", name: "follow" },
    Added { version: 21, to: "ReleaseSpec", name: "rehearses" },
    Added { version: 21, to: "Releases", name: "kept" },
    Added { version: 21, to: "Releases", name: "had" },
    Added { version: 21, to: "Releases", name: "followed" },
    Added { version: 21, to: "Releases", name: "rehearse" },
    Added { version: 21, to: "Stored", name: "basis" },
    Added { version: 21, to: "SyncRecord", name: "origin" },
    Added { version: 21, to: "SyncRecord", name: "on" },
    Added { version: 21, to: "SyncRecord", name: "unix_ms" },
    Added { version: 21, to: "SyncRecord", name: "failures" },
    Added { version: 21, to: "ReleaseSeen", name: "own" },
    Added { version: 21, to: "ReleaseSeen", name: "rehearsal" },
    Added { version: 21, to: "Command", name: "Follow" },
    Added { version: 21, to: "Act::Sync", name: "on" },
    Added { version: 21, to: "Act", name: "SyncKept" },
    Added { version: 21, to: "Act", name: "Rehearse" },
    Added { version: 21, to: "IncidentKind", name: "OlderRelease" },
    Added { version: 21, to: "IncidentKind", name: "Rehearsal" },
    Added { version: 21, to: "IncidentText", name: "OlderReleaseEnded" },
    Added { version: 21, to: "IncidentText", name: "RehearsalPassed" },
    Added { version: 21, to: "Reason", name: "NoSuchRelease" },
    Added { version: 21, to: "Reason", name: "NoRehearsal" },
    Added { version: 21, to: "Site", name: "offsite" },
    Added { version: 21, to: "BackupSeen", name: "proven_of" },
    Added { version: 21, to: "Ledger", name: "others" },
    Added { version: 21, to: "Read", name: "part" },
    Added { version: 22, to: "Site", name: "away" },
    Added { version: 22, to: "Rehearsed", name: "job_faults" },
    Added { version: 22, to: "UpkeepSeen", name: "failed_in_move" },
    Added { version: 22, to: "FilesSeen", name: "standstill" },
    Added { version: 22, to: "FilesSeen", name: "growth" },
    Added { version: 22, to: "IncidentKind", name: "Standstill" },
    Added { version: 22, to: "IncidentKind", name: "FilesLost" },
    Added { version: 22, to: "Listing", name: "scope" },
    Added { version: 22, to: "Chunk", name: "Age" },
    Added { version: 22, to: "FilesSeen", name: "unsaved" },
    Added { version: 22, to: "DatabaseSeen", name: "set_aside" },
    #[cfg(feature = "next")]
    Added { version: VERSION, to: "Site", name: "next" },
    #[cfg(feature = "next")]
    Added { version: VERSION, to: "Report", name: "next" },
    #[cfg(feature = "next")]
    Added { version: VERSION, to: "Command::Plan", name: "next" },
    Added { version: 22, to: "Request", name: "Restrictions" },
    Added { version: 22, to: "Answer", name: "Restrictions" },
    Added { version: 22, to: "Inspection", name: "gaps" },
    Added { version: 23, to: "State", name: "answered" },
    Added { version: 23, to: "State", name: "late_copies" },
    Added { version: 23, to: "Absence", name: "silence" },
    Added { version: 23, to: "UpkeepSeen", name: "login_unix_ms" },
    Added { version: 23, to: "FilesSeen", name: "set_aside" },
    Added { version: 23, to: "DatabaseSpec", name: "waits_for_primary" },
    Added { version: 23, to: "Command", name: "BeginSilence" },
    Added { version: 23, to: "Command", name: "LateCopy" },
    Added { version: 23, to: "Act", name: "WaitForPrimary" },
    Added { version: 23, to: "IncidentKind", name: "LateCopy" },
    Added { version: 23, to: "IncidentText", name: "Unanswered" },
    Added { version: 23, to: "IncidentText", name: "LateCopyDue" },
    Added { version: 23, to: "IncidentText", name: "LateCopyStopped" },
    Added { version: 23, to: "IncidentText", name: "LateCopyUnneeded" },
    Added { version: 23, to: "IncidentText", name: "LateCopyPromoted" },
    Added { version: 23, to: "Reason", name: "NoLateCopy" },
    Added { version: 23, to: "UpkeepSeen", name: "skipped_cron" },
    Added { version: 23, to: "IncidentKind", name: "CronSkipped" },
    Added { version: 23, to: "Ledger", name: "set_aside_failure" },
];

/// Whether an added field has its default value and can be omitted.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A container of fields or variants: a struct, an enum, or an enum variant.
#[derive(Clone, Copy)]
pub(super) struct Place {
    of: &'static str,
    variant: Option<&'static str>,
    hash: usize,
    /// See [`LENGTHS`].
    lengths: u64,
}

impl Place {
    #[inline]
    pub(super) fn new(of: &'static str) -> Self {
        Self::with_hash(of, None, hash(of.len(), of, of))
    }

    pub(super) fn variant(of: &'static str, variant: &'static str) -> Self {
        Self::with_hash(of, Some(variant), hash(of.len() + "::".len() + variant.len(), of, variant))
    }

    #[inline]
    fn with_hash(of: &'static str, variant: Option<&'static str>, hash: usize) -> Self {
        let lengths = LENGTHS.get(hash % SLOTS).copied().filter(|_| cfg!(not(test)));
        Self { of, variant, hash, lengths: lengths.unwrap_or(u64::MAX) }
    }

    fn is(&self, to: &str) -> bool {
        match self.variant {
            None => to == self.of,
            Some(variant) => to.strip_prefix(self.of).and_then(|to| to.strip_prefix("::")) == Some(variant),
        }
    }

    /// The version that added this field or variant.
    #[inline]
    pub(super) fn since(&self, name: &str) -> u8 {
        if self.lengths & length_bit(name) == 0 { FIRST } else { self.search(name) }
    }

    fn search(&self, name: &str) -> u8 {
        let rows = TABLE.get(slot(self.hash, name)..).unwrap_or_default().iter().map_while(|row| *row);
        #[cfg(test)]
        let rows = rows.chain(&super::tests::ADDED);
        rows.filter(|row| row.name == name).find(|row| self.is(row.to)).map_or(FIRST, |row| row.version)
    }

    /// How a field is written in a frame of `version`.
    #[inline]
    pub(super) fn field(&self, name: &str, version: u8) -> Field {
        match self.since(name) {
            FIRST => Field::Always,
            since if since <= version => Field::Marked { since },
            since => Field::Absent { since },
        }
    }
}

/// How a field is written in a frame. `since` is the version that added it.
pub(super) enum Field {
    /// Without a marker, as in the first version.
    Always,
    /// After a presence byte.
    Marked { since: u8 },
    /// Omitted.
    Absent { since: u8 },
}

/// [`ADDED`] as a hash table with linear probing, because each field of each message is looked up.
#[expect(clippy::indexing_slicing, reason = "`get_mut` is not available in a constant")]
static TABLE: [Option<&Added>; SLOTS + ADDED.len()] = {
    let (mut table, mut rest) = ([None; SLOTS + ADDED.len()], ADDED);
    while let [row, others @ ..] = rest {
        let mut at = slot(hash(row.to.len(), row.to, row.to), row.name);
        while table[at].is_some() {
            at += 1;
        }
        (table[at], rest) = (Some(row), others);
    }
    table
};
const SLOTS: usize = 2_048;

/// By the hash of a place, a bit for the length of each name that was added to it. Most places have none.
#[expect(clippy::indexing_slicing, reason = "`get_mut` is not available in a constant")]
static LENGTHS: [u64; SLOTS] = {
    let (mut lengths, mut rest) = ([0; SLOTS], ADDED);
    while let [row, others @ ..] = rest {
        lengths[hash(row.to.len(), row.to, row.to) % SLOTS] |= length_bit(row.name);
        rest = others;
    }
    lengths
};

const fn length_bit(name: &str) -> u64 {
    1 << (name.len() % 64)
}

const fn slot(place: usize, name: &str) -> usize {
    place.wrapping_mul(31).wrapping_add(hash(name.len(), name, name)) % SLOTS
}

/// Of a name of `length` bytes that begins like `start` and ends like `end`.
#[expect(clippy::as_conversions, reason = "`From` is not available in a constant")]
const fn hash(length: usize, start: &str, end: &str) -> usize {
    let (&[first, ..], &[.., last]) = (start.as_bytes(), end.as_bytes()) else { return 0 };
    length * 733 + first as usize * 27 + last as usize
}
