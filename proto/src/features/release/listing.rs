//! What one server has of the release, and how that differs from what another has.

use super::scope::{Scope, ancestors, parent, target_of};
use crate::codec::versions::is_default;
use crate::id::Digest;
use crate::limits::{RELEASE_BYTES_MAX, RELEASE_FILES_MAX, RELEASE_PATH_BYTES_MAX};
use crate::text::bounded_text;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{boxed::Box, format, string::String, vec::Vec};
use core::fmt;
use core::marker::PhantomData;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest as _, Sha256};

const ACCOUNT_BYTES_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Known only to the servers, so that nobody else can try passwords against a fingerprint.
    pub salt: Digest,
    /// By absolute path, which need not be UTF-8. A directory comes before its content.
    #[serde(deserialize_with = "bounded")]
    pub files: BTreeMap<Vec<u8>, Entry>,
    /// Those that are installed, each with its [`series`].
    #[serde(deserialize_with = "bounded")]
    pub packages: BTreeMap<String, String>,
    #[serde(deserialize_with = "bounded")]
    pub units: BTreeMap<String, Unit>,
    #[serde(deserialize_with = "bounded")]
    pub images: BTreeMap<String, Image>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub fidelity: Fidelity,
}

/// What a scan looks at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fidelity {
    /// Contents, owners and modes. No file runs with its owner's rights.
    #[default]
    Basic,
    /// Also setuid, setgid and [`Details`].
    Full,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub content: Content,
    pub mode: u32,
    /// A name, since servers give their accounts different numbers. A number only if it has no name.
    pub user: String,
    pub group: String,
    /// Copied, but not compared.
    pub modified_unix_s: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub details: Option<Box<Details>>,
}

/// What few entries have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// Its ACLs, capabilities and `user.` attributes. They stay encoded, because a hostile listing of tiny ones would fill the memory.
    pub attributes: Vec<u8>,
    /// For a hard link: the first path of that file in the listing.
    pub first_name: Option<Vec<u8>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    Directory,
    File(Blob),
    Link(Vec<u8>),
}

/// Names some bytes by their SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blob {
    pub digest: Digest,
    pub bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unit {
    pub is_enabled: bool,
    /// The account that it needs. Not compared, because its file names it.
    pub user: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// Of its layers and its command. Its ID would differ between Docker's two stores.
    pub digest: Digest,
    /// What `docker save` has made of it, in a stored release.
    pub archive: Option<Blob>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// A path, `package NAME`, `unit NAME` or `image NAME`. A directory ends with `/`, and stands for its content.
    pub name: String,
    pub kind: DifferenceKind,
}

/// As seen from the server that would change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DifferenceKind {
    Missing,
    Extra,
    Changed,
    /// Changed, and later than on the other server.
    Newer,
    /// Only its owner, its mode or its details are others.
    Rights,
}

impl Listing {
    /// Equal for two listings with the same salt and no difference.
    #[must_use]
    pub fn fingerprint(&self) -> Digest {
        let mut hash = Sha256::new_with_prefix(self.salt);
        let mut add = |fields: &[&[u8]]| {
            for field in fields {
                hash.update(u32::try_from(field.len()).unwrap_or(u32::MAX).to_le_bytes());
                hash.update(field);
            }
        };
        for (path, Entry { content, mode, user, group, details, .. }) in &self.files {
            let (kind, content): (&str, &[u8]) = match content {
                Content::Directory => ("directory", &[]),
                Content::File(blob) => ("file", &blob.digest),
                Content::Link(target) => ("link", target),
            };
            add(&[kind.as_bytes(), path, content, &mode.to_le_bytes(), user.as_bytes(), group.as_bytes()]);
            if let Some(Details { attributes, first_name }) = details.as_deref() {
                add(&[b"details", attributes, first_name.as_deref().unwrap_or_default()]);
            }
        }
        for (name, value) in self.others() {
            add(&[name.as_bytes(), &value]);
        }
        hash.finalize().into()
    }

    /// What would change if this became `wanted`. Packages, units and images come first.
    #[must_use]
    pub fn differences(&self, wanted: &Self) -> Vec<Difference> {
        let mut all = Vec::new();
        for (name, own, wanted) in
            pairs(&self.others(), &wanted.others()).filter(|(_, own, wanted)| own != wanted)
        {
            let kind = absence(own, wanted).unwrap_or(DifferenceKind::Changed);
            all.push(Difference { name: bounded_text(name), kind });
        }
        let mut whole = BTreeSet::new();
        for (path, own, wanted) in pairs(&self.files, &wanted.files) {
            let Some(kind) = absence(own, wanted).or_else(|| own?.difference(wanted?)) else { continue };
            if ancestors(path).any(|above| whole.contains(above)) {
                continue;
            }
            if kind != DifferenceKind::Rights {
                whole.insert(path.as_slice());
            }
            let is_directory = wanted.or(own).is_some_and(|entry| entry.content == Content::Directory);
            let name = format!("{}{}", String::from_utf8_lossy(path), if is_directory { "/" } else { "" });
            all.push(Difference { name: bounded_text(&name.replace(char::is_control, "?")), kind });
        }
        all
    }

