//! Samples outages and SYN rates for the [`History`](crate::history::History).
//!
//! An endpoint counts as served while a node that reports serving it is heard, and neither a service nor the main page fails
//! there. A node that starts and finds nothing served counts the time in which it did not run, too. After a start or a stall, it records
//! nothing until it knows of each endpoint whether that is served.
//!
//! If the holder goes silent, the
//! outage starts when it was last heard, however long detection takes. A recorded outage is therefore never
//! shorter than the time without a holder. It is up to half a second longer if the observer hears only the holder's
//! reports. Among several observers, the shortest figure is the most accurate.
//!
//! **Invariant.** Only [`Task::AppendHistory`] and the notifications depend on this module.

use super::{Effect, Mesh, Now, Task};
use crate::flood::monitor::TrafficSeen;
use crate::history::{HistorySample, NodeSeen};
use crate::id::{Name, NodeId};
use crate::limits::PATIENCE;
use crate::plan::Epoch;
use crate::report::{Report, ServiceSeen};
use crate::time::{Instant, Span};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

/// The sampling interval.
const SAMPLE_EVERY: Span = Span::from_ms(20);
/// The interval between history entries.
const APPEND_EVERY: Span = Span::from_ms(1_000);
/// After a longer gap between calls, the core has missed events and sampling restarts.
const ABSENT_AFTER: Span = Span::from_ms(3_000);
/// The longest normal silence of a holder. A learner hears only its reports, twice a second.
const HEARD_EVERY: Span = Span::from_ms(700);
/// After a start or a stall, an endpoint that is promised, but whose holder is not heard for so long, counts as down.
const PROMISED_AT_MOST: Span = Span::from_ms(3_000);

/// A start or a stall, after which it is not yet known of each endpoint whether it is served.
#[derive(Clone, Copy, Debug)]
struct Gap {
    ended: Instant,
    is_start: bool,
}

/// The last known holder of an endpoint, and until when it served.
#[derive(Clone, Copy, Debug)]
struct Served {
    by: Option<(NodeId, Epoch)>,
    until: Instant,
    /// Outages up to this time are already counted.
    recorded: Instant,
}

/// The samples since the last history entry.
#[derive(Debug, Default)]
pub(super) struct HistorySampler {
    sampled: Option<Instant>,
    recorded: Option<Instant>,
    served: BTreeMap<Name, Served>,
    unserved: BTreeMap<Name, Span>,
    /// The endpoints whose holder failed in the last sample.
    failing: BTreeSet<Name>,
    /// The most SYNs in a second that each node sent and received.
    rates: BTreeMap<NodeId, (u32, u32)>,
    gap: Option<Gap>,
    down_before_start: Vec<Name>,
    /// For how long this node did not run before its start.
    pub(super) absent: Span,
}

impl Mesh {
    /// Takes a sample, and emits a history entry when one is due.
    pub(super) fn sample_history(&mut self, time: Now, out: &mut Vec<Effect>) {
        let now = time.at;
        match self.history_sampler.sampled {
            Some(sampled) if now.since(sampled) < SAMPLE_EVERY => return,
            Some(sampled) if now.since(sampled) < ABSENT_AFTER => {}
            Some(_) => self.history_sampler.resume(now, Gap { ended: now, is_start: false }),
            None => self.history_sampler.resume(now, Gap { ended: self.started, is_start: true }),
        }
        self.history_sampler.sampled = Some(now);
        self.history_sampler.served.retain(|name, _| self.state.plans.contains_key(name));
        if let Some(gap) = self.history_sampler.gap {
            self.judge_after(gap, time);
        }
        let mut longest = Span::ZERO;
        for name in self.state.plans.keys() {
            let holder = self.seen_holder(now, name);
            let mut missed = self.history_sampler.sample(now, name, holder);
            let failing_since = holder.and_then(|(node, ..)| self.failing_since(name, node));
            missed = missed.plus(self.history_sampler.sample_failure(now, name, failing_since));
            if missed > Span::ZERO {
                let sum = self.history_sampler.unserved.entry(name.clone()).or_default();
                *sum = sum.plus(missed);
            }
            longest = longest.max(missed);
        }
        if longest > Span::ZERO {
            self.features.downtime.add(time, longest);
        }
        self.see_rates(now);
        let recorded = self.history_sampler.recorded.unwrap_or(now);
        if now.since(recorded) >= APPEND_EVERY {
            self.history_sampler.recorded = Some(now);
            // An entry without downtime says that the site was served, and would overrule the other observers.
            if self.history_sampler.gap.is_none() {
                out.push(Effect::Task(Task::AppendHistory(Box::new(self.sample(now, now.since(recorded))))));
            }
        }
    }

