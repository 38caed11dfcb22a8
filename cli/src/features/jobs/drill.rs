//! What a drill checks of the jobs: each must start on both servers, and stop on both without being killed.

use super::failed::{self, Failed, label};
use crate::agreement::{Agreement, node_name};
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use std::time::Duration;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::{Name, NodeId};
use stead_proto::report::ServiceSeen;
use stead_proto::site::Site;

/// From the time at which the site works. A container may wait a minute for those that it depends on.
const RUNNING_WITHIN: Duration = Duration::from_secs(90);

/// Waits until all jobs run on the new holder. Returns a clause for each that does not.
pub(crate) async fn problems_after_start(session: &Session, endpoint: &Name, node: NodeId) -> Vec<String> {
    let all_run = |agreement: &Agreement<'_>| not_running(agreement, endpoint, node).is_empty();
    if until_within(session, RUNNING_WITHIN, "waiting until all jobs run there", all_run).await {
        return Vec::new();
    }
    not_running(&Agreement::of(&session.ask_again().await), endpoint, node)
}

/// A clause for each job that has ended badly on one of `nodes`, which have both just handed the endpoint over.
pub(crate) fn problems_after_stop(
    agreement: &Agreement<'_>,
    endpoint: &Name,
    nodes: [NodeId; 2],
) -> Vec<String> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let is_of_drill = |Failed { node, job, .. }: &Failed<'_>| {
        nodes.contains(node) && job.endpoint == *endpoint && must_work(&state.site, &job.target)
    };
    let clause = |Failed { node, job, why }| {
        format!("on {}, {} {why}", node_name(agreement, node), label(&job.target))
    };
    failed::all(agreement).into_iter().filter(is_of_drill).map(clause).collect()
}

fn not_running(agreement: &Agreement<'_>, endpoint: &Name, node: NodeId) -> Vec<String> {
    let Some(site) = agreement.state().map(|state| &state.site) else { return Vec::new() };
    let services =
        agreement.recent_report_of(node).map(|report| report.services.as_slice()).unwrap_or_default();
    let mut problems = Vec::new();
    for (name, target) in site.jobs_of(endpoint).filter(|(_, target)| must_work(site, target)) {
        let why = match services.iter().find(|(service, _)| service == name).map(|(_, seen)| seen) {
            Some(ServiceSeen::Healthy) => continue,
            Some(ServiceSeen::Ailing(why) | ServiceSeen::Down(why)) => why,
            Some(ServiceSeen::Unknown) | None => "it was not checked in time",
        };
        problems.push(format!("on {}, {} did not start ({why})", node_name(agreement, node), label(target)));
    }
    problems
}

fn must_work(site: &Site, job: &JobTarget) -> bool {
    !site.does_without(&label(job))
}
