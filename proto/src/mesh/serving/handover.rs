//! A handover that loses no write. A holder with data closes its gate, stops its jobs, and sends the last changes to the
//! successor. It keeps the lease meanwhile, so that nobody else serves. If the changes do not arrive, it calls an ordered move off.
//! If it cannot, because it is lost or has to go, its release does not name the successor. That server then tells the operator.
//! A holder without data waits only for its jobs, and only if the end of the lease would freeze them.
//!
//! **Invariant.** The lease protocol is the same with and without this. The gate only closes earlier, and a holder that stays
//! takes over from the successor like any other node.

use super::shutdown::Shutdown;
use super::since::Since;
use crate::features::files::handover::{
    CALL_OFF_SINCE, Handover, ORDERED_SEND_MAX, Obstacle, SEND_MAX, SINCE, STORE_SAVES_WITHIN,
};
use crate::features::files::spec::FilesKind;
use crate::features::jobs::permits::FINISH_MAX;
use crate::id::{Name, NodeId};
use crate::lease::Readiness;
use crate::mesh::{Effect, Mesh, Task};
use crate::plan::Epoch;
use crate::report::ServiceSeen;
use crate::report::upkeep::CalledOff;
use crate::roster::Standing;
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{boxed::Box, vec::Vec};

/// Jobs are killed before this. If that cannot be seen, as without Docker's daemon, the changes are sent anyhow.
const JOBS_STOP_WITHIN: Span = Span::from_ms(8_000);
/// A successor that is ready asks for the lease at once. Until the move is over, the log names it for the database and the files.
const SUCCESSOR_ASKS_WITHIN: Span = Span::from_ms(60_000);

#[derive(Debug, Default)]
pub(crate) struct Handovers {
    /// By endpoint.
    all: BTreeMap<Name, UnderWay>,
    called_off: BTreeMap<Name, CalledOff>,
    /// The log index of the last order for which a holder has released the lease to this node.
    released: BTreeMap<Name, u64>,
    /// The last [`Task::SendLastChanges`] and [`Task::Write`].
    ordered: BTreeMap<Name, Handover>,
    held: BTreeSet<Name>,
    /// The ordered moves for which no handover has begun: each endpoint, with the log index of the order and the successor.
    unanswered: Since<(Name, u64, NodeId)>,
}

#[derive(Clone, Debug)]
struct UnderWay {
    handover: Handover,
    /// The databases and directories that the successor still lacks.
    lacking: BTreeSet<Name>,
    /// The first that it will not get.
    failure: Option<(Name, Obstacle)>,
    /// Whether an operator has asked for it, by a move or a drain, and data must follow.
    is_planned: bool,
    /// Whether the endpoint only goes home. That is planned too, and is given up if anything fails.
    is_return: bool,
    /// Unless it is planned.
    jobs_stop_within: Span,
    sending_since: Option<Instant>,
}

impl Handovers {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the gate of this endpoint is closed although the lease is held.
    pub(crate) fn has(&self, endpoint: &Name) -> bool {
        self.all.contains_key(endpoint)
    }

    /// Returns whether there was one.
    pub(super) fn end(&mut self, endpoint: &Name) -> bool {
        self.all.remove(endpoint).is_some()
    }

    pub(crate) const fn called_off(&self) -> &BTreeMap<Name, CalledOff> {
        &self.called_off
    }

    pub(crate) fn take_sent(&mut self, data: &Name, begun: Instant, result: Result<(), Obstacle>) {
        for under_way in self.all.values_mut().filter(|under_way| under_way.handover.begun == begun) {
            if under_way.lacking.remove(data)
                && let Err(obstacle) = result
            {
                under_way.failure.get_or_insert((data.clone(), obstacle));
            }
        }
    }
}

impl Mesh {
    /// Begins to hand the endpoint to `to`, if that needs its last changes first. Returns whether this node keeps the lease for now.
    pub(super) fn prepare_handover(
        &mut self,
        now: Instant,
        name: &Name,
        to: NodeId,
        out: &mut Vec<Effect>,
    ) -> bool {
        self.prepare(now, name, to, false, out)
    }