    /// Finds the endpoints that have had no holder since the gap. If the first majority that this node hears after its start has no
    /// promise for one, that was not served while this node did not run either.
    fn judge_after(&mut self, gap: Gap, time: Now) {
        let now = time.at;
        let reports = Vec::from_iter(self.peer_table.fresh_reports(now));
        let config = &self.state.config;
        let voters_heard = reports.iter().filter(|report| config.voters.contains(&report.from)).count();
        let has_heard_majority = voters_heard >= config.majority();
        let mut is_known = has_heard_majority || !self.state.plans.is_empty();
        for name in self.state.plans.keys() {
            if self.history_sampler.served.contains_key(name) || self.seen_holder(now, name).is_some() {
                continue;
            }
            let is_promised =
                reports.iter().filter_map(|report| report.lease(name)).any(|it| it.promised.is_some());
            let may_have_holder = is_promised && now.since(gap.ended) < PROMISED_AT_MOST;
            if !has_heard_majority || may_have_holder {
                is_known = false;
                continue;
            }
            let sampler = &mut self.history_sampler;
            sampler.served.insert(name.clone(), Served { by: None, until: gap.ended, recorded: gap.ended });
            if gap.is_start && !is_promised {
                if sampler.down_before_start.is_empty() {
                    self.features.downtime.add_absence(time, sampler.absent);
                }
                sampler.down_before_start.push(name.clone());
            }
        }
        if is_known {
            self.history_sampler.gap = None;
        }
    }

    /// Since when the visitors of `holder` have got errors, as far as its last report tells.
    fn failing_since(&self, name: &Name, holder: NodeId) -> Option<Instant> {
        let (row, spec) = (self.peer_table.rows().get(&holder)?, self.state.site.endpoints.get(name)?);
        let Report { services, pages, .. } = &*row.report;
        let has_failed = |(service, seen): &(Name, ServiceSeen)| {
            spec.services.contains(service) && matches!(seen, ServiceSeen::Ailing(_) | ServiceSeen::Down(_))
        };
        let down_ms = pages
            .get(name)
            .and_then(|seen| seen.down_ms())
            .or(services.iter().any(has_failed).then_some(0))?;
        Some(row.received.before(Span::from_ms(down_ms.into())))
    }

    /// The node that reports serving the endpoint, and when it was last heard. A node that waits to join serves nothing, whatever
    /// its last report says, so its questions do not count.
    fn seen_holder(&self, now: Instant, name: &Name) -> Option<(NodeId, Epoch, Instant)> {
        if let Some(serving) = self.serving().get(name) {
            return Some((self.me, serving.epoch, now));
        }
        let says = |(node, row): (&NodeId, &crate::liveness::Row)| {
            let lease = row.report.lease(name)?;
            Some((*node, lease.holding?, self.joining.heard_joined(*node)?))
        };
        self.peer_table.rows().iter().filter_map(says).max_by_key(|(_, epoch, heard)| (*heard, *epoch))
    }

    /// Tracks peak rates, because a node and its report may be gone before the entry is written.
    fn see_rates(&mut self, now: Instant) {
        let fresh = self.peer_table.rows().iter().filter(|(_, row)| now.since(row.received) < PATIENCE);
        let others = fresh.map(|(node, row)| (*node, &row.report.traffic));
        for (node, traffic) in others.chain([(self.me, self.health.traffic())]) {
            let (out, inbound) = self.history_sampler.rates.entry(node).or_default();
            *out = (*out).max(most_out(traffic));
            *inbound = (*inbound).max(most_inbound(traffic));
        }
    }

    fn sample(&mut self, now: Instant, span: Span) -> HistorySample {
        let ms = |span: Span| u32::try_from(span.as_ms()).unwrap_or(u32::MAX);
        let rates = core::mem::take(&mut self.history_sampler.rates);
        let seen = |node: &NodeId| {
            let heard = self.peer_table.heard(*node).unwrap_or(self.started);
            let silent = *node != self.me && now.since(heard) >= PATIENCE;
            let (out, inbound) = rates.get(node).copied().unwrap_or_default();
            NodeSeen { out, inbound, silent_ms: if silent { ms(span) } else { 0 } }
        };
        let nodes = self.state.members.keys().map(|node| (*node, seen(node))).collect();
        let unserved = core::mem::take(&mut self.history_sampler.unserved).into_iter();
        let unserved_ms = unserved.map(|(name, span)| (name, ms(span))).filter(|(_, ms)| *ms > 0).collect();
        let down_before_start = core::mem::take(&mut self.history_sampler.down_before_start);
        HistorySample { span_ms: ms(span), nodes, unserved_ms, down_before_start }
    }
}

/// The current rate, or the peak of an ongoing flood, which may be shorter than the rate's window.
fn most_out(traffic: &TrafficSeen) -> u32 {
    let flood = traffic.flood.as_ref().filter(|flood| flood.ended_unix_ms.is_none());
    flood.map_or(0, |flood| flood.peak).max(traffic.out.syn)
}

