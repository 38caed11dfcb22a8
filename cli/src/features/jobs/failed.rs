//! The jobs that have failed when a move started or stopped them, as the servers report it.

use crate::agreement::Agreement;
use stead_proto::features::jobs::spec::{Job, JobTarget};
use stead_proto::id::NodeId;

pub(super) struct Failed<'a> {
    pub(super) node: NodeId,
    pub(super) job: &'a Job,
    /// Follows the job's name in a sentence.
    pub(super) why: &'a str,
}

pub(super) fn all<'a>(agreement: &Agreement<'a>) -> Vec<Failed<'a>> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let mut all = Vec::new();
    for node in state.trusted().filter(|node| state.is_server(*node)) {
        let upkeep = agreement.report_of(node).and_then(|(_, report)| report.upkeep.as_deref());
        for (service, why) in upkeep.into_iter().flat_map(|upkeep| &upkeep.failed_in_move) {
            let job = state.site.services.get(service).and_then(|service| service.job.as_ref());
            all.extend(job.map(|job| Failed { node, job, why }));
        }
    }
    all
}

/// How messages and waivers name a job.
pub(super) fn label(target: &JobTarget) -> String {
    match target {
        JobTarget::Container(name) => format!("container {name}"),
        JobTarget::Unit(_) | JobTarget::Check => target.name().into(),
    }
}
