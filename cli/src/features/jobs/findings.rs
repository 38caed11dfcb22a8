//! Names the timers and cron jobs that do not follow the holder.

use crate::findings::Facts;
use crate::json::Severity::{Advice, Risk};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use stead_proto::cron::{GUARDED_FORM, PARTLY_GUARDED};

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let of_servers = facts.inspections.iter().filter(|(node, _)| facts.state.is_server(**node));
    let jobs = of_servers.flat_map(|(node, inspection)| inspection.scheduled.iter().map(|job| (*node, job)));
    facts
        .group(jobs)
        .into_iter()
        .map(|(job, servers)| finding(job, &list(&servers)).on_all(servers))
        .collect()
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
