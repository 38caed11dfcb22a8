//! Small files that are fetched with few questions, and written with one sync. Alone, each costs a question and two syncs.
//!
//! **Invariant.** A batch only saves time. It has no file with a wrong content, and what it lacks is fetched alone.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Instant;

use stead_proto::features::files::{Content, FilePath};

use super::messages::{Answer, CHUNK_BYTES, Question, in_one_answer};
use super::peer::{AHEAD_MAX, DRAIN_MAX, Peer};
use super::tree::{Staged, Tree};

/// A batch syncs the whole file system. A few uploads are not worth that.
pub(super) const FILES_MIN: usize = 8;
pub(super) const FILES_MAX: usize = 5_000;
pub(super) const FILE_BYTES_MAX: u64 = CHUNK_BYTES / 4;

type Wanted = [(FilePath, Content)];

/// Files that are on the disk, and still lack their names.
#[derive(Default)]
pub(super) struct Batch(BTreeMap<FilePath, (Content, Staged)>);

impl Batch {
    /// Asks for no more after `end`. Also returns how many of the first files have had their chance.
    pub(super) fn fetch(
        tree: &Tree,
        peer: &dyn Peer,
        wanted: &Wanted,
        end: Instant,
    ) -> io::Result<(Self, usize)> {
        let (mut batch, mut rest, mut asked) = (Self::default(), wanted, VecDeque::new());
        let mut tried = 0;
        while tried == 0 || Instant::now() < end + DRAIN_MAX {
            while asked.len() < AHEAD_MAX
                && !rest.is_empty()
                && (rest.len() == wanted.len() || Instant::now() < end)
            {
                let files;
                (files, rest) = rest.split_at(in_one_answer(rest.iter().map(|(_, content)| content.bytes)));
                let sizes = files.iter().map(|(path, content)| (path.clone(), content.bytes)).collect();
                asked.push_back((files, peer.ask_ahead(Question::ReadMany(sizes))));
            }
            let Some((files, pending)) = asked.pop_front() else { break };
            tried += files.len();
            let Some(Answer::Files(all)) = pending() else { break };
            tree.as_owner(|| {
                files.iter().zip(all).try_for_each(|(file, data)| batch.add(tree, file, data.into_vec()))
            })?;
        }
        if !batch.0.is_empty() {
            tree.sync()?;
        }
        Ok((batch, tried))
    }

    pub(super) fn has(&self, path: &FilePath) -> bool {
        self.0.contains_key(path)
    }

    pub(super) fn get(&self, path: &FilePath, content: &Content) -> Option<&Staged> {
        self.0.get(path).filter(|(has, _)| has == content).map(|(_, staged)| staged)
    }

    pub(super) fn take(&mut self, path: &FilePath, content: &Content) -> Option<Staged> {
        self.0.remove(path).filter(|(has, _)| has == content).map(|(_, staged)| staged)
    }

    fn add(
        &mut self,
        tree: &Tree,
        (path, content): &(FilePath, Content),
        mut data: Vec<u8>,
    ) -> io::Result<()> {
        let mut partial = tree.begin_in_batch()?;
        if partial.fill(content, |_| Ok(std::mem::take(&mut data)))? {
            self.0.insert(path.clone(), (*content, partial.staged));
        }
        Ok(())
    }
}
