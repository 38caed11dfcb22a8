//! `stead what-if`: the mesh's own foresight, with names instead of numbers.

use crate::agreement::{Agreement, node_name};
use crate::exit::Failure;
use crate::json::{Added, Prospect, Served, WhatIf};
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::foresight::{Foresight, Outlook, free_name};
use stead_proto::id::{Name, NodeId};
use stead_proto::report::Report;
use stead_proto::roster::Role;
use stead_proto::state::State;

/// What would be without some nodes, and with some more.
pub(crate) fn what_if(
    agreement: &Agreement<'_>,
    state: &State,
    without: &BTreeSet<NodeId>,
    add: &[Role],
) -> Result<WhatIf, Failure> {
    let there: BTreeMap<NodeId, Report> =
        state.members.keys().filter_map(|id| Some((*id, agreement.status_of(*id)?.own.clone()))).collect();
    let silent = state.members.keys().filter(|id| !there.contains_key(id) && !state.is_isolated(**id));
    let silent: Vec<String> = silent.map(|id| node_name(agreement, *id)).collect();
    let mut mesh = Foresight::of(state, there);
    let now = mesh.outlook();
    let mut added = Vec::new();
    for role in add {
        let name = free_name(mesh.state()).ok_or_else(|| Failure::Usage("too many nodes".into()))?;
        let node = name.to_string();
        mesh.add(name, *role)
            .map_err(|refusal| Failure::Usage(format!("no {}: {refusal}", role.as_str())))?;
        added.push(Added { node, role: role.as_str() });
    }
    mesh.lose(without);
    let then = mesh.outlook();
    mesh.settle();
    let later = mesh.outlook();
    let names = mesh.state();
    let [now, then, later] = [now, then, later].map(|outlook| prospect(names, &outlook));
    let later = (later != then).then_some(later);
    let served = then.endpoints.iter().all(|one| one.by.is_some());
    let without = without.iter().map(|id| node_name(agreement, *id)).collect();
    let mut told = WhatIf { without, silent, added, now, then, later, served, sentences: Vec::new() };
    told.sentences = sentences(&told);
    Ok(told)
}

fn prospect(names: &State, outlook: &Outlook) -> Prospect {
    let served = |(endpoint, server): (&Name, &Option<stead_proto::foresight::Server>)| Served {
        endpoint: endpoint.to_string(),
        by: server.map(|server| names.name_of(server.node)),
        ready: server.is_some_and(|server| server.ready),
    };
    Prospect {
        voters: outlook.voters.len(),
        present: outlook.present.len(),
        decides: outlook.decides,
        endpoints: outlook.endpoints.iter().map(served).collect(),
        isolates: outlook.isolates,
        spare: outlook.spare,
    }
}

fn sentences(told: &WhatIf) -> Vec<String> {
    let then = &told.then;
    let mut said = Vec::new();
    said.push(if then.decides {
        format!("{} of {} voters would be there: the mesh goes on deciding.", then.present, then.voters)
    } else {
        format!(
            "{} of {} voters would be there, which is no majority: nothing could be decided. If the others were lost for good, \
             `stead recover` lets the rest go on.",
            then.present, then.voters
        )
    });
    for Served { endpoint, by, ready } in &then.endpoints {
        said.push(match (by, ready) {
            (None, _) => format!("Nobody would serve {endpoint}."),
            (Some(node), true) => format!("{node} would serve {endpoint}."),
            (Some(node), false) => {
                format!("{node} would show the holding page for {endpoint}: the application is well nowhere.")
            }
        });
    }
    if then.decides && !then.isolates {
        said.push("A hostile server could not be cut off by the others alone.".into());
    }
    if told.served {
        said.push(spare(then, ""));
    }
    if let Some(later) = told.later.as_ref().filter(|later| told.served && later.spare != then.spare) {
        said.push(spare(later, "Once the voters have changed as the charter permits: "));
    }
    said
}

fn spare(prospect: &Prospect, when: &str) -> String {
    match prospect.spare {
        0 => format!("{when}No other server could be lost without the site."),
        1 => format!("{when}One more could be lost, whichever it is."),
        more => format!("{when}{more} more could be lost at once, whichever they are."),
    }
}
