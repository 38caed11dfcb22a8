//! Weeks of coarse history of the nodes and endpoints, as one node observed them, for operators.
//!
//! It has three resolutions (10 s for an hour, 2 min for a day, 30 min for five weeks), like RRDtool's
//! round-robin archives. It never enters the log, and no decision depends on it.
//!
//! **Invariant.** Its size is bounded, whatever the wall clock does: each resolution keeps a fixed number of
//! the newest buckets, each with at most [`NODES_MAX`] nodes and [`ENDPOINTS_MAX`] endpoints.

use crate::id::{Name, NodeId};
use crate::limits::{ENDPOINTS_MAX, NODES_MAX};
use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::Range;
use serde::{Deserialize, Serialize};

/// For each resolution: the bucket length in milliseconds, and the number of buckets.
const SCALES: [(u64, usize); 3] = [(10_000, 360), (120_000, 720), (1_800_000, 1_680)];

/// One sample, covering about the last second.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistorySample {
    pub span_ms: u32,
    /// Every node of the roster.
    pub nodes: Vec<(NodeId, NodeSeen)>,
    /// The downtime of each endpoint, which ends with the sample. An outage that is detected late makes it longer than the span.
    pub unserved_ms: Vec<(Name, u32)>,
    /// At most once after the start: the endpoints, if they were down while this node did not run.
    pub down_before_start: Vec<Name>,
}

/// One node in one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSeen {
    /// The peak of outbound SYNs per second, from its own reports.
    pub out: u32,
    /// The peak of inbound SYNs per second, from its own reports.
    pub inbound: u32,
    /// How long it was not heard.
    pub silent_ms: u32,
}

/// One time bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    pub from_unix_ms: u64,
    /// How long the observing node was running in this bucket.
    pub seen_ms: u32,
    pub nodes: BTreeMap<NodeId, NodeSeen>,
    /// The downtime of each endpoint that had any.
    pub unserved_ms: BTreeMap<Name, u32>,
}

/// The buckets of one resolution.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    /// The bucket length.
    pub span_ms: u64,
    /// Oldest first. Buckets in which the observing node was not running are missing.
    pub stretches: Vec<Bucket>,
}

/// For each resolution, the buckets by Unix time divided by bucket length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History([BTreeMap<u64, Bucket>; 3]);

impl History {
    /// Adds a sample that ends at `unix_ms`.
    pub fn add(&mut self, unix_ms: u64, sample: &HistorySample) {
        for ((span_ms, most), stretches) in SCALES.into_iter().zip(&mut self.0) {
            let number = unix_ms / span_ms;
            let from_unix_ms = number.saturating_mul(span_ms);
            let new = || Bucket { from_unix_ms, ..Bucket::default() };
            stretches.entry(number).or_insert_with(new).add(sample);
            while stretches.len() > most {
                stretches.pop_first();
            }
        }
        for (endpoint, ms) in &sample.unserved_ms {
            let end_unix_ms = unix_ms.saturating_add(1);
            self.spread(end_unix_ms.saturating_sub((*ms).into())..end_unix_ms, |bucket, ms| {
                bucket.add_downtime(endpoint, ms)
            });
        }
    }

    /// Adds a time in which no node ran, so that nothing served these endpoints.
    pub fn add_outage(&mut self, unix_ms: Range<u64>, endpoints: &[Name]) {
        self.spread(unix_ms, |bucket, ms| {
            bucket.seen_ms = bucket.seen_ms.saturating_add(ms);
            endpoints.iter().for_each(|endpoint| bucket.add_downtime(endpoint, ms));
        });
    }

    /// When the last sample was taken, or a few seconds earlier.
    #[must_use]
    pub fn end_unix_ms(&self) -> Option<u64> {
        let last = self.0.first()?.values().next_back()?;
        Some(last.from_unix_ms.saturating_add(last.seen_ms.into()))
    }

    /// Calls `add` for each bucket that overlaps a time, with the milliseconds that it has of it.
    fn spread(&mut self, unix_ms: Range<u64>, add: impl Fn(&mut Bucket, u32)) {
        if unix_ms.is_empty() {
            return;
        }
        for ((span_ms, most), stretches) in SCALES.into_iter().zip(&mut self.0) {
            for number in (unix_ms.start / span_ms..unix_ms.end.div_ceil(span_ms)).rev().take(most) {
                let from_unix_ms = number.saturating_mul(span_ms);
                let overlap_ms =
                    unix_ms.end.min(from_unix_ms.saturating_add(span_ms)) - unix_ms.start.max(from_unix_ms);
                let bucket =
                    stretches.entry(number).or_insert_with(|| Bucket { from_unix_ms, ..Bucket::default() });
                add(bucket, u32::try_from(overlap_ms).unwrap_or(u32::MAX));
            }
            while stretches.len() > most {
                stretches.pop_first();
            }
        }
    }

    /// The buckets since `since_unix_ms`, at the finest resolution that reaches back to that time or to the
    /// oldest data.
    #[must_use]
    pub fn since(&self, since_unix_ms: u64, now_unix_ms: u64) -> Series {
        let oldest = self.0.last().and_then(|coarsest| coarsest.values().next());
        let known_since = oldest.map_or(since_unix_ms, |oldest| oldest.from_unix_ms.max(since_unix_ms));
        let age = now_unix_ms.saturating_sub(known_since);
        let reaches = |((span_ms, most), _): &((u64, usize), _)| {
            span_ms.saturating_mul(u64::try_from(*most).unwrap_or(u64::MAX)) >= age
        };
        let mut scales = SCALES.into_iter().zip(&self.0);
        let scale = scales.clone().find(reaches).or_else(|| scales.next_back());
        let Some(((span_ms, _), stretches)) = scale else { return Series::default() };
        let first = since_unix_ms / span_ms;
        let stretches = stretches.range(first..).map(|(_, stretch)| stretch.clone()).collect();
        Series { span_ms, stretches }
    }
}

