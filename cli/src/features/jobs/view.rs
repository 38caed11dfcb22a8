//! The timers and cron jobs that run on several servers.

use crate::agreement::{Agreement, node_name};
use crate::words::{list, terminal_safe};
use std::collections::BTreeMap;
use stead_proto::cron::GUARDED_FORM;
use stead_proto::id::NodeId;
use stead_proto::report::inspection::Inspection;

/// One line for each. That is no fault, because a job may be meant for every server.
pub(crate) fn on_several_servers(
    agreement: &Agreement<'_>,
    inspections: &BTreeMap<NodeId, Inspection>,
) -> Vec<String> {
    let mut servers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (node, inspection) in inspections {
        for job in &inspection.scheduled {
            servers.entry(job).or_default().push(node_name(agreement, *node));
        }
    }
    let line = |(job, servers): (&str, Vec<String>)| {
        format!("{} runs on {}. {}", terminal_safe(job), list(&servers), remedy(job))
    };
    servers.into_iter().filter(|(_, servers)| servers.len() > 1).map(line).collect()
}

/// `job` is the path of a crontab, or the name of a timer.
pub(super) fn remedy(job: &str) -> String {
    if job.starts_with('/') {
        format!("If it should run once, write each of its commands as {GUARDED_FORM}.")
    } else {
        "If it should run once, add a [service.NAME] with run = \"holder\" to site.toml.".into()
    }
}
