//! What servers ask each other about a directory or a SQLite database. A frame is its name and a [`Question`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_proto::features::files::brake::FilesAnswer;
use stead_proto::features::files::sqlite::Version;
use stead_proto::features::files::{Entry, FilePath};

use super::layout::{Item, PAGE_BYTES};

pub(super) const CHUNK_BYTES: u64 = 512 * 1024;
const _: () = assert!(PAGE_BYTES <= CHUNK_BYTES, "a page of the layout must fit into a frame");
/// So many of the longest paths fit into a frame.
pub(super) const FILES_PER_READ_MAX: usize = 250;

/// How far a server has read a peer's changes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) run: u64,
    pub(super) sequence: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Question {
    Changes(Cursor),
    Read {
        path: FilePath,
        offset: u64,
    },
    /// This and the following are for SQLite.
    Version,
    Snapshot,
    /// Of the last snapshot that the peer has asked for.
    Blocks {
        first: u64,
        count: u8,
    },
    /// Like `Version`, and the asker waits until the peer has fetched its snapshot. From mesh version 11 on.
    /// Outside a handover: the asker has new changes.
    Hurry,
    /// So many bytes from the start of each file of a directory; one chunk in all. An older release does not answer.
    ReadMany(Vec<(FilePath, u64)>),
    /// The pages of a SQLite database that have changed since the snapshot with this digest, from a number on. With the number 0 it
    /// is about the latest snapshot, and then about the same. From mesh version 15 on.
    Pages {
        since: [u8; 32],
        first: u32,
    },
    /// Whether the peer has the asker's changes of a directory up to there. From mesh version 17 on.
    HasTaken(Cursor),
    /// This and the following are from mesh version 18 on. It begins a listing of a mirror.
    Listing(Wanted),
    /// The last listing, from this byte on.
    ListingFrom(u64),
    /// One chunk in all.
    BlocksAt(Vec<BlockAt>),
    /// Like `Read`, for an asker who has a chunk with this BLAKE3 hash there.
    ReadUnless {
        path: FilePath,
        offset: u64,
        hash: [u8; 32],
    },
    /// For an asker who may have an edition of the list.
    EmptyDirectories {
        unless: Option<u64>,
    },
    /// This and the following are from mesh version 22 on. Like `Changes`, for the subdirectories and links.
    Layout(Cursor),
    /// The pieces of the last snapshot that the peer has asked for, from this number on.
    Pieces {
        first: u32,
    },
    /// Parts of that snapshot, by their offsets and lengths. One chunk in all.
    Ranges(Vec<(u64, u32)>),
}

/// A state of a mirror.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Wanted {
    /// As the difference to the listing with that id, if the peer still has it.
    Latest {
        since: Option<u64>,
    },
    Earlier {
        unix_ms: u64,
    },
}

