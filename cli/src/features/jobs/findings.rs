//! Names the timers and cron jobs that do not follow the holder.

use crate::findings::Facts;
use crate::json::Severity::{Advice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use stead_proto::cron::{self, GUARDED_FORM, PARTLY_GUARDED};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let of_servers = facts.inspections.iter().filter(|(node, _)| facts.state.is_server(**node));
    let jobs = of_servers.flat_map(|(node, inspection)| inspection.scheduled.iter().map(|job| (*node, job)));
    let site = &facts.state.site;
    let is_cron_a_job = site
        .services
        .values()
        .filter_map(|service| service.job.as_ref())
        .any(|job| job.target.name() == cron::UNIT);
    let mut found = Vec::new();
    for (job, servers) in facts.group(jobs) {
        let path = job.strip_suffix(PARTLY_GUARDED).unwrap_or(job);
        if !is_cron_a_job || !path.starts_with('/') {
            found.push(finding(job, &list(&servers)).on_all(servers));
        } else if !site.is_in_release(path.as_bytes()) {
            let text = format!(
                "Nothing copies {path} from {}, so its jobs may stop when the site moves.",
                list(&servers)
            );
            let remedy = "Add it to `paths` in [release], and run `stead apply site.toml` and `stead sync`.";
            found.push(Risk.finding(Kind::Jobs, text).remedy(remedy).about(path).on_all(servers));
        }
    }
    if is_cron_a_job && facts.absence.is_some() {
        let text = "Whether your cron jobs have all that they need on a standby is unknown.";
        found.push(
            Unchecked.finding(Kind::Jobs, text).remedy("Move the site there, and run each of them by hand."),
        );
    }
    found
}

/// `job` is the path of a crontab, or the name of a timer. One without any guard may be meant for every server.
fn finding(job: &str, servers: &str) -> Finding {
    if let Some(crontab) = job.strip_suffix(PARTLY_GUARDED) {
        let text = format!(
            "A line of {crontab} on {servers} is unguarded: a part of it stands outside `stead if-holder`. That part runs on a standby \
             too, and can replace a file with an empty one."
        );
        return Risk.finding(Kind::Jobs, text).remedy(format!("Write it as {GUARDED_FORM}.")).about(crontab);
    }
    let remedy = if job.starts_with('/') {
        format!("If it should run once, write each of its commands as {GUARDED_FORM}.")
    } else {
        "If it should run once, add a [service.NAME] with run = \"holder\" to site.toml.".into()
    };
    let text = format!("{job} runs on {servers}, whichever server is the holder.");
    Advice.finding(Kind::Jobs, text).remedy(remedy).about(job)
}