fn most_inbound(traffic: &TrafficSeen) -> u32 {
    let attack = traffic.attack.as_ref().filter(|attack| attack.ended_unix_ms.is_none());
    attack.map_or(0, |attack| attack.peak).max(traffic.inbound.syn)
}

impl HistorySampler {
    /// Begins again after a gap. Holders must be heard anew, but an endpoint without one stays down until then.
    fn resume(&mut self, now: Instant, gap: Gap) {
        // A start that is not judged yet stays the gap.
        self.gap.get_or_insert(gap);
        self.recorded = Some(now);
        self.failing.clear();
        self.served.retain(|_, served| served.by.is_none());
        for served in self.served.values_mut() {
            (served.until, served.recorded) = (now, now);
        }
    }

    /// Returns the outage time that a failure on the holder adds to what is counted already.
    fn sample_failure(&mut self, now: Instant, name: &Name, since: Option<Instant>) -> Span {
        let (Some(served), Some(since)) = (self.served.get_mut(name), since) else {
            self.failing.remove(name);
            return Span::ZERO;
        };
        // A report shows a failed service only from its arrival on, although it may have failed in the report before.
        let has_just_failed = self.failing.insert(name.clone());
        let from = if has_just_failed { since.max(served.recorded) } else { served.recorded };
        served.recorded = now;
        now.since(from)
    }

    /// Returns the outage time that this sample adds.
    fn sample(&mut self, now: Instant, name: &Name, holder: Option<(NodeId, Epoch, Instant)>) -> Span {
        let Some(before) = self.served.get(name).copied() else {
            // There is no outage before the first holder is seen.
            if let Some((node, epoch, heard)) = holder {
                let served = Served { by: Some((node, epoch)), until: heard, recorded: heard };
                self.served.insert(name.clone(), served);
            }
            return Span::ZERO;
        };
        let from = before.until.max(before.recorded);
        let (after, missed) = match holder {
            None if before.by.is_some() => {
                // The holder has just reported that it stopped serving.
                let until = if now.since(before.until) < HEARD_EVERY { now } else { before.until };
                (Served { by: None, until, recorded: before.recorded }, Span::ZERO)
            }
            None => (Served { recorded: now, ..before }, now.since(from)),
            Some((node, epoch, heard)) if heard > before.until => {
                let same = before.by == Some((node, epoch)) && heard.since(before.until) < HEARD_EVERY;
                let (missed, recorded) = if same {
                    (Span::ZERO, before.recorded)
                } else {
                    (heard.since(from), before.recorded.max(heard))
                };
                (Served { by: Some((node, epoch)), until: heard, recorded }, missed)
            }
            Some(_) if now.since(before.until) >= HEARD_EVERY => {
                (Served { recorded: now, ..before }, now.since(from))
            }
            Some(_) => (before, Span::ZERO),
        };
        self.served.insert(name.clone(), after);
        missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Instant {
        Instant::ZERO.after(Span::from_ms(ms))
    }

    /// The total outage in milliseconds for a series of samples: (time, (holder, time last heard)).
    fn missed(seen: &[(u64, Option<(u64, u64)>)]) -> u64 {
        let mut history_sampler = HistorySampler::default();
        let name: Name = "www".parse().unwrap();
        let sample = |(at, holder): &(u64, Option<(u64, u64)>)| {
            let holder = holder.map(|(node, heard)| (NodeId(node), Epoch::default(), ms(heard)));
            history_sampler.sample(ms(*at), &name, holder).as_ms()
        };
        seen.iter().map(sample).sum()
    }

    #[test]
    fn regular_reports_from_the_holder_mean_no_outage() {
        let seen: Vec<_> = (0..50).map(|i| (1_000 + 20 * i, Some((1, 1_000 + 20 * i / 500 * 500)))).collect();
        assert_eq!(missed(&seen), 0);
    }

    #[test]
    fn an_outage_starts_when_the_dead_holder_was_last_heard() {
        let dead = (1_000..1_380).step_by(20).map(|at| (at, Some((1, 1_000))));
        let next = (1_380..2_000).step_by(20).map(|at| (at, Some((2, at))));
        assert_eq!(missed(&dead.chain(next).collect::<Vec<_>>()), 380);
    }

    #[test]
    fn an_ongoing_outage_is_counted_once() {
        let dead = (1_000..60_000).step_by(20).map(|at| (at, Some((1, 1_000))));
        let all: Vec<_> = dead.collect();
        assert_eq!(missed(&all), 58_980);
        let ended: Vec<_> = all.into_iter().chain([(60_000, Some((2, 60_000)))]).collect();
        assert_eq!(missed(&ended), 59_000);
    }

    #[test]
    fn an_outage_starts_when_the_holder_reports_that_it_stopped() {
        let seen = [(1_000, Some((1, 1_000))), (1_020, None), (1_040, None), (1_060, Some((2, 1_060)))];
        assert_eq!(missed(&seen), 40);
    }
}
