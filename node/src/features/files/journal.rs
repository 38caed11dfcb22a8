//! The record of each change that this server has taken from a peer, and the quota that those count against.
//!
//! Each day's directory in the trash has one file with a line of JSON for each change. So a record lasts as long as the content that it
//! has replaced. It is not synced: a power loss can take the last lines.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use base64ct::{Base64UrlUnpadded, Encoding as _};
use serde::{Deserialize, Serialize};
use stead_proto::features::files::FilePath;
use stead_proto::features::files::history::KEEP_EVERY_MS;
use stead_proto::features::files::undo::{Receipt, Runs, Undo};
use stead_proto::id::NodeId;

use super::trash::{JOURNAL, Trash, day, name_of};
use crate::base::replace;

/// A change, and what it has taken of its sender's quota.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Line {
    pub(super) unix_ms: u64,
    pub(super) from: NodeId,
    /// One character for each byte.
    path: String,
    /// The names of the contents. `None` is no file.
    before: Option<String>,
    after: Option<String>,
    /// Whether `before` is the day's first version of that path in the trash.
    pub(super) is_first: bool,
    pub(super) cost_bytes: u64,
}

/// What is known of today's lines.
#[derive(Debug, Default)]
pub(super) struct Journal {
    day: String,
    used_bytes: BTreeMap<NodeId, u64>,
    /// The last change of each file in the last minutes.
    recent: BTreeMap<String, Line>,
    /// How many of those remained when the older ones were last dropped.
    recent_before: usize,
}

impl Line {
    pub(super) fn new(unix_ms: u64, from: NodeId, path: &FilePath, hashes: [Option<[u8; 32]>; 2]) -> Self {
        let [before, after] = hashes.map(|hash| hash.map(name_of));
        let path = path.as_bytes().iter().copied().map(char::from).collect();
        Self { unix_ms, from, path, before, after, is_first: false, cost_bytes: 0 }
    }
}

impl Journal {
    /// How much of its quota a peer has used on the day of `unix_ms`.
    pub(super) fn used_bytes(&mut self, trash: &Trash, from: NodeId, unix_ms: u64) -> u64 {
        if self.day != day(unix_ms) {
            *self = Self { day: day(unix_ms), ..Self::default() };
            lines(&trash.0.join(&self.day)).for_each(|line| self.count(&line));
        }
        self.used_bytes.get(&from).copied().unwrap_or_default()
    }

    /// Whether the line replaces what the same peer has sent only minutes ago. Such a content is not worth keeping.
    pub(super) fn is_repeat(&self, line: &Line) -> bool {
        self.recent.get(&line.path).is_some_and(|last| {
            last.from == line.from && last.after == line.before && is_recent(last, line.unix_ms)
        })
    }

    pub(super) fn append(&mut self, trash: &Trash, line: Line) -> io::Result<()> {
        self.count(&line);
        let path = trash.make_day(line.unix_ms)?.join(JOURNAL);
        // The line end comes first, because the last write may have been torn.
        let text = format!("\n{}", serde_json::to_string(&line)?);
        File::options()
            .append(true)
            .create(true)
            .mode(replace::PRIVATE)
            .open(path)?
            .write_all(text.as_bytes())?;
        if self.recent.len() > 2 * self.recent_before {
            self.recent.retain(|_, last| is_recent(last, line.unix_ms));
            self.recent_before = self.recent.len();
        }
        self.recent.insert(line.path.clone(), line);
        Ok(())
    }

    fn count(&mut self, line: &Line) {
        let used = self.used_bytes.entry(line.from).or_default();
        *used = used.saturating_add(line.cost_bytes);
    }
}

/// What an undo would take back, with the places of the earlier contents.
pub(super) fn runs(trash: &Trash, undo: Undo) -> Runs<std::path::PathBuf> {
    let mut days =
        Vec::from_iter(fs::read_dir(&trash.0).into_iter().flatten().flatten().map(|entry| entry.file_name()));
    days.retain(|name| **name >= *day(undo.since_unix_ms));
    days.sort();
    let mut runs = Runs::new(undo);
    for line in days.into_iter().flat_map(|name| lines(&trash.0.join(name))) {
        let bytes = Vec::from_iter(line.path.chars().filter_map(|character| u8::try_from(character).ok()));
        let Ok(path) = FilePath::try_from(bytes) else { continue };
        let [before, after] =
            [line.before, line.after].map(|name| Base64UrlUnpadded::decode_vec(&name?).ok()?.try_into().ok());
        let place = |hash| {
            if line.is_first {
                trash.first_place(line.unix_ms, &path)
            } else {
                trash.later_place(line.unix_ms, hash)
            }
        };
        let kept = before.map(place).filter(|place| place.is_file());
        runs.add(path, Receipt { from: line.from, unix_ms: line.unix_ms, before, after, kept });
    }
    runs
}

fn is_recent(line: &Line, now_unix_ms: u64) -> bool {
    now_unix_ms.saturating_sub(line.unix_ms) < KEEP_EVERY_MS
}

fn lines(directory: &Path) -> impl Iterator<Item = Line> + use<> {
    let texts = File::open(directory.join(JOURNAL))
        .into_iter()
        .flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    texts.filter_map(|text| serde_json::from_slice(&text).ok())
}
