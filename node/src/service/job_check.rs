//! Checks that a job runs. The command in the site would start up to three programs for that.

use crate::host::containers::Inspected;
use crate::host::recent::Freshness;
use crate::host::units::Unit;
use std::io;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::health::Probed;

pub(super) async fn run(job: &JobTarget) -> io::Result<Probed> {
    let name = job.name();
    let judge =
        |runs: bool, state: &str| if runs { Probed::Ok } else { Probed::Bad(format!("{name} is {state}")) };
    if let JobTarget::Container(_) = job {
        let container = Inspected::find_with(name, Freshness::Recent).await?;
        let status = container.as_deref().map_or("missing", Inspected::status);
        return Ok(judge(status == "running", status));
    }
    let unit = Unit::of(name, Freshness::Recent).await?;
    Ok(judge(unit.is_active(), unit.state()))
}
