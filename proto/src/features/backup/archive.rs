//! Point-in-time recovery: copies of PostgreSQL's data directory, and the log that leads on from them.
//!
//! **Invariant.** A restore uses one base and only log that follows it without a gap. A base counts from its first log
//! on, because it is not consistent without that.

use super::spec::BackupSpec;
use crate::features::database::Position;
use crate::limits::DAY_MS;
use alloc::{string::String, vec::Vec};

/// A base, or a part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Restic's short ID.
    pub id: String,
    /// When it was asked for. A log has every commit before that.
    pub unix_ms: u64,
    pub bytes: u64,
    /// The record's `epoch_min`. Under another one, the same position may mean other data.
    pub lineage: u64,
    pub begin: Position,
    /// `None` for a base.
    pub end: Option<Position>,
}

/// The pieces in a repository, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archive(pub Vec<Piece>);

impl Archive {
    /// The newest base and its log.
    #[must_use]
    pub fn newest(&self) -> Vec<&Piece> {
        self.chains().next_back().unwrap_or_default()
    }

    /// Where the next log must begin. `None` if a base is needed first.
    #[must_use]
    pub fn resume_at(&self, lineage: u64) -> Option<Position> {
        self.newest().last().filter(|last| last.lineage == lineage).map(|last| last.reach())
    }

    /// Whether the nightly run should fetch a base.
    #[must_use]
    pub fn is_base_old(&self, now_unix_ms: u64) -> bool {
        self.newest().first().is_none_or(|base| now_unix_ms.abs_diff(base.unix_ms) >= DAY_MS / 2)
    }

    /// What a restore to this moment needs, in order. One more log makes up for clocks that differ.
    #[must_use]
    pub fn until(&self, unix_ms: u64) -> Option<Vec<&Piece>> {
        let covers =
            |chain: &Vec<&Piece>| span(chain).is_some_and(|[first, last]| (first..=last).contains(&unix_ms));
        let mut chain = self.chains().rfind(covers)?;
        chain.truncate(chain.iter().skip(1).take_while(|log| log.unix_ms < unix_ms).count() + 3);
        Some(chain)
    }

    /// What the proof restores: the base before the newest if its log leads here, so that a whole day is replayed.
    #[must_use]
    pub fn for_proof(&self) -> Vec<&Piece> {
        self.unbroken().take(2).last().unwrap_or_default()
    }

    /// The first and the last moment of the newest time without a gap.
    #[must_use]
    pub fn restorable(&self) -> Option<[u64; 2]> {
        span(&self.unbroken().last()?)
    }

    /// The pieces that the site no longer wants. Enough bases stay whatever their times are, in case a clock has jumped.
    pub fn expired(&self, spec: &BackupSpec, now_unix_ms: u64) -> impl Iterator<Item = &Piece> {
        let within_ms = u64::from(spec.point_in_time_ms);
        let first_kept = if within_ms == 0 {
            now_unix_ms.saturating_sub(spec.keep.within_ms.into())
        } else {
            let bases_min =
                usize::try_from(within_ms / DAY_MS.max(spec.every_ms.into())).unwrap_or(usize::MAX);
            let is_early =
                |chain: &Vec<&Piece>| span(chain).is_some_and(|[first, _]| first + within_ms <= now_unix_ms);
            self.chains()
                .rev()
                .skip(bases_min)
                .find(is_early)
                .and_then(|chain| Some(chain.first()?.unix_ms))
                .unwrap_or(0)
        };
        self.0.iter().take_while(move |piece| piece.unix_ms < first_kept)
    }

    /// All that a full disk may cost: the pieces before the newest base that can be restored.
    #[must_use]
    pub fn spare(&self) -> &[Piece] {
        let base = self.unbroken().next().and_then(|chain| chain.first().copied());
        let place = self.0.iter().position(|piece| Some(piece) == base);
        self.0.get(..place.unwrap_or(0)).unwrap_or_default()
    }

    /// The oldest base that is spare, and the log up to the next one.
    #[must_use]
    pub fn spare_first(&self) -> &[Piece] {
        self.spare().chunk_by(|_, next| next.end.is_some()).next().unwrap_or_default()
    }

    /// The chains that lead to the newest usable log, the newest first.
    fn unbroken(&self) -> impl Iterator<Item = Vec<&Piece>> {
        let mut usable = self.chains().rev().filter(|chain| span(chain).is_some()).peekable();
        let end = usable.peek().and_then(|chain| chain.last().copied());
        usable.take_while(move |chain| chain.last().copied() == end)
    }