    /// What the spec names and this lacks, in words that follow the server's name. A mistyped path is the same on all servers.
    #[must_use]
    pub fn lack(&self, scope: &Scope) -> Option<String> {
        let (spec, others) = (&scope.spec, self.others());
        let named = [("package", &spec.packages), ("unit", &spec.units), ("image", &spec.images)];
        let mut named =
            named.iter().flat_map(|(kind, names)| names.iter().map(move |name| format!("{kind} {name}")));
        let path = spec.paths.iter().find(|path| !self.files.contains_key(path.as_bytes())).cloned();
        if let Some(name) = path.or_else(|| named.find(|name| !others.contains_key(name))) {
            return Some(format!("has no {name}. Install it, or correct [release]"));
        }
        spec.paths.iter().find_map(|path| {
            let Content::Link(target) = &self.files.get(path.as_bytes())?.content else { return None };
            let text = || format!("has only a link at {path}. Add its target to `paths` in [release]");
            (!scope.has(&target_of(path.as_bytes(), target))).then(text)
        })
    }

    /// Whether a scan of this scope could have made it. Installing any other listing could write elsewhere.
    pub(super) fn fits(&self, scope: &Scope) -> bool {
        let tops = BTreeSet::from_iter(scope.tops().map(str::as_bytes));
        let is_directory =
            |path| self.files.get(path).is_some_and(|entry| entry.content == Content::Directory);
        let is_file = |(path, entry): (&Vec<u8>, &Entry)| {
            is_path(path)
                && scope.has(path)
                && entry.mode & !self.fidelity.mode_bits(&entry.content) == 0
                && (entry.details.is_none()
                    || (self.fidelity == Fidelity::Full && scope.has_content_of(path)))
                && entry
                    .first_name()
                    .is_none_or(|first| first < path.as_slice() && self.is_first_name(first, entry))
                && is_account(&entry.user)
                && is_account(&entry.group)
        };
        let bytes = self.blobs().iter().try_fold(0_u64, |sum, blob| sum.checked_add(blob.bytes));
        self.files.len() <= RELEASE_FILES_MAX
            && bytes.is_some_and(|bytes| bytes <= RELEASE_BYTES_MAX)
            && self.files.iter().all(is_file)
            && self.files.keys().all(|path| tops.contains(path.as_slice()) || is_directory(parent(path)))
            && self.packages.keys().eq(&scope.spec.packages)
            && self.units.keys().eq(&scope.spec.units)
            && self.images.keys().eq(&scope.spec.images)
            && self.units.values().filter_map(|unit| unit.user.as_deref()).all(is_account)
    }

    /// The contents of its files and images.
    #[must_use]
    pub fn blobs(&self) -> BTreeSet<Blob> {
        let archives = self.images.values().filter_map(|image| image.archive);
        self.files.values().filter_map(Entry::blob).chain(archives).collect()
    }

    /// Whether a hard link to this path would give what `entry` says.
    fn is_first_name(&self, path: &[u8], entry: &Entry) -> bool {
        self.files
            .get(path)
            .is_some_and(|first| first.first_name().is_none() && first.could_be_linked_to(entry))
    }

    /// All but the files, each with what is compared.
    fn others(&self) -> BTreeMap<String, Vec<u8>> {
        let packages =
            self.packages.iter().map(|(name, series)| (format!("package {name}"), series.clone().into()));
        let units =
            self.units.iter().map(|(name, unit)| (format!("unit {name}"), [unit.is_enabled.into()].into()));
        let images = self.images.iter().map(|(name, image)| (format!("image {name}"), image.digest.into()));
        packages.chain(units).chain(images).collect()
    }
}

impl Fidelity {
    /// The bits of a mode that are listed.
    #[must_use]
    pub const fn mode_bits(self, content: &Content) -> u32 {
        match (self, content) {
            (_, Content::Directory) => 0o3777,
            (Self::Basic, _) => 0o777,
            (Self::Full, _) => 0o6777,
        }
    }
}

impl Entry {
    #[must_use]
    pub fn attributes(&self) -> &[u8] {
        self.details.as_ref().map_or(&[], |details| &details.attributes)
    }

