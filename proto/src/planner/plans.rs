//! Proposes plans: the holder of each endpoint and the order of its successors.

use crate::command::{Command, PlanReason};
use crate::evidence;
use crate::features::{database, pages};
use crate::id::{Name, NodeId};
use crate::incident_text::Cause;
use crate::inventory::Inventory;
use crate::limits::{GATE_SLACK_MAX, REORDER_AFTER};
use crate::plan::{Plan, Successor};
use crate::report::{LeaseSeen, Report};
use crate::sentences::stored;
use crate::site::EndpointSpec;
use crate::site::lease_mode::Measured;
use crate::state::State;
use crate::text::bounded_text;
use crate::time::Span;
use alloc::{collections::BTreeSet, vec::Vec};
use core::cmp::Reverse;

/// Proposes a plan wherever one is missing, outdated, or superseded by a takeover.
pub(super) fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let propose = |(name, spec): (&Name, &EndpointSpec)| {
        let (parent, seats, reason) = match state.plans.get(name) {
            None => (0, first(state, inventory, name, spec)?, PlanReason::First),
            Some(plan) => succeed(state, inventory, name, spec, plan, unix_ms)
                .or_else(|| refresh(state, inventory, name, spec, plan))
                .map(|(seats, reason)| (plan.index, seats, reason))?,
        };
        Some(Command::Plan {
            endpoint: name.clone(),
            parent,
            seats,
            ground: reason,
            unix_ms,
            #[cfg(feature = "next")]
            next: "next".into(),
        })
    };
    state.site.endpoints.iter().filter_map(propose).collect()
}

/// The first plan waits until its holder is up.
fn first(state: &State, inventory: &Inventory, name: &Name, spec: &EndpointSpec) -> Option<Vec<Successor>> {
    let seats = order(state, inventory, name, spec, None);
    let holder = seats.first()?.node;
    inventory.is_up(holder).then_some(seats)
}

/// Records a takeover that a majority of the voters has signed.
fn succeed(
    state: &State,
    inventory: &Inventory,
    name: &Name,
    spec: &EndpointSpec,
    plan: &Plan,
    unix_ms: u64,
) -> Option<(Vec<Successor>, PlanReason)> {
    let witnesses = |node: NodeId| {
        let voters = inventory.reports_of_live(&state.config.voters);
        evidence::promised_to(voters, name, plan.index, node)
    };
    let successor = state
        .candidates()
        .into_iter()
        .find(|node| witnesses(*node).len() >= state.config.takeover_quorum())?;
    // The promises may arrive before the report in which a holder says why it has called an order off.
    let held = inventory.live_report(successor).and_then(|report| report.lease(name)?.holding);
    let has_said_why =
        inventory.live_report(successor).is_some_and(|it| it.called_off(name, plan.origin()).is_some());
    if held.is_some_and(|epoch| epoch.plan < plan.origin()) && !has_said_why {
        return None;
    }
    let witnesses: BTreeSet<NodeId> = witnesses(successor).into_iter().collect();
    let called_off =
        inventory.live_report(successor).and_then(|report| report.called_off(name, plan.origin()));
    let (because, cause) = called_off
        .filter(|_| plan.seats.first().is_some_and(|seat| seat.node != successor))
        .map(|why| Cause::CalledOff { why: bounded_text(why) })
        .or_else(|| cause(state, inventory, name, spec, plan, successor, unix_ms))
        .map_or_else(Default::default, |cause| stored(state.version, cause));
    let reason = PlanReason::Witnessed { reports: inventory.evidence(&witnesses), because, cause };
    Some((order(state, inventory, name, spec, Some(successor)), reason))
}

fn cause(
    state: &State,
    inventory: &Inventory,
    name: &Name,
    spec: &EndpointSpec,
    plan: &Plan,
    successor: NodeId,
    unix_ms: u64,
) -> Option<Cause> {
    let old = plan.seats.first()?.node;
    let node = state.name_of(old);
    let failed = inventory.down(old, &state.site).find(|(service, _)| spec.services.contains(*service));
    let ideal = Measured { round_trip: Some(Span::ZERO), worst_delay: Span::ZERO, has_exact_gate: true };
    let shortest = state.site.lease_for(name, ideal).unwrap_or(plan.lease());
    Some(match failed {
        _ if state.is_isolated(old) => Cause::Isolated { node },
        _ if is_silent(inventory, old, shortest) => Cause::Silent { node },
        _ if !state.members.contains_key(&old) => Cause::Removed { node },
        _ if !state.candidates().contains(&old) => Cause::Drained { node },
        Some((service, output)) => {
            Cause::ServiceFailed { service: service.clone(), node, output: bounded_text(output) }
        }
        None if inventory.live_report(old).is_some_and(|report| report.full_ms().is_some()) => {
            Cause::DiskFull { node }
        }
        None => {
            let of_report = inventory.live_report(old).and_then(|report| {
                database::planner::cause(state, report, name)
                    .or_else(|| pages::planner::cause(state, report, name))
            });
            let is_return =
                state.home_of(name) == Some(successor) && state.hindrance(name, successor, unix_ms).is_none();
            of_report.unwrap_or(if is_return {
                Cause::Returned { node: state.name_of(successor) }
            } else {
                Cause::LeaseEnded { node }
            })
        }
    })
}

/// Whether most reporting nodes have not heard from `node` for a full lease, as short as that can be.
fn is_silent(inventory: &Inventory, node: NodeId, shortest: Span) -> bool {
    let others = || inventory.live_reports().filter(|report| report.from != node);
    let misses = |report: &&Report| {
        report.reach_of(node).is_none_or(|reach| u64::from(reach.heard_ms_ago) >= shortest.as_ms())
    };
    2 * others().filter(misses).count() > others().count()
}