    /// Each base, with the log that follows it.
    fn chains(&self) -> impl DoubleEndedIterator<Item = Vec<&Piece>> {
        self.0.iter().enumerate().filter(|(_, piece)| piece.end.is_none()).map(|(place, base)| {
            let mut reach = base.reach();
            let logs = self.0.iter().skip(place).filter(|piece| piece.end.is_some()).take_while(|log| {
                log.lineage == base.lineage && log.begin <= core::mem::replace(&mut reach, log.reach())
            });
            core::iter::once(base).chain(logs).collect()
        })
    }
}

impl Piece {
    /// The position from which the log is needed after this piece.
    #[must_use]
    pub fn reach(&self) -> Position {
        self.end.unwrap_or(self.begin)
    }
}

fn span(chain: &[&Piece]) -> Option<[u64; 2]> {
    Some([chain.get(1)?.unix_ms, chain.last()?.unix_ms])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::backup::ledger::tests::spec;
    use alloc::vec;

    const HOUR_MS: u64 = DAY_MS / 24;

    #[test]
    fn a_moment_needs_the_last_base_before_it_and_the_log_until_after_it() {
        let archive =
            archive(&[(0, 5, 0), (1, 5, 9), (3, 9, 20), (5, 20, 30), (6, 28, 0), (7, 28, 40), (9, 40, 50)]);
        let until = |hour| archive.until(hour * HOUR_MS).as_deref().map(hours);
        assert_eq!([until(0), until(10)], [None, None]);
        assert_eq!(until(2).unwrap(), [0, 1, 3, 5]);
        assert_eq!(until(6).unwrap(), [0, 1, 3, 5, 7, 9], "the second base is not consistent yet");
        assert_eq!(until(9).unwrap(), [6, 7, 9]);
        assert_eq!(
            (hours(&archive.for_proof()).len(), archive.restorable()),
            (6, Some([HOUR_MS, 9 * HOUR_MS]))
        );
        assert_eq!([0, 1].map(|lineage| archive.resume_at(lineage).map(|at| at.lsn)), [Some(50), None]);
    }

    #[test]
    fn a_gap_or_another_lineage_ends_a_chain() {
        let gap = archive(&[(0, 5, 0), (1, 5, 9), (3, 9, 20), (6, 21, 0), (7, 21, 40)]);
        let mut replaced = archive(&[(0, 5, 0), (1, 5, 9), (3, 9, 20), (6, 10, 0), (7, 10, 40)]);
        replaced.0.iter_mut().skip(3).for_each(|piece| piece.lineage = 1);
        for archive in [gap, replaced] {
            assert!(archive.until(2 * HOUR_MS).is_some() && archive.until(4 * HOUR_MS).is_none());
            assert_eq!(
                (hours(&archive.for_proof()), archive.restorable()),
                (vec![6, 7], Some([7 * HOUR_MS; 2]))
            );
        }
    }

    #[test]
    fn a_full_disk_costs_the_oldest_base_first_and_never_the_last_one_that_can_be_restored() {
        let mut archive =
            archive(&[(0, 5, 0), (1, 5, 9), (2, 9, 0), (3, 9, 20), (4, 20, 0), (5, 20, 30), (6, 30, 0)]);
        let mut given_up = Vec::new();
        while !archive.spare().is_empty() {
            let first = archive.spare_first();
            given_up.push(hours(&Vec::from_iter(first)));
            let count = first.len();
            archive.0.drain(..count);
        }
        assert_eq!(given_up, [[0, 1], [2, 3]]);
        assert_eq!(archive.restorable(), Some([5 * HOUR_MS; 2]));
    }

    #[test]
    fn what_expires_is_not_needed_even_if_the_clock_has_jumped() {
        let days = (0..9).flat_map(|day| [(24 * day, day + 1, 0), (24 * day + 1, day + 1, day + 2)]);
        let (archive, mut spec) = (archive(&Vec::from_iter(days)), spec(1));
        let mut expired = |days: u32, hour| {
            spec.point_in_time_ms = days * 86_400_000;
            archive.expired(&spec, hour * HOUR_MS).count()
        };
        assert_eq!(
            [expired(3, 8 * 24 + 1), expired(3, 8 * 24), expired(3, 9_000), expired(9, 9_000)],
            [10, 8, 10, 0]
        );
        assert_eq!(expired(0, 9_000), 18);
    }

    /// From the hour, the begin and the end of each piece. A base ends at 0.
    fn archive(pieces: &[(u64, u64, u64)]) -> Archive {
        let at = |lsn| Position { timeline: 1, lsn };
        let piece = |&(hour, begin, end): &(u64, u64, u64)| Piece {
            id: String::new(),
            unix_ms: hour * HOUR_MS,
            bytes: 0,
            lineage: 0,
            begin: at(begin),
            end: (end > 0).then_some(at(end)),
        };
        Archive(pieces.iter().map(piece).collect())
    }

    fn hours(chain: &[&Piece]) -> Vec<u64> {
        chain.iter().map(|piece| piece.unix_ms / HOUR_MS).collect()
    }
}