/// A block of a mirror, and where it should be.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct BlockAt {
    pub(super) path: FilePath,
    pub(super) number: u32,
    pub(super) bytes: u64,
    #[serde(with = "serde_bytes")]
    pub(super) hash: [u8; 20],
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MirrorState {
    pub(super) version: Option<Version>,
    /// Since the directory last equalled that snapshot. `None` if it does not.
    pub(super) age_ms: Option<u32>,
    /// Whether the holder's snapshot looks like a mistake to it.
    pub(super) refuses: bool,
    /// Whether it is a holder that waits for its successor.
    pub(super) is_leaving: bool,
    /// To the last request. `RestoredDatabase` means that it prepares a state for the others to take.
    pub(super) answer: Option<(u64, FilesAnswer)>,
    /// The times of its earlier states.
    pub(super) history: Vec<u64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct EmptyDirectories {
    /// The id of the server's index.
    pub(super) index: u64,
    /// Random, and new with each change.
    pub(super) edition: u64,
    pub(super) paths: BTreeSet<FilePath>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Taken {
    All,
    NotYet,
    /// It cannot store one of the files.
    Fails,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Changes {
        entries: Vec<(FilePath, Entry)>,
        next: Cursor,
        /// If there are no more: the age of the scan that has found them.
        complete_ms_ago: Option<u32>,
    },
    /// Empty at the end, and if the file is gone.
    Data(#[serde(with = "serde_bytes")] Vec<u8>),
    /// It has not scanned the directory, or does not share it with this peer.
    Unready,
    Version {
        version: Option<Version>,
        /// Since the last look at the database.
        age_ms: u32,
    },
    Snapshot {
        version: Version,
        bytes: u64,
        hashes: Vec<[u8; 32]>,
    },
    /// In the order of the question. One that is gone is empty.
    Files(Vec<serde_bytes::ByteBuf>),
    Pages {
        version: Version,
        bytes: u64,
        digest: [u8; 32],
        /// With their numbers, from 0. One chunk in all.
        pages: Vec<(u32, serde_bytes::ByteBuf)>,
        has_more: bool,
    },
    Taken(Taken),
    Mirror(MirrorState),
    Listing {
        id: u64,
        /// Of all parts.
        bytes: u64,
        #[serde(with = "serde_bytes")]
        part: Vec<u8>,
    },
    /// The asker has it already.
    Same,
    EmptyDirectories(EmptyDirectories),
    Layout {
        items: Vec<(FilePath, Item)>,
        next: Cursor,
    },
    /// Empty at the end.
    Pieces(Vec<Piece>),
}

/// A part of a snapshot, whose ends its content has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) bytes: u16,
    pub(super) hash: [u8; 8],
}

/// How many of the first files or blocks, of these sizes, fit into one chunk.
pub(super) fn in_one_answer(sizes: impl Iterator<Item = u64>) -> usize {
    let sums = sizes.take(FILES_PER_READ_MAX).scan(0, |sum, bytes| {
        *sum += bytes;
        Some(*sum)
    });
    sums.take_while(|bytes| *bytes <= CHUNK_BYTES).count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::codec::encode;

    /// Nodes of two releases exchange them.
    #[test]
    fn the_frames_stay_what_they_are() {
        let (next, path) = (Cursor { run: 7, sequence: 8 }, FilePath::try_from(vec![b'f']).unwrap());
        let entries = vec![(path.clone(), Entry { version: Vec::new(), content: None })];
        let questions = [Question::Changes(next), Question::Read { path, offset: 9 }];
        let answers = [
            Answer::Changes { entries, next, complete_ms_ago: Some(5) },
            Answer::Data(vec![6]),
            Answer::Unready,
        ];
        assert_eq!(
            questions.map(|question| encode(&question, 99).unwrap()),
            [&[1, 0, 7, 8][..], &[1, 1, 1, b'f', 9]]
        );
        assert_eq!(
            answers.map(|answer| encode(&answer, 99).unwrap()),
            [&[1, 0, 1, 1, b'f', 0, 0, 7, 8, 1, 5][..], &[1, 1, 1, 6], &[1, 2]]
        );
        let questions = [Question::Version, Question::Snapshot, Question::Blocks { first: 3, count: 4 }];
        let answers = [
            Answer::Version { version: None, age_ms: 5 },
            Answer::Snapshot { version: Version::default(), bytes: 6, hashes: Vec::new() },
        ];
        assert_eq!(
            questions.map(|question| encode(&question, 99).unwrap()),
            [&[1, 2][..], &[1, 3], &[1, 4, 3, 4]]
        );
        assert_eq!(
            answers.map(|answer| encode(&answer, 99).unwrap()),
            [&[1, 3, 0, 5][..], &[1, 4, 0, 0, 0, 0, 6, 0]]
        );
        let path = FilePath::try_from(vec![b'f']).unwrap();
        assert_eq!(encode(&Question::ReadMany(vec![(path, 9)]), 99).unwrap(), [1, 6, 1, 1, b'f', 9]);
        assert_eq!(encode(&Answer::Files(vec![vec![6].into()]), 99).unwrap(), [1, 5, 1, 1, 6]);
        let (version, pages) = (Version::default(), vec![(4, vec![6].into())]);
        let answer = Answer::Pages { version, bytes: 3, digest: [9; 32], pages, has_more: true };
        assert_eq!(
            encode(&answer, 99).unwrap(),
            [&[1, 6, 0, 0, 0, 0, 3][..], &[9; 32], &[1, 4, 1, 6, 1]].concat()
        );
        let question = Question::Pages { since: [9; 32], first: 4 };
        assert_eq!(encode(&question, 99).unwrap(), [&[1, 7][..], &[9; 32], &[4]].concat());
        assert_eq!(encode(&Question::HasTaken(next), 99).unwrap(), [1, 8, 7, 8]);
        assert_eq!(encode(&Answer::Taken(Taken::Fails), 99).unwrap(), [1, 7, 2]);
    }
}
