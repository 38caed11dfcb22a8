//! `stead nodes`.

use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Document, Node};
use crate::render::{Paint, Table, advice, node_answer, node_role, node_state};
use crate::view;
use crate::words::span;
use clap::Args;
use serde::Serialize;

/// List the servers
#[derive(Debug, Args)]
#[command(after_long_help = "\
STATE shows how the other servers see a server: `up`, `cut` (only some reach it) or `lost`; or that it is
`drained`, `isolated` or on `probation`. ANSWER compares its data with the majority: `agrees`, `behind`,
`differs`, or `silent` if it did not answer. FOLLOWS is its leader, ENTRY the last log entry that it has
applied, and RTT its longest round trip to another server. GATE is the method with which its kernel stops
serving an address when the lease expires.

Examples:
  stead nodes
  stead nodes --json | jq '.nodes[] | select(.opinion != \"agrees\")'
  stead nodes --login-keys | ssh root@192.0.2.1 'cat >> .ssh/authorized_keys'")]
pub(super) struct NodesArgs {
    /// Print the lines of `authorized_keys` that the login checks need
    #[arg(long)]
    login_keys: bool,
}

/// `nodes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Nodes {
    /// The nodes, by ID.
    pub(super) nodes: Vec<Node>,
}

impl Document for Nodes {
    const KIND: &'static str = "nodes";
}

/// `nodes --login-keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct LoginKeys {
    /// One line of `authorized_keys` for each node.
    pub(super) lines: Vec<String>,
}

impl Document for LoginKeys {
    const KIND: &'static str = "login-keys";
}

pub(super) async fn run(session: &Session, args: &NodesArgs) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    if args.login_keys {
        // The empty line protects the last key of a file that has no final line end.
        let text = |keys: &LoginKeys| format!("\n{}\n", keys.lines.join("\n"));
        session.output.document(&LoginKeys { lines: state.login_keys() }, text)?;
        return Ok(exit);
    }
    let nodes = Nodes { nodes: view::nodes(&agreement) };
    session.output.document(&nodes, |all| render(&all.nodes, session.output.paint))?;
    Ok(exit)
}

pub(super) fn render(nodes: &[Node], paint: Paint) -> String {
    let mut table = Table::new([
        "node", "id", "role", "state", "answer", "follows", "entry", "serves", "gate", "rtt", "version",
        "up for", "address",
    ]);
    for node in nodes {
        table.row([
            node.name.clone(),
            node.id.to_string(),
            node_role(node),
            node_state(node),
            node_answer(node),
            if node.leads { "leads".into() } else { node.follows.clone().unwrap_or_default() },
            node.applied.map(|applied| applied.to_string()).unwrap_or_default(),
            node.serves.join(", "),
            node.gate.clone().unwrap_or_default(),
            rtt(node),
            node.version.clone().unwrap_or_default(),
            node.uptime_ms.map(span).unwrap_or_default(),
            node.addresses.join(", "),
        ]);
    }
    let notes = nodes.iter().flat_map(|node| {
        let troubles = node.details.iter().chain(&node.waiting).chain(&node.faults);
        let all = troubles.chain(&node.refused).chain(&node.shortfalls);
        all.map(|note| format!("{}: {note}", node.name))
    });
    table.render(paint) + &advice(&notes.collect::<Vec<_>>())
}

/// The longest round trip to a peer: leases depend on it.
fn rtt(node: &Node) -> String {
    let longest = node.reach.iter().filter_map(|reach| reach.rtt_us).max();
    longest.map(|us| format!("{}.{} ms", us / 1_000, us % 1_000 / 100)).unwrap_or_default()
}