    #[must_use]
    pub fn first_name(&self) -> Option<&[u8]> {
        self.details.as_ref()?.first_name.as_deref()
    }

    /// Whether both are files that differ only in their names.
    #[must_use]
    pub fn could_be_linked_to(&self, other: &Self) -> bool {
        self.blob().is_some() && self.content == other.content && self.has_rights_of(other)
    }

    #[must_use]
    pub const fn blob(&self) -> Option<Blob> {
        if let Content::File(blob) = self.content { Some(blob) } else { None }
    }

    pub(super) const fn is_link(&self) -> bool {
        matches!(self.content, Content::Link(_))
    }

    pub(super) fn difference(&self, wanted: &Self) -> Option<DifferenceKind> {
        if self.content != wanted.content {
            let is_newer = self.modified_unix_s > wanted.modified_unix_s;
            return Some(if is_newer { DifferenceKind::Newer } else { DifferenceKind::Changed });
        }
        let is_same = self.has_rights_of(wanted) && self.first_name() == wanted.first_name();
        (!is_same).then_some(DifferenceKind::Rights)
    }

    fn has_rights_of(&self, other: &Self) -> bool {
        self.mode == other.mode
            && self.user == other.user
            && self.group == other.group
            && self.attributes() == other.attributes()
    }
}

impl DifferenceKind {
    /// These words are in the JSON output, so they never change.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Extra => "extra",
            Self::Changed => "changed",
            Self::Newer => "newer",
            Self::Rights => "rights",
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = match self.kind {
            DifferenceKind::Missing => "is missing",
            DifferenceKind::Extra => "is extra",
            DifferenceKind::Changed => "differs",
            DifferenceKind::Newer => "is newer",
            DifferenceKind::Rights => "has other rights, attributes or hard links",
        };
        write!(f, "{} {words}", self.name)
    }
}

/// The part of a Debian version that security updates leave alone: `8.2` of PHP's `2:8.2.7-1`, and `15` of PostgreSQL's `15.8-0`.
#[must_use]
pub fn series(version: &str) -> String {
    let upstream = version.split_once(':').map_or(version, |(_, upstream)| upstream);
    let numbers =
        upstream.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next().unwrap_or_default();
    let count = if numbers.find('.') == Some(1) { 2 } else { 1 };
    Vec::from_iter(numbers.split('.').take(count)).join(".")
}

/// Whether this is a number, or a name that `useradd` cannot take for an option.
#[must_use]
pub fn is_account(name: &str) -> bool {
    (1..=ACCOUNT_BYTES_MAX).contains(&name.len())
        && !name.starts_with(['-', '.'])
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

/// Each key of either map, in order, with its two values.
pub(super) fn pairs<'a, K: Ord, V>(
    own: &'a BTreeMap<K, V>,
    wanted: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    BTreeSet::from_iter(own.keys().chain(wanted.keys()))
        .into_iter()
        .map(|key| (key, own.get(key), wanted.get(key)))
}

const fn absence<T>(own: Option<&T>, wanted: Option<&T>) -> Option<DifferenceKind> {
    match (own, wanted) {
        (None, _) => Some(DifferenceKind::Missing),
        (_, None) => Some(DifferenceKind::Extra),
        (Some(_), Some(_)) => None,
    }
}

fn is_path(path: &[u8]) -> bool {
    let is_part = |part: &[u8]| !matches!(part, b"" | b"." | b"..") && !part.contains(&0);
    path.len() <= RELEASE_PATH_BYTES_MAX
        && path.strip_prefix(b"/").is_some_and(|rest| rest.split(|byte| *byte == b'/').all(is_part))
}

/// A hostile listing of tiny entries would take twenty times its length in memory.
fn bounded<'de, D: Deserializer<'de>, K: Deserialize<'de> + Ord, V: Deserialize<'de>>(
    deserializer: D,
) -> Result<BTreeMap<K, V>, D::Error> {
    struct Bounded<K, V>(PhantomData<(K, V)>);

    impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Visitor<'de> for Bounded<K, V> {
        type Value = BTreeMap<K, V>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "at most {RELEASE_FILES_MAX} entries, in order")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
            let mut map = BTreeMap::new();
            while let Some((key, value)) = entries.next_entry()? {
                if map.len() == RELEASE_FILES_MAX
                    || map.last_key_value().is_some_and(|(last, _)| *last >= key)
                {
                    return Err(A::Error::invalid_length(map.len(), &self));
                }
                map.insert(key, value);
            }
            Ok(map)
        }
    }

    deserializer.deserialize_map(Bounded(PhantomData))
}
