//! Measures the outage that visitors see during an attack.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use stead::demo::lab_mesh::{LabMesh, SITE_PORT};
use stead_deploy::lab::visitor::{Route, Visitor};
use stead_deploy::lab::{now, outage};
use stead_proto::time::{Instant, Span};

const TIMEOUT: Duration = Duration::from_secs(20);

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

    /// Stops the visitor and returns the longest outage. An outage that has not ended counts as the whole
    /// time.
    pub(super) fn finish(self) -> anyhow::Result<Span> {
        let visit_log = self.visitor.stop()?;
        ensure!(visit_log.lost == 0, "the visitor's log overflowed");
        let gaps = outage::outages(&visit_log.visits);
        let concerned = gaps.iter().filter(|gap| gap.until.is_none_or(|until| until >= self.since));
        let lengths = concerned.map(|gap| gap.length().unwrap_or_else(|| now().since(self.since)));
        Ok(lengths.max().unwrap_or(Span::ZERO))
    }
}
