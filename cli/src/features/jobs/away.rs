//! Names the timers and cron jobs that do not follow the holder.

use super::view::remedy;
use crate::commands::away::facts::{Facts, Finding, group};
use stead_proto::cron::{GUARDED_FORM, PARTLY_GUARDED};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let of_servers = facts.inspections.iter().filter(|(node, _)| facts.state.is_server(**node));
    let jobs = of_servers.flat_map(|(node, inspection)| inspection.scheduled.iter().map(|job| (*node, job)));
    group(facts, jobs).into_iter().map(|(job, servers)| finding(job, &servers)).collect()
}

/// A job without any guard is only advice, because it may be meant for every server.
fn finding(job: &str, servers: &str) -> Finding {
    let Some(crontab) = job.strip_suffix(PARTLY_GUARDED) else {
        let text = format!("{job} is unguarded: it runs on {servers}, whichever server is the holder.");
        return Finding::advice("jobs", text, remedy(job));
    };
    let text = format!(
        "A line of {crontab} on {servers} is unguarded: a part of it stands outside `stead if-holder`. That part runs on a standby too, \
         and can replace a file with an empty one."
    );
    Finding::blocking("jobs", text, format!("Write it as {GUARDED_FORM}."))
}
