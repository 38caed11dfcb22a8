//! The site's directories of files, such as uploads.

use super::database::{DatabaseSpec, is_plain_path};
use crate::id::Name;
use crate::limits::{DIRECTORIES_MAX, FILES_EVERY_MS, FILES_SERVERS_MAX};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// One directory, which the named servers keep equal. Each of them may write to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesSpec {
    pub on: Vec<Name>,
    pub path: String,
    /// A change reaches the other servers within this time, if they keep up.
    pub every_ms: u32,
}

pub(super) fn check(
    all: &BTreeMap<Name, FilesSpec>,
    databases: &BTreeMap<Name, DatabaseSpec>,
    report_error: &mut impl FnMut(String, String),
) {
    if all.len() > DIRECTORIES_MAX {
        report_error("files".into(), format!("{} directories; at most {DIRECTORIES_MAX}", all.len()));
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
        if !is_plain_path(&spec.path) {
            report_error("path", "write an absolute path of letters, digits and - _ . @ +".into());
        }
        let is_inside = |outer: &FilesSpec| {
            let rest = spec.path.strip_prefix(&outer.path).filter(|_| is_plain_path(&outer.path));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        if let Some((other, _)) = all.iter().find(|(other, outer)| *other != name && is_inside(outer)) {
            report_error("path", format!("[files.{other}] covers this directory; remove one of them"));
        }
        if !FILES_EVERY_MS.contains(&spec.every_ms) {
            report_error("every", "choose between 1 second and 1 hour".into());
        }
    }
}
