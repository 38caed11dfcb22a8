//! Opens the sensors, and reopens them after tampering or after the uplink was removed or renamed.
//!
//! **Invariant.** One reading reports a lost sensor before it is restored.

use super::{
    Hook, Sensor, Sensors, packet_counter::UplinkCounters, syn_counter_bpf::BpfSynCounter,
    syn_counter_nft::NetdevCounters, syn_counter_tcp::KernelCounters,
};
use crate::base::clock::now;
use crate::instance_lock::InstanceLock;
use crate::kernel::KernelError;
use crate::vip::rtnl::{Link, Rtnl, RtnlError};
use stead_proto::time::{Instant, Span};

/// How often a lost uplink is looked for, and a sensor's attachment is checked.
const PERIOD: Span = Span::from_ms(1_000);
/// The delay before retrying a sensor that failed to open. Each attempt runs `nft` or loads a BPF program.
pub(super) const RETRY: Span = Span::from_ms(60_000);

impl Sensors {
    /// Detects that the uplink was removed, renamed or recreated, and reopens lost sensors.
    pub(super) fn follow_uplink(&mut self, now: Instant) {
        if let (Some(rtnl), Some(ifindex)) = (&mut self.rtnl, self.ifindex) {
            match rtnl.link(ifindex) {
                Ok(link) if link.name == self.name => {}
                Ok(link) => {
                    // nft hooks interfaces by their names.
                    self.name = link.name;
                    self.netdev = None;
                    self.tried_last = now.before(RETRY);
                }
                Err(RtnlError::NoInterface) => {
                    self.ifindex = None;
                    self.egress = None;
                    self.lock = None;
                    self.waiting = false;
                    self.netdev = None;
                    self.uplink = None;
                    for sensor in [Sensor::Egress, Sensor::Netdev, Sensor::Uplink] {
                        self.lost(sensor, format!("the interface {} is gone", self.name));
                    }
                }
                // Nothing is known, so nothing is changed.
                Err(RtnlError::NotPermitted | RtnlError::NoIpv6 | RtnlError::Kernel { .. }) => {}
            }
        }
        if self.ifindex.is_some() && now.since(self.checked_last) >= PERIOD {
            self.checked_last = now;
            if self.waiting {
                self.lock = self.ifindex.and_then(|ifindex| InstanceLock::take_over(&lock_name(ifindex)));
                self.waiting = self.lock.is_none();
                if !self.waiting {
                    self.egress_worked = true;
                    self.tried_last = now.before(RETRY);
                }
            }
            if self.detect_tampering() {
                // This reading must report the gap; the next one restores the sensor.
                self.tried_last = now.before(RETRY);
                return;
            }
        }
        let due = match self.ifindex {
            None => now.since(self.tried_last) >= PERIOD,
            Some(_) => {
                let lost = self.netdev.is_none() || (self.egress.is_none() && self.egress_worked);
                lost && now.since(self.tried_last) >= RETRY
            }
        };
        if due {
            self.open_uplink(now);
        }
    }

    /// Marks sensors that were detached or changed as lost. Returns whether there were any.
    fn detect_tampering(&mut self) -> bool {
        let ifindex = self.ifindex.unwrap_or_default();
        let egress = self.egress.as_mut().and_then(|egress| {
            if !egress.is_attached(ifindex) {
                Some("another process detached its program")
            } else if !egress.limit_is_intact() {
                Some("another process changed its limit on raw-socket SYNs")
            } else {
                None
            }
        });
        if let Some(why) = egress {
            self.egress = None;
            self.lost(Sensor::Egress, why.to_owned());
        }
        let netdev = self.netdev.as_mut().is_some_and(|(counters, _)| !counters.is_attached());
        if netdev {
            self.netdev = None;
            self.lost(Sensor::Netdev, "another process removed its rules".to_owned());
        }
        egress.is_some() || netdev
    }

    pub(super) fn open_kernel(&mut self) {
        match KernelCounters::open().and_then(|mut counters| counters.read().map(|totals| (counters, totals)))
        {
            Ok(open) => self.kernel = Some(open),
            Err(error) => self.lost(Sensor::Kernel, error.to_string()),
        }
    }

