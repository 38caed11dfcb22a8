//! The site's directories of files, such as uploads, and the data of SQLite and Redis.

use crate::codec::versions::{MeshVersion, is_default};
use crate::features::forwarding::Serve;
use crate::features::jobs::spec::JobTarget;
use crate::id::Name;
use crate::limits::{DIRECTORIES_MAX, FILES_EVERY_MS, FILES_SERVERS_MAX, SECTIONS_MAX_AT_FIRST};
use crate::site::Site;
use crate::site::values::{is_plain_path, is_within, parent_of};
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Another server must not write here as root.
const SYSTEM_PATHS: &str = "/bin /boot /dev /etc /lib /lib64 /proc /run /sbin /sys /usr /var/lib/dpkg /var/lib/stead /var/lib/systemd \
    /var/lib/docker/containers /var/lib/docker/volumes/metadata.db /var/spool";

/// Of `exclude`, and of `acknowledged`.
const INNER_PATHS_MAX: usize = 32;

/// One directory, SQLite database or Redis, which the named servers keep equal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesSpec {
    pub on: Vec<Name>,
    pub path: String,
    /// A change reaches the other servers within this time, if they keep up.
    pub every_ms: u32,
    pub kind: FilesKind,
    #[serde(default, skip_serializing_if = "is_default")]
    pub intake: Intake,
    /// Paths within it at which, or below which, the operator accepts that something is not copied.
    #[serde(default, skip_serializing_if = "is_default")]
    pub acknowledged: Vec<String>,
}

/// What a directory takes from another server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intake {
    /// Whether files keep their execute bits, and the write bit for all.
    pub executable: bool,
    /// How many megabytes each server may add in a day. `None` is a quarter of the disk.
    pub quota_mb: Option<u32>,
    /// Whether the directory may belong to root, as the volumes of many containers do. It counts for SQLite too.
    pub root: bool,
}

impl Intake {
    /// The permission bits with which a file arrives.
    #[must_use]
    pub const fn mode(self, sent: u16) -> u16 {
        if self.executable { sent } else { sent & !0o113 }
    }

    #[must_use]
    pub fn quota_bytes(self, disk_bytes: u64) -> u64 {
        self.quota_mb.map_or(disk_bytes / 4, |mb| u64::from(mb) * 1_000_000)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilesKind {
    /// Each server may write to it.
    Directory,
    /// The holder of this endpoint writes to it. The first server in `on` has the database that is adopted.
    Sqlite {
        endpoint: Name,
    },
    /// The same for what Redis or Valkey saves in a directory. `service` is the job that runs it.
    Redis {
        endpoint: Name,
        service: Name,
    },
    Mirror(Mirror),
}

/// A directory that only the holder writes, and that the others copy exactly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub endpoint: Name,
    /// Paths within it that each server keeps for itself.
    pub exclude: Vec<String>,
    pub owners: Owners,
}

/// What stays the same of a file's user and group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owners {
    Names,
    /// The server's names mean nothing in a container.
    Numbers,
}

impl Site {
    /// The mirrors, and the data of SQLite and Redis, that the holder of `endpoint` writes.
    pub fn files_written_by(&self, endpoint: &Name) -> impl Iterator<Item = &Name> {
        let is_of = move |spec: &FilesSpec| spec.writer() == Some(endpoint);
        self.files.iter().filter(move |(_, spec)| is_of(spec)).map(|(name, _)| name)
    }

    #[doc(hidden)]
    pub fn sqlite_of(&self, endpoint: &Name) -> impl Iterator<Item = &Name> {
        self.files_written_by(endpoint)
    }

    /// The unit or container that writes these files, if they are those of Redis.
    #[must_use]
    pub fn redis_of(&self, spec: &FilesSpec) -> Option<&JobTarget> {
        let FilesKind::Redis { endpoint, service } = &spec.kind else { return None };
        self.jobs_of(endpoint).find(|(name, _)| *name == service).map(|(_, target)| target)
    }
}

impl FilesSpec {
    /// Its own path, or that of the directory in which the database is.
    #[must_use]
    pub fn directory(&self) -> &str {
        if self.is_sqlite() { parent_of(&self.path) } else { &self.path }
    }

    #[must_use]
    pub const fn is_sqlite(&self) -> bool {
        matches!(self.kind, FilesKind::Sqlite { .. })
    }

    #[must_use]
    pub const fn mirror(&self) -> Option<&Mirror> {
        if let FilesKind::Mirror(mirror) = &self.kind { Some(mirror) } else { None }
    }

    #[must_use]
    pub const fn has_numbered_owners(&self) -> bool {
        matches!(self.mirror(), Some(Mirror { owners: Owners::Numbers, .. }))
    }

    /// Whether a section for this path would copy the same files again.
    fn covers(&self, inner: &Self) -> bool {
        let Some(rest) = inner.path.strip_prefix(&self.path).filter(|_| is_plain_path(&self.path)) else {
            return false;
        };
        let Some(rest) = rest.strip_prefix('/') else { return rest.is_empty() };
        match self.mirror() {
            Some(mirror) => {
                let directory = if inner.is_sqlite() { parent_of(rest) } else { rest };
                !mirror.exclude.iter().any(|excluded| is_within(directory, excluded))
            }
            // A directory skips the databases in it.
            None => !inner.is_sqlite(),
        }
    }

