//! A server's baseline: the digests of its system files, SSH keys and accounts, as the replicated state stores them.
//!
//! Files that match their package's checksums are not listed. One item stands for all checksums of a package, so that
//! rewriting them is a change too.
//!
//! **Invariant.** Once a baseline is complete, its own server can record only what a package upgrade or a new account
//! brings. Any other item needs an operator's signature.

use crate::id::Digest;
use crate::limits::{BASELINE_BYTES_MAX, ITEM_NAME_BYTES_MAX, ITEM_VERSION_BYTES_MAX};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::fmt;
use serde::{Deserialize, Serialize};

/// The start of a package's item name.
pub const PACKAGE: &str = "package ";
/// What the scripts of Debian's packages write, without a checksum.
const GENERATED: [&str; 9] = [
    "/etc/modules",
    "/etc/modules-load.d/modules.conf",
    "/etc/pam.d/common-account",
    "/etc/pam.d/common-auth",
    "/etc/pam.d/common-password",
    "/etc/pam.d/common-session",
    "/etc/pam.d/common-session-noninteractive",
    "/etc/profile",
    "/etc/ssh/sshd_config",
];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    /// The log index of the last change. A comparison with an earlier revision does not count.
    pub revision: u64,
    /// Whether the first scan is recorded in full.
    pub is_complete: bool,
    /// By name: a path, `PATH key FINGERPRINT`, `account NAME`, `group NAME member NAME`, `module NAME` or `package NAME`.
    pub items: BTreeMap<String, Item>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    pub digest: Digest,
    /// A package's version and architecture; otherwise empty.
    pub version: String,
}

/// The new value of an item. `None` removes it.
pub type Update = (String, Option<Item>);

/// A difference from the baseline that nothing explains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChange {
    pub name: String,
    pub kind: ChangeKind,
    pub now: Option<Item>,
    /// When the file was last changed, by the server's clock; 0 if it is gone.
    pub unix_ms: u64,
    /// Whether it may let somebody log in.
    pub grants_access: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    Added,
    Changed,
    Removed,
    /// Another server has the same version of a package, with other checksums.
    DiffersFromPeer,
}

/// What a node reports about its system files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntegritySeen {
    /// The revision of the baseline that it compared with; 0 if there is none.
    pub revision: u64,
    /// The first few, those that grant access first.
    pub changes: Vec<FileChange>,
    /// How many there are in all.
    pub count: u32,
    /// What the baseline should record: the first scan, or the results of a package upgrade.
    pub updates: Vec<Update>,
    /// Whether more updates follow.
    pub has_more: bool,
    /// How many keys of the access checks it has found. They are not part of a baseline.
    pub login_keys: u16,
}

impl IntegritySeen {
    #[must_use]
    pub fn grants_access(&self) -> bool {
        self.changes.iter().any(|change| change.grants_access)
    }
}

impl Baseline {
    /// Whether the server may record this without an operator.
    #[must_use]
    pub fn permits(&self, (name, item): &Update) -> bool {
        let (Some(item), true) = (item, self.is_complete) else { return true };
        if name.starts_with(PACKAGE) {
            return self.items.get(name).is_none_or(|known| known.version != item.version);
        }
        is_generated(name) || (is_profile(name) && !self.items.contains_key(name))
    }

    /// About its encoded size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.items.iter().map(|(name, item)| item.bytes(name)).sum()
    }

    /// Grows by at most `room_bytes`. Returns whether all updates were recorded.
    pub(crate) fn record(&mut self, updates: impl IntoIterator<Item = Update>, room_bytes: usize) -> bool {
        let (mut bytes, mut is_all) = (self.bytes(), true);
        let bytes_max = BASELINE_BYTES_MAX.min(bytes + room_bytes);
        for (name, item) in updates {
            let without = bytes - self.items.get(&name).map_or(0, |known| known.bytes(&name));
            match item {
                None => {
                    self.items.remove(&name);
                    bytes = without;
                }
                Some(item) if item.is_short(&name) && without + item.bytes(&name) <= bytes_max => {
                    bytes = without + item.bytes(&name);
                    self.items.insert(name, item);
                }
                Some(_) => is_all = false,
            }
        }
        is_all
    }
}

impl Item {
    const fn is_short(&self, name: &str) -> bool {
        name.len() <= ITEM_NAME_BYTES_MAX && self.version.len() <= ITEM_VERSION_BYTES_MAX
    }

    /// Each text has one byte for its length.
    const fn bytes(&self, name: &str) -> usize {
        name.len() + self.digest.len() + self.version.len() + 2
    }
}

pub(crate) fn is_generated(name: &str) -> bool {
    GENERATED.contains(&name)
}

pub(crate) fn is_profile(name: &str) -> bool {
    ["/.bashrc", "/.bash_logout", "/.bash_profile", "/.profile", "/.zshrc"]
        .iter()
        .any(|file| name.ends_with(file))
}

impl ChangeKind {
    /// These words are in the JSON output, so they never change.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Changed => "changed",
            Self::Removed => "removed",
            Self::DiffersFromPeer => "differs-from-peer",
        }
    }
}

/// What follows the item's name in a sentence.
impl fmt::Display for ChangeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Added | Self::Changed | Self::Removed => write!(f, "was {}", self.as_str()),
            Self::DiffersFromPeer => {
                f.write_str("has other checksums than the same version on another server")
            }
        }
    }
}
