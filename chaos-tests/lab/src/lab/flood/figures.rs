//! Statistics over flood runs.

use serde::Serialize;

use super::fastnetmon::RivalRun;
use super::scenario::{Goal, Scenario};
use super::scene::FloodRun;

/// Nearest-rank percentiles, so each is a measured value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Spread {
    /// The median.
    pub p50: u64,
    /// The 99th percentile. With fewer than 100 values, the maximum.
    pub p99: u64,
    /// The largest.
    pub max: u64,
}

impl Spread {
    /// `None` if there are no values.
    #[must_use]
    pub fn of(values: impl IntoIterator<Item = u64>) -> Option<Self> {
        let mut sorted: Vec<u64> = values.into_iter().collect();
        sorted.sort_unstable();
        let rank = |percent: usize| {
            let rank = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
            sorted.get(rank).copied()
        };
        Some(Self { p50: rank(50)?, p99: rank(99)?, max: sorted.last().copied()? })
    }
}

impl std::fmt::Display for Spread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}/{}", self.p50, self.p99, self.max)
    }
}

/// The results of many runs of one flood. Times count from the first SYN at the victim.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    /// The scenario's name.
    pub scenario: String,
    /// Completed runs.
    pub runs: usize,
    /// Runs that did not complete.
    pub failed: usize,
    /// Runs in which the flood was throttled.
    pub throttled: usize,
    /// Time until throttling.
    pub throttled_ms: Option<Spread>,
    /// SYNs at the victim before throttling, including those that the capture dropped.
    pub left_until_then: Option<Spread>,
    /// SYNs at the victim in all.
    pub left_in_all: Option<Spread>,
    /// Until every peer had a report of the flood, in runs where that happened.
    pub shown_ms: Option<Spread>,
    /// Runs in which every peer had a report.
    pub shown: usize,
    /// Until the mesh had an incident.
    pub opened_ms: Option<Spread>,
    /// In how many runs the incident was closed in the end.
    pub closed: usize,
    /// The largest amount by which the incident undercounted the SYNs that reached the victim.
    pub untold_max: u64,
    /// Requests of visitors meanwhile.
    pub asked: u64,
    /// Of these, those that failed.
    pub unserved: u64,
    /// The target.
    pub goal: Option<Goal>,
    /// FastNetMon's results for the same flood on a separate host, if it was run.
    pub rival: Option<RivalRow>,
    /// Whether the general requirements and the target were met.
    pub reached: bool,
}

/// FastNetMon's results over many runs of one flood.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct RivalRow {
    /// The number of runs.
    pub runs: usize,
    /// Runs with an alert.
    pub told: usize,
    /// Time until the alert. FastNetMon itself does not throttle.
    pub told_ms: Option<Spread>,
    /// SYNs at the victim before the alert, or in total without one.
    pub left: Option<Spread>,
}

impl RivalRow {
    /// `None` if there are no runs.
    #[must_use]
    pub fn of(runs: &[RivalRun]) -> Option<Self> {
        let told_ms = Spread::of(runs.iter().filter_map(|run| run.told_ms));
        let told = runs.iter().filter(|run| run.told_ms.is_some()).count();
        let left = Some(Spread::of(runs.iter().map(|run| run.left))?);
        Some(Self { runs: runs.len(), told, told_ms, left })
    }
}

impl Row {
    #[must_use]
    pub fn of(scenario: Scenario, plays: &[FloodRun], failed: usize, rival: &[RivalRun]) -> Self {
        let ms = |of: fn(&FloodRun) -> Option<stead_proto::time::Span>| {
            Spread::of(plays.iter().filter_map(of).map(stead_proto::time::Span::as_ms))
        };
        let throttled_ms = ms(|play| play.verdict.map(|verdict| verdict.took()));
        let left_until_then = Spread::of(plays.iter().filter_map(|p| p.verdict.map(|v| v.before + p.lost)));
        let left_in_all = Spread::of(plays.iter().filter_map(|p| p.verdict.map(|v| v.all + p.lost)));
        let count = |fits: fn(&FloodRun) -> bool| plays.iter().filter(|play| fits(play)).count();
        let (throttled, shown) = (count(|p| p.verdict.is_some()), count(|p| p.shown.is_some()));
        let closed = count(|play| play.told.is_some());
        let untold = |play: &FloodRun| Some((play.verdict?.all + play.lost).saturating_sub(play.told?.1));
        let goal = scenario.goal();
        let in_goal = goal.is_none_or(|goal| {
            throttled_ms.is_some_and(|t| t.p99 <= goal.throttled_p99_ms)
                && left_until_then.is_some_and(|left| left.max <= goal.left_max)
        });
        let unserved = plays.iter().map(|play| play.failed).sum();
        let all = plays.len();
        Self {
            scenario: scenario.to_string(),
            runs: all,
            failed,
            throttled,
            throttled_ms,
            left_until_then,
            left_in_all,
            shown_ms: ms(|play| play.shown),
            shown,
            opened_ms: ms(|play| play.opened),
            closed,
            untold_max: plays.iter().filter_map(untold).max().unwrap_or_default(),
            asked: plays.iter().map(|play| play.asked).sum(),
            unserved,
            goal,
            rival: RivalRow::of(rival),
            reached: in_goal
                && failed == 0
                && all > 0
                && [throttled, shown, closed].iter().all(|count| *count == all)
                && unserved == 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::flooder::{Sent, Way};
    use super::super::verdict::Verdict;
    use super::*;
    use stead_proto::time::{Instant, Span};

    fn play(throttled_ms: u64, before: u64) -> FloodRun {
        let throttled = Instant::ZERO.after(Span::from_ms(throttled_ms));
        let verdict = Verdict { first: Instant::ZERO, throttled, before, all: before + 40 };
        FloodRun {
            node: 0,
            held: false,
            verdict: Some(verdict),
            lost: 0,
            shown: Some(Span::from_ms(400)),
            opened: Some(Span::from_ms(500)),
            sent: Sent::default(),
            asked: 800,
            failed: 0,
            told: Some((4_000, 61)),
            incident: Some(7),
        }
    }

    fn reached(plays: &[FloodRun], failed: usize) -> bool {
        Row::of(Scenario { way: Way::Raw, per_s: Some(1_000) }, plays, failed, &[]).reached
    }

    #[test]
    fn spreads_are_values_that_were_measured() {
        assert_eq!(Spread::of(1..=20), Some(Spread { p50: 10, p99: 20, max: 20 }));
        assert_eq!(Spread::of([]), None);
    }

    #[test]
    fn each_requirement_can_fail_a_row() {
        let good = play(120, 130);
        assert!(reached(std::slice::from_ref(&good), 0));
        assert!(!reached(std::slice::from_ref(&good), 1), "a run failed");
        assert!(!reached(&[], 0), "there were no runs");
        let bad = [
            play(301, 130),
            play(120, 301),
            FloodRun { verdict: None, ..good.clone() },
            FloodRun { shown: None, ..good.clone() },
            FloodRun { told: None, ..good.clone() },
            FloodRun { failed: 1, ..good.clone() },
            FloodRun { lost: 200, ..good },
        ];
        assert!(bad.iter().all(|play| !reached(std::slice::from_ref(play), 0)));
    }
}
