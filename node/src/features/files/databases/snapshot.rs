//! A consistent copy of a database, as blocks with hashes, and its transfer.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

use sha2::{Digest as _, Sha256};
use stead_proto::limits::SQLITE_BYTES_MAX;

use crate::base::disk::ensure_room;

/// The hashes of the largest database fit into one frame.
const BLOCK_BYTES: u64 = 64 * 1024;
/// So do this many blocks.
const BLOCKS_PER_READ_MAX: usize = 8;
/// The counters and versions in the header (SQLite, "Database File Format"), which differ between equal copies.
const COUNTERS: [std::ops::Range<usize>; 4] = [18..20, 24..28, 40..44, 92..100];

pub(super) type Hash = [u8; 32];

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) file: File,
    pub(super) bytes: u64,
    pub(super) hashes: Vec<Hash>,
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
        let mut snapshot = Self { bytes: checked(file.metadata()?.len())?, file, hashes: Vec::new() };
        let blocks =
            (0..snapshot.bytes.div_ceil(BLOCK_BYTES)).map(|block| Ok(hash(block, &snapshot.read(block, 1)?)));
        snapshot.hashes = blocks.collect::<io::Result<_>>()?;
        Ok(snapshot)
    }

    /// Fills `file`. Blocks that `own` has are taken from there, and `read` fetches the others like [`Self::read`].
    pub(super) fn fetch(
        mut file: File,
        bytes: u64,
        hashes: Vec<Hash>,
        own: Option<&Self>,
        read: impl Fn(u64, u8) -> io::Result<Vec<u8>>,
    ) -> io::Result<Self> {
        let damaged = || io::Error::other("its snapshot arrived damaged");
        ensure_room(&file, checked(bytes)?.saturating_mul(2))?;
        let known: BTreeMap<&Hash, u64> = own.iter().flat_map(|own| own.hashes.iter().zip(0..)).collect();
        let mut block = 0;
        for run in hashes.chunk_by(|one, next| !known.contains_key(one) && !known.contains_key(next)) {
            for wanted in run.chunks(BLOCKS_PER_READ_MAX) {
                let count = u8::try_from(wanted.len()).map_err(io::Error::other)?;
                let data = match own.zip(wanted.first().and_then(|first| known.get(first))) {
                    Some((own, at)) => own.read(*at, 1)?,
                    None => read(block, count)?,
                };
                let blocks = data.chunks(usize::try_from(BLOCK_BYTES).map_err(io::Error::other)?);
                let is_in_place = u64::try_from(data.len())
                    .is_ok_and(|length| Some(length) == length_of(bytes, block, count));
                if !is_in_place
                    || !blocks.zip(block..).map(|(data, block)| hash(block, data)).eq(wanted.iter().copied())
                {
                    return Err(damaged());
                }
                file.write_all(&data)?;
                block += u64::from(count);
            }
        }
        (block == bytes.div_ceil(BLOCK_BYTES)).then_some(Self { file, bytes, hashes }).ok_or_else(damaged)
    }

    /// At most `count` blocks from the number `first` on.
    pub(super) fn read(&self, first: u64, count: u8) -> io::Result<Vec<u8>> {
        let length =
            length_of(self.bytes, first, count).filter(|_| usize::from(count) <= BLOCKS_PER_READ_MAX);
        let mut data =
            vec![0; length.and_then(|bytes| bytes.try_into().ok()).ok_or(io::ErrorKind::InvalidInput)?];
        self.file.read_exact_at(&mut data, first * BLOCK_BYTES).map(|()| data)
    }

    /// Equal for equal databases.
    pub(super) fn digest(&self) -> Hash {
        Sha256::digest(self.hashes.as_flattened()).into()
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
    let mut data = data.to_vec();
    for counter in COUNTERS.into_iter().filter(|_| block == 0) {
        data.get_mut(counter).unwrap_or_default().fill(0);
    }
    // Unlike `sha2`, it has assembly for processors without SHA instructions.
    ring::digest::digest(&ring::digest::SHA256, &data).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn only_changed_blocks_travel_and_wrong_ones_are_refused() {
        let mut data = Vec::from_iter((0..1_400_000_u32).map(|at| u8::try_from(at % 251).unwrap()));
        let old = snapshot(&data);
        data[70_000..700_000].fill(7);
        data.push(1);
        let (new, travelled) = (snapshot(&data), Cell::new(0));
        let fetch = |bytes, read: &dyn Fn(u64, u8) -> io::Result<Vec<u8>>| {
            Snapshot::fetch(tempfile::tempfile().unwrap(), bytes, new.hashes.clone(), Some(&old), read)
        };
        let counted =
            |first, count| new.read(first, count).inspect(|_| travelled.set(travelled.get() + count));
        assert_eq!(Snapshot::of(fetch(new.bytes, &counted).unwrap().file).unwrap().digest(), new.digest());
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
