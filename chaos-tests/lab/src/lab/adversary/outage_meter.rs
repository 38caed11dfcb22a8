//! Measures the outage that visitors see during an attack.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use stead::demo::lab_mesh::{LabMesh, SITE_PORT};
use stead_deploy::lab::visitor::{Route, Visitor};
use stead_deploy::lab::{now, outage};
use stead_proto::time::{Instant, Span};

const TIMEOUT: Duration = Duration::from_secs(20);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A running visitor, and the start of the measurement.
pub(super) struct OutageMeter {
    visitor: Visitor,
    pub(super) since: Instant,
}

impl OutageMeter {
    /// Starts the visitor and waits until it is served.
    pub(super) fn start(stage: &mut LabMesh) -> anyhow::Result<Self> {
        let visitor = Visitor::start(&stage.lab, Route::to(SocketAddr::new(stage.address, SITE_PORT)))?;
        stage.until("the visitor is answered", TIMEOUT, |_| {
            let good = visitor.so_far().visits.iter().filter(|visit| outage::is_good(visit)).count();
            (good >= 50).then_some(())
        })?;
        Ok(Self { visitor, since: now() })
    }

    /// Returns the longest outage up to now. One that has not ended is waited for.
    pub(super) fn finish(self) -> anyhow::Result<Span> {
        let end = now();
        let is_served =
            || self.visitor.so_far().visits.iter().any(|visit| visit.due >= end && outage::is_good(visit));
        while !is_served() {
            ensure!(
                u128::from(now().since(end).as_ms()) < TIMEOUT.as_millis(),
                "the visitor is no longer answered"
            );
            std::thread::sleep(LOOK_EVERY);
        }
        let visit_log = self.visitor.stop()?;
        ensure!(visit_log.lost == 0, "the visitor's log overflowed");
        let gaps = outage::outages(&visit_log.visits);
        let concerned = gaps.iter().filter(|gap| gap.until >= Some(self.since));
        Ok(concerned.filter_map(outage::Gap::length).max().unwrap_or(Span::ZERO))
    }
}
