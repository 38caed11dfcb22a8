//! Small files that are fetched with one question, and written with one sync. Alone, each costs a round trip and two syncs.
//!
//! **Invariant.** A batch only saves time. It has no file with a wrong content, and what it lacks is fetched alone.

use std::collections::BTreeMap;
use std::io;

use stead_proto::features::files::{Content, FilePath};

use super::messages::{Answer, CHUNK_BYTES, Question};
use super::tree::{Staged, Tree};

/// A batch syncs the whole file system. A few uploads are not worth that.
const FILES_MIN: usize = 8;
const FILE_BYTES_MAX: u64 = CHUNK_BYTES / 4;

/// The files that a batch should have.
#[derive(Default)]
pub(super) struct Wanted {
    files: Vec<(FilePath, Content)>,
    bytes: u64,
}

/// Files that are on the disk, and still lack their names.
#[derive(Default)]
pub(super) struct Batch(BTreeMap<FilePath, (Content, Staged)>);

impl Wanted {
    /// Returns `false` if the file is large, or the batch is full. A full one takes no smaller file either, so batches do not overlap.
    pub(super) fn add(&mut self, path: &FilePath, content: Content) -> bool {
        let fits = content.bytes <= FILE_BYTES_MAX && self.bytes <= CHUNK_BYTES - FILE_BYTES_MAX;
        if fits {
            self.bytes += content.bytes;
            self.files.push((path.clone(), content));
        }
        fits
    }

    pub(super) fn fetch(self, tree: &Tree, ask: impl Fn(Question) -> Option<Answer>) -> io::Result<Batch> {
        let mut batch = Batch::default();
        if self.files.len() < FILES_MIN {
            return Ok(batch);
        }
        let sizes = self.files.iter().map(|(path, content)| (path.clone(), content.bytes)).collect();
        let Some(Answer::Files(all)) = ask(Question::ReadMany(sizes)) else { return Ok(batch) };
        for ((path, content), mut data) in self.files.into_iter().zip(all) {
            let mut partial = tree.begin_in_batch()?;
            if partial.fill(&content, |_| Ok(std::mem::take(&mut data).into_vec()))? {
                batch.0.insert(path, (content, partial.staged));
            }
        }
        tree.sync().map(|()| batch)
    }
}

impl Batch {
    pub(super) fn has(&self, path: &FilePath) -> bool {
        self.0.contains_key(path)
    }

    pub(super) fn take(&mut self, path: &FilePath, content: &Content) -> Option<Staged> {
        self.0.remove(path).filter(|(has, _)| has == content).map(|(_, staged)| staged)
    }
}
