//! The event loop's input, by priority: lease messages, timers, then everything else.
//!
//! **Invariant.** Nothing starves: after [`DATAGRAMS_IN_A_ROW_MAX`] lease messages, one other waiting item is
//! handled. Timers need no such turn, because the core checks them on every event.

use std::sync::Arc;
use std::time::Duration;

use stead_proto::admin::Status;
use stead_proto::mesh::Event;
use stead_proto::time::Instant;
use tokio::sync::{mpsc, oneshot};

use crate::base::clock::Clock;
use crate::transport::Datagram;

/// A more distant deadline is rechecked after this time.
const SLEEP_MAX: Duration = Duration::from_secs(1);
/// Enough for a round of lease messages about every endpoint.
const DATAGRAMS_IN_A_ROW_MAX: u32 = 32;

/// A request for the core's status.
#[derive(Debug)]
pub(crate) struct StatusQuery {
    pub(crate) reply: oneshot::Sender<Box<Status>>,
}

#[derive(Debug)]
pub(crate) enum Work {
    Event(Event),
    Query(StatusQuery),
    /// The retry delay has passed.
    Retry,
}

#[derive(Debug)]
pub(crate) struct EventQueue {
    clock: Arc<dyn Clock>,
    datagrams: mpsc::Receiver<Datagram>,
    events: mpsc::Receiver<Event>,
    queries: mpsc::Receiver<StatusQuery>,
    /// Lease messages since the other queues were last polled.
    in_a_row: u32,
    /// Which of the other queues is polled first.
    queries_first: bool,
}

impl EventQueue {
    pub(crate) const fn new(
        clock: Arc<dyn Clock>,
        datagrams: mpsc::Receiver<Datagram>,
        events: mpsc::Receiver<Event>,
        queries: mpsc::Receiver<StatusQuery>,
    ) -> Self {
        Self { clock, datagrams, events, queries, in_a_row: 0, queries_first: false }
    }

    /// Waits for work, at most until `deadline`, or for `again` if that is shorter.
    pub(crate) async fn next(&mut self, deadline: Instant, again: Option<Duration>) -> Work {
        if self.in_a_row >= DATAGRAMS_IN_A_ROW_MAX
            && let Some(other) = self.other_work()
        {
            return other;
        }
        let work = tokio::select! {
            biased;
            Some(datagram) = self.datagrams.recv() => {
                self.in_a_row += 1;
                return Work::Event(Event::Datagram { from: datagram.from, bytes: datagram.bytes.into() });
            }
            () = sleep_until(&*self.clock, deadline) => Work::Event(Event::Timer),
            () = tokio::time::sleep(again.unwrap_or_default()), if again.is_some() => Work::Retry,
            Some(event) = self.events.recv() => Work::Event(event),
            Some(query) = self.queries.recv() => Work::Query(query),
        };
        self.in_a_row = 0;
        work
    }

    /// Alternates between events and queries, so that neither starves.
    fn other_work(&mut self) -> Option<Work> {
        self.in_a_row = 0;
        self.queries_first = !self.queries_first;
        let event = |event_queue: &mut Self| event_queue.events.try_recv().ok().map(Work::Event);
        let query = |event_queue: &mut Self| event_queue.queries.try_recv().ok().map(Work::Query);
        if self.queries_first {
            query(self).or_else(|| event(self))
        } else {
            event(self).or_else(|| query(self))
        }
    }
}

async fn sleep_until(clock: &dyn Clock, deadline: Instant) {
    let left = Duration::from_nanos(deadline.since(clock.now()).as_ns());
    tokio::time::sleep(left.min(SLEEP_MAX)).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::MachineClock;
    use bytes::Bytes;
    use stead_proto::id::NodeId;

    #[tokio::test]
    async fn a_flood_of_lease_messages_does_not_starve_events_and_questions() {
        let (datagrams, datagram_inlet) = mpsc::channel(4);
        let (events, event_inlet) = mpsc::channel(4);
        let (queries, query_inlet) = mpsc::channel(4);
        let mut event_queue =
            EventQueue::new(Arc::new(MachineClock), datagram_inlet, event_inlet, query_inlet);
        let (reply, _answer) = oneshot::channel();
        events.try_send(Event::Stop).unwrap();
        events.try_send(Event::Reached).unwrap();
        queries.try_send(StatusQuery { reply }).unwrap();

        let (mut floods, mut heard, mut asked) = (0, 0, 0);
        while (heard, asked) != (2, 1) {
            let datagram =
                Datagram { from: NodeId(2), bytes: Bytes::from_static(b"!"), at: MachineClock.now() };
            while datagrams.try_send(datagram.clone()).is_ok() {}
            match event_queue.next(Instant::NEVER, None).await {
                Work::Event(Event::Datagram { .. }) => floods += 1,
                Work::Event(event) => {
                    std::assert_matches!(event, Event::Stop | Event::Reached);
                    heard += 1;
                }
                Work::Query(_) => asked += 1,
                Work::Retry => panic!("no retry was requested"),
            }
            assert!(floods <= 3 * DATAGRAMS_IN_A_ROW_MAX, "{heard} events, {asked} queries");
        }
    }
}
