//! Tells whether two dumps of Redis have the same keys. Each begins with the time and the memory in use, so their bytes always differ.
//!
//! **Invariant.** Whatever is not understood counts as a difference.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

/// tar(5) has a header of one block for each file, pads that to whole blocks, and ends with two empty ones.
const TAR_BLOCK_BYTES: u64 = 512;
/// A dump has a magic word with a version, fields that begin with this byte, the keys, and a checksum.
const MAGIC_BYTES: usize = 9;
const FIELD: u8 = 0xfa;
const CHECKSUM_BYTES: u64 = 8;
const FIELDS_BYTES_MAX: usize = 512;
const COMPARED_BYTES: usize = 64 << 10;

/// Both are snapshots: tar archives.
pub(super) fn have_same_keys(one: &File, other: &File) -> bool {
    let (Some((one_start, bytes)), Some((other_start, other_bytes))) = (keys_in(one), keys_in(other)) else {
        return false;
    };
    let read = |file: &File, start: u64, offset: u64| {
        let mut data = vec![0; COMPARED_BYTES.min(usize::try_from(bytes - offset).ok()?)];
        file.read_exact_at(&mut data, start + offset).ok().map(|()| data)
    };
    let is_equal_at = |offset| {
        read(one, one_start, offset).is_some_and(|data| read(other, other_start, offset) == Some(data))
    };
    bytes == other_bytes && (0..bytes).step_by(COMPARED_BYTES).all(is_equal_at)
}

/// Their offset and their length. `None` unless the archive has one dump, and nothing else.
fn keys_in(archive: &File) -> Option<(u64, u64)> {
    let mut header = tar::Header::new_ustar();
    archive.read_exact_at(header.as_mut_bytes(), 0).ok()?;
    let dump_bytes = header.size().ok()?;
    let archive_bytes =
        dump_bytes.checked_next_multiple_of(TAR_BLOCK_BYTES)?.checked_add(3 * TAR_BLOCK_BYTES)?;
    if !header.path_bytes().ends_with(b".rdb") || archive.metadata().ok()?.len() != archive_bytes {
        return None;
    }
    let mut start = [0; FIELDS_BYTES_MAX];
    archive.read_exact_at(&mut start, TAR_BLOCK_BYTES).ok()?;
    let mut rest = start.get(MAGIC_BYTES..)?;
    while let Some(field) = rest.strip_prefix(&[FIELD]) {
        let value = after_string(field)?;
        rest = after_string(value)?;
    }
    let skipped_bytes = u64::try_from(start.len() - rest.len()).ok()?;
    Some((TAR_BLOCK_BYTES + skipped_bytes, dump_bytes.checked_sub(skipped_bytes + CHECKSUM_BYTES)?))
}

/// Skips a short string, or a number that stands for one.
fn after_string(data: &[u8]) -> Option<&[u8]> {
    let (first, rest) = data.split_first()?;
    let bytes = match first {
        0..0x40 => usize::from(*first),
        0xc0 => 1,
        0xc1 => 2,
        0xc2 => 4,
        _ => return None,
    };
    rest.get(bytes..)
}
