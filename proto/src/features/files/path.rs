//! The name of a file within a directory that is copied.

use alloc::{format, string::String, vec::Vec};
use core::{borrow::Borrow, fmt};
use serde::{Deserialize, Serialize};

/// Names that begin so belong to stead, and are not copied.
pub const RESERVED: &str = ".stead-";
const CONFLICT: &str = ".stead-conflict-";
const PATH_BYTES_MAX: usize = 1_024;
/// Linux's `NAME_MAX`.
const PART_BYTES_MAX: usize = 255;
const EXTENSION_BYTES_MAX: usize = 16;

/// Relative, and never leading out of its directory. Bytes, because a file's name need not be UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>")]
pub struct FilePath(Vec<u8>);

impl TryFrom<Vec<u8>> for FilePath {
    type Error = &'static str;

    fn try_from(bytes: Vec<u8>) -> Result<Self, Self::Error> {
        let is_part = |part: &[u8]| {
            !matches!(part, b"" | b"." | b"..")
                && part.len() <= PART_BYTES_MAX
                && !part.contains(&0)
                && !part.starts_with(RESERVED.as_bytes())
        };
        let is_path = bytes.len() <= PATH_BYTES_MAX && bytes.split(|byte| *byte == b'/').all(is_part);
        is_path.then_some(Self(bytes)).ok_or("not a path within a directory")
    }
}

impl Borrow<[u8]> for FilePath {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl FilePath {
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The directories that lead to it, and its own name.
    pub fn parts(&self) -> (impl Iterator<Item = &[u8]>, &[u8]) {
        let mut parts = self.0.split(|byte| *byte == b'/');
        let name = parts.next_back().unwrap_or_default();
        (parts, name)
    }

    /// The top directory, whose path is empty, and then the [others above it](directories_above).
    pub fn directories(&self) -> impl Iterator<Item = &[u8]> {
        [b"".as_slice()].into_iter().chain(directories_above(&self.0))
    }

    /// Where the content with this hash goes if it loses a conflict. The extension stays last, because a web server
    /// goes by it. `None` if the path would be too long.
    #[must_use]
    pub fn for_conflict(&self, [a, b, c, d, ..]: [u8; 32]) -> Option<Self> {
        let (_, name) = self.parts();
        let dot = name
            .iter()
            .rposition(|byte| *byte == b'.')
            .filter(|at| *at > 0 && name.len() - at <= EXTENSION_BYTES_MAX);
        let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
        let mark = format!("{CONFLICT}{:08x}", u32::from_be_bytes([a, b, c, d]));
        let stem = stem.get(..PART_BYTES_MAX - mark.len() - extension.len()).unwrap_or(stem);
        [self.0.strip_suffix(name)?, stem, mark.as_bytes(), extension].concat().try_into().ok()
    }

    #[must_use]
    pub fn is_conflict(&self) -> bool {
        self.0.windows(CONFLICT.len()).any(|part| part == CONFLICT.as_bytes())
    }
}

/// Visitors choose the names of uploads, so it is quoted and escaped.
impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(&self.0))
    }
}

/// The outermost first, without the top one.
pub fn directories_above(path: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    let ends = path.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    ends.filter_map(|(end, _)| path.get(..end))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_peer_cannot_name_a_file_outside_the_directory() {
        let long = "a/".repeat(600) + "a";
        for bad in
            ["", "/etc/passwd", "../a", "a/../../b", "a//b", "a/", ".", "a\0b", "a/.stead-files", &long]
        {
            let frame = codec::encode(&bad.as_bytes(), 2_000).unwrap();
            assert!(codec::decode::<FilePath>(&frame, 2_000).is_err(), "{bad}");
        }
        let good = FilePath::try_from(b"2027/..a/\xe4 b.jpg".to_vec()).unwrap();
        assert_eq!(codec::decode(&codec::encode(&good, 99).unwrap(), 99), Ok(good));
    }

    #[test]
    fn a_conflict_keeps_the_directory_and_the_extension() {
        let conflict =
            |path: &str| FilePath::try_from(Vec::from(path)).unwrap().for_conflict([1; 32]).unwrap();
        assert_eq!(conflict("a.b/c.jpg").as_bytes(), b"a.b/c.stead-conflict-01010101.jpg");
        assert_eq!(conflict(".htaccess").as_bytes(), b".htaccess.stead-conflict-01010101");
        let long = conflict(&("x".repeat(251) + ".jpg"));
        assert!(long.is_conflict() && long.as_bytes().ends_with(b"01.jpg"));
    }
}
