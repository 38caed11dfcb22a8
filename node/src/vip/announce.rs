//! Announces an address to the local network with gratuitous ARP and unsolicited neighbour advertisements.
//!
//! A claim starts a burst, since a frame may be lost or a switch may still be learning. Repeats follow every
//! few seconds for minutes. The schedule restarts when connectivity returns, for neighbours that missed the
//! move.
//!
//! **Invariant.** Announcements pass through the lease gate like all frames of the address, so a stalled
//! announcer cannot announce an address that the node no longer holds.

use super::{
    frame::{Operation, gratuitous_arp, unsolicited_advertisement},
    packet::PacketSocket,
    rtnl::Link,
};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use stead_proto::{
    limits::ENDPOINTS_MAX,
    time::{Instant, Span},
};
use tokio::sync::mpsc;

pub use super::packet::PacketError;

/// Times after the claim at which the burst goes out.
const BURST_MS: [u64; 8] = [0, 20, 60, 150, 400, 1_000, 2_000, 4_000];
/// The interval and number of announcements after the burst.
const REPEAT: Span = Span::from_ms(10_000);
const REPEATS: u64 = 30;

const QUEUE_MAX: usize = 64;
/// Addresses announced at a time: one per endpoint and family.
const ADDRESSES_MAX: usize = 2 * ENDPOINTS_MAX;

/// Sends announcements on one interface.
#[derive(Debug)]
pub struct Announcer {
    socket: PacketSocket,
}

impl Announcer {
    /// Opens a packet socket on `link`.
    pub fn open(link: &Link) -> Result<Self, PacketError> {
        // Ethertype 0: send only.
        Ok(Self { socket: PacketSocket::open(link, 0)? })
    }

    /// Announces `address` once, in every form that neighbours listen to.
    pub fn announce(&self, address: IpAddr) -> Result<(), PacketError> {
        let mac = self.socket.mac;
        match address {
            IpAddr::V4(address) => {
                self.socket.send(&gratuitous_arp(Operation::Request, mac, address))?;
                self.socket.send(&gratuitous_arp(Operation::Reply, mac, address))
            }
            IpAddr::V6(address) => self.socket.send(&unsolicited_advertisement(mac, address)),
        }
    }
}

/// When the `n`-th announcement is due after the claim, or `None` past the end of the schedule.
#[must_use]
pub fn due(n: u64) -> Option<Span> {
    let burst = u64::try_from(BURST_MS.len()).unwrap_or(0);
    match usize::try_from(n).ok().and_then(|place| BURST_MS.get(place)) {
        Some(ms) => Some(Span::from_ms(*ms)),
        None if n < burst + REPEATS => Some(REPEAT.times(n - burst + 1)),
        None => None,
    }
}

/// A request to the announcing task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Announce this address from the start of the schedule.
    Start(IpAddr),
    Stop(IpAddr),
    /// Connectivity is back: start over for every address.
    Again,
}

/// A handle on the announcing task; the task ends when the last one is dropped.
#[derive(Clone, Debug)]
pub struct Announcements(mpsc::Sender<Order>);

impl Announcements {
    #[must_use]
    pub fn spawn(announcer: Announcer) -> Self {
        let (orders, receiver) = mpsc::channel(QUEUE_MAX);
        tokio::spawn(run(announcer, receiver));
        Self(orders)
    }

    /// Queues a request without waiting. Returns `false` if the queue is full.
    #[must_use]
    pub fn order(&self, order: Order) -> bool {
        self.0.try_send(order).is_ok()
    }
}

/// Per address: the start of its schedule, and the index of the next announcement.
#[derive(Debug, Default)]
struct Schedule(BTreeMap<IpAddr, (Instant, u64)>);

impl Schedule {
    fn apply(&mut self, order: Order, now: Instant) {
        match order {
            Order::Start(address) if self.0.len() < ADDRESSES_MAX || self.0.contains_key(&address) => {
                self.0.insert(address, (now, 0));
            }
            Order::Start(address) => tracing::warn!(%address, "too many addresses to announce"),
            Order::Stop(address) => drop(self.0.remove(&address)),
            Order::Again => self.0.values_mut().for_each(|entry| *entry = (now, 0)),
        }
    }

    /// Returns the due addresses and advances their schedules. Finished ones stay, for [`Order::Again`].
    fn take_due(&mut self, now: Instant) -> Vec<IpAddr> {
        let is_due = |(start, sent): (Instant, u64)| due(sent).is_some_and(|after| start.after(after) <= now);
        let mut announced = Vec::new();
        for (address, entry) in &mut self.0 {
            if is_due(*entry) {
                announced.push(*address);
            }
            // After a stall, one announcement replaces all missed ones.
            while is_due(*entry) {
                entry.1 += 1;
            }
        }
        announced
    }

    fn next(&self) -> Option<Instant> {
        self.0.values().filter_map(|(start, sent)| Some(start.after(due(*sent)?))).min()
    }
}

async fn run(announcer: Announcer, mut orders: mpsc::Receiver<Order>) {
    let mut schedule = Schedule::default();
    loop {
        let now = crate::base::clock::now();
        for address in schedule.take_due(now) {
            if let Err(error) = announcer.announce(address) {
                tracing::warn!(%address, %error, "cannot announce an address to the network");
            }
        }
        let wait = schedule.next().map_or(Duration::MAX, |at| Duration::from_nanos(at.since(now).as_ns()));
        match tokio::time::timeout(wait, orders.recv()).await {
            Ok(Some(order)) => schedule.apply(order, crate::base::clock::now()),
            Ok(None) => return,
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 10));

    fn at(ms: u64) -> Instant {
        Instant::from_ns(1).after(Span::from_ms(ms))
    }

    #[test]
    fn the_schedule_starts_at_once_and_goes_on_for_minutes() {
        let times: Vec<u64> = (0..).map_while(due).map(Span::as_ms).collect();
        assert_eq!(times[..9], [0, 20, 60, 150, 400, 1_000, 2_000, 4_000, 10_000]);
        assert_eq!(times.last(), Some(&300_000));
        assert!(times.is_sorted());
    }

    #[test]
    fn announcements_missed_in_a_stall_are_sent_once() {
        let mut schedule = Schedule::default();
        schedule.apply(Order::Start(VIP), at(0));
        assert_eq!(schedule.take_due(at(0)), [VIP]);
        assert_eq!(schedule.take_due(at(1_500)), [VIP]);
        assert!(schedule.take_due(at(1_501)).is_empty());
        assert_eq!(schedule.next(), Some(at(2_000)));
    }

    #[test]
    fn returning_connectivity_restarts_a_finished_schedule() {
        let mut schedule = Schedule::default();
        schedule.apply(Order::Start(VIP), at(0));
        schedule.take_due(at(600_000));
        assert_eq!(schedule.next(), None);
        schedule.apply(Order::Again, at(700_000));
        assert_eq!(schedule.take_due(at(700_000)), [VIP]);
    }

    #[test]
    fn a_stopped_address_is_silent() {
        let mut schedule = Schedule::default();
        schedule.apply(Order::Start(VIP), at(0));
        schedule.apply(Order::Stop(VIP), at(0));
        schedule.apply(Order::Again, at(0));
        assert!(schedule.take_due(at(1)).is_empty());
    }
}
