//! The fallback level of each sensor and what it misses, for `stead doctor`.
//!
//! **Invariant.** Every sensor is listed, whether it works or not.

use super::{Hook, Sensor, Sensors};
use stead_proto::{admin::FallbackSeen, roster::bounded_text};

impl Sensors {
    #[must_use]
    pub fn levels(&self) -> Vec<FallbackSeen> {
        [Sensor::Egress, Sensor::Netdev, Sensor::Kernel, Sensor::Uplink]
            .map(|sensor| self.level(sensor))
            .into()
    }

    fn level(&self, sensor: Sensor) -> FallbackSeen {
        let missing = self.missing().iter().find(|missing| missing.sensor == sensor);
        let level = match (missing, sensor, self.hook()) {
            (Some(_), ..) => "none",
            (None, Sensor::Egress, Some(Hook::Clsact)) => "clsact filter",
            (None, Sensor::Egress, Some(Hook::Tcx) | None) => "tcx link",
            (None, Sensor::Netdev, _) => "netdev egress hook",
            (None, Sensor::Kernel | Sensor::Uplink, _) => "procfs",
        };
        let flushable = level == "clsact filter";
        let cost = match missing {
            Some(_) => sensor.impact(),
            None if flushable => "another program can flush the filter; it is restored in a second or two",
            None => sensor.misses(),
        };
        // On a kernel without tcx, the filter is the best that there is.
        let could_use_tcx = flushable && crate::base::sys::has_tcx();
        let remedy = match missing {
            Some(missing) => missing.why.clone(),
            None if could_use_tcx => {
                "this kernel has tcx, but the link was not attached: restart the agent".into()
            }
            None => String::new(),
        };
        FallbackSeen {
            part: sensor.to_string(),
            rung: level.into(),
            best: missing.is_none() && !could_use_tcx,
            cost: bounded_text(cost),
            remedy: bounded_text(&remedy),
        }
    }
}
