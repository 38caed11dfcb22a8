//! A state of a mirror that this server offers to its peers and to backups.

use std::fs::File;
use std::sync::Arc;
use std::time::Instant;

use stead_proto::features::files::sqlite::Version;

use super::manifest::Manifest;
use super::scope::Scope;

#[derive(Clone)]
pub(super) struct Snapshot {
    pub(super) version: Version,
    pub(super) manifest: Arc<Manifest>,
    pub(super) top: Arc<File>,
    /// When the directory last equalled it.
    pub(super) seen_at: Instant,
    pub(super) scope: Scope,
    /// Whether the application may write to the directory.
    pub(super) is_original: bool,
}
