//! Values that several sections of the site have, and their checks.

use crate::limits::{COMMAND_BYTES_MAX, TEXT_BYTES_MAX, UNIT_BYTES_MAX};
use alloc::format;
use alloc::string::String;
use serde::{Deserialize, Serialize};

pub(crate) fn is_word(text: &str) -> bool {
    (1..=UNIT_BYTES_MAX).contains(&text.len())
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":-_.\\@".contains(&byte))
}

pub(crate) fn is_command(words: &[String]) -> bool {
    words.first().is_some_and(|program| program.starts_with('/'))
        && words.iter().map(|word| word.len() + 1).sum::<usize>() <= COMMAND_BYTES_MAX
        && words.iter().all(|word| !word.contains('\0'))
}

/// Whether a path is absolute, and needs no quoting in PostgreSQL's settings.
#[must_use]
pub fn is_plain_path(path: &str) -> bool {
    let is_part = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '@' | '+'))
    };
    path.len() <= TEXT_BYTES_MAX && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_part))
}

/// Whether `path` is `directory`, or lies in it. Neither may end with a slash.
#[must_use]
pub fn is_within(path: impl AsRef<[u8]>, directory: impl AsRef<[u8]>) -> bool {
    path.as_ref()
        .strip_prefix(directory.as_ref())
        .is_some_and(|rest| matches!(rest.first(), None | Some(b'/')))
}

/// The directory that has `path` in it. Empty for what lies in `/`.
#[must_use]
pub fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').unwrap_or_default().0
}

pub(crate) fn check_texts(table: &str, texts: [&String; 2], report_error: &mut impl FnMut(&str, String)) {
    for (key, _) in ["title", "message"].iter().zip(texts).filter(|(_, text)| text.len() > TEXT_BYTES_MAX) {
        report_error(&format!("{table}.{key}"), format!("keep it below {TEXT_BYTES_MAX} bytes"));
    }
}

/// A password or a secret URL.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Secret {
    /// Stored in the site, where every operator can read it, including viewers.
    Here(String),
    /// In this file on each node.
    File(String),
}

impl Secret {
    /// The path, if it is in a file.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        match self {
            Self::File(path) => Some(path),
            Self::Here(_) => None,
        }
    }
}

impl core::fmt::Debug for Secret {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Here(_) => f.write_str("Here(…)"),
            Self::File(path) => write!(f, "File({path:?})"),
        }
    }
}
