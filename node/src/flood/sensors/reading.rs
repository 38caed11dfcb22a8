//! One reading of each sensor.
//!
//! **Invariant.** What could not be read is `None`, and lost until it is read or opened again; never zero.

use super::{Sensor, Sensors, difference, opening::RETRY, syn_counter_tcp};
use stead_proto::{
    telemetry::{Egress, KernelTcp, Uplink},
    time::{Instant, Span},
};

/// The nft and TCP counters are compared, so they must be read within this time of each other.
const PAIR_GAP_MAX: Span = Span::from_ms(1);
const PAIR_TRIES: u32 = 3;

impl Sensors {
    /// The counters of nft and of the kernel's TCP, read as close together as this machine allows.
    pub(super) fn read_pair(&mut self, now: Instant) -> (Option<u64>, Option<KernelTcp>) {
        let mut netdev = None;
        let mut kernel = None;
        let mut failed = None;
        for _ in 0..PAIR_TRIES {
            let begun = crate::base::clock::now();
            netdev = self.netdev.as_mut().map(|(counters, _)| counters.read());
            kernel = self.kernel.as_mut().map(|(counters, _)| counters.read());
            if crate::base::clock::now().since(begun) <= PAIR_GAP_MAX {
                break;
            }
        }
        let netdev = match netdev {
            Some(Ok(totals)) => Some(totals),
            Some(Err(error)) => {
                failed = Some(error);
                None
            }
            None => None,
        };
        let netdev = netdev.zip(self.netdev.as_mut()).map(|(totals, (_, last))| {
            let difference = difference(&totals, last);
            *last = totals;
            difference
        });
        if let Some(error) = failed {
            // Recreate the table with the next reading.
            self.netdev = None;
            self.tried_last = now.before(RETRY);
            self.lost(Sensor::Netdev, format!("its table was removed or cannot be read ({error})"));
        }
        let forwarded = netdev.map_or(0, |[_, forwarded]| forwarded);
        let kernel = match (kernel, self.kernel.as_mut()) {
            (Some(Ok(totals)), Some((_, last))) => {
                let counted = syn_counter_tcp::since(&totals, last, forwarded);
                *last = totals;
                self.found(Sensor::Kernel);
                Some(counted)
            }
            (Some(Err(error)), _) => {
                self.lost(Sensor::Kernel, error.to_string());
                None
            }
            _ => None,
        };
        (netdev.map(|[syn, _]| syn), kernel)
    }

    pub(super) fn read_egress(&mut self, now: Instant) -> Option<(Egress, u64)> {
        let (egress, rtnl) = (self.egress.as_mut()?, self.rtnl.as_mut()?);
        match egress.read(rtnl, now) {
            Ok(counted) => {
                self.found(Sensor::Egress);
                Some(counted)
            }
            Err(why) => {
                self.lost(Sensor::Egress, why.to_string());
                None
            }
        }
    }

    /// Packets in both directions since the last [`Self::read`], or `None` if unknown. This one system call
    /// shows whether a full reading is worthwhile.
    pub fn passed(&mut self) -> Option<u64> {
        let (counters, last) = self.uplink.as_mut()?;
        let totals = counters.read(&self.name).ok()??;
        Some(difference(&totals, last).into_iter().fold(0, u64::saturating_add))
    }

    pub(super) fn read_uplink(&mut self) -> Option<Uplink> {
        let (counters, last) = self.uplink.as_mut()?;
        match counters.read(&self.name) {
            Ok(Some(totals)) => {
                let [received, sent] = difference(&totals, last);
                *last = totals;
                self.found(Sensor::Uplink);
                Some(Uplink { sent, received })
            }
            // The uplink has just vanished; the next reading reports that.
            Ok(None) => None,
            Err(error) => {
                self.lost(Sensor::Uplink, error.to_string());
                None
            }
        }
    }
}
