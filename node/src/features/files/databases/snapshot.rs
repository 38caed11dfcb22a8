//! A consistent copy of a database, as blocks with hashes, and how one is made from another.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, OnceLock};

use stead_proto::limits::SQLITE_BYTES_MAX;

use super::patch::{HEADER_BYTES, PAGE_COUNT_AT, Patch, field, page_bytes};
use super::pieces;
use crate::base::disk::ensure_room;
use crate::features::files::messages::Piece;
use crate::features::files::tree::length;

/// The hashes of the largest database fit into one frame.
const BLOCK_BYTES: u64 = 64 * 1024;
/// So do this many blocks.
const BLOCKS_PER_READ_MAX: usize = 8;
/// The counters and versions in the header (SQLite, "Database File Format"), which differ between equal copies.
const COUNTERS: [std::ops::Range<usize>; 4] = [18..20, 24..28, 40..44, 92..100];
/// The start of the header, which says how pages are laid out.
const KIND_BYTES: usize = 24;
/// A peer that has missed more snapshots than this fetches blocks instead of pages.
const STEPS_MAX: usize = 256;

pub(super) type Hash = [u8; 32];

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) file: File,
    pub(super) bytes: u64,
    pub(super) hashes: Vec<Hash>,
    /// Equal for equal databases.
    pub(super) digest: Hash,
    /// The snapshots before it, the latest first.
    steps: Vec<Arc<Step>>,
    pieces: OnceLock<Vec<Piece>>,
}

/// An earlier snapshot, and the pages that its successor has changed.
#[derive(Debug)]
struct Step {
    digest: Hash,
    changed_pages: Vec<u32>,
}

/// The result of a look at the application's data.
#[derive(Debug)]
pub(super) enum Look {
    Missing,
    /// Nobody has written since the last copy.
    Unchanged,
    Copied(Snapshot),
}

impl Snapshot {
    pub(super) fn of(file: File) -> io::Result<Self> {
        let bytes = checked(file.metadata()?.len())?;
        let mut snapshot = Self {
            file,
            bytes,
            hashes: Vec::new(),
            digest: Hash::default(),
            steps: Vec::new(),
            pieces: OnceLock::new(),
        };
        snapshot.hash_again(0..bytes.div_ceil(BLOCK_BYTES))?;
        Ok(snapshot)
    }

    /// Turns this file into another snapshot. Blocks that it or `own` has are used, and `read` fetches the others like [`Self::read`].
    pub(super) fn fetch(
        mut self,
        bytes: u64,
        hashes: &[Hash],
        own: Option<&Self>,
        read: impl Fn(u64, u8) -> io::Result<Vec<u8>>,
    ) -> io::Result<Self> {
        let damaged = || io::Error::other("its snapshot arrived damaged");
        if u64::try_from(hashes.len()) != Ok(checked(bytes)?.div_ceil(BLOCK_BYTES)) {
            return Err(damaged());
        }
        self.resize(bytes)?;
        let missing: Vec<(u64, &Hash)> = self.blocks_that_differ(hashes).collect();
        let at_hand = own.map(|own| own.places_of(&missing)).unwrap_or_default();
        let are_fetched_together = |(block, hash): &(u64, &Hash), (next_block, next_hash): &(u64, &Hash)| {
            block + 1 == *next_block && !at_hand.contains_key(*hash) && !at_hand.contains_key(*next_hash)
        };
        for run in missing.chunk_by(are_fetched_together).flat_map(|run| run.chunks(BLOCKS_PER_READ_MAX)) {
            let Some(&(first_block, first_hash)) = run.first() else { continue };
            let count = u8::try_from(run.len()).map_err(io::Error::other)?;
            let data = match (own, at_hand.get(first_hash)) {
                (Some(own), Some(place)) => own.read(*place, 1)?,
                _ => read(first_block, count)?,
            };
            let is_whole = Some(length(&data)) == length_of(bytes, first_block, count);
            let blocks = data.chunks(usize::try_from(BLOCK_BYTES).map_err(io::Error::other)?);
            let is_right = blocks.zip(run).all(|(data, (block, wanted))| hash(*block, data) == **wanted);
            if !is_whole || !is_right {
                return Err(damaged());
            }
            self.file.write_all_at(&data, first_block * BLOCK_BYTES)?;
        }
        self.hashes = hashes.into();
        self.hash_again([])?;
        Ok(self)
    }

