//! The site's backups.

use crate::codec::versions::MeshVersion;
use crate::codec::versions::is_default;
use crate::features::database::spec::Engine;
use crate::features::files::handover;
use crate::id::Name;
use crate::limits::{
    BACKUP_EVERY_MS, BACKUP_GRACE_MS, BACKUP_KEEP_MS_MIN, BACKUP_PLACES_MAX, BACKUPS_MAX, COMMAND_BYTES_MAX,
    SECTIONS_MAX_AT_FIRST, TEXT_BYTES_MAX,
};
use crate::site::Site;
use crate::site::values::is_plain_path;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

pub const MINUTES_PER_DAY: u16 = 24 * 60;

/// Regular dumps of one database or directory. Each named server fetches its own, into a repository that only it can write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSpec {
    pub of: Name,
    pub servers: Vec<Name>,
    /// Where each of these servers copies its snapshots: `s3:…`, `sftp:…` or a directory.
    pub locations: Vec<String>,
    pub every_ms: u32,
    pub keep: Keep,
    /// The parent of the repository's directory on those servers.
    pub directory: String,
    pub password_file: String,
    /// The access key for S3.
    pub credentials_file: Option<String>,
    pub proof: Proof,
    /// How far back PostgreSQL can be restored to any moment. 0 turns that off.
    #[serde(default, skip_serializing_if = "is_default")]
    pub point_in_time_ms: u32,
}

/// Which snapshots a server keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keep {
    /// All that are at most this much older than the newest.
    pub within_ms: u32,
    /// The last one of so many days.
    pub daily: u16,
    pub monthly: u16,
}

/// The nightly restore into a scratch server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// The other servers only check their repositories.
    pub on: Vec<Name>,
    /// Since midnight, UTC.
    pub at_minute: u16,
    /// The database within the cluster that the query runs in.
    pub database: String,
    /// Must return one number.
    pub query: Option<String>,
    /// The smallest number that passes. For a directory, the number is that of its files.
    pub least: u64,
}

pub(crate) fn check(site: &Site, version: MeshVersion, report_error: &mut impl FnMut(String, String)) {
    let Site { backups: all, databases, files, .. } = site;
    let most = if version < handover::SINCE { SECTIONS_MAX_AT_FIRST } else { BACKUPS_MAX };
    if all.len() > most {
        report_error("backup".into(), format!("{} backups; at most {most}", all.len()));
    }
    for (name, spec) in all {
        let mut report_error = |key: &str, text| report_error(format!("backup.{name}.{key}"), text);
        let (of, is_directory) = (&spec.of, files.get(&spec.of).is_some_and(|files| !files.is_sqlite()));
        if !databases.contains_key(of) && !files.contains_key(of) {
            report_error(
                "of",
                format!("there is neither [database.{of}] nor [files.{of}]; write the name of one"),
            );
        }
        if is_directory && spec.proof.query.is_some() {
            report_error("prove.query", "a directory's proof counts its files; remove this key".into());
        }
        let is_other = files.contains_key(of)
            || databases.get(of).is_some_and(|database| database.engine() != Engine::Postgres);
        if spec.point_in_time_ms > 0 && is_other {
            report_error(
                "point_in_time",
                "only PostgreSQL can be restored to any moment; remove this key".into(),
            );
        }
        spec.check_places(&mut report_error);
        spec.check_times(&mut report_error);
        spec.proof.check(&spec.servers, &mut report_error);
    }
}

impl BackupSpec {
    /// How many of the newest snapshots stay whatever their times are, in case a clock has jumped.
    #[must_use]
    pub fn keep_last(&self) -> u32 {
        self.keep.within_ms.div_ceil(self.every_ms.max(1))
    }

    /// A backup whose newest snapshot is older than this is late.
    #[must_use]
    pub fn age_ms_max(&self) -> u64 {
        2 * u64::from(self.every_ms) + BACKUP_GRACE_MS
    }

