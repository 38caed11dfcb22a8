//! Configuration files that are part of the site, and so are signed, versioned and equal on all servers.

use crate::limits::{
    COMMAND_BYTES_MAX, CONFIGURATION_BYTES_MAX, CONFIGURATION_FILES_MAX, CONFIGURATIONS_MAX,
};
use crate::site::values::is_plain_path;
use crate::site::{Reload, Site};
use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// One directory of configuration files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigurationSpec {
    /// Where `stead apply` read the files. Servers never do.
    pub origin: Origin,
    /// By default `files/NAME` beside the node's key.
    pub path: Option<String>,
    pub reload: Option<Reload>,
    pub tree: Arc<Tree>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Relative to site.toml, or to the root of the repository.
    pub directory: String,
    /// The URL or path of a repository, and a branch, tag or commit in it.
    pub git: Option<(String, String)>,
}

/// One version of the files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tree {
    /// By relative path.
    pub files: BTreeMap<String, File>,
    /// SHA-256 over names, modes and contents.
    pub digest: [u8; 32],
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    pub is_executable: bool,
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

impl Tree {
    #[must_use]
    pub fn of(files: BTreeMap<String, File>) -> Self {
        Self { digest: digest(&files), files }
    }

    /// Of names and contents.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.files.iter().map(|(path, file)| path.len() + file.bytes.len()).sum()
    }

    fn problem(&self) -> Option<String> {
        if self.files.len() > CONFIGURATION_FILES_MAX {
            return Some(format!("{} files; at most {CONFIGURATION_FILES_MAX}", self.files.len()));
        }
        let is_parent = |path: &str| self.files.keys().any(|other| is_inside(other, path));
        if let Some(path) = self.files.keys().find(|key| !is_plain_path(&format!("/{key}")) || is_parent(key))
        {
            return Some(format!("rename the file {path:?}: use only letters, digits and - _ . @ +"));
        }
        (self.digest != digest(&self.files)).then(|| "the files do not match their digest".into())
    }
}

impl Default for Tree {
    fn default() -> Self {
        Self::of(BTreeMap::new())
    }
}

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    let all = &site.configuration;
    if all.len() > CONFIGURATIONS_MAX {
        report_error(
            "files".into(),
            format!("{} sections with `from`; at most {CONFIGURATIONS_MAX}", all.len()),
        );
    }
    let bytes: usize = all.values().map(|spec| spec.tree.bytes()).sum();
    if bytes > CONFIGURATION_BYTES_MAX {
        let text = format!(
            "the configuration files have {bytes} bytes; the limit is {CONFIGURATION_BYTES_MAX} for all"
        );
        report_error("files".into(), text);
    }
    for (name, spec) in all {
        let mut report_error = |key: &str, text| report_error(format!("files.{name}.{key}"), text);
        spec.tree.problem().into_iter().for_each(|text| report_error("from", text));
        spec.reload.iter().for_each(|reload| reload.check(&mut report_error));
        let git = spec.origin.git.iter().flat_map(|(url, revision)| [url, revision]);
        if git
            .chain([&spec.origin.directory])
            .any(|text| text.len() > COMMAND_BYTES_MAX || text.starts_with('-'))
        {
            report_error("from", "write a directory, such as \"nginx\"".into());
        }
        let Some(path) = &spec.path else { continue };
        let others =
            all.iter().filter(|(other, _)| *other != name).filter_map(|(_, other)| other.path.as_ref());
        let mut others = others.chain(site.files.values().map(|file| &file.path));
        if !is_plain_path(path) {
            report_error("path", "write an absolute path of letters, digits and - _ . @ +".into());
        } else if others.any(|other| other == path || is_inside(path, other) || is_inside(other, path)) {
            report_error("path", "another [files] section covers this path; give each its own".into());
        }
    }
}

fn is_inside(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

fn digest(files: &BTreeMap<String, File>) -> [u8; 32] {
    let mut hash = Sha256::new();
    for (path, file) in files {
        hash.update(Sha256::digest(path));
        hash.update([u8::from(file.is_executable)]);
        hash.update(Sha256::digest(&file.bytes));
    }
    hash.finalize().into()
}