impl Bucket {
    fn add(&mut self, sample: &HistorySample) {
        self.seen_ms = self.seen_ms.saturating_add(sample.span_ms);
        for (node, seen) in &sample.nodes {
            if let Some(entry) = bounded_entry(&mut self.nodes, node, NODES_MAX) {
                entry.out = entry.out.max(seen.out);
                entry.inbound = entry.inbound.max(seen.inbound);
                entry.silent_ms = entry.silent_ms.saturating_add(seen.silent_ms);
            }
        }
    }

    fn add_downtime(&mut self, endpoint: &Name, ms: u32) {
        if let Some(entry) = bounded_entry(&mut self.unserved_ms, endpoint, ENDPOINTS_MAX) {
            *entry = entry.saturating_add(ms);
        }
    }
}

fn bounded_entry<'a, K: Ord + Clone, V: Default>(
    map: &'a mut BTreeMap<K, V>,
    key: &K,
    most: usize,
) -> Option<&'a mut V> {
    if !map.contains_key(key) && map.len() >= most {
        return None;
    }
    Some(map.entry(key.clone()).or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: u64 = 1_800_000_000_000;
    const DAY: u64 = 86_400_000;

    fn sample(out: u32, unserved: u32) -> HistorySample {
        let seen = NodeSeen { out, inbound: 1, silent_ms: 0 };
        let endpoint = "www".parse().unwrap();
        HistorySample {
            span_ms: 1_000,
            nodes: alloc::vec![(NodeId(1), seen)],
            unserved_ms: alloc::vec![(endpoint, unserved)],
            ..HistorySample::default()
        }
    }

    #[test]
    fn a_bucket_keeps_the_peak_rate_and_the_total_downtime() {
        let mut history = History::default();
        for (second, (out, unserved)) in (0_u64..).zip([(3, 0), (900, 250), (4, 120)]) {
            history.add(NOON + 1_000 * second, &sample(out, unserved));
        }
        let series = history.since(NOON - 60_000, NOON + 3_000);
        let [stretch] = series.stretches.as_slice() else { panic!("{series:?}") };
        assert_eq!((series.span_ms, stretch.from_unix_ms, stretch.seen_ms), (10_000, NOON, 3_000));
        assert_eq!(stretch.nodes[&NodeId(1)], NodeSeen { out: 900, inbound: 1, silent_ms: 0 });
        assert_eq!(stretch.unserved_ms.values().collect::<Vec<_>>(), [&370]);
    }

    #[test]
    fn downtime_is_counted_in_the_buckets_in_which_it_happened() {
        let mut history = History::default();
        history.add(NOON + 999, &sample(0, 0));
        let stopped = history.end_unix_ms().unwrap();
        history.add_outage(stopped..NOON + 12_000, &["www".parse().unwrap()]);
        history.add(NOON + 44_999, &sample(0, 17_000));
        let series = history.since(NOON, NOON + 45_000);
        let down: Vec<u32> =
            series.stretches.iter().map(|bucket| bucket.unserved_ms.values().sum()).collect();
        assert_eq!(down, [9_000, 2_000, 2_000, 10_000, 5_000]);
    }

    #[test]
    fn longer_ranges_use_coarser_resolutions() {
        let mut history = History::default();
        let weeks = 40 * DAY;
        for minute in 0..weeks / 60_000 {
            history.add(NOON + minute * 60_000, &sample(1, 0));
        }
        let now = NOON + weeks;
        let told = |ms: u64| {
            let series = history.since(now - ms, now);
            (series.span_ms, series.stretches.len())
        };
        assert_eq!(told(3_000_000), (10_000, 50), "a minute apart, on the scale of ten seconds");
        assert_eq!(told(DAY), (120_000, 720));
        assert_eq!(told(21 * DAY), (1_800_000, 1_008));
        assert_eq!(told(400 * DAY), (1_800_000, 1_680), "no more than is kept");
    }

    #[test]
    fn a_short_history_uses_the_finest_resolution_for_any_range() {
        let mut history = History::default();
        for second in 0..600 {
            history.add(NOON + second * 1_000, &sample(1, 0));
        }
        let series = history.since(NOON - 30 * DAY, NOON + 600_000);
        assert_eq!((series.span_ms, series.stretches.len()), (10_000, 60));
    }

    #[test]
    fn wall_clock_jumps_do_not_erase_other_buckets() {
        let mut history = History::default();
        history.add(NOON, &sample(7, 0));
        history.add(NOON + 100 * 365 * DAY, &sample(1, 0));
        history.add(0, &sample(1, 0));
        history.add(NOON + 1_000, &sample(2, 0));
        let series = history.since(NOON - DAY, NOON + 2_000);
        assert_eq!(series.stretches[0].nodes[&NodeId(1)].out, 7);
        assert_eq!(series.stretches[0].seen_ms, 2_000);
    }

    #[test]
    fn names_and_nodes_are_bounded() {
        let mut history = History::default();
        for n in 0..200_u64 {
            let nodes = alloc::vec![(NodeId(n), NodeSeen::default())];
            let endpoint = alloc::format!("e{n}").parse().unwrap();
            let unserved_ms = alloc::vec![(endpoint, 1)];
            history.add(NOON, &HistorySample { span_ms: 1, nodes, unserved_ms, ..HistorySample::default() });
        }
        let series = history.since(NOON, NOON);
        assert_eq!(series.stretches[0].nodes.len(), NODES_MAX);
        assert_eq!(series.stretches[0].unserved_ms.len(), ENDPOINTS_MAX);
    }
}
