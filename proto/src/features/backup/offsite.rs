//! `[offsite]`: a backup of the whole site at a place outside the mesh.
//!
//! One server copies its snapshots there, with the holder's release and all else that a start from nothing needs. In reports, requests and
//! incidents, it is a backup with the name [`NAME`].
//!
//! **Invariant.** Only that server gets the place's key and password.

use super::spec::{Keep, is_location};
use super::{BackupRequest, BackupSeen, Ledger, Run, Snapshot, newest};
use crate::id::Name;
use crate::limits::{BACKUP_GRACE_MS, BACKUP_KEEP_MS_MIN, DAY_MS};
use crate::site::Site;
use crate::site::values::is_plain_path;
use crate::text::bounded_text;
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

pub const NAME: &str = "offsite";
/// Of [`Set`].
pub const FORMAT: u32 = 1;
/// The tag of the snapshots that have a [`Set`], and the name of their only file.
pub const SET_TAG: &str = "set";
pub const SET_FILE: &str = "set.json";
pub const KEY_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION"];
pub const KEEP: Keep = Keep { within_ms: BACKUP_KEEP_MS_MIN, daily: 60, monthly: 12 };
/// Providers charge for what is read.
pub(super) const PROVE_EVERY_MS: u64 = 7 * DAY_MS;
const EVERY_MS: u64 = 3_600_000;
/// The pause after a failure. It doubles with each further one, up to an hour.
const RETRY_MS: u64 = 60_000;
const FAILURES_TOLERATED: u32 = 2;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsiteSpec {
    /// `s3:…`, `sftp:…` or a directory.
    pub location: String,
    pub by: Name,
    pub password_file: String,
    /// The access key for S3, or a private SSH key.
    pub credentials_file: Option<String>,
}

/// The whole site at one time, stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Set {
    pub format: u32,
    /// The operator's site.toml; empty if the mesh does not have its text.
    pub site: String,
    /// What the holder has said about itself, as JSON.
    pub description: String,
    /// By path.
    pub tokens: BTreeMap<String, String>,
    /// By backup.
    pub dumps: BTreeMap<Name, SetPart>,
    pub code: SetPart,
    pub images: Option<SetPart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPart {
    #[serde(flatten)]
    pub snapshot: Snapshot,
    /// The only file in it.
    pub file: String,
}

/// What there is to copy to the place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// The site has no backup of data, so no snapshot tells when to write a set.
    OnlyRelease,
    Unchanged,
    /// A snapshot or the release is not in the last set.
    New,
}

impl Set {
    /// A set is as old as its oldest dump. `None` if it has none.
    #[must_use]
    pub fn data_unix_ms(&self) -> Option<u64> {
        self.dumps.values().map(|part| part.snapshot.unix_ms).min()
    }

    pub fn parts(&self) -> impl Iterator<Item = &SetPart> {
        self.dumps.values().chain([&self.code]).chain(&self.images)
    }
}

/// Those of [`KEY_VARIABLES`] that a file has: as lines for a shell, or as in `~/.aws/credentials`.
#[must_use]
pub fn key_variables(text: &str) -> BTreeMap<&'static str, &str> {
    let mut found = BTreeMap::new();
    for (name, value) in text.trim_start_matches('\u{feff}').lines().filter_map(|line| line.split_once('=')) {
        let name = name.trim().trim_start_matches("export ").trim_start();
        if let Some(known) = KEY_VARIABLES.iter().find(|known| known.eq_ignore_ascii_case(name)) {
            found.entry(*known).or_insert(value.trim().trim_matches(['"', '\'']));
        }
    }
    found
}

/// The option with which restic logs in by this key, if the location is one of SFTP. Both paths must be plain.
///
/// The host's key is learnt at the first login. A false host could only withhold a backup, because restic encrypts and authenticates it.
#[must_use]
pub fn sftp_option(location: &str, key_file: &str, known_hosts: &str) -> Option<String> {
    let (destination, _) = location.strip_prefix("sftp:")?.split_once(':')?;
    Some(format!(
        "--option=sftp.command=ssh -i {key_file} -o IdentitiesOnly=yes -o BatchMode=yes -o ServerAliveInterval=30 \
         -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile={known_hosts} {destination} -s sftp"
    ))
}

impl Site {
    /// The names of its backups, the offsite one last.
    #[must_use]
    pub fn backup_names(&self) -> Vec<Name> {
        let offsite = self.offsite.as_ref().and_then(|_| NAME.parse().ok());
        self.backups.keys().cloned().chain(offsite).collect()
    }

    /// `None` if there is no such backup.
    #[must_use]
    pub fn servers_of_backup(&self, name: &Name) -> Option<&[Name]> {
        let offsite = self.offsite.as_ref().filter(|_| name.as_str() == NAME);
        let servers = self.backups.get(name).map(|spec| spec.servers.as_slice());
        servers.or(offsite.map(|spec| core::slice::from_ref(&spec.by)))
    }
}