    pub(super) fn begin_return(&mut self, now: Instant, name: &Name, home: NodeId, out: &mut Vec<Effect>) {
        let is_possible = self.shutdown == Shutdown::NotBegun
            && self.known_failure(now, &self.data_to_send(name, true), home).is_none();
        if is_possible && !self.prepare(now, name, home, true, out) {
            self.with_lease(now, name, out, |lease, view, outputs| lease.hand_over(now, view, home, outputs));
        }
    }

    fn prepare(
        &mut self,
        now: Instant,
        name: &Name,
        to: NodeId,
        is_return: bool,
        out: &mut Vec<Effect>,
    ) -> bool {
        if self.handovers.has(name) {
            return true;
        }
        let may_begin = self.state.version >= SINCE
            && matches!(self.shutdown, Shutdown::NotBegun | Shutdown::HandingOver);
        let Some(serving) = self.serving().get(name).filter(|_| may_begin).cloned() else { return false };
        let order = self.move_order(name, to);
        let is_drained = self.state.members.get(&self.me).is_some_and(|me| me.standing == Standing::Drained);
        let is_planned = is_return || order.is_some() || (is_drained && self.state.version >= CALL_OFF_SINCE);
        let mut lacking = self.data_to_send(name, is_planned);
        if let Some(order) = order.filter(|order| self.may_call_off(name, *order)) {
            if self.handovers.called_off.get(name).is_some_and(|earlier| earlier.order == order) {
                return true;
            }
            let of_database =
                self.state.database_lacking_on(name, to).map(|data| (data, Obstacle::NotSynchronous));
            if let Some(failure) = of_database.or_else(|| self.known_failure(now, &lacking, to)) {
                self.call_off(now, name, (order, to), &failure, out);
                return true;
            }
        }
        lacking.retain(|data| {
            self.state.files_servers(data).is_superset(&[self.me, to].into()) && !self.holds_mistake_in(data)
        });
        let has_data = !lacking.is_empty();
        let freezes_jobs = self.features.jobs.freezing().any(|endpoint| endpoint == name);
        if !(has_data || freezes_jobs) || self.peer_table.fresh_report(now, to).is_none() {
            return false;
        }
        out.push(Effect::StopServing { endpoint: name.clone(), serving: Box::new(serving) });
        let under_way = UnderWay {
            handover: Handover { to, begun: now },
            lacking,
            failure: None,
            is_planned: is_planned && has_data,
            is_return,
            jobs_stop_within: if self.has_working_store(name) {
                STORE_SAVES_WITHIN
            } else {
                JOBS_STOP_WITHIN
            },
            sending_since: None,
        };
        self.handovers.all.insert(name.clone(), under_way);
        self.reporter.expedite();
        true
    }

    /// The holder has released the lease, and has named this node.
    pub(super) fn take_release(&mut self, name: &Name) {
        let order = self.state.plans.get(name).map(|plan| (name.clone(), plan.origin()));
        self.handovers.released.extend(order);
    }

    /// Notes a lease that this node was ordered to take, and has got without the last changes.
    pub(super) fn check_takeover(&mut self, name: &Name, epoch: Epoch) {
        self.handovers.called_off.remove(name);
        let Some(order) = self.state.plans.get(name).map(|plan| plan.origin()) else { return };
        let is_ordered = epoch.rank == 0 && self.state.version >= CALL_OFF_SINCE;
        if is_ordered
            && self.handovers.released.get(name) != Some(&order)
            && !self.data_to_send(name, true).is_empty()
        {
            let why = "its last holder has not finished the handover".into();
            self.handovers.called_off.insert(name.clone(), CalledOff { order, why });
        }
    }

    /// Whether the jobs of an endpoint that is being handed over may take their time to stop.
    pub(crate) fn may_jobs_finish(&self, name: &Name) -> bool {
        self.shutdown == Shutdown::NotBegun
            && !self.sanctions.yielded().contains(name)
            && self.handovers.all.get(name).is_some_and(|under_way| under_way.is_planned)
    }

