//! Merges the histories of several observers.
//!
//! **Invariant.** If any observer saw an endpoint served or a node alive, that counts, because a partitioned
//! observer sees everything as down. A node's record of its own reachability is ignored.

use crate::json::{NodeInterval, ReportTimeline, TimelineInterval, Unserved};
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::history::{Bucket, NodeSeen, Series};
use stead_proto::id::{Name, NodeId};

/// A sample covers about a second, and falls into one interval.
const SAMPLE_MS_MAX: u64 = 1_500;
/// An observer counts for the silence of nodes only if it covered at least this share of the longest coverage.
const COVERAGE_PERCENT_MIN: u64 = 90;

pub(crate) fn course(seen: &BTreeMap<NodeId, Series>, name_of: impl Fn(NodeId) -> String) -> ReportTimeline {
    // All nodes choose the resolution by the same rule. Skip one whose release chose differently.
    let Some(span_ms) = seen.values().map(|series| series.span_ms).max() else {
        return ReportTimeline::default();
    };
    let mut by_time: BTreeMap<u64, Vec<(NodeId, &Bucket)>> = BTreeMap::new();
    for (observer, series) in seen.iter().filter(|(_, series)| series.span_ms == span_ms) {
        for stretch in &series.stretches {
            by_time.entry(stretch.from_unix_ms).or_default().push((*observer, stretch));
        }
    }
    let stretches =
        by_time.into_iter().map(|(from, seen)| together(from, span_ms, &seen, &name_of)).collect();
    ReportTimeline { span_ms, stretches }
}

fn together(
    from_unix_ms: u64,
    span_ms: u64,
    all: &[(NodeId, &Bucket)],
    name_of: impl Fn(NodeId) -> String,
) -> TimelineInterval {
    let longest = all.iter().map(|(_, stretch)| u64::from(stretch.seen_ms)).max().unwrap_or_default();
    let there = |(_, stretch): &&(NodeId, &Bucket)| {
        u64::from(stretch.seen_ms) * 100 >= longest * COVERAGE_PERCENT_MIN
    };
    let witnesses: Vec<_> = all.iter().filter(there).collect();
    let endpoints: BTreeSet<&Name> = all.iter().flat_map(|(_, stretch)| stretch.unserved_ms.keys()).collect();
    let least = |endpoint: &Name| {
        let recorded =
            |stretch: &Bucket| u64::from(stretch.unserved_ms.get(endpoint).copied().unwrap_or_default());
        // An observer may have missed an outage while it did not run, above all that of its own loss.
        let at_most = |(_, stretch): &(NodeId, &Bucket)| recorded(stretch) + unseen_ms(longest, stretch);
        all.iter().map(at_most).min().unwrap_or_default().min(span_ms)
    };
    let unserved = endpoints.into_iter().map(|name| Unserved { endpoint: name.to_string(), ms: least(name) });
    let nodes: BTreeSet<NodeId> = all.iter().flat_map(|(_, stretch)| stretch.nodes.keys().copied()).collect();
    let node = |id: NodeId| {
        let most = |figure: fn(&NodeSeen) -> u32| {
            all.iter().filter_map(|(_, stretch)| stretch.nodes.get(&id)).map(figure).max().unwrap_or_default()
        };
        let others = witnesses.iter().filter(|(observer, _)| *observer != id);
        let silent =
            others.filter_map(|(_, stretch)| stretch.nodes.get(&id)).map(|seen| seen.silent_ms).min();
        NodeInterval {
            node: name_of(id),
            out: most(|seen| seen.out),
            inbound: most(|seen| seen.inbound),
            silent_ms: u64::from(silent.unwrap_or_default()).min(span_ms),
        }
    };
    TimelineInterval {
        from_unix_ms,
        seen_ms: longest.min(span_ms),
        nodes: nodes.into_iter().map(node).collect(),
        unserved: unserved.filter(|unserved| unserved.ms > 0).collect(),
    }
}

/// For how long an observer did not run, if that is more than the rounding of its samples.
fn unseen_ms(longest_ms: u64, stretch: &Bucket) -> u64 {
    Some(longest_ms.saturating_sub(stretch.seen_ms.into()))
        .filter(|ms| *ms > SAMPLE_MS_MAX)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stretch(seen_ms: u32, silent: &[(u64, u32)], unserved: u32) -> Bucket {
        let node = |(id, silent_ms): &(u64, u32)| {
            (NodeId(*id), NodeSeen { out: 5, inbound: 1, silent_ms: *silent_ms })
        };
        Bucket {
            from_unix_ms: 10_000,
            seen_ms,
            nodes: silent.iter().map(node).collect(),
            unserved_ms: BTreeMap::from([("www".parse().unwrap(), unserved)]),
        }
    }

    fn merged(seen: &[(u64, Bucket)]) -> TimelineInterval {
        let series = |(id, stretch): &(u64, Bucket)| {
            (NodeId(*id), Series { span_ms: 10_000, stretches: vec![stretch.clone()] })
        };
        let all = seen.iter().map(series).collect();
        course(&all, |id| id.to_string()).stretches.remove(0)
    }

    #[test]
    fn a_partitioned_observer_does_not_add_downtime() {
        let alone = stretch(10_000, &[(1, 10_000), (2, 10_000), (3, 0)], 10_000);
        let together = [
            stretch(10_000, &[(1, 0), (2, 0), (3, 9_000)], 380),
            stretch(9_990, &[(1, 0), (2, 0), (3, 9_500)], 450),
        ];
        let [first, second] = together;
        let merged = merged(&[(1, first), (2, second), (3, alone)]);
        assert_eq!(merged.unserved, [Unserved { endpoint: "www".into(), ms: 380 }]);
        let silent: Vec<u64> = merged.nodes.iter().map(|node| node.silent_ms).collect();
        assert_eq!(silent, [0, 0, 9_000], "a node's record of itself is ignored");
    }

    #[test]
    fn a_holder_that_rebooted_does_not_hide_its_own_outage() {
        let merged = merged(&[(1, stretch(1_800_000, &[], 4_000)), (2, stretch(1_770_000, &[], 0))]);
        assert_eq!(merged.unserved[0].ms, 4_000);
    }

    #[test]
    fn an_observer_with_little_coverage_does_not_hide_an_outage() {
        let merged = merged(&[(1, stretch(10_000, &[], 4_000)), (2, stretch(500, &[], 0))]);
        assert_eq!(merged.unserved[0].ms, 4_000);
        assert_eq!(merged.seen_ms, 10_000);
    }
}
