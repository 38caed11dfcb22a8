//! Counts a database's rows in the background: the primary's now and then, and a newcomer's again and again.
//!
//! A census prints a line whose last word changes with each write. Each further line has a hash of a table's name and its number of
//! rows, or `?` for a table that has some, but no statistics.

use std::time::{Duration, Instant};

use stead_proto::features::database::{CENSUS_ROWS_MAX, Census, Content, Newcomer};
use stead_proto::time::Span;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::program::print;

const PRIMARY_EVERY: Duration = Duration::from_secs(300);
/// Visitors wait for the verdict.
const NEWCOMER_EVERY: Duration = Duration::from_millis(500);
const TABLES_MAX: usize = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Primary,
    /// With the ID of its server's process.
    Newcomer(u32),
}

#[derive(Default)]
pub(super) struct Counter {
    subject: Option<Subject>,
    /// It prints nothing if it has failed.
    running: JoinSet<String>,
    begun_at: Option<Instant>,
    /// The first line of the last census, and when the first one with that line had ended.
    unchanged: Option<(String, Instant)>,
    newcomer: Option<Newcomer>,
}

impl Counter {
    pub(super) const fn newcomer(&self) -> Option<Newcomer> {
        self.newcomer
    }

    /// Call it after each step. Returns a new census of the primary. A newcomer is compared with `before`.
    pub(super) fn follow(
        &mut self,
        subject: Option<Subject>,
        before: Option<&Census>,
        command: impl FnOnce() -> Option<Command>,
    ) -> Option<Census> {
        if subject != self.subject {
            // A census that is under way may have met other data.
            *self = Self { subject, ..Self::default() };
        }
        let subject = subject?;
        if let Some(Ok(printed)) = self.running.try_join_next() {
            return self.take(subject, &printed, before);
        }
        let every = if subject == Subject::Primary { PRIMARY_EVERY } else { NEWCOMER_EVERY };
        if self.running.is_empty() && self.begun_at.is_none_or(|at| at.elapsed() >= every) {
            let mut command = command()?;
            self.begun_at = Some(Instant::now());
            self.running.spawn(async move { print(&mut command).await.unwrap_or_default() });
        }
        None
    }

    fn take(&mut self, subject: Subject, printed: &str, before: Option<&Census>) -> Option<Census> {
        let stamp = printed.lines().next()?;
        if subject == Subject::Primary {
            return Some(read(printed, 0));
        }
        let since = match self.unchanged.take() {
            Some((earlier, since)) if earlier == stamp => since,
            Some(_) | None => Instant::now(),
        };
        let quiet_for = self.begun_at?.saturating_duration_since(since);
        self.unchanged = Some((stamp.into(), since));
        self.newcomer = Some(Newcomer {
            // `pg_upgrade` brings no statistics along.
            content: Content::of(&read(printed, CENSUS_ROWS_MAX), before),
            quiet_for: Span::from_ms(quiet_for.as_millis().try_into().unwrap_or(u64::MAX)),
        });
        None
    }
}

/// A table without statistics counts with `unknown` rows.
fn read(printed: &str, unknown: u32) -> Census {
    let mut census = Census::new();
    for (table, rows) in printed.lines().skip(1).take(TABLES_MAX).filter_map(|line| line.split_once('\t')) {
        let sum = census.entry(table.into()).or_default();
        *sum = sum.saturating_add(rows.parse().unwrap_or(unknown)).min(CENSUS_ROWS_MAX);
    }
    census
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_without_statistics_count_only_for_a_newcomer() {
        let (mut counter, printed) = (Counter::default(), "0/1A\n11\t?\n12\t30\n12\t999");
        let of_primary = counter.take(Subject::Primary, printed, None).unwrap();
        assert_eq!(Vec::from_iter(of_primary.values().copied()), [0, CENSUS_ROWS_MAX]);

        counter.begun_at = Some(Instant::now());
        for (printed, content) in [("0/1A\n12\t?", Content::Full), ("0/1A\n12\t3", Content::Lacking)] {
            counter.take(Subject::Newcomer(1), printed, Some(&of_primary));
            assert_eq!(counter.newcomer().unwrap().content, content, "{printed}");
        }
    }
}
