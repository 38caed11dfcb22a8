//! Why a node holds an endpoint, and which node would take over.

use super::candidates::candidates;
use super::{endpoint, incident};
use crate::agreement::{Agreement, node_name};
use crate::json::{EndpointState, Promise, Verdict, Why};
use stead_proto::id::Name;
use stead_proto::incident::IncidentKind;

const MOVES_MAX: usize = 5;

/// Returns `None` if the endpoint does not exist or no node answered.
pub(crate) fn why(agreement: &Agreement<'_>, name: &Name) -> Option<Why> {
    let state = agreement.state()?;
    let spec = state.site.endpoints.get(name)?;
    let holding = agreement.holding(name);
    let endpoint = endpoint::endpoint(agreement, name, spec);
    let moves: Vec<_> = state
        .incidents
        .iter()
        .rev()
        .filter(|incident| incident.matter == IncidentKind::Move(name.clone()))
        .collect();
    let since =
        moves.iter().flat_map(|moved| &moved.lines).map(|line| line.unix_ms).filter(|ms| *ms > 0).max();
    let promises = state.config.voters.iter().map(|voter| {
        let known = holding.promises.get(voter);
        let promise = known.copied().flatten();
        Promise {
            voter: node_name(agreement, *voter),
            to: promise.map(|(to, _)| node_name(agreement, to)),
            epoch: promise.map(|(_, epoch)| epoch.to_string()),
            known: known.is_some(),
        }
    });
    let candidates = candidates(agreement, state, name, spec, holding.holder);
    let mut why = Why {
        since_unix_ms: endpoint.holder.as_ref().and(since),
        plan_index: state.plans.get(name).map(|plan| plan.index),
        moves: moves.into_iter().take(MOVES_MAX).map(|moved| incident(state, moved)).collect(),
        candidates,
        promises: promises.collect(),
        advice: Vec::new(),
        endpoint,
    };
    why.advice = advice(&why, agreement.quorum);
    Some(why)
}

fn advice(why: &Why, quorum: bool) -> Vec<String> {
    let name = &why.endpoint.name;
    let mut advice = Vec::new();
    if why.endpoint.state == EndpointState::Contested {
        advice.push(
            "Several servers report that they serve this endpoint. Run this command again now. If it \
             shows the same, stop the agent on all but one."
                .into(),
        );
    }
    if !quorum {
        advice.push(
            "Less than a majority of the voters agrees. Start the missing voters first; `stead status` \
             lists them."
                .into(),
        );
    }
    if why.endpoint.holder.is_none() && !why.candidates.iter().any(|c| c.verdict == Verdict::Next) {
        advice.push(format!("No server can serve {name}. Fix one of the reasons listed for the servers."));
    } else if !why.candidates.iter().any(|c| c.verdict == Verdict::Next) {
        advice.push(format!(
            "No other server could take {name} over now. Fix one of the reasons listed for the servers."
        ));
    }
    advice
}