/// Renews a plan whose successors, lease or epochs are outdated. The same node stays first.
fn refresh(
    state: &State,
    inventory: &Inventory,
    name: &Name,
    spec: &EndpointSpec,
    plan: &Plan,
) -> Option<(Vec<Successor>, PlanReason)> {
    let keep = plan.seats.first().map(|seat| seat.node).filter(|node| state.candidates().contains(node));
    let wanted = order(state, inventory, name, spec, keep);
    let nodes = |seats: &[Successor]| seats.iter().map(|seat| seat.node).collect::<BTreeSet<_>>();
    let slower = |successor: &Successor| {
        wanted.iter().any(|seat| seat.node == successor.node && seat.slack_ms > successor.slack_ms)
    };
    let burned = burned_voters(state, inventory, name, plan);
    let outdated = nodes(&plan.seats) != nodes(&wanted)
        || plan.lease_ms != spec.lease_ms
        // Voters make new promises only under plans newer than the previous configuration (`Config::admits`).
        || plan.index < state.config.index
        || plan.seats.iter().any(slower)
        || burned > 0
        || has_better_successor(inventory, name, spec, plan, &wanted);
    // One of two voters can take over alone. If the other one cannot witness that, the holder must repeat it under a new plan.
    let has_witnesses = state.config.voters.len().saturating_sub(burned) >= state.config.takeover_quorum();
    let awaits_record = has_witnesses && is_contested(state, inventory, name, plan);
    (outdated && !awaits_record && !wanted.is_empty()).then_some((wanted, PlanReason::Refresh))
}

/// Whether a takeover is in progress. It must be recorded, never overwritten. While most voters have promised
/// the plan's first node there is none, whatever another node reports.
fn is_contested(state: &State, inventory: &Inventory, name: &Name, plan: &Plan) -> bool {
    let first = plan.seats.first().map(|successor| successor.node);
    let promises = |report: &Report, rank: fn(u32) -> bool, to: Option<NodeId>| {
        let promised = report.leases.iter().filter(|lease| lease.endpoint == *name);
        promised.filter_map(|lease| lease.promised).any(|(node, epoch)| {
            epoch.plan == plan.index && rank(epoch.rank) && to.is_none_or(|to| to == node)
        })
    };
    let bound = inventory.reports_of_live(&state.config.voters);
    let bound = bound.filter(|report| promises(report, |rank| rank == 0, first)).count();
    bound < state.config.majority()
        && inventory.live_reports().any(|report| promises(report, |rank| rank > 0, None))
}

/// How many voters can no longer promise under this plan, because they lost their records of earlier promises.
fn burned_voters(state: &State, inventory: &Inventory, name: &Name, plan: &Plan) -> usize {
    let burned = |lease: &LeaseSeen| {
        lease.endpoint == *name && lease.highest.plan >= plan.index && lease.highest.rank == u32::MAX
    };
    let voters = inventory.reports_of_live(&state.config.voters);
    voters.filter(|report| report.leases.iter().any(burned)).count()
}

/// Whether the first successor has been unable to serve for a while, and another node is able.
fn has_better_successor(
    inventory: &Inventory,
    name: &Name,
    spec: &EndpointSpec,
    plan: &Plan,
    wanted: &[Successor],
) -> bool {
    let (Some(next), Some(better)) = (plan.seats.get(1), wanted.get(1)) else { return false };
    let settled = inventory.nodes.get(&next.node).is_none_or(|found| found.since >= REORDER_AFTER);
    let fitness =
        |node: NodeId| inventory.is_ready(node, spec).then(|| Reverse(flaws(inventory, node, name)));
    settled && fitness(better.node) > fitness(next.node)
}

/// Whether a node has bad pages, and whether it has another release.
fn flaws(inventory: &Inventory, node: NodeId, endpoint: &Name) -> (bool, bool) {
    let release = inventory.live_report(node).and_then(|report| report.release());
    (inventory.has_bad_pages(node, endpoint), release.is_some_and(|seen| seen.needs_operator()))
}

/// Sorts all candidates: `keep`, then ready nodes without [`flaws`], then other ready nodes, then nodes that are up, then the rest.
/// Within each group by the operator's preference, then by ID.
fn order(
    state: &State,
    inventory: &Inventory,
    name: &Name,
    spec: &EndpointSpec,
    keep: Option<NodeId>,
) -> Vec<Successor> {
    let mut nodes: Vec<NodeId> = state.candidates().into_iter().collect();
    let preference = |node: NodeId| {
        let name = state.members.get(&node).map(|member| &member.name);
        spec.prefer.iter().position(|wanted| Some(wanted) == name).unwrap_or(usize::MAX)
    };
    nodes.sort_by_key(|node| {
        let (unready, down) = (!inventory.is_ready(*node, spec), !inventory.is_up(*node));
        (Some(*node) != keep, down, unready, flaws(inventory, *node, name), preference(*node), *node)
    });
    // A larger slack would make the plan invalid. A node whose gate really needs more does not use the plan.
    let most = u32::try_from(GATE_SLACK_MAX.as_ms()).unwrap_or(u32::MAX);
    let slack =
        |node: NodeId| inventory.nodes.get(&node).map_or(0, |found| found.report.gate.slack_ms.min(most));
    nodes.into_iter().map(|node| Successor { node, slack_ms: slack(node) }).collect()
}
