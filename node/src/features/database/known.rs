//! What this server remembers of a database outside its data directory, since that may be replaced.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_proto::features::database::{Census, Record};
use stead_proto::id::Name;

use crate::base::{disk, replace};
use crate::log_events;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Known {
    /// The `epoch_min` of the last record under which this server was the primary, or followed it.
    pub(super) held_since: Option<u64>,
    /// From its last time as the primary.
    pub(super) census: Option<Census>,
    /// The newest directory with data that has lost against the primary's.
    pub(super) set_aside: Option<PathBuf>,
}

pub(super) struct KnownFile {
    path: PathBuf,
    pub(super) known: Known,
}

impl KnownFile {
    pub(super) fn load(data_dir: &Path, name: &Name) -> Self {
        let path = data_dir.join(format!("database-{name}.known"));
        Self { known: disk::read_json(&path).unwrap_or_default(), path }
    }

    pub(super) fn has_held(&self, record: &Record) -> bool {
        self.known.held_since == Some(record.epoch_min)
    }

    /// For the report. `None` once somebody has deleted the directory.
    pub(super) fn set_aside(&self) -> Option<String> {
        let path = self.known.set_aside.as_ref().filter(|path| path.exists())?;
        Some(stead_proto::roster::bounded_text(&path.to_string_lossy()))
    }

    /// After an upgrade of Debian's cluster, a copy replaces only an empty new one, which is now in `replaced`. The old one stays named.
    pub(super) fn names_cluster_before(&self, replaced: &Path) -> bool {
        let is_elsewhere = |named: &PathBuf| named.exists() && named.parent() != replaced.parent();
        self.known.set_aside.as_ref().is_some_and(is_elsewhere) && !replaced.join("stead.epoch").exists()
    }

    /// Blocks if anything changes.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Known)) {
        let before = self.known.clone();
        change(&mut self.known);
        if self.known == before {
            return;
        }
        let json = serde_json::to_vec(&self.known).unwrap_or_default();
        if let Err(error) = replace::private_file(&self.path, json.as_slice()) {
            tracing::warn!(
                event = %log_events::DATABASE_PROBLEM, %error, path = %self.path.display(),
                "cannot write this file, so the next agent may leave a replaced database to you"
            );
        }
    }
}
