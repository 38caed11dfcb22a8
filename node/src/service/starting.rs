//! Whether a service or a database is still starting. Another start would end this one, and might take as long again.

use std::time::Duration;

use tokio::time::Instant;

/// A start that takes longer has hung. A small server that boots all its programs at once can need minutes for each.
const START_MAX: Duration = Duration::from_secs(600);

/// For something that has been alive for `age`, and that last worked at `worked_at`. If it has worked since it began, its start is over.
pub(crate) fn is_starting(age: Duration, worked_at: Option<Instant>) -> bool {
    age < START_MAX && worked_at.is_none_or(|at| age < at.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_start_gets_minutes_and_is_over_once_the_program_has_worked() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        let worked_at = Instant::now();
        tokio::time::advance(minutes(5)).await;
        assert_eq!([9, 10].map(|age| is_starting(minutes(age), None)), [true, false]);
        assert_eq!([4, 6].map(|age| is_starting(minutes(age), Some(worked_at))), [true, false]);
    }
}