    /// Turns this file into `base`.
    pub(super) fn copy(self, base: &Self) -> io::Result<Self> {
        self.fetch(base.bytes, &base.hashes, Some(base), |first, count| base.read(first, count))
    }

    pub(super) fn patch(mut self, patch: &Patch) -> io::Result<Self> {
        let (bytes, page_bytes) = (self.bytes, self.page_bytes());
        self.resize(checked(patch.bytes)?)?;
        let mut blocks = BTreeSet::new();
        if patch.bytes != bytes {
            blocks.extend(patch.bytes.min(bytes) / BLOCK_BYTES..patch.bytes.div_ceil(BLOCK_BYTES));
        }
        for (number, page) in &patch.pages {
            let at = u64::from(*number) * length(page);
            if Some(length(page)) != page_bytes || at + length(page) > patch.bytes {
                return Err(io::Error::other("a changed page does not fit the database"));
            }
            self.file.write_all_at(page, at)?;
            blocks.insert(at / BLOCK_BYTES);
        }
        self.hash_again(blocks)?;
        Ok(self)
    }

    /// What turns `old` into this. It always has the first page. `None` if it is too large, or the two are not the same kind of SQLite database.
    pub(super) fn patch_from(&self, old: &Self) -> Option<Patch> {
        let (page_bytes, first_page) = (self.page_bytes()?, self.page(0));
        let kind = |header: &[u8]| field::<KIND_BYTES>(&without_counters(header), 0);
        // With a wrong header, SQLite could not even open the database to restore it.
        let bytes_by_header = u64::from(u32::from_be_bytes(field(&first_page, PAGE_COUNT_AT))) * page_bytes;
        if kind(&first_page) != kind(&old.page(0)) || bytes_by_header != self.bytes {
            return None;
        }
        let page_length = usize::try_from(page_bytes).ok()?;
        let mut patch = Patch { bytes: self.bytes, pages: [(0, first_page)].into() };
        for (block, _) in old.blocks_that_differ(&self.hashes) {
            let (new_data, old_data) = (self.read(block, 1).ok()?, old.read(block, 1).unwrap_or_default());
            let mut old_pages = old_data.chunks(page_length);
            let first_number = u32::try_from(block * BLOCK_BYTES / page_bytes).ok()?;
            for (number, page) in (first_number..).zip(new_data.chunks(page_length)) {
                if old_pages.next() != Some(page) {
                    patch.pages.insert(number, page.into());
                }
            }
            if patch.is_too_large() {
                return None;
            }
        }
        Some(patch)
    }

    /// Remembers that it has come after `old`.
    pub(super) fn follow(&mut self, old: &Self) {
        if let Some(patch) = self.patch_from(old) {
            let last =
                Arc::new(Step { digest: old.digest, changed_pages: patch.pages.into_keys().collect() });
            self.steps = [last].into_iter().chain(old.steps.iter().cloned()).take(STEPS_MAX).collect();
        }
    }

    /// The pages that may differ from those of an earlier snapshot, if it remembers that.
    pub(super) fn pages_since(&self, digest: &Hash) -> Option<BTreeSet<u32>> {
        let count = if *digest == self.digest {
            0
        } else {
            self.steps.iter().position(|step| step.digest == *digest)? + 1
        };
        let pages = u32::try_from(self.bytes / self.page_bytes()?).ok()?;
        let all = self.steps.iter().take(count).flat_map(|step| &step.changed_pages);
        Some(all.copied().filter(|number| *number < pages).collect())
    }

    /// Empty if the file cannot be read.
    pub(super) fn pieces(&self) -> &[Piece] {
        self.pieces.get_or_init(|| pieces::cut(&self.file, self.bytes).unwrap_or_default())
    }

    /// Empty if there is no such page.
    pub(super) fn page(&self, number: u32) -> Vec<u8> {
        let bytes = self.page_bytes().unwrap_or_default();
        let mut page = vec![0; bytes.try_into().unwrap_or_default()];
        if self.file.read_exact_at(&mut page, u64::from(number) * bytes).is_err() {
            return Vec::new();
        }
        page
    }

    /// At most `count` blocks from the number `first` on.
    pub(super) fn read(&self, first: u64, count: u8) -> io::Result<Vec<u8>> {
        if usize::from(count) > BLOCKS_PER_READ_MAX {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let bytes = length_of(self.bytes, first, count).ok_or(io::ErrorKind::InvalidInput)?;
        let mut data = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut data, first * BLOCK_BYTES)?;
        Ok(data)
    }