impl OffsiteSpec {
    pub(crate) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        let mut report_error = |key: &str, text: String| report_error(format!("{NAME}.{key}"), text);
        if !is_location(&self.location) {
            let examples = "\"s3:https://HOST/BUCKET\" or \"sftp:USER@HOST:/PATH\"";
            report_error("to", format!("write {examples}, without a password. For B2, write its S3 address"));
        }
        if site.release.is_none() {
            report_error("to", "add a [release], which names the site's code".into());
        }
        for (name, spec) in &site.backups {
            if name.as_str() == NAME {
                report_error("to", format!("give [backup.{NAME}] another name"));
            } else if !spec.servers.contains(&self.by) {
                report_error(
                    "by",
                    format!("it copies its own snapshots; add {} to `to` of backup {name}", self.by),
                );
            } else if spec.password_file == self.password_file {
                report_error(
                    "password_file",
                    format!("other servers have this for backup {name}; choose another"),
                );
            }
        }
        for (key, path) in [
            ("password_file", Some(&self.password_file)),
            ("credentials_file", self.credentials_file.as_ref()),
        ] {
            if path.is_some_and(|path| !is_plain_path(path)) {
                report_error(key, "write an absolute path of letters, digits and - _ . @ +".into());
            }
        }
    }
}

impl Ledger {
    /// The offsite run that should begin now.
    #[must_use]
    pub fn offsite_due(&self, request: BackupRequest, supply: Supply, now_unix_ms: u64) -> Option<Run> {
        let (since_ms, is_requested) =
            (now_unix_ms.abs_diff(self.run_unix_ms), request.index != 0 && request.index != self.answered);
        let is_due = match (self.failures.checked_sub(1), supply) {
            (Some(earlier), _) => since_ms >= EVERY_MS.min(RETRY_MS << earlier.min(20)),
            (None, Supply::New) => true,
            (None, Supply::Unchanged) => since_ms >= DAY_MS,
            (None, Supply::OnlyRelease) => since_ms >= EVERY_MS,
        };
        // One that has failed is tried once a day, because it reads everything.
        let every_ms = if self.check_failure.is_some() { DAY_MS } else { PROVE_EVERY_MS };
        let checks =
            (is_requested && request.prove) || now_unix_ms.abs_diff(self.checked_unix_ms) >= every_ms;
        (is_due || is_requested).then_some(Run { checks })
    }

    /// The report of an idle server. `sets` are in the order of writing, each with the time of its oldest dump.
    #[must_use]
    pub fn offsite_seen(&self, site: &Site, sets: &[Snapshot], now_unix_ms: u64) -> BackupSeen {
        let last = newest(sets, now_unix_ms);
        let age_ms = now_unix_ms.saturating_sub(last.map_or(self.since_unix_ms, |last| last.unix_ms));
        let allowed_ms = site.backups.values().map(|spec| spec.age_ms_max()).max().unwrap_or(2 * EVERY_MS);
        let is_late = age_ms > allowed_ms + BACKUP_GRACE_MS;
        let failed = self.dump_failure.as_ref().map(|why| format!("cannot make the offsite backup: {why}"));
        let lasting = is_late
            .then(|| format!("is late with the offsite backup. `stead backup run {NAME}` shows why"))
            .or(self.check_failure.as_ref().map(|why| format!("cannot restore the offsite backup: {why}")));
        BackupSeen {
            newest: last.cloned(),
            snapshots: u32::try_from(sets.len()).unwrap_or(u32::MAX),
            proven_unix_ms: self.proven_unix_ms,
            answered: self.answered,
            is_lasting: lasting.is_some() || self.failures > FAILURES_TOLERATED,
            problem: failed.or(lasting).as_deref().map(bounded_text),
            ..BackupSeen::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 20_000 * DAY_MS;
    const NOBODY_ASKS: BackupRequest = BackupRequest { index: 0, prove: false };

    #[test]
    fn a_key_is_read_as_people_save_it() {
        for text in [
            "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b=\n",
            "\u{feff}export AWS_ACCESS_KEY_ID='a'\r\n\r\nexport AWS_SECRET_ACCESS_KEY=\"b=\"\r\nPATH=/tmp",
            "[default]\naws_access_key_id = a\naws_secret_access_key = b=\n[other]\naws_access_key_id = c",
        ] {
            assert_eq!(Vec::from_iter(key_variables(text).into_values()), ["a", "b="], "{text}");
        }
    }

    #[test]
    fn each_new_snapshot_is_copied_and_the_place_is_read_first_and_then_weekly() {
        assert_eq!(Ledger::default().offsite_due(NOBODY_ASKS, Supply::New, NOW), Some(Run { checks: true }));
        let ledger = Ledger { run_unix_ms: NOW, checked_unix_ms: NOW, ..Ledger::default() };
        let due = |supply, now| ledger.offsite_due(NOBODY_ASKS, supply, now).map(|run| run.checks);
        assert_eq!([due(Supply::Unchanged, NOW + EVERY_MS), due(Supply::New, NOW + 2)], [None, Some(false)]);
        assert_eq!(due(Supply::New, NOW + PROVE_EVERY_MS), Some(true));
    }

    #[test]
    fn a_place_that_refuses_is_tried_ever_later_and_the_third_failure_is_an_incident() {
        let mut ledger = Ledger { since_unix_ms: NOW, run_unix_ms: NOW, ..Ledger::default() };
        let failure = |_| {
            ledger.dumped(Err("Access Denied".into()));
            let minutes =
                (0..99).find(|n| ledger.offsite_due(NOBODY_ASKS, Supply::New, NOW + n * RETRY_MS).is_some());
            (minutes.unwrap(), ledger.offsite_seen(&Site::default(), &[], NOW).is_lasting)
        };
        assert_eq!([0; 3].map(failure), [(1, false), (2, false), (4, true)]);
    }
}
