//! Names the timers and cron jobs that do not follow the holder, and the jobs that have failed in a move.

use super::failed::{self, Failed, label};
use crate::findings::Facts;
use crate::json::Severity::{Advice, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use stead_proto::cron::{self, GUARDED_FORM, PARTLY_GUARDED};
use stead_proto::features::jobs::spec::JobTarget;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let failures = failed::all(facts.agreement).into_iter().map(|failed| of_failure(facts, &failed));
    failures.chain(of_schedules(facts)).collect()
}

fn of_failure(facts: &Facts<'_>, Failed { node, job, why }: &Failed<'_>) -> Finding {
    let (server, label) = (facts.state.name_of(*node), label(&job.target));
    let text =
        format!("In the last move from {server}, {label} {why}. It may not do its work on that server.");
    let log = match &job.target {
        JobTarget::Container(name) => format!("docker logs {name}"),
        JobTarget::Unit(_) | JobTarget::Check => format!("journalctl -u {label}"),
    };
    let remedy =
        format!("`{log}` on {server} shows why. Correct that, and run `stead drill {}`.", job.endpoint);
    Risk.finding(Kind::Jobs, text).remedy(remedy).about(&label).on(&server).waivable_as(label)
}

fn of_schedules(facts: &Facts<'_>) -> Vec<Finding> {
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
            found.push(of_unguarded(job, &servers).on_all(servers));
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

/// `job` is the path of a crontab, or the name of a timer. On two servers, it sends each mail twice. On one, it may be meant for that
/// server.
fn of_unguarded(job: &str, servers: &[String]) -> Finding {
    let (runs_twice, servers) = (servers.len() > 1, list(servers));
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
    let severity = if runs_twice { Risk } else { Advice };
    severity.finding(Kind::Jobs, text).remedy(remedy).about(job).waivable_as(job)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cron_job_on_both_servers_makes_away_say_no() {
        let servers = ["web1".to_owned(), "web2".to_owned()];
        assert!(of_unguarded("/etc/cron.d/invoices", &servers).severity.fails_away());
        assert!(of_unguarded("invoices.timer", &servers).severity.fails_away());
        assert!(!of_unguarded("/etc/cron.d/invoices", &servers[..1]).severity.fails_away());
    }
}
