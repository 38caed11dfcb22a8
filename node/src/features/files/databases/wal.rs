//! The format of SQLite's write-ahead log and of its index: the files `-wal` and `-shm`.
//!
//! The sources are SQLite's "Database File Format", part 4, and "WAL-mode File Format". Both have been stable since 2010.

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;

use super::patch::{Patch, field, page_size};
use super::snapshot::checked;
use crate::base::random;
use crate::features::files::tree::length;

const FORMAT: u32 = 3_007_000;
/// That of a log whose checksums read its words as little-endian.
const MAGIC: u32 = 0x377f_0682;
const HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: usize = 24;
/// The index begins with two copies of its header, and the state of the checkpoint.
const INDEX_HEADER_BYTES: usize = 48;
const INDEX_START_BYTES: usize = 136;
const IS_VALID_AT: u8 = 12;

/// What the index says of the log. Unlike the log, it has only commits that are visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Index {
    /// After the last commit.
    pub(super) end: Place,
    /// It goes on counting when the log begins again.
    pub(super) commits: u32,
    /// The frames that checkpoints have copied into the database, and those that they have begun to.
    pub(super) copied: [u32; 2],
}

/// A place between two frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The first one grows by 1 each time that the log begins again.
    pub(super) salts: [u32; 2],
    /// Those before it.
    pub(super) frames: u32,
    /// Of all before it.
    checksum: Checksum,
    /// 0 may stand here while the log has no frame.
    page_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Checksum {
    sums: [u32; 2],
    is_big_endian: bool,
}

/// Whole commits, read from a log.
#[derive(Debug, Default)]
pub(super) struct Commits {
    pub(super) patch: Patch,
    pub(super) count: u32,
}

/// Reads one frame after the other.
struct Frames<'a> {
    log: &'a File,
    place: Place,
    buffer: Vec<u8>,
}

struct Frame<'a> {
    /// The first page of the file has the number 0, unlike in SQLite.
    number: u32,
    page: &'a [u8],
    /// The length of the database, if the frame ends a commit.
    bytes_after_commit: Option<u64>,
}

impl Index {
    /// `None` while it is being written or rebuilt.
    pub(super) fn read(file: &File) -> Option<Self> {
        let mut start = [0; INDEX_START_BYTES];
        file.read_exact_at(&mut start, 0).ok()?;
        let (word, salt) =
            (|at| u32::from_ne_bytes(field(&start, at)), |at| u32::from_be_bytes(field(&start, at)));
        let [first, second] = [0, INDEX_HEADER_BYTES].map(|at| field::<INDEX_HEADER_BYTES>(&start, at));
        let [is_valid, is_big_endian] = field(&start, IS_VALID_AT.into());
        let end = Place {
            salts: [salt(32), salt(36)],
            frames: word(16),
            checksum: Checksum { sums: [word(24), word(28)], is_big_endian: is_big_endian != 0 },
            page_bytes: page_size(u16::from_ne_bytes(field(&start, 14))).unwrap_or_default(),
        };
        (first == second && word(0) == FORMAT && is_valid == 1).then_some(Self {
            end,
            commits: word(8),
            copied: [word(96), word(128)],
        })
    }

    /// Whether the database file has all commits.
    pub(super) fn is_copied(&self) -> bool {
        self.copied == [self.end.frames; 2]
    }
}

impl Place {
    /// Before the first frame of the same log. `None` if that has been overwritten.
    pub(super) fn start(self, log: &File) -> Option<Self> {
        let mut header = [0; 32];
        log.read_exact_at(&mut header, 0).ok()?;
        let word = |at| u32::from_be_bytes(field(&header, at));
        let checksum = Checksum { sums: [word(24), word(28)], ..self.checksum };
        ([word(16), word(20)] == self.salts).then_some(Self { frames: 0, checksum, ..self })
    }

    /// Whether all that followed it is still there, although the log has begun again. New frames would have overwritten the one
    /// before it first, and a limit on the log's size cuts through a frame.
    pub(super) fn is_untouched(self, log: &File) -> bool {
        let Some(frames) = self.frames.checked_sub(1) else { return false };
        let (last, mut header) = (Self { frames, ..self }.offset(), [0; FRAME_HEADER_BYTES]);
        let is_whole = |bytes: u64| bytes > last && (bytes - last).is_multiple_of(self.offset() - last);
        log.read_exact_at(&mut header, last).is_ok()
            && field::<8>(&header, 8) == *big_endian(&self.salts)
            && log.metadata().is_ok_and(|log| is_whole(log.len()))
    }

    fn offset(self) -> u64 {
        HEADER_BYTES + u64::from(self.frames) * (length(&[0; FRAME_HEADER_BYTES]) + self.page_bytes)
    }

    /// Steps over a frame. Returns the header that it must have. `pages` is the length of the database after a commit, or 0.
    fn step(&mut self, number: u32, pages: u32, page: &[u8]) -> Vec<u8> {
        let start = big_endian(&[number, pages]);
        self.checksum.add(&start);
        self.checksum.add(page);
        self.frames = self.frames.saturating_add(1);
        [start, big_endian(&self.salts), big_endian(&self.checksum.sums)].concat()
    }
}

impl Checksum {
    fn add(&mut self, data: &[u8]) {
        let word = if self.is_big_endian { u32::from_be_bytes } else { u32::from_le_bytes };
        let [first, second] = &mut self.sums;
        for [one, next] in data.as_chunks::<4>().0.as_chunks::<2>().0 {
            *first = first.wrapping_add(word(*one)).wrapping_add(*second);
            *second = second.wrapping_add(word(*next)).wrapping_add(*first);
        }
    }
}

