//! Finds what two snapshots of Redis have in common. One new key shifts all that follows it in a dump, so no block stays the same.
//!
//! Both servers cut their snapshot into *pieces*, at places that the content chooses (Xia et al., "FastCDC", 2016). After a change,
//! the cuts soon fall at the same places again.
//!
//! **Invariant.** Pieces only save traffic. The result is checked, and mended, by the hashes of its blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::LazyLock;

use crate::features::files::messages::{Answer, CHUNK_BYTES, Piece, Question};

/// A change costs about 3 KiB, and the list of pieces a three-hundredth of the snapshot.
const PIECE_BYTES_MIN: usize = 2 << 10;
const PIECE_BYTES_MAX: usize = 16 << 10;
const CUT_MASK: u64 = 0x3ff << 54;
const READ_BYTES: usize = 1 << 20;
/// So many of either fit into a frame.
pub(super) const PIECES_PER_ANSWER_MAX: usize = 40_000;
const RANGES_PER_QUESTION_MAX: usize = 1_000;

/// A random number for each byte, the same on all servers.
static GEAR: LazyLock<[u64; 256]> = LazyLock::new(|| {
    let mut random = blake3::Hasher::new().finalize_xof();
    std::array::from_fn(|_| {
        let mut bytes = [0; 8];
        random.fill(&mut bytes);
        u64::from_le_bytes(bytes)
    })
});

/// An offset and a length.
type Range = (u64, u32);

/// Cuts the first `bytes` of a file.
pub(super) fn cut(file: &File, bytes: u64) -> io::Result<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut offset = 0;
    while offset < bytes {
        let left_bytes = usize::try_from(bytes - offset).unwrap_or(usize::MAX);
        let mut data = vec![0; left_bytes.min(READ_BYTES)];
        file.read_exact_at(&mut data, offset)?;
        let is_last = data.len() == left_bytes;
        let mut rest = data.as_slice();
        while rest.len() >= PIECE_BYTES_MAX || (is_last && !rest.is_empty()) {
            let piece;
            (piece, rest) = rest.split_at(first_cut(rest));
            let hash = blake3::hash(piece).as_bytes().first_chunk().copied().unwrap_or_default();
            let bytes = u16::try_from(piece.len()).map_err(io::Error::other)?;
            pieces.push(Piece { bytes, hash });
            offset += u64::from(bytes);
        }
    }
    Ok(pieces)
}