    fn check_places(&self, report_error: &mut impl FnMut(&str, String)) {
        let distinct = self.servers.iter().collect::<BTreeSet<_>>().len();
        if distinct == 0 || distinct != self.servers.len() {
            report_error(
                "to",
                "name at least one server, and each only once; servers make the backups".into(),
            );
        }
        if distinct + self.locations.len() > BACKUP_PLACES_MAX {
            report_error("to", format!("write at most {BACKUP_PLACES_MAX} places"));
        }
        if !self.locations.iter().all(|location| is_location(location)) {
            let examples = "\"s3:https://HOST/BUCKET\", \"sftp:USER@HOST:/PATH\" or \"/PATH\"";
            report_error("to", format!("write a server's name, {examples}, without a password"));
        }
        if self.credentials_file.is_none()
            && self.locations.iter().any(|location| location.starts_with("s3:"))
        {
            report_error("credentials_file", "S3 needs it; write for example \"/etc/stead/s3.key\"".into());
        }
        for (key, path) in [
            ("directory", Some(&self.directory)),
            ("password_file", Some(&self.password_file)),
            ("credentials_file", self.credentials_file.as_ref()),
        ] {
            if path.is_some_and(|path| !is_plain_path(path)) {
                report_error(key, "write an absolute path of letters, digits and - _ . @ +".into());
            }
        }
    }

    fn check_times(&self, report_error: &mut impl FnMut(&str, String)) {
        if !BACKUP_EVERY_MS.contains(&self.every_ms) {
            report_error("every", "choose between 5 minutes and 7 days".into());
        }
        if self.keep.within_ms < BACKUP_KEEP_MS_MIN {
            report_error("keep.within", "choose 14 days or more".into());
        }
    }
}

impl Proof {
    fn check(&self, servers: &[Name], report_error: &mut impl FnMut(&str, String)) {
        if self.on.len() > servers.len() || self.on.iter().any(|node| !servers.contains(node)) {
            report_error("prove.on", "name only servers that are in `to`".into());
        } else if self.on.is_empty() && !servers.is_empty() {
            report_error(
                "prove.on",
                "name at least one server: a backup that was never restored may not work".into(),
            );
        }
        if self.at_minute >= MINUTES_PER_DAY {
            report_error("prove.at", "write a time of day, such as \"04:00\"".into());
        }
        let is_text = |text: &str, bytes_max| (1..=bytes_max).contains(&text.len()) && !text.contains('\0');
        if !is_text(&self.database, TEXT_BYTES_MAX) {
            report_error("prove.database", "write the name of a database, such as \"shop\"".into());
        }
        if self.query.as_ref().is_some_and(|query| !is_text(query, COMMAND_BYTES_MAX)) {
            report_error("prove.query", format!("write a query of up to {COMMAND_BYTES_MAX} bytes"));
        }
    }
}

/// Every member can read the site, so a location must not hold a secret.
#[must_use]
pub fn is_location(text: &str) -> bool {
    let is_address = |rest: &str| {
        rest.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.len() <= TEXT_BYTES_MAX
            && rest.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@+:/[]".contains(c))
    };
    match text.split_once(':') {
        Some(("s3", rest)) => is_address(rest) && rest.contains('/') && !rest.contains('@'),
        Some(("sftp", rest)) => {
            is_address(rest) && rest.split_once(':').is_some_and(|(_, path)| !path.contains('@'))
        }
        Some(_) | None => is_plain_path(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_holds_no_password_and_no_option() {
        for good in [
            "s3:https://s3.example.org/b",
            "s3:s3.example.org/b/c",
            "sftp:me@host:/b",
            "sftp:host:b",
            "/mnt/b",
        ] {
            assert!(is_location(good), "{good}");
        }
        for bad in [
            "s3:https://key:secret@host/b",
            "s3:bucket",
            "sftp:me:secret@host:/b",
            "sftp:-oProxyCommand=x:/b",
            "rclone:remote:b",
            "mnt/b",
            "/mnt/../b",
        ] {
            assert!(!is_location(bad), "{bad}");
        }
    }
}
