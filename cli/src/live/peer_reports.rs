//! Fills in nodes that are unreachable from here, using the reports that their peers hold (about half a
//! second old).

use crate::agreement::Answers;
use stead_proto::admin::{EndpointStatus, Status, TransportSeen};
use stead_proto::limits::PATIENCE;
use stead_proto::report::{LeaseSeen, Report, ServiceSeen};

/// Replaces each missing answer with the node's latest report to a peer, if that is recent.
pub(super) fn filled(answers: &Answers) -> Answers {
    let heard: Vec<_> =
        answers.values().filter_map(|heard| Some((&heard.name, heard.answer.as_deref().ok()?))).collect();
    let mut filled = answers.clone();
    for (node, missing) in filled.iter_mut().filter(|(_, heard)| heard.answer.is_err()) {
        let told =
            heard.iter().flat_map(|(by, status)| status.peers.iter().map(move |peer| (by, status, peer)));
        let told = told.filter(|(_, _, peer)| peer.node == *node);
        let reports = told.filter_map(|(by, status, peer)| Some((peer.report.as_ref()?, *by, *status)));
        if let Some(((age_ms, report), by, status)) = reports.min_by_key(|((age_ms, _), _, _)| *age_ms)
            && *age_ms <= PATIENCE.as_ms()
        {
            (missing.answer, missing.via) =
                (Ok(Box::new(status_from_report(status, report))), Some((*by).clone()));
        }
    }
    filled
}

/// Approximates a node's status from its report.
fn status_from_report(status: &Status, report: &Report) -> Status {
    let mut state = status.state.clone();
    if report.log.applied == state.applied {
        state.digest = report.log.digest;
    }
    Status {
        node: report.from,
        version: String::new(),
        uptime_ms: 0,
        waiting: None,
        leader_fresh: status.leader_fresh && report.log.leader == status.own.log.leader,
        endpoints: report.leases.iter().map(|lease| endpoint(status, report, lease)).collect(),
        state,
        own: report.clone(),
        peers: Vec::new(),
        transport: TransportSeen::default(),
        rungs: Vec::new(),
        cases: Vec::new(),
        evidence: Vec::new(),
        recipients: Vec::new(),
        readable: Default::default(),
        vendor: String::new(),
        votes_in_ms: 0,
        unaccounted: None,
    }
}

fn endpoint(status: &Status, report: &Report, lease: &LeaseSeen) -> EndpointStatus {
    let needed = status.state.site.endpoints.get(&lease.endpoint).map(|spec| &spec.services);
    let works =
        |name| report.services.iter().any(|(service, seen)| service == name && *seen == ServiceSeen::Healthy);
    let ready = needed.is_some_and(|needed| needed.iter().all(works));
    EndpointStatus {
        name: lease.endpoint.clone(),
        serving: lease.holding.map(|epoch| (epoch, 0)),
        promised: lease.promised,
        ready,
        holding_page: lease.holding.is_some() && !ready,
        trouble: None,
        lease_ms: None,
    }
}