    /// Releases the leases whose successors have everything, and tells the features what they may write and must send.
    pub(crate) fn advance_handovers(&mut self, now: Instant, out: &mut Vec<Effect>) {
        for (name, under_way) in self.handovers.all.clone() {
            self.advance_handover(now, &name, &under_way, out);
        }
        if !self.serving().keys().eq(&self.handovers.held) {
            let held: BTreeSet<Name> = self.serving().keys().cloned().collect();
            self.handovers.called_off.retain(|name, _| held.contains(name));
            self.handovers.held.clone_from(&held);
            out.push(Effect::Task(Task::Write(held)));
        }
        let sending = self.handovers.all.iter().filter(|(_, under_way)| under_way.sending_since.is_some());
        let sending: BTreeMap<Name, Handover> =
            sending.map(|(name, under_way)| (name.clone(), under_way.handover)).collect();
        if sending != self.handovers.ordered {
            self.handovers.ordered.clone_from(&sending);
            out.push(Effect::Task(Task::SendLastChanges(sending)));
        }
    }

    /// Calls off each ordered move whose successor has not asked for the endpoint in time.
    pub(crate) fn call_off_unanswered_moves(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let ordered = |name: &Name| {
            let to = self.state.plans.get(name)?.seats.first()?.node;
            let order = self.move_order(name, to).filter(|_| to != self.me && !self.handovers.has(name))?;
            Some((name.clone(), order, to))
        };
        let ordered = Vec::from_iter(self.serving().keys().filter_map(ordered));
        self.handovers.unanswered.update(ordered, now);
        let overdue = Vec::from_iter(self.handovers.unanswered.lasting(now, SUCCESSOR_ASKS_WITHIN).cloned());
        for (name, order, to) in overdue {
            let failure = match self.state.database_lacking_on(&name, to) {
                Some(database) => (database, Obstacle::NotSynchronous),
                None => (name.clone(), Obstacle::NotReady),
            };
            if self.readiness(&name) != Readiness::Never {
                self.call_off(now, &name, (order, to), &failure, out);
            }
        }
    }

    fn advance_handover(&mut self, now: Instant, name: &Name, under_way: &UnderWay, out: &mut Vec<Effect>) {
        let Handover { to, begun } = under_way.handover;
        let is_there = self.peer_table.fresh_report(now, to).is_some();
        // Even a forced move cannot go to a server that is lost.
        let order = self.move_order(name, to).filter(|order| self.may_call_off(name, *order) || !is_there);
        let stop_within = if self.may_jobs_finish(name) { FINISH_MAX } else { under_way.jobs_stop_within };
        let send_within = if order.is_some() || under_way.is_return { ORDERED_SEND_MAX } else { SEND_MAX };
        let is_idle = self.features.jobs.idle(now).contains(name);
        let is_stop_late = under_way.sending_since.is_none() && now.since(begun) >= stop_within;
        let is_send_late = under_way.sending_since.is_some_and(|since| now.since(since) >= send_within);

        let of_first = |obstacle| under_way.lacking.first().map(|data| (data.clone(), obstacle));
        let failure = if is_send_late {
            of_first(Obstacle::Slow)
        } else if is_stop_late && !is_idle {
            of_first(Obstacle::JobsRun)
        } else if is_there {
            self.known_failure(now, &under_way.lacking, to)
        } else {
            Some((under_way.lacking.first().unwrap_or(name).clone(), Obstacle::Silent))
        };
        let failure = under_way.failure.clone().or(failure);
        let goes_on = is_there && !(under_way.is_return && failure.is_some());
        let may_send = is_idle || is_stop_late;
        let is_sent = under_way.lacking.is_empty() && (may_send || under_way.sending_since.is_some());
        let is_cut_short = failure.is_some() && self.move_order(name, to).is_some();
        if let (Some(order), Some(failure)) = (order, failure) {
            self.call_off(now, name, (order, to), &failure, out);
        } else if goes_on && (is_sent || is_send_late) {
            self.with_lease(now, name, out, |lease, view, outputs| {
                if is_cut_short {
                    lease.release(now, view, outputs);
                } else {
                    lease.hand_over(now, view, to, outputs);
                }
            });
        } else if goes_on {
            if let Some(under_way) = self.handovers.all.get_mut(name).filter(|_| may_send) {
                under_way.sending_since.get_or_insert(now);
            }
            return;
        }
        if let Some(serving) = self.serving().get(name).filter(|_| self.handovers.has(name)) {
            self.serve(now, name, serving.epoch, serving.until, out);
        }
    }

