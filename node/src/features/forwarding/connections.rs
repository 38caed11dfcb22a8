//! The open connections of a forwarder, and their limits.
//!
//! **Invariant.** A connection counts from [`Connections::admit`] until its [`Slot`] is dropped.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::rc::Rc;

use futures_util::FutureExt as _;
use stead_proto::features::forwarding::Activity;
use stead_proto::features::forwarding::limits::{CONNECTIONS_MAX, STALLED_MAX, Stage, visitor_of};
use stead_proto::time::Instant;
use tokio::sync::Notify;
use tokio::task::unconstrained;

use crate::base::clock;

#[derive(Default)]
pub(super) struct Connections {
    pub(super) totals: RefCell<Activity>,
    open: RefCell<BTreeMap<u64, Rc<Progress>>>,
    /// The writes that wait for a receiver, oldest first.
    stalled: RefCell<BTreeMap<u64, Rc<Progress>>>,
    by_visitor: RefCell<BTreeMap<IpAddr, u32>>,
    admitted: Cell<u64>,
    stalls: Cell<u64>,
}

struct Progress {
    stage: Cell<Stage>,
    at: Cell<Instant>,
    ended: Notify,
    /// The public port, if it leads to the local application, and whether that was closed at the last look.
    port: Cell<Option<(u16, bool)>>,
}

/// One open connection.
pub(super) struct Slot {
    /// Rises with each connection.
    pub(super) number: u64,
    all: Rc<Connections>,
    visitor: Option<IpAddr>,
    progress: Rc<Progress>,
}

struct Stall<'a>(&'a Connections, u64);

impl Connections {
    /// `visitor` is an address and its limit; `None` for a connection from a peer.
    pub(super) fn admit(self: &Rc<Self>, visitor: Option<(IpAddr, u32)>) -> Option<Slot> {
        let (mut totals, mut by_visitor) = (self.totals.borrow_mut(), self.by_visitor.borrow_mut());
        let is_at_limit =
            |(address, max)| by_visitor.get(&visitor_of(address)).is_some_and(|open| *open >= max);
        if totals.open >= u64::from(CONNECTIONS_MAX) || visitor.is_some_and(is_at_limit) {
            totals.limited += 1;
            return None;
        }
        totals.open += 1;
        let visitor = visitor.map(|(address, _)| visitor_of(address));
        visitor.iter().for_each(|visitor| *by_visitor.entry(*visitor).or_default() += 1);
        let number = self.admitted.replace(self.admitted.get() + 1);
        let progress = Rc::new(Progress {
            stage: Stage::Silent.into(),
            at: clock::now().into(),
            ended: Notify::new(),
            port: None.into(),
        });
        self.open.borrow_mut().insert(number, progress.clone());
        Some(Slot { number, all: self.clone(), visitor, progress })
    }

    pub(super) fn end_idle(&self, now: Instant) {
        let is_idle = |one: &&Rc<Progress>| now.since(one.at.get()) >= one.stage.get().idle_max();
        self.open.borrow().values().filter(is_idle).for_each(|one| self.end(one));
    }

    /// Ends those that lead to the local application by a port that is closed for the second time in a row.
    pub(super) fn end_closed(&self, is_open: impl Fn(u16) -> bool) {
        let mut closed = BTreeMap::new();
        for one in self.open.borrow().values() {
            let Some((port, was_closed)) = one.port.get() else { continue };
            let is_closed = *closed.entry(port).or_insert_with(|| !is_open(port));
            one.port.set(Some((port, is_closed)));
            if was_closed && is_closed {
                one.ended.notify_one();
            }
        }
    }

    fn stall(&self, progress: &Rc<Progress>) -> Stall<'_> {
        let (number, mut stalled) = (self.stalls.replace(self.stalls.get() + 1), self.stalled.borrow_mut());
        stalled.insert(number, progress.clone());
        if stalled.len() > STALLED_MAX
            && let Some((_, oldest)) = stalled.pop_first()
        {
            self.end(&oldest);
        }
        Stall(self, number)
    }

    fn end(&self, progress: &Progress) {
        self.totals.borrow_mut().limited += 1;
        progress.ended.notify_one();
    }
}

