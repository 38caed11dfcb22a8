//! What a section does not copy. Each such entry is a finding until the operator has acknowledged it.

use stead_proto::features::files::spec::is_acknowledged;
use stead_proto::features::files::{FilesSeen, OMITTED_LISTED_MAX, Omitted};

const PATH_BYTES_MAX: usize = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Omission {
    Link,
    Device,
    Database,
    LongPath,
    MountPoint,
    Privileges,
    Account,
    ExecuteBit,
    Owner,
    EmptyDirectory,
    HardLinks,
    Attributes,
    LinkTarget,
}

impl Omission {
    const fn text(self) -> &'static str {
        match self {
            Self::Link => "a link",
            Self::Device => "a special file",
            Self::Database => "a SQLite database",
            Self::LongPath => "a path that is too long",
            Self::MountPoint => "a mount point",
            Self::Privileges => "its setuid, setgid or capabilities",
            Self::ExecuteBit => "its execute bit",
            Self::Owner => "its owner",
            Self::EmptyDirectory => "one of too many empty directories",
            Self::HardLinks => "its hard links",
            Self::Attributes => "its ACL or attributes",
            Self::LinkTarget => "the directory to which this link leads",
            Self::Account => "its user or group, which has no account there",
        }
    }
}

/// A report with nothing but these.
pub(super) fn seen<'a>(
    acknowledged: &[String],
    all: impl Iterator<Item = (&'a [u8], Omission)>,
) -> FilesSeen {
    let mut seen = FilesSeen::default();
    for (path, omission) in all {
        seen.skipped = seen.skipped.saturating_add(1);
        if seen.omitted.len() < OMITTED_LISTED_MAX && !is_acknowledged(acknowledged, path) {
            let mut path = String::from_utf8_lossy(path).into_owned();
            path.truncate(path.floor_char_boundary(PATH_BYTES_MAX));
            seen.omitted.push(Omitted { path, what: omission.text().into() });
        }
    }
    seen
}
