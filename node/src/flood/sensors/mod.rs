//! Counts the SYNs that leave a node's uplink, however they are sent.
//!
//! The kernel's usual counters miss forged packets, so there are sensors at four layers. The differences
//! between them show how a packet was sent:
//!
//! | sensor | sees | misses |
//! |---|---|---|
//! | `syn_counter_tcp`: the kernel's TCP | `connect` | raw and packet sockets |
//! | `syn_counter_bpf`: BPF at tc | each SYN's socket, replies, destinations | `PACKET_QDISC_BYPASS`, AF_XDP |
//! | `syn_counter_nft`: nft at netdev egress | every SYN except from AF_XDP | the sender |
//! | `packet_counter`: the interface's counters | every packet | packet contents |
//!
//! [`Sensors::read`] is cheap enough for ten calls a second: a dozen system calls and no child process. Use
//! [`sockets`] once a second, or after a detection.
//!
//! **Invariant.** A sensor without input is reported as [`Missing`] and as `None` in the sample, never as
//! zero. Readings come from the network namespace in which [`Sensors::open`] was called. Call
//! [`Sensors::read`] (which reopens lost sensors) and drop the sensors (which removes nft tables and clsact
//! filters) in that namespace too.
//!
//! Two agents can count on one uplink. Each has its own tcx programs. They share the nft table, which the
//! remaining agent recreates when one stops. There is only one clsact filter: the second agent reports that
//! and waits.
//!
//! Deliberately absent: flood detection, which is in `stead_proto`.

mod counter_delta;
mod fallback_levels;
mod kinds;
mod local_addresses;
mod opening;
mod other_listeners;
mod packet_counter;
mod peer_syn_counter;
mod pinning;
mod raw_syn_limit;
mod reading;
mod sketch;
pub mod sockets;
mod syn_counter_bpf;
mod syn_counter_nft;
mod syn_counter_tcp;

pub use kinds::{Hook, Missing, Sensor};
pub use raw_syn_limit::RawSynLimit;
pub use sketch::TopDestination;

use crate::base::clock::now;
use crate::instance_lock::InstanceLock;
use crate::log_events;
use crate::vip::rtnl::Rtnl;
use counter_delta::difference;
use other_listeners::OtherListeners;
use packet_counter::UplinkCounters;
use std::{collections::BTreeSet, net::IpAddr};
use stead_proto::{telemetry::Sample, time::Instant};
use syn_counter_bpf::BpfSynCounter;
use syn_counter_nft::NetdevCounters;
use syn_counter_tcp::KernelCounters;

/// The open sensors of one uplink. Dropping them takes everything out of the kernel.
#[derive(Debug)]
pub struct Sensors {
    /// The uplink's last known name.
    name: String,
    /// Its index; `None` while it is gone.
    ifindex: Option<u32>,
    best: Hook,
    forged: Option<RawSynLimit>,
    /// Peer addresses whose SYNs are counted separately.
    members: BTreeSet<IpAddr>,
    /// The instance name under which the egress program is pinned.
    instance: Option<String>,
    rtnl: Option<Rtnl>,
    egress: Option<BpfSynCounter>,
    /// The lock on the clsact filter, which all agents share. Released after the filter is removed.
    lock: Option<InstanceLock>,
    /// Whether another agent holds that lock.
    waiting: bool,
    netdev: Option<(NetdevCounters, syn_counter_nft::Totals)>,
    kernel: Option<(KernelCounters, syn_counter_tcp::Totals)>,
    uplink: Option<(UplinkCounters, packet_counter::Totals)>,
    other_listeners: OtherListeners,
    missing: Vec<Missing>,
    /// Whether a retry is worthwhile: the egress sensor has worked on this uplink, or only another agent
    /// blocked it.
    egress_worked: bool,
    read_last: Instant,
    tried_last: Instant,
    checked_last: Instant,
}

impl Sensors {
    /// Opens every sensor that works on this host, and lists the others.
    ///
    /// The uplink may appear later: see [`Self::read`].
    #[must_use]
    pub fn open(uplink: &str) -> (Self, Vec<Missing>) {
        Self::open_at(uplink, Hook::Tcx)
    }

    /// As [`Self::open`], with `best` as the best hook to try for the BPF program.
    #[must_use]
    pub fn open_at(uplink: &str, best: Hook) -> (Self, Vec<Missing>) {
        Self::open_limiting(uplink, best, None)
    }

