//! `stead what-if`: asks how the mesh is, and has it looked ahead. Orders nothing.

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
use stead_proto::foresight::{Foresight, Outlook, free_name};
use stead_proto::id::{Name, NodeId};
use stead_proto::report::Report;
use stead_proto::roster::Role;
use stead_proto::state::State;

/// Predict what still works if some servers are lost
#[derive(Debug, Args)]
#[command(after_long_help = "\
It changes nothing. It shows which servers would vote, which one would serve each endpoint, whether the others could still isolate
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

/// `what-if`: how the mesh would stand without some nodes, or with some more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct WhatIf {
    /// Who would be lost.
    without: Vec<String>,
    /// Who does not answer now, and counts as lost already.
    silent: Vec<String>,
    /// Who would be there in addition, by a made-up name.
    added: Vec<Added>,
    /// How it stands.
    now: Prospect,
    /// How it would stand at once.
    then: Prospect,
    /// How it would stand once the voters have changed as far as the charter permits; `null` if nothing would change.
    later: Option<Prospect>,
    /// Whether every endpoint would be served.
    served: bool,
    /// The same in sentences.
    sentences: Vec<String>,
}

impl Document for WhatIf {
    const KIND: &'static str = "what-if";
}

/// One node more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Added {
    /// What it is called here.
    node: String,
    /// `voter`, `witness` or `learner`.
    role: &'static str,
}

/// How a mesh stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Prospect {
    /// How many vote.
    voters: usize,
    /// How many of them are there.
    present: usize,
    /// Whether they can decide anything.
    decides: bool,
    /// Who would serve each endpoint.
    endpoints: Vec<Served>,
    /// Whether a hostile node could be cut off by the others, whichever it is.
    isolates: bool,
    /// How many more may be lost at the same moment, whichever they are.
    spare: usize,
}

/// Who would serve an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Served {
    /// Which endpoint.
    endpoint: String,
    /// Who; `null` if nobody.
    by: Option<String>,
    /// Whether the application is well there; if not, visitors get the holding page.
    ready: bool,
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
    let told = predict(&agreement, state, &without?, &add)?;
    session.output.document(&told, |told| render(told, session.output.paint))?;
    Ok(if told.served { Exit::Ok } else { Exit::Degraded })
}

/// What would be without some nodes, and with some more.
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

/// A table, and the same in sentences.
fn render(told: &WhatIf, paint: Paint) -> String {
    let mut text = String::new();
    if !told.silent.is_empty() {
        text.push_str(&format!("{} not answer now, and count as lost.\n", does(&told.silent)));
    }
    for added in &told.added {
        text.push_str(&format!("{} stands for an additional healthy {}.\n", added.node, added.role));
    }
    if !text.is_empty() {
        text.push('\n');
    }
    let mut columns = vec![&told.now, &told.then];
    columns.extend(&told.later);
    let cell = |column: usize, of: &dyn Fn(&Prospect) -> String| {
        columns.get(column).map(|prospect| of(prospect)).unwrap_or_default()
    };
    let mut table = Table::new(["", "now", "then", "later"]);
    let mut row = |name: &str, of: &dyn Fn(&Prospect) -> String| {
        table.row([name.to_string(), cell(0, of), cell(1, of), cell(2, of)]);
    };
    row("voters up", &|p| format!("{} of {}", p.present, p.voters));
    row("can change", &|p| yes(p.decides));
    for (place, Served { endpoint, .. }) in told.now.endpoints.iter().enumerate() {
        row(endpoint, &|p| p.endpoints.get(place).map(server).unwrap_or_default());
    }
    row("can isolate", &|p| yes(p.isolates));
    row("may lose next", &|p| p.spare.to_string());
    text.push_str(&table.render(paint));
    text.push('\n');
    for sentence in &told.sentences {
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
        (Some(node), true) => node.clone(),
        (Some(node), false) => format!("{node} (error page)"),
    }
}
