//! Which nodes could take an endpoint over, and why the others could not.

use crate::agreement::Agreement;
use crate::features::pages;
use crate::json::{Candidate, Verdict};
use stead_proto::id::{Name, NodeId};
use stead_proto::report::{NodeFault, Report, ServiceSeen};
use stead_proto::roster::{Member, Role, Standing};
use stead_proto::site::EndpointSpec;
use stead_proto::state::State;

/// All nodes in takeover order: the plan starting at the holder, then the rest.
pub(super) fn candidates(
    agreement: &Agreement<'_>,
    state: &State,
    name: &Name,
    spec: &EndpointSpec,
    holder: Option<NodeId>,
) -> Vec<Candidate> {
    let seats: Vec<NodeId> = state
        .plans
        .get(name)
        .into_iter()
        .flat_map(|plan| &plan.seats)
        .map(|successor| successor.node)
        .collect();
    let start = seats.iter().position(|node| Some(*node) == holder).unwrap_or(0);
    let mut order: Vec<NodeId> = seats.iter().cycle().skip(start).take(seats.len()).copied().collect();
    order.extend(state.members.keys().filter(|id| !seats.contains(id)));
    let mut next_taken = false;
    let judge = |id: &NodeId| {
        let member = state.members.get(id)?;
        let mut against = against(agreement, member, spec, agreement.status_of(*id).is_some());
        let obstacle = agreement.report_of(*id).and_then(|(_, report)| report.pages.get(name)?.obstacle());
        against.extend(
            obstacle.map(|(page, problem)| format!("reports that {}", pages::view::describe(page, problem))),
        );
        if !seats.is_empty() && !seats.contains(id) && against.is_empty() {
            against.push("is not in the plan yet: the leader adds it shortly".into());
        }
        let verdict = match (Some(*id) == holder, against.is_empty(), next_taken) {
            (true, _, _) => Verdict::Holds,
            (false, false, _) => Verdict::Unable,
            (false, true, true) => Verdict::Able,
            (false, true, false) => {
                next_taken = true;
                Verdict::Next
            }
        };
        let reasons =
            if against.is_empty() { vec!["is up, and all its services are healthy".into()] } else { against };
        Some(Candidate { node: member.name.to_string(), verdict, reasons })
    };
    order.iter().filter_map(judge).collect()
}

/// Why a node cannot serve an endpoint. A node that only this machine cannot reach still can.
pub(crate) fn unfit(agreement: &Agreement<'_>, member: &Member, spec: &EndpointSpec) -> Vec<String> {
    against(agreement, member, spec, agreement.recent_report_of(member.id).is_some())
}

/// All reasons against a node as holder. Callers put "it" or the node's name before each.
fn against(agreement: &Agreement<'_>, member: &Member, spec: &EndpointSpec, is_heard: bool) -> Vec<String> {
    let mut reasons = Vec::new();
    if member.role == Role::Witness {
        reasons.push("is a witness, which votes but never serves".into());
        return reasons;
    }
    if agreement.state().is_some_and(|state| state.is_isolated(member.id)) {
        reasons.push("is isolated: `stead cases` shows why".into());
        return reasons;
    }
    if agreement.state().is_some_and(|state| state.quarantines.contains_key(&member.id)) {
        reasons.push(format!("is in quarantine: `stead accept {}` ends that", member.name));
    }
    if member.standing == Standing::Drained {
        reasons.push(format!("is drained: `stead undrain {}` lets it serve again", member.name));
    }
    if let Standing::Probation { .. } = member.standing {
        reasons.push(format!("is on probation: `stead undrain {}` ends the probation", member.name));
    }
    let Some((age_ms, report)) = agreement.report_of(member.id) else {
        reasons.push("is unreachable, and no other agent has heard from it since starting".into());
        return reasons;
    };
    if !is_heard {
        reasons.push(format!(
            "does not answer; the other servers last heard from it {} ago",
            crate::words::span(age_ms)
        ));
    }
    reasons.extend(spec.services.iter().filter_map(|service| service_reason(report, service)));
    let held = report.files.iter().filter(|(_, seen)| seen.is_held);
    reasons.extend(
        held.map(|(name, _)| {
            format!("holds a change of {name} that looks like a mistake: see `stead status`")
        }),
    );
    for faults in &report.unwell {
        match faults {
            NodeFault::UplinkMissing | NodeFault::AddressTaken | NodeFault::Stalled => {
                reasons.push(format!("is unhealthy: {faults}"));
            }
            NodeFault::DiskFull | NodeFault::StoreFailed | NodeFault::OutcastLetIn => {}
        }
    }
    reasons
}

fn service_reason(report: &Report, service: &Name) -> Option<String> {
    match report.services.iter().find(|(name, _)| name == service).map(|(_, seen)| seen) {
        Some(ServiceSeen::Healthy) => None,
        Some(ServiceSeen::Ailing(why)) => {
            Some(format!("reports that {service} fails and is being restarted: {why}"))
        }
        Some(ServiceSeen::Down(why)) => Some(format!("reports that {service} is down: {why}")),
        Some(ServiceSeen::Unknown) => Some(format!("has not run enough health checks of {service} yet")),
        None => Some(format!("has not reported the health of {service} yet")),
    }
}