    /// Opens the uplink's sensors that are not open yet.
    pub(super) fn open_uplink(&mut self, now: Instant) {
        self.tried_last = now;
        let link = match self.find_uplink() {
            Ok(link) => link,
            Err(why) => {
                for sensor in [Sensor::Egress, Sensor::Netdev, Sensor::Uplink] {
                    self.lost(sensor, why.to_string());
                }
                return;
            }
        };
        let new = self.ifindex.replace(link.ifindex) != Some(link.ifindex);
        if new {
            self.egress_worked = false;
        }
        if self.egress.is_none() && (new || self.egress_worked) {
            self.open_egress(&link, now);
        }
        if self.netdev.is_none() {
            let opened = NetdevCounters::open(&link.name, link.ifindex);
            let opened = opened.and_then(|mut counters| {
                counters.read().map(|totals| (counters, totals)).map_err(Into::into)
            });
            match opened {
                Ok(open) => {
                    self.netdev = Some(open);
                    self.found(Sensor::Netdev);
                }
                Err(error) => self.lost(Sensor::Netdev, error.to_string()),
            }
        }
        if self.uplink.is_none() {
            let opened = UplinkCounters::open().and_then(|mut counters| {
                let totals = counters.read(&link.name)?;
                Ok((counters, totals.ok_or(std::io::ErrorKind::NotFound)?))
            });
            match opened {
                Ok(open) => {
                    self.uplink = Some(open);
                    self.found(Sensor::Uplink);
                }
                Err(error) => self.lost(Sensor::Uplink, error.to_string()),
            }
        }
    }

    pub(super) fn pin_egress(&mut self) {
        let (Some(instance), Some(ifindex), Some(egress)) = (&self.instance, self.ifindex, &mut self.egress)
        else {
            return;
        };
        if let Err(why) = egress.pin(instance, ifindex) {
            tracing::warn!(%why, "SYN packets from raw sockets are limited only while this agent runs");
            self.instance = None;
            if !egress.is_attached(ifindex) {
                self.egress = None;
                // The next reading reopens it.
                self.tried_last = now().before(RETRY);
            }
        }
    }

    pub(super) fn write_forged(&mut self) {
        if let (Some(egress), Some(limit)) = (&mut self.egress, &self.forged)
            && let Err(why) = egress.limit_raw_syns(limit)
        {
            tracing::warn!(
                %why,
                "SYN packets from raw sockets are only counted: the kernel cannot limit them"
            );
        }
    }

    pub(super) fn write_members(&mut self) {
        if let Some(egress) = &mut self.egress
            && let Err(why) = egress.follow_members(&self.members)
        {
            tracing::warn!(
                %why,
                "cannot count SYNs per peer: a flood from a node of the mesh will not be attributed to it"
            );
        }
    }

    fn find_uplink(&mut self) -> Result<Link, KernelError> {
        let rtnl = match &mut self.rtnl {
            Some(rtnl) => rtnl,
            None => self.rtnl.insert(Rtnl::open()?),
        };
        let links = rtnl.links()?;
        let found = links.into_iter().find(|link| link.name == self.name);
        found.ok_or_else(|| KernelError::NoInterface(self.name.clone()))
    }

    fn open_egress(&mut self, link: &Link, now: Instant) {
        let Some(rtnl) = self.rtnl.as_mut() else { return };
        let hooks = [Hook::Tcx, Hook::Clsact].into_iter().filter(|hook| *hook >= self.best);
        let mut why = String::new();
        for hook in hooks {
            if hook == Hook::Clsact && self.lock.is_none() {
                match InstanceLock::take(&lock_name(link.ifindex)) {
                    Ok(lock) => self.lock = Some(lock),
                    Err(taken) => {
                        self.waiting = true;
                        why = format!("{taken} holds the clsact filter until it stops");
                        break;
                    }
                }
            }
            match BpfSynCounter::open(link, rtnl, hook, self.forged.as_ref(), now) {
                Ok(egress) => {
                    self.egress = Some(egress);
                    self.egress_worked = true;
                    self.pin_egress();
                    self.write_members();
                    self.found(Sensor::Egress);
                    return;
                }
                // The first error usually explains the second too.
                Err(error) if why.is_empty() => why = error.to_string(),
                Err(error) => tracing::debug!(%error, ?hook, "the egress sensor was not attached"),
            }
        }
        self.lock = None;
        self.lost(Sensor::Egress, why);
    }
}

/// The name of the lock on an uplink's clsact filter.
fn lock_name(ifindex: u32) -> String {
    format!("stead_sensor_{ifindex}")
}
