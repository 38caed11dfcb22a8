//! The subdirectories without files, which git or a Maildir needs all the same. They have no versions, so they follow only the holder.
//!
//! **Invariant.** A directory is removed only if it is empty, and the same holder has listed it before.

use std::io;
use std::path::{Path, PathBuf};

use stead_proto::codec;

use super::messages::{Answer, CHUNK_BYTES, EmptyDirectories, Question};
use super::peer::Peer;
use super::tree::{Tree, length};
use super::watcher::Paths;
use crate::base::replace;
use crate::transport::bulk::FRAME_BYTES_MAX;

const LISTED_MAX: usize = 10_000;

/// The last list that this server has followed.
pub(super) struct Followed {
    list: EmptyDirectories,
    /// The run of this server's index in which all of them were made.
    made_in: Option<u64>,
    path: PathBuf,
}

/// Splits off those that do not fit into one answer.
pub(super) fn take_surplus(paths: &mut Paths) -> Paths {
    let mut bytes = 0;
    let first = paths.iter().enumerate().find(|(number, path)| {
        bytes += length(path.as_bytes());
        *number >= LISTED_MAX || bytes > CHUNK_BYTES
    });
    first.map(|(_, path)| path.clone()).map(|first| paths.split_off(&first)).unwrap_or_default()
}

impl Followed {
    pub(super) fn load(home: &Path) -> Self {
        let path = home.join("empty-directories");
        let stored = std::fs::read(&path).ok().and_then(|bytes| codec::decode(&bytes, FRAME_BYTES_MAX).ok());
        Self { list: stored.unwrap_or_default(), made_in: None, path }
    }

    /// Comes after the peer's files are here. Only the holder answers.
    pub(super) fn follow(&mut self, tree: &Tree, run: u64, peer: &dyn Peer) -> io::Result<()> {
        let known = (self.made_in == Some(run)).then_some(self.list.edition);
        let Some(Answer::EmptyDirectories(mut list)) = peer.ask(Question::EmptyDirectories { unless: known })
        else {
            return Ok(());
        };
        take_surplus(&mut list.paths);
        for path in self
            .list
            .paths
            .iter()
            .rev()
            .filter(|path| list.index == self.list.index && !list.paths.contains(*path))
        {
            tree.remove_if_empty(path);
        }
        let mut has_all = true;
        for path in &list.paths {
            has_all &= tree.make_directory(path)?;
        }
        if (list.index, &list.paths) != (self.list.index, &self.list.paths) {
            let encoded = codec::encode(&list, FRAME_BYTES_MAX).map_err(io::Error::other)?;
            replace::private_file(&self.path, encoded.as_slice())?;
        }
        (self.list, self.made_in) = (list, has_all.then_some(run));
        Ok(())
    }
}