impl Commits {
    /// Reads on from `place` as long as the frames are valid, and until the log has `frames_max`. Returns the place after
    /// the last commit, or `None` if the changes are too many, or the index is wrong.
    pub(super) fn read(&mut self, log: &File, mut place: Place, frames_max: u32) -> Option<Place> {
        let (mut frames, mut open) = (Frames::after(log, place)?, Patch::default());
        while frames.place.frames < frames_max
            && let Some(frame) = frames.next()
        {
            open.pages.insert(frame.number, frame.page.to_vec());
            if let Some(bytes) = frame.bytes_after_commit {
                open.bytes = bytes;
                self.patch.extend(std::mem::take(&mut open));
                (place, self.count) = (frames.place, self.count.wrapping_add(1));
            }
            if open.is_too_large() || self.patch.is_too_large() {
                return None;
            }
        }
        Some(place)
    }
}

impl<'a> Frames<'a> {
    fn after(log: &'a File, place: Place) -> Option<Self> {
        let page_bytes = usize::try_from(place.page_bytes).ok().filter(|bytes| *bytes > 0)?;
        Some(Self { log, place, buffer: vec![0; FRAME_HEADER_BYTES + page_bytes] })
    }

    /// `None` at the first frame that is missing or not valid.
    fn next(&mut self) -> Option<Frame<'_>> {
        self.log.read_exact_at(&mut self.buffer, self.place.offset()).ok()?;
        let (header, page) = self.buffer.split_at(FRAME_HEADER_BYTES);
        let [number, pages] = [0, 4].map(|at| u32::from_be_bytes(field(header, at)));
        let mut next = self.place;
        if next.step(number, pages, page) != header {
            return None;
        }
        let bytes_after_commit = (pages > 0).then(|| u64::from(pages) * next.page_bytes);
        let frame = Frame { number: number.checked_sub(1)?, page, bytes_after_commit };
        self.place = next;
        Some(frame)
    }
}

/// Before the first frame. `None` if the log has no valid header, so that SQLite ignores it.
pub(super) fn start_of(log: &File) -> Option<Place> {
    let mut header = [0; 32];
    log.read_exact_at(&mut header, 0).ok()?;
    let word = |at| u32::from_be_bytes(field(&header, at));
    let mut checksum = Checksum { sums: [0; 2], is_big_endian: word(0) != MAGIC };
    checksum.add(&field::<24>(&header, 0));
    let page_bytes = page_size(word(8).try_into().unwrap_or(1))?;
    let is_valid = word(0) & !1 == MAGIC && checksum.sums == [word(24), word(28)];
    is_valid.then_some(Place { salts: [word(16), word(20)], frames: 0, checksum, page_bytes })
}

/// The place after the last whole commit.
pub(super) fn last_commit(log: &File, start: Place) -> Place {
    let (Some(mut frames), mut end) = (Frames::after(log, start), start) else { return start };
    while let Some(frame) = frames.next() {
        if frame.bytes_after_commit.is_some() {
            end = frames.place;
        }
    }
    end
}

/// Does to a copy of the database what a checkpoint would. Returns `false` if the log does not lead from `start` to `end`.
pub(super) fn replay(log: &File, start: Place, end: Place, copy: &File) -> io::Result<bool> {
    let Some(mut frames) = Frames::after(log, start) else { return Ok(false) };
    let mut bytes = None;
    while frames.place.frames < end.frames
        && let Some(frame) = frames.next()
    {
        copy.write_all_at(frame.page, checked(u64::from(frame.number) * start.page_bytes)?)?;
        bytes = frame.bytes_after_commit;
    }
    let Some(bytes) = bytes.filter(|_| frames.place == end) else { return Ok(false) };
    copy.set_len(checked(bytes)?)?;
    Ok(true)
}

/// Writes a patch as one commit. The caller holds SQLite's write lock.
///
/// It leaves the files like a writer that has died in the last step of its commit: the frames are on the disk, and the
/// header of the index is invalid. SQLite then rebuilds the index from the log, before anybody reads or writes.
pub(super) fn commit(log: &File, index: &File, patch: &Patch) -> io::Result<()> {
    let invalid = |what: &str| io::Error::other(format!("cannot append to its log: {what}"));
    let mut place = Index::read(index).ok_or_else(|| invalid("the index is not valid"))?.end;
    let (last, page) = patch.pages.last_key_value().ok_or_else(|| invalid("there is no page"))?;
    let (mut output, page_bytes) = (BufWriter::new(log), length(page));
    if place.frames == 0 {
        let (mut salts, size) = ([0; 8], u32::try_from(page_bytes).map_err(io::Error::other)?);
        random::fill(&mut salts)?;
        let header = [&big_endian(&[MAGIC, FORMAT, size, 0]), &salts[..]].concat();
        let mut checksum = Checksum { sums: [0; 2], is_big_endian: false };
        checksum.add(&header);
        log.write_all_at(&[header, big_endian(&checksum.sums)].concat(), 0)?;
        let salts = [0, 4].map(|at| u32::from_be_bytes(field(&salts, at)));
        place = Place { salts, frames: 0, checksum, page_bytes };
    } else if place.page_bytes != page_bytes {
        return Err(invalid("its pages have another size"));
    }
    let pages = u32::try_from(patch.bytes / page_bytes).map_err(io::Error::other)?;
    output.seek(SeekFrom::Start(place.offset()))?;
    for (number, page) in &patch.pages {
        output.write_all(&place.step(number + 1, if number == last { pages } else { 0 }, page))?;
        output.write_all(page)?;
    }
    output.flush()?;
    log.sync_data()?;
    index.write_all_at(&[0], IS_VALID_AT.into())
}

fn big_endian(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_be_bytes()).collect()
}
