//! `stead what-if`: predicts the effect of losing or adding nodes. Read-only.

use super::shared::lookup::no_such_node;
use super::shared::session::{Session, state};
use crate::agreement::{Agreement, node_name};
use crate::arg_values::NodeRole;
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::render::{Paint, Table};
use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::id::{Name, NodeId};
use stead_proto::report::Report;
use stead_proto::roster::Role;
use stead_proto::state::State;
use stead_proto::what_if::{Prediction, SimulatedMesh, free_name};

/// Predict what still works if some servers are lost
#[derive(Debug, Args)]
#[command(after_long_help = "\
It changes nothing. It shows which servers would vote, which one would serve each endpoint and database, whether the others could still isolate
a hostile server, and how many more may be lost. In the JSON, `then` is the state right after the loss, and `later` the state after
the mesh has adapted its voters. The exit code is 3 if the site would not be served.

Examples:
  stead what-if --without b
  stead what-if --without a b --add witness      # would a witness have helped?
  stead what-if --without a --json | jq -r '.then.spare'
  stead what-if --without a > /dev/null || echo 'the site needs a'")]
pub(super) struct WhatIfArgs {
    /// Servers that are lost, all at the same moment
    #[arg(long, value_name = "NODE", num_args = 1.., required_unless_present = "add")]
    without: Vec<Name>,
    /// Additional servers, by role
    #[arg(long, value_name = "ROLE", value_enum, num_args = 1..)]
    add: Vec<NodeRole>,
}

/// `what-if`: the mesh after losing or adding nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct WhatIf {
    /// The nodes assumed lost.
    without: Vec<String>,
    /// The nodes that do not answer now, and also count as lost.
    silent: Vec<String>,
    /// The nodes assumed added.
    added: Vec<Added>,
    /// The current state.
    now: Availability,
    /// The state right after the loss.
    then: Availability,
    /// The state after the voters have changed as the policy allows; `null` if equal to `then`.
    later: Option<Availability>,
    /// Whether every endpoint and database would be served.
    served: bool,
    /// The prediction in sentences.
    sentences: Vec<String>,
}

impl Document for WhatIf {
    const KIND: &'static str = "what-if";
}

/// An assumed additional node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Added {
    /// A generated name.
    node: String,
    /// `voter`, `witness` or `learner`.
    role: &'static str,
}

/// The availability of a mesh in one scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Availability {
    /// The number of voters.
    voters: usize,
    /// The number of voters that are up.
    present: usize,
    /// Whether they form a quorum.
    decides: bool,
    /// The holder of each endpoint.
    endpoints: Vec<Served>,
    /// The primary of each database; `null` if none would accept writes. Left out if there is no database.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    databases: BTreeMap<String, Option<String>>,
    /// Whether any one hostile node could be isolated by the others.
    isolates: bool,
    /// How many more nodes may fail at once, in the worst case.
    spare: usize,
}

/// The predicted holder of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Served {
    /// The endpoint's name.
    endpoint: String,
    /// The holder; `null` if there is none.
    by: Option<String>,
    /// Whether its services are healthy; if not, visitors get the holding page.
    ready: bool,
    /// Whether its pages fail, or are not the site's.
    bad_pages: bool,
}

pub(super) async fn run(session: &Session, args: &WhatIfArgs) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let add: Vec<_> = args.add.iter().map(|role| (*role).into()).collect();
    let without: Result<BTreeSet<NodeId>, Failure> = args
        .without
        .iter()
        .map(|name| Ok(state.member_named(name.as_str()).ok_or_else(|| no_such_node(state, name))?.id))
        .collect();
    let prediction = predict(&agreement, state, &without?, &add)?;
    session.output.document(&prediction, |prediction| render(prediction, session.output.paint))?;
    Ok(if prediction.served { Exit::Ok } else { Exit::Degraded })
}

fn predict(
    agreement: &Agreement<'_>,
    state: &State,
    without: &BTreeSet<NodeId>,
    add: &[Role],
) -> Result<WhatIf, Failure> {
    let there: BTreeMap<NodeId, Report> =
        state.members.keys().filter_map(|id| Some((*id, agreement.status_of(*id)?.own.clone()))).collect();
    let silent = state.members.keys().filter(|id| !there.contains_key(id) && !state.is_isolated(**id));
    let silent: Vec<String> = silent.map(|id| node_name(agreement, *id)).collect();
    let mut mesh = SimulatedMesh::of(state, there);
    let now = mesh.outlook();
    let mut added = Vec::new();
    for role in add {
        let name = free_name(mesh.state()).ok_or_else(|| Failure::Usage("too many servers".into()))?;
        let node = name.to_string();
        mesh.add(name, *role)
            .map_err(|refusal| Failure::Usage(format!("cannot add a {}: {refusal}", role.as_str())))?;
        added.push(Added { node, role: role.as_str() });
    }
    mesh.lose(without);
    let then = mesh.outlook();
    mesh.settle();
    let later = mesh.outlook();
    let names = mesh.state();
    let [now, then, later] = [now, then, later].map(|outlook| availability(names, &outlook));
    let later = (later != then).then_some(later);
    let served =
        then.endpoints.iter().all(|one| one.by.is_some()) && then.databases.values().all(Option::is_some);
    let without = without.iter().map(|id| node_name(agreement, *id)).collect();
    let mut prediction = WhatIf { without, silent, added, now, then, later, served, sentences: Vec::new() };
    prediction.sentences = sentences(&prediction);
    Ok(prediction)
}