/// The answer to [`Question::Ranges`].
pub(super) fn read(file: &File, ranges: &[Range]) -> io::Result<Vec<u8>> {
    if ranges.iter().map(|(_, bytes)| u64::from(*bytes)).sum::<u64>() > CHUNK_BYTES {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut all = Vec::new();
    for (offset, bytes) in ranges.iter().take(RANGES_PER_QUESTION_MAX) {
        let mut data = vec![0; usize::try_from(*bytes).map_err(io::Error::other)?];
        file.read_exact_at(&mut data, *offset)?;
        all.extend(data);
    }
    Ok(all)
}

/// Writes the peer's snapshot of `bytes` to `target`, with the pieces of the own one as far as it has them.
pub(super) fn assemble(
    target: &File,
    bytes: u64,
    (own, own_pieces): (&File, &[Piece]),
    ask: impl Fn(Question) -> Option<Answer>,
) -> io::Result<()> {
    let at_hand = BTreeMap::from_iter(with_offsets(own_pieces).map(|(offset, piece)| (piece, offset)));
    let mut missing = Vec::new();
    for (offset, piece) in with_offsets(&ask_for_pieces(bytes, &ask)?) {
        match at_hand.get(&piece) {
            Some(own_offset) => {
                target.write_all_at(&read(own, &[(*own_offset, piece.bytes.into())])?, offset)?
            }
            None => missing.push((offset, u32::from(piece.bytes))),
        }
    }
    let mut rest = missing.as_slice();
    while !rest.is_empty() {
        let ranges;
        (ranges, rest) = rest.split_at(in_one_question(rest));
        let Some(Answer::Data(data)) = ask(Question::Ranges(ranges.into())) else { return Err(unanswered()) };
        let mut data = data.as_slice();
        for (offset, bytes) in ranges {
            let piece = data.split_off(..usize::try_from(*bytes).map_err(io::Error::other)?);
            target.write_all_at(piece.ok_or_else(unanswered)?, *offset)?;
        }
    }
    Ok(())
}

/// Their lengths add up to `bytes`, and they are not more than honest ones can be.
fn ask_for_pieces(bytes: u64, ask: impl Fn(Question) -> Option<Answer>) -> io::Result<Vec<Piece>> {
    let count_max = usize::try_from(bytes).map_err(io::Error::other)?.div_ceil(PIECE_BYTES_MIN);
    let mut pieces = Vec::new();
    let mut listed_bytes = 0;
    while listed_bytes < bytes {
        let first = u32::try_from(pieces.len()).map_err(io::Error::other)?;
        let Some(Answer::Pieces(more)) = ask(Question::Pieces { first }) else { return Err(unanswered()) };
        listed_bytes += more.iter().map(|piece| u64::from(piece.bytes)).sum::<u64>();
        if more.is_empty() || listed_bytes > bytes || pieces.len() + more.len() > count_max {
            return Err(unanswered());
        }
        pieces.extend(more);
    }
    Ok(pieces)
}

fn first_cut(data: &[u8]) -> usize {
    let gear = &*GEAR;
    let end = data.len().min(PIECE_BYTES_MAX);
    let mut hash = 0_u64;
    let mut at = PIECE_BYTES_MIN;
    for byte in data.get(PIECE_BYTES_MIN..end).unwrap_or_default() {
        hash = (hash << 1).wrapping_add(gear.get(usize::from(*byte)).copied().unwrap_or_default());
        at += 1;
        if hash & CUT_MASK == 0 {
            return at;
        }
    }
    end
}

fn with_offsets(pieces: &[Piece]) -> impl Iterator<Item = (u64, Piece)> {
    pieces.iter().scan(0, |end, piece| {
        let offset = *end;
        *end += u64::from(piece.bytes);
        Some((offset, *piece))
    })
}

fn in_one_question(ranges: &[Range]) -> usize {
    let mut sum = 0;
    let fits = |(_, bytes): &&Range| {
        sum += u64::from(*bytes);
        sum <= CHUNK_BYTES
    };
    ranges.iter().take(RANGES_PER_QUESTION_MAX).take_while(fits).count()
}

fn unanswered() -> io::Error {
    io::Error::other("it has not sent the pieces of its snapshot")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::files::tree::length;
    use std::cell::Cell;

    #[test]
    fn after_a_few_insertions_little_travels() {
        let mut old = vec![0; 3_000_000];
        blake3::Hasher::new().update(b"keys").finalize_xof().fill(&mut old);
        let mut new = old.clone();
        for at in [7, 1_000_000, 1_048_000, 2_999_999] {
            new.splice(at..at, *b"a new key");
        }
        let (own, its, target) = (file_with(&old), file_with(&new), file_with(&[]));
        let travelled = Cell::new(0);
        let ask = |question| {
            if let Question::Ranges(ranges) = question {
                let data = read(&its, &ranges).unwrap();
                travelled.update(|bytes| bytes + data.len());
                return Some(Answer::Data(data));
            }
            Some(Answer::Pieces(cut(&its, length(&new)).unwrap()))
        };

        assemble(&target, length(&new), (&own, &cut(&own, length(&old)).unwrap()), ask).unwrap();

        let mut assembled = vec![0; new.len()];
        target.read_exact_at(&mut assembled, 0).unwrap();
        assert!(assembled == new);
        assert!(travelled.get() < 60_000, "{} bytes", travelled.get());
    }

    #[test]
    fn a_list_of_pieces_that_does_not_fit_is_refused() {
        for bytes in [0, 1, u16::MAX] {
            let ask = |_| Some(Answer::Pieces(vec![Piece { bytes, hash: [0; 8] }]));
            assert!(ask_for_pieces(10_000, ask).is_err());
        }
        assert!(read(&file_with(&[0]), &[(0, u32::MAX)]).is_err());
    }

    fn file_with(data: &[u8]) -> File {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(data, 0).unwrap();
        file
    }
}