    fn page_bytes(&self) -> Option<u64> {
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, 0).ok()?;
        page_bytes(&header)
    }

    /// The number of an own block with the same content, for each of these blocks that has one.
    fn places_of(&self, blocks: &[(u64, &Hash)]) -> BTreeMap<Hash, u64> {
        let wanted: BTreeSet<&Hash> = blocks.iter().map(|(_, hash)| *hash).collect();
        self.hashes.iter().copied().zip(0..).filter(|(hash, _)| wanted.contains(hash)).collect()
    }

    fn blocks_that_differ<'a>(&self, hashes: &'a [Hash]) -> impl Iterator<Item = (u64, &'a Hash)> {
        let mut own = self.hashes.iter();
        (0..).zip(hashes).filter(move |(_, hash)| Some(*hash) != own.next())
    }

    fn resize(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.bytes {
            ensure_room(&self.file, bytes - self.bytes)?;
        }
        // The hash of a block that changes its length is no longer its hash.
        if bytes != self.bytes {
            self.hashes.truncate((bytes.min(self.bytes) / BLOCK_BYTES).try_into().unwrap_or_default());
        }
        self.bytes = bytes;
        self.file.set_len(bytes)
    }

    /// Renews the hashes of these blocks, which include all that have none, in rising order. Then it renews the digest.
    fn hash_again(&mut self, blocks: impl IntoIterator<Item = u64>) -> io::Result<()> {
        for block in blocks {
            let new = hash(block, &self.read(block, 1)?);
            match self.hashes.get_mut(usize::try_from(block).map_err(io::Error::other)?) {
                Some(old) => *old = new,
                None => self.hashes.push(new),
            }
        }
        self.pieces.take();
        (self.digest, self.steps) = (sha256(self.hashes.as_flattened()), Vec::new());
        Ok(())
    }
}

pub(super) fn checked(bytes: u64) -> io::Result<u64> {
    if bytes > SQLITE_BYTES_MAX {
        return Err(io::Error::other("it is larger than 1 GiB. Move its data to PostgreSQL or MariaDB"));
    }
    Ok(bytes)
}

fn length_of(bytes: u64, first: u64, count: u8) -> Option<u64> {
    Some(bytes.checked_sub(first.checked_mul(BLOCK_BYTES)?)?.min(u64::from(count) * BLOCK_BYTES))
}

fn hash(block: u64, data: &[u8]) -> Hash {
    if block == 0 { sha256(&without_counters(data)) } else { sha256(data) }
}

fn without_counters(start: &[u8]) -> Vec<u8> {
    let mut start = start.to_vec();
    for counter in COUNTERS {
        start.get_mut(counter).unwrap_or_default().fill(0);
    }
    start
}

/// Unlike `sha2`, `ring` has assembly for processors without SHA instructions.
fn sha256(data: &[u8]) -> Hash {
    ring::digest::digest(&ring::digest::SHA256, data).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::io::Write as _;

    #[test]
    fn only_changed_blocks_travel_and_wrong_ones_are_refused() {
        let mut data = Vec::from_iter((0..1_400_000_u32).map(|at| u8::try_from(at % 251).unwrap()));
        let old = snapshot(&data);
        data[70_000..700_000].fill(7);
        data.push(1);
        let (new, travelled) = (snapshot(&data), Cell::new(0));
        let fetch = |bytes, read: &dyn Fn(u64, u8) -> io::Result<Vec<u8>>| {
            snapshot(&[]).fetch(bytes, &new.hashes, Some(&old), read)
        };
        let counted =
            |first, count| new.read(first, count).inspect(|_| travelled.set(travelled.get() + count));
        assert_eq!(Snapshot::of(fetch(new.bytes, &counted).unwrap().file).unwrap().digest, new.digest);
        assert_eq!(travelled.get(), 11);
        assert!(fetch(new.bytes, &|first, count| old.read(first, count)).is_err());
        assert!(
            [0, new.bytes + BLOCK_BYTES, u64::MAX].into_iter().all(|bytes| fetch(bytes, &counted).is_err())
        );
        assert!(new.read(u64::MAX, 1).is_err() && new.read(0, 9).is_err());
    }

    fn snapshot(data: &[u8]) -> Snapshot {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(data).and_then(|()| Snapshot::of(file)).unwrap()
    }
}