    /// The log index of an operator's order that moves the endpoint from this node to `to`.
    fn move_order(&self, name: &Name, to: NodeId) -> Option<u64> {
        let plan = self.state.plans.get(name).filter(|_| self.state.version >= CALL_OFF_SINCE)?;
        let is_new = self.serving().get(name)?.epoch.plan < plan.origin();
        (is_new && plan.seats.first()?.node == to).then(|| plan.origin())
    }

    /// A holder that has to go hands over what it can.
    fn may_call_off(&self, name: &Name, order: u64) -> bool {
        self.state.forced_moves.get(name) != Some(&order) && self.readiness(name) != Readiness::Never
    }

    /// A directory follows by itself after a move. It is waited for only where visitors wait anyhow.
    fn data_to_send(&self, name: &Name, is_planned: bool) -> BTreeSet<Name> {
        let site = &self.state.site;
        let mut all: BTreeSet<Name> = site.files_written_by(name).cloned().collect();
        let is_cold = site.endpoints.get(name).is_some_and(|spec| site.is_cold(spec));
        if is_planned && (is_cold || !all.is_empty()) {
            let directories = site.files.iter().filter(|(_, spec)| spec.writer().is_none());
            all.extend(directories.map(|(data, _)| data.clone()));
        }
        all.retain(|data| self.state.files_servers(data).contains(&self.me));
        all
    }

    /// What shows without a try that something will not arrive.
    fn known_failure(&self, now: Instant, all: &BTreeSet<Name>, to: NodeId) -> Option<(Name, Obstacle)> {
        let report = self.peer_table.fresh_report(now, to);
        let obstacle = |data: &Name| {
            let Some(report) = report else { return Some(Obstacle::Silent) };
            let is_database = self.state.site.files.get(data)?.writer().is_some();
            let its = report.files.get(data).filter(|_| is_database);
            if !self.state.files_servers(data).contains(&to) {
                is_database.then_some(Obstacle::NoCopy)
            } else if self.holds_mistake_in(data) || its.is_some_and(|seen| seen.is_held) {
                Some(Obstacle::Held)
            } else {
                its.is_some_and(|seen| seen.has_no_copy()).then_some(Obstacle::CannotTake)
            }
        };
        all.iter().find_map(|data| Some((data.clone(), obstacle(data)?)))
    }

    fn has_working_store(&self, name: &Name) -> bool {
        self.state.site.files.values().any(|spec| match &spec.kind {
            FilesKind::Redis { endpoint, service } => {
                endpoint == name && !matches!(self.health.service(service), Some(ServiceSeen::Down(_)))
            }
            FilesKind::Directory | FilesKind::Sqlite { .. } | FilesKind::Mirror(_) => false,
        })
    }

    fn call_off(
        &mut self,
        now: Instant,
        name: &Name,
        (order, to): (u64, NodeId),
        (data, obstacle): &(Name, Obstacle),
        out: &mut Vec<Effect>,
    ) {
        let why = bounded_text(&obstacle.explain(data, &self.state.name_of(to)));
        self.handovers.called_off.insert(name.clone(), CalledOff { order, why });
        self.with_lease(now, name, out, |lease, view, outputs| lease.stay(now, view, order, outputs));
        self.reporter.expedite();
    }
}