impl Slot {
    /// Completes when a limit ends the connection.
    pub(super) async fn ended(&self) {
        self.progress.ended.notified().await;
    }

    pub(super) fn lead_to(&self, port: u16) {
        self.progress.port.set(Some((port, false)));
    }

    pub(super) fn reach(&self, stage: Stage) {
        self.progress.stage.set(self.progress.stage.get().max(stage));
        self.progress.at.set(clock::now());
    }

    pub(super) fn passed(&self, bytes: usize) {
        self.all.totals.borrow_mut().bytes += u64::try_from(bytes).unwrap_or_default();
        self.reach(Stage::Open);
    }

    /// Awaits `write`. The connection counts as stalled while that has to wait.
    pub(super) async fn writing<T>(&self, write: impl Future<Output = T>) -> T {
        let mut write = pin!(write);
        if let Some(done) = unconstrained(write.as_mut()).now_or_never() {
            return done;
        }
        let _stall = self.all.stall(&self.progress);
        write.await
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.all.totals.borrow_mut().open -= 1;
        self.all.open.borrow_mut().remove(&self.number);
        let mut by_visitor = self.all.by_visitor.borrow_mut();
        if let Some(visitor) = self.visitor
            && let Some(open @ 2..) = by_visitor.remove(&visitor)
        {
            by_visitor.insert(visitor, open - 1);
        }
    }
}

impl Drop for Stall<'_> {
    fn drop(&mut self) {
        self.0.stalled.borrow_mut().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_ended(slot: &Slot) -> bool {
        slot.ended().now_or_never().is_some()
    }

    #[test]
    fn limits_apply_to_each_visitor_and_to_all_and_closed_connections_leave_nothing() {
        let all = Rc::<Connections>::default();
        let fill = |visitor| std::iter::from_fn(|| all.admit(visitor)).collect::<Vec<_>>();
        let slots = [Some(([192, 0, 2, 1].into(), 3)), Some(([192, 0, 2, 2].into(), 3)), None].map(fill);
        assert_eq!(slots.each_ref().map(Vec::len), [3, 3, 16_378]);
        drop(slots);
        assert_eq!(*all.totals.borrow(), Activity { limited: 3, ..Activity::default() });
        assert!(all.open.borrow().is_empty() && all.by_visitor.borrow().is_empty());
    }

    #[test]
    fn silent_and_half_closed_connections_end_sooner_than_open_ones() {
        let (all, stages) = (Rc::<Connections>::default(), [Stage::Silent, Stage::HalfClosed, Stage::Open]);
        let slots = stages.map(|stage| all.admit(None).inspect(|slot| slot.reach(stage)).unwrap());
        for (last, stage) in stages.into_iter().enumerate() {
            all.end_idle(clock::now().after(stage.idle_max()));
            assert_eq!(slots.each_ref().map(is_ended), [0, 1, 2].map(|place| place <= last));
        }
    }

    #[test]
    fn a_connection_to_a_former_holder_ends_although_its_visitor_sends_nothing() {
        let all = Rc::<Connections>::default();
        let slots = [80, 443].map(|port| all.admit(None).inspect(|slot| slot.lead_to(port)).unwrap());
        for has_ended in [false, true] {
            all.end_closed(|port| port == 80);
            assert_eq!(slots.each_ref().map(is_ended), [false, has_ended]);
        }
    }

    #[test]
    fn too_many_slow_receivers_cost_only_the_one_that_has_waited_longest() {
        let all = Rc::<Connections>::default();
        let slots: Vec<Slot> = (0..=STALLED_MAX).map(|_| all.admit(None).unwrap()).collect();
        let mut writes: Vec<_> =
            slots.iter().map(|slot| Box::pin(slot.writing(std::future::pending::<()>()))).collect();
        assert!(writes.iter_mut().all(|write| write.now_or_never().is_none()));
        assert_eq!(slots.iter().rposition(is_ended), Some(0));
        drop(writes);
        assert!(all.stalled.borrow().is_empty());
    }
}