    /// As [`Self::open_at`], with raw-socket SYNs limited to `forged` from the first packet.
    #[must_use]
    pub fn open_limiting(uplink: &str, best: Hook, forged: Option<RawSynLimit>) -> (Self, Vec<Missing>) {
        let now = now();
        let mut sensors = Self {
            name: uplink.to_owned(),
            ifindex: None,
            best,
            forged,
            members: BTreeSet::new(),
            instance: None,
            rtnl: None,
            egress: None,
            lock: None,
            waiting: false,
            netdev: None,
            kernel: None,
            uplink: None,
            other_listeners: OtherListeners::default(),
            missing: Vec::new(),
            egress_worked: false,
            read_last: now,
            tried_last: now,
            checked_last: now,
        };
        sensors.open_kernel();
        sensors.open_uplink(now);
        let missing = sensors.missing.clone();
        (sensors, missing)
    }

    #[must_use]
    pub fn missing(&self) -> &[Missing] {
        &self.missing
    }

    /// Where the BPF program is attached.
    #[must_use]
    pub fn hook(&self) -> Option<Hook> {
        self.egress.as_ref().map(BpfSynCounter::hook)
    }

    /// The destination of most SYNs in the second before the last [`Self::read`].
    #[must_use]
    pub fn top(&self) -> Option<TopDestination> {
        self.egress.as_ref().and_then(BpfSynCounter::top)
    }

    /// Sets the limit on raw-socket SYNs. Needs BPF. There is no limit by default.
    ///
    /// It ends when the sensors are dropped, or with the process; see [`Self::pin`].
    pub fn limit_raw_syns(&mut self, limit: RawSynLimit) {
        self.forged = Some(limit);
        self.write_forged();
    }

    /// Sets the peer addresses for [`Self::busiest_peer`].
    pub fn follow_members(&mut self, addresses: BTreeSet<IpAddr>) {
        self.members = addresses;
        self.write_members();
    }

    /// The peer that sent the most SYNs since the last call, and its rate per second. `None` without BPF.
    pub fn busiest_peer(&mut self) -> Option<(IpAddr, u32)> {
        match self.egress.as_mut()?.busiest_peer(now()) {
            Ok(busiest) => busiest,
            Err(why) => {
                self.lost(Sensor::Egress, why.to_string());
                None
            }
        }
    }

    /// Pins the egress program, so that it keeps counting and limiting if this process is killed. Sensors of
    /// the same `instance` on the same uplink replace it.
    ///
    /// Needs a BPF file system that outlives the process; otherwise this only logs a warning.
    pub fn pin(&mut self, instance: &str) {
        self.instance = Some(instance.to_owned());
        self.pin_egress();
    }

    /// Like dropping, but the [pinned](Self::pin) program stays, so that its limit survives the agent.
    pub fn leave(mut self) {
        if let Some(egress) = self.egress.take() {
            egress.leave();
        }
    }

    /// The counts since the last reading, or since opening.
    ///
    /// While the uplink is gone, its sensors are `None` and listed in [`Self::missing`], and it is looked up
    /// once a second. A detached program or removed nft table is restored by the reading after the one that
    /// detects it. That reading takes tens of milliseconds.
    pub fn read(&mut self) -> Sample {
        let now = now();
        self.follow_uplink(now);
        let (netdev_syn, kernel) = self.read_pair(now);
        let (egress, inbound_syn) = self.read_egress(now).unzip();
        let mut sample = Sample {
            elapsed: now.since(self.read_last),
            egress,
            netdev_syn,
            inbound_syn,
            kernel,
            uplink: self.read_uplink(),
        };
        self.other_listeners.add_to(&mut sample, now);
        self.read_last = now;
        sample
    }

    fn lost(&mut self, sensor: Sensor, why: String) {
        let missing = Missing { sensor, why: why.chars().take(kinds::WHY_CHARS_MAX).collect() };
        match self.missing.iter_mut().find(|known| known.sensor == sensor) {
            Some(known) if *known == missing => {}
            Some(known) => *known = missing,
            None => {
                tracing::warn!(event = %log_events::SENSOR_LOST, %missing, "a sensor has no input");
                self.missing.push(missing);
            }
        }
    }

    fn found(&mut self, sensor: Sensor) {
        let before = self.missing.len();
        self.missing.retain(|known| known.sensor != sensor);
        if self.missing.len() < before {
            tracing::info!(event = %log_events::SENSOR_BACK, %sensor, "a sensor has input again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sensors_may_be_owned_by_a_thread_of_their_own() {
        const fn sendable<T: Send>() {}
        const { sendable::<Sensors>() }
    }
}