    /// The key of site.toml that has the path.
    #[must_use]
    pub const fn path_key(&self) -> &'static str {
        match self.kind {
            FilesKind::Directory => "path",
            FilesKind::Sqlite { .. } => "sqlite",
            FilesKind::Redis { .. } => "redis",
            FilesKind::Mirror(_) => "mirror",
        }
    }

    /// The endpoint whose holder writes it; `None` for a directory.
    #[must_use]
    pub const fn writer(&self) -> Option<&Name> {
        match &self.kind {
            FilesKind::Sqlite { endpoint } | FilesKind::Redis { endpoint, .. } => Some(endpoint),
            FilesKind::Mirror(mirror) => Some(&mirror.endpoint),
            FilesKind::Directory => None,
        }
    }
}

/// `path` is within the directory.
#[must_use]
pub fn is_acknowledged(acknowledged: &[String], path: &[u8]) -> bool {
    acknowledged.iter().any(|above| above == "." || is_within(path, above))
}

/// Whether `root = true` is allowed for a directory. Home directories and hidden ones have keys and programs of root.
#[must_use]
pub fn may_belong_to_root(directory: &str) -> bool {
    directory.matches('/').count() > 1 && !directory.contains("/.") && !overlaps_system(directory)
}

pub(crate) fn check(site: &Site, version: MeshVersion, report_error: &mut impl FnMut(String, String)) {
    let Site { files: all, databases, endpoints, .. } = site;
    let most = if version < super::handover::SINCE { SECTIONS_MAX_AT_FIRST } else { DIRECTORIES_MAX };
    if all.len() > most {
        report_error("files".into(), format!("{} directories; at most {most}", all.len()));
    }
    for (name, spec) in all {
        if databases.contains_key(name) {
            report_error(format!("files.{name}"), "a database has this name too; give each its own".into());
        }
        let mut report_error = |key: &str, text| report_error(format!("files.{name}.{key}"), text);
        let distinct = spec.on.iter().collect::<BTreeSet<_>>().len();
        if distinct != spec.on.len() || !(2..=FILES_SERVERS_MAX).contains(&distinct) {
            report_error("on", format!("write 2 to {FILES_SERVERS_MAX} different servers"));
        }
        if matches!(spec.kind, FilesKind::Redis { .. }) && site.redis_of(spec).is_none() {
            report_error(
                "service",
                "write the name of the service of Redis, and give that run = \"holder\"".into(),
            );
        } else if let Some(endpoint) = spec.writer() {
            match endpoints
                .get(endpoint)
                .map(|endpoint| endpoint.forward.as_ref().map(|forward| forward.serve))
            {
                None => report_error(
                    "endpoint",
                    format!("there is no endpoint {endpoint}; write the name of one"),
                ),
                Some(Some(Serve::All)) => report_error(
                    "endpoint",
                    format!("only one server may write to it; give {endpoint} serve = \"one\""),
                ),
                Some(Some(Serve::One) | None) => {}
            }
        }
        let path_key = spec.path_key();
        if !is_plain_path(&spec.path) {
            report_error(path_key, "write an absolute path of letters, digits and - _ . @ +".into());
        }
        if spec.intake.root && !may_belong_to_root(spec.directory()) {
            report_error(
                "root",
                "another server could change the system through this path; name only the application's data"
                    .into(),
            );
        }
        check_inner_paths(spec, &mut report_error);
        if let Some((other, _)) = all.iter().find(|(other, outer)| *other != name && outer.covers(spec)) {
            report_error(path_key, format!("[files.{other}] covers this path; remove one of them"));
        }
        if !FILES_EVERY_MS.contains(&spec.every_ms) {
            report_error("every", "choose between 1 second and 1 hour".into());
        }
    }
}

fn check_inner_paths(spec: &FilesSpec, report_error: &mut impl FnMut(&str, String)) {
    let is_inner = |path: &String| path == "." || super::FilePath::try_from(path.as_bytes().to_vec()).is_ok();
    if spec.acknowledged.len() > INNER_PATHS_MAX || !spec.acknowledged.iter().all(is_inner) {
        report_error(
            "acknowledged",
            format!("write up to {INNER_PATHS_MAX} paths within the directory, such as \"media/old\""),
        );
    }
    let Some(Mirror { exclude, .. }) = spec.mirror() else { return };
    if exclude.len() > INNER_PATHS_MAX || !exclude.iter().all(|path| is_plain_path(&format!("/{path}"))) {
        report_error(
            "exclude",
            format!(
                "write up to {INNER_PATHS_MAX} paths within the directory, without patterns, such as \"cache\""
            ),
        );
    }
    if overlaps_system(&spec.path) && !spec.intake.root {
        report_error(
            "mirror",
            "another server could change the system through this path; name only the application's data"
                .into(),
        );
    }
}

/// Whether it is in a directory of the system, or has one in it.
#[must_use]
pub fn overlaps_system(directory: &str) -> bool {
    SYSTEM_PATHS.split_whitespace().any(|system| is_within(directory, system) || is_within(system, directory))
}
