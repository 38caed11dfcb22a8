//! The JSON and text output of `stead deploy`.

use crate::exit::Exit;
use crate::json::Document;
use crate::output::Outcome;
use crate::render::{FEW_VOTERS_WARNING, Paint, short};
use crate::words::{list, span};
use serde::Serialize;
use std::fmt::Write;

/// `deploy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Deployed {
    /// The mesh ID, 64 hexadecimal digits; `null` if the mesh is not created yet.
    pub(super) cluster: Option<String>,
    /// The operator's context file.
    pub(super) context: String,
    /// Its servers.
    pub(super) nodes: Vec<DeployedNode>,
    /// The number of servers that need changes; only with `--check`.
    pub(super) to_do: usize,
    /// Whether the site names a tiebreaker for two voters.
    pub(super) tiebreaker: bool,
    /// Whether all servers answer and the mesh is healthy.
    pub(super) well: bool,
    /// How long it took, in milliseconds.
    pub(super) took_ms: u64,
    /// What is left for the operator to do, one step each.
    pub(super) next_steps: Vec<String>,
    /// Whether a script may go on, whatever is left to do.
    #[serde(skip)]
    pub(super) is_enough: bool,
    /// Whether `nodes` were added to a mesh that ran.
    #[serde(skip)]
    pub(super) are_newcomers: bool,
}

impl Deployed {
    /// The mesh is well if nothing is left to do.
    pub(super) fn with_steps(self, next_steps: Vec<String>) -> Self {
        let well = self.to_do == 0 && next_steps.is_empty();
        Self { well, is_enough: well, next_steps, ..self }
    }
}

impl Document for Deployed {
    const KIND: &'static str = "deploy";
}

impl Outcome for Deployed {
    fn text(&self, _: Paint) -> String {
        if self.are_newcomers { render_newcomers(self) } else { render(self) }
    }

    fn exit(&self) -> Exit {
        if self.is_enough { Exit::Ok } else { Exit::Degraded }
    }
}

/// A server of a deployed mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct DeployedNode {
    /// The node's name.
    pub(super) name: String,
    /// `voter`, `witness` or `learner`.
    pub(super) role: String,
    /// The ssh destination.
    pub(super) destination: String,
    /// The `host:port` at which its peers reach it.
    pub(super) address: String,
    /// What this run changed there: `packages`, `secrets`, `program`, `key`, `configuration`, `agent`.
    pub(super) changed: Vec<String>,
    /// Token and password files that the server needs and does not have yet.
    pub(super) missing: Vec<String>,
}

fn render(deployed: &Deployed) -> String {
    let nodes = deployed.nodes.len();
    if deployed.to_do > 0 {
        return format!("{} of {nodes} servers need changes. Nothing was changed.\n", deployed.to_do);
    }
    let cluster = deployed.cluster.as_deref().map(short).unwrap_or_default();
    let untouched = deployed.nodes.iter().all(|node| node.changed.is_empty());
    let mut text = if !deployed.well {
        format!("Mesh {cluster} is installed on {nodes} servers, but something is left to do.\n")
    } else if untouched {
        format!("Mesh {cluster} is healthy. Nothing had to be changed on its {nodes} servers.\n")
    } else {
        format!("Mesh {cluster} is healthy: {nodes} servers, done in {}.\n", span(deployed.took_ms))
    };
    if !deployed.next_steps.is_empty() {
        let _ = writeln!(text, "\nNext steps:\n- {}", deployed.next_steps.join("\n- "));
    }
    let _ = writeln!(text, "\nTo see the state of the mesh:\n  stead --context {} status", deployed.context);
    if nodes + usize::from(deployed.tiebreaker) < 3 {
        text.push_str(FEW_VOTERS_WARNING);
    }
    let directory = std::path::Path::new(&deployed.context).parent().unwrap_or(std::path::Path::new("."));
    let _ = writeln!(
        text,
        "\nKeep {} secret, and keep a copy elsewhere: its operator.key controls this mesh.",
        directory.display()
    );
    text
}

fn render_newcomers(deployed: &Deployed) -> String {
    let names = list(&Vec::from_iter(deployed.nodes.iter().map(|node| node.name.as_str())));
    match (deployed.to_do, deployed.next_steps.as_slice()) {
        (1.., _) => "Nothing was changed.\n".into(),
        (0, []) => format!("The mesh has {names}, and is healthy.\n"),
        (0, steps) => format!("The mesh has {names}.\n\nNext steps:\n- {}\n", steps.join("\n- ")),
    }
}
