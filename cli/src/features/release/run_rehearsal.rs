//! `stead run-rehearsal`, which the agent of a standby starts.
//!
//! **Invariant.** It passes only if a page that works on the holder has been compared, and all such pages are the same.

use super::page_comparison::{PageComparison, Reference, front_pages, works};
use crate::commands::shared::session::block_on;
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::words::{lines_for_terminal, list, size};
use clap::Args;
use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;
use stead_deploy::servers::Host;
use stead_deploy::servers::pages::Visit;
use stead_deploy::servers::rehearsal::{Part, Rehearsal};
use stead_deploy::servers::standby::{Found, Standby};
use stead_node::features::release::rehearsal::{Order, UNIT};
use stead_proto::cron;
use stead_proto::features::pages::spec::{Aspect, Protocol};
use stead_proto::features::release::JobFault;
use stead_proto::roster::bounded_text;
use stead_proto::site::Site;

/// The standby's own database comes first, also when memory runs out.
const MODEST: [&str; 4] = ["Nice=10", "CPUWeight=10", "IOWeight=10", "OOMScoreAdjust=1000"];
/// What the copy leaves free.
const SPARE_KB: u64 = 1 << 20;

/// Rehearse the site on this standby; the agent starts this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead rehearse
  stead away 3w"
)]
pub(crate) struct RunRehearsalArgs {
    /// The agent's directory for releases
    directory: PathBuf,
}

pub(crate) fn run(RunRehearsalArgs { directory }: &RunRehearsalArgs) -> Result<Exit, Failure> {
    let order = Order::read(directory).map_err(|error| Failure::Failed(error.to_string()))?;
    let not_written = |error: stead_node::features::release::Error| Failure::Failed(error.to_string());
    match block_on(rehearse(&order)) {
        Ok(job_faults) => {
            Order::pass(directory, &job_faults).map_err(not_written)?;
            Ok(Exit::Ok)
        }
        Err(why) => {
            Order::fail(directory, &why.to_string()).map_err(not_written)?;
            Err(why)
        }
    }
}

/// The unit removes the sandbox when it ends.
async fn rehearse(order: &Order) -> Result<Vec<JobFault>, Box<dyn Error>> {
    let (here, standby, bound) = (Host::local("it"), standby_of(&order.site), format!("BindsTo={UNIT}"));
    let found = standby.find(&here, &[&MODEST[..], &[&bound]].concat()).await?;
    let [needed_kb, free_kb] = found.needed_and_free_kb(&here).await?;
    if free_kb < needed_kb.saturating_add(SPARE_KB) {
        let [needed, free] =
            [needed_kb.saturating_add(SPARE_KB), free_kb].map(|kb| size(kb.saturating_mul(1_024)));
        return Err(format!("a copy of the data needs {needed} in /var/lib, and {free} are free").into());
    }
    let rehearsal = Rehearsal::begin(&here, &here, &found.recipe).await?;
    let comparison = copy(order, &here, &found, &rehearsal).await?;
    let complaints = found.start(&rehearsal).await?;
    if let Some(difference) =
        comparison.wait(&rehearsal, Duration::from_millis(order.patience_ms.into())).await?
    {
        note(&lines_for_terminal(&(complaints + &rehearsal.logs().await?)));
        let failed = rehearsal.failed().await?;
        let cause =
            if failed.is_empty() { String::new() } else { format!(", and {} did not run", list(&failed)) };
        return Err(format!("{difference}{cause}").into());
    }
    compare_certificates(&comparison).await?;
    check_jobs(&order.site, &rehearsal).await
}

/// Pages work without their workers. So this watches those, and then stops them as a move would.
async fn check_jobs(site: &Site, rehearsal: &Rehearsal<'_>) -> Result<Vec<JobFault>, Box<dyn Error>> {
    let unsteady = rehearsal.unsteady().await?;
    if !unsteady.is_empty() {
        note(&lines_for_terminal(&rehearsal.logs().await?));
    }
    let label = |name: &String| {
        let is_container = site.lasting_containers().any(|container| container == name);
        bounded_text(&if is_container { format!("container {name}") } else { name.clone() })
    };
    let mut faults = Vec::from_iter(unsteady.iter().map(|name| JobFault::Failed(label(name))));
    // The stores keep running, since a worker needs them to end its task.
    let stores =
        Vec::from_iter(site.files.values().filter_map(|spec| site.redis_of(spec)).map(|job| job.name()));
    let is_worker = |unit: &&str| runs_always(unit) && !stores.contains(unit) && !unsteady.contains(*unit);
    let killed = rehearsal.stop(&Vec::from_iter(site.job_units().filter(is_worker))).await?;
    faults.extend(killed.iter().map(|unit| JobFault::Killed(label(unit))));
    Ok(faults)
}

/// Fetches the holder's pages before and afterwards.
async fn copy<'a>(
    order: &'a Order,
    here: &'a Host,
    found: &Found<'_>,
    rehearsal: &Rehearsal<'_>,
) -> Result<PageComparison<'a>, Box<dyn Error>> {
    let (site, live) = (&order.site, Visit::From(here, order.holder_address));
    let pages = site.endpoints.keys().flat_map(|name| site.pages_of(name));
    let others = pages.filter(|page| page.protocol != Protocol::Unknown).map(|page| page.to_string());
    let (mut earlier, mut references) = (Vec::new(), Vec::new());
    for url in BTreeSet::from_iter(front_pages(site).into_iter().chain(others)) {
        earlier.push((live.page(&url).await?, url));
    }
    found.copy(rehearsal).await?;
    for (before, url) in earlier {
        let after = live.page(&url).await?;
        references.extend(works(after.status).then_some((url, Reference { before, after })));
    }
    if references.is_empty() {
        return Err(format!(
            "no page of {} answers to curl from there, so nothing was compared",
            order.holder
        )
        .into());
    }
    Ok(PageComparison { site, live, standby: here, references })
}

async fn compare_certificates(comparison: &PageComparison<'_>) -> Result<(), Box<dyn Error>> {
    if comparison.site.pages.values().any(|spec| spec.ignore.contains(&Aspect::Certificate)) {
        return Ok(());
    }
    for (url, _) in &comparison.references {
        let Some(why) = Visit::Rehearsal(comparison.standby).distrust(url).await? else { continue };
        if comparison.live.distrust(url).await?.as_ref() != Some(&why) {
            return Err(format!("{url} has a certificate that visitors refuse: {why}").into());
        }
    }
    Ok(())
}

fn standby_of(site: &Site) -> Standby {
    let mut standby =
        Standby { data: site.files.values().flat_map(Part::of_files).collect(), ..Standby::default() };
    for installation in site.databases.values().map(|spec| &spec.installation) {
        standby.database_units.extend(installation.own_unit().map(String::from));
        standby.database_containers.extend(installation.bridged().map(|it| it.container.clone()));
    }
    let of_release = site.release.iter().flat_map(|release| &release.units).map(String::as_str);
    standby.job_units = site.job_units().filter(|unit| runs_always(unit)).map(String::from).collect();
    standby.other_units = of_release.filter(|unit| runs_always(unit)).map(String::from).collect();
    standby.containers = site.job_containers().map(String::from).collect();
    standby
}

/// A scheduled job has no part in a page.
fn runs_always(unit: &str) -> bool {
    unit != cron::UNIT && !unit.ends_with(".timer")
}