fn availability(names: &State, outlook: &Prediction) -> Availability {
    let served = |(endpoint, server): (&Name, &Option<stead_proto::what_if::Server>)| Served {
        endpoint: endpoint.to_string(),
        by: server.map(|server| names.name_of(server.node)),
        ready: server.is_some_and(|server| server.ready),
        bad_pages: server.is_some_and(|server| server.has_bad_pages),
    };
    Availability {
        voters: outlook.voters.len(),
        present: outlook.present.len(),
        decides: outlook.decides,
        endpoints: outlook.endpoints.iter().map(served).collect(),
        databases: outlook
            .databases
            .iter()
            .map(|(name, primary)| (name.to_string(), primary.map(|node| names.name_of(node))))
            .collect(),
        isolates: outlook.isolates,
        spare: outlook.spare,
    }
}

fn sentences(prediction: &WhatIf) -> Vec<String> {
    let then = &prediction.then;
    let mut said = Vec::new();
    said.push(if then.decides {
        format!(
            "{} of {} voters would be up, which is a majority: the mesh would keep working.",
            then.present, then.voters
        )
    } else {
        format!(
            "{} of {} voters would be up, which is not a majority: nothing could be changed. If the \
             others were lost permanently, `stead recover` would restore the mesh.",
            then.present, then.voters
        )
    });
    for Served { endpoint, by, ready, bad_pages } in &then.endpoints {
        said.push(match (by, ready) {
            (None, _) => format!("No server would serve {endpoint}."),
            (Some(node), true) if *bad_pages => {
                format!("{node} would serve {endpoint} with errors or wrong pages: see `stead status`.")
            }
            (Some(node), true) => format!("{node} would serve {endpoint}."),
            (Some(node), false) => {
                format!(
                    "{node} would show the error page for {endpoint}, because no server has healthy \
                     services."
                )
            }
        });
    }
    said.extend(then.databases.iter().map(|(name, primary)| match primary {
        Some(node) => {
            format!("{node} would be the primary of database {name}, with every acknowledged commit.")
        }
        None => format!("Database {name} would accept no writes."),
    }));
    if then.decides && !then.isolates {
        said.push("A hostile server could not be isolated automatically.".into());
    }
    if prediction.served {
        said.push(spare(then, ""));
    }
    if let Some(later) =
        prediction.later.as_ref().filter(|later| prediction.served && later.spare != then.spare)
    {
        said.push(spare(later, "After the mesh has adapted its voters: "));
    }
    said
}

fn spare(availability: &Availability, when: &str) -> String {
    match availability.spare {
        0 => format!("{when}One more failure could take the site offline."),
        1 => format!("{when}The site would survive the loss of any one more server."),
        more => format!("{when}The site would survive the loss of any {more} more servers at once."),
    }
}

fn render(prediction: &WhatIf, paint: Paint) -> String {
    let mut text = String::new();
    if !prediction.silent.is_empty() {
        text.push_str(&format!("Counted as lost: {} not answer now.\n", does(&prediction.silent)));
    }
    for added in &prediction.added {
        text.push_str(&format!("{} stands for an additional healthy {}.\n", added.node, added.role));
    }
    if !text.is_empty() {
        text.push('\n');
    }
    let mut columns = vec![&prediction.now, &prediction.then];
    columns.extend(&prediction.later);
    let cell = |column: usize, of: &dyn Fn(&Availability) -> String| {
        columns.get(column).map(|availability| of(availability)).unwrap_or_default()
    };
    let mut table = Table::new(["", "now", "then", "later"]);
    let mut row = |name: &str, of: &dyn Fn(&Availability) -> String| {
        table.row([name.to_string(), cell(0, of), cell(1, of), cell(2, of)]);
    };
    row("voters up", &|p| format!("{} of {}", p.present, p.voters));
    row("can change", &|p| yes(p.decides));
    for (place, Served { endpoint, .. }) in prediction.now.endpoints.iter().enumerate() {
        row(endpoint, &|p| p.endpoints.get(place).map(server).unwrap_or_default());
    }
    for name in prediction.now.databases.keys() {
        row(&format!("database {name}"), &|p| {
            p.databases.get(name).cloned().flatten().unwrap_or_else(|| "none".into())
        });
    }
    row("can isolate", &|p| yes(p.isolates));
    row("may lose next", &|p| p.spare.to_string());
    text.push_str(&table.render(paint));
    text.push('\n');
    for sentence in &prediction.sentences {
        text.push_str(sentence);
        text.push('\n');
    }
    text
}

fn does(names: &[String]) -> String {
    format!("{} {}", names.join(", "), if names.len() == 1 { "does" } else { "do" })
}

fn yes(so: bool) -> String {
    if so { "yes" } else { "no" }.into()
}

fn server(served: &Served) -> String {
    match (&served.by, served.ready) {
        (None, _) => "none".into(),
        (Some(node), true) if served.bad_pages => format!("{node} (wrong pages)"),
        (Some(node), true) => node.clone(),
        (Some(node), false) => format!("{node} (error page)"),
    }
}
