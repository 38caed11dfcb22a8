//! The scrollable detail and help pages.

use super::grid::wrapped;
use super::snapshot::Snapshot;
use super::{Canvas, Item, Live, Page};
use crate::json::{Node, Reach, Service};
use crate::render::{self, Paint, node_role};
use crate::words::span;
use std::fmt::Write;
use stead_proto::limits::PATIENCE;

const HELP: &str = "\
KEYS
up, down     select or scroll
PgUp, PgDn   move by one page
Tab          go to the next section
Enter, right show details
1 to 9       show details of that node
Esc, left    go back
?            show this help
q, Ctrl-C    quit

HEADER
The state of the mesh according to a majority of voters, and how many nodes answered. A node that is \
unreachable from here is shown as another node sees it. If no node answers, the last known state is dimmed \
and its age is shown.

NODES
Round-trip time in milliseconds from the node in the row to the node in the column; lost means no contact.

SYN/s
New outbound and inbound connections per second, with recent history.
A ! marks a flood.";

/// The page's text, wrapped to the terminal width.
pub(super) fn text(live: &Live, canvas: Canvas, now_unix_ms: u64) -> Vec<String> {
    let text = match (live.page, &live.snapshot, &live.selected) {
        (Page::Help(_), _, _) => HELP.into(),
        (Page::Detail(_), Some(snapshot), Some(selected)) => of(selected, snapshot, now_unix_ms),
        (Page::Detail(_), _, Some(Item::Advice(what))) => what.clone(),
        (Page::Detail(_) | Page::Overview, _, _) => String::new(),
    };
    wrapped(&text, canvas.columns.into())
}

fn of(item: &Item, snapshot: &Snapshot, now_unix_ms: u64) -> String {
    let found = match item {
        Item::Advice(what) => Some(what.clone()),
        Item::Endpoint(name) => {
            let why = snapshot.whys.iter().find(|why| why.endpoint.name == *name);
            why.map(|why| render::why(why, Paint::Plain, now_unix_ms))
        }
        Item::Incident(id) => {
            let incident = snapshot.incidents.iter().find(|incident| incident.id == *id);
            incident.map(|incident| render::incident(incident, Paint::Plain, now_unix_ms))
        }
        Item::Node(name) => {
            let node = snapshot.mesh.nodes.iter().find(|node| node.name == *name);
            node.map(|node| about(node, snapshot, now_unix_ms))
        }
    };
    found.unwrap_or_else(|| "This item no longer exists. Press Esc.".into())
}

fn about(node: &Node, snapshot: &Snapshot, now_unix_ms: u64) -> String {
    let mut text = format!("node {}: {}", node.name, super::overview::state(node));
    let mut say = |what: &str, words: String| {
        if !words.is_empty() {
            let _ = write!(text, "\n{what}{words}");
        }
    };
    say("", node_role(node));
    say("serves ", node.serves.join(", "));
    say("addresses: ", node.addresses.join(", "));
    say("stead ", node.version.clone().unwrap_or_default());
    say("up for ", node.uptime_ms.filter(|ms| *ms > 0).map(span).unwrap_or_default());
    say("lease enforced by ", node.gate.clone().unwrap_or_default());
    say("peers: ", node.reach.iter().map(hearing).collect::<Vec<_>>().join(", "));
    for service in &snapshot.mesh.services {
        say("", at(service, &node.name));
    }
    let traffic = snapshot.syn.nodes.iter().find(|traffic| traffic.node == node.name);
    let troubles = node.details.iter().chain(&node.waiting).chain(&node.faults).chain(&node.refused);
    let mut notes: Vec<String> = troubles.chain(&node.shortfalls).cloned().collect();
    notes.extend(
        traffic.iter().flat_map(|traffic| render::traffic_findings(traffic, Paint::Plain, now_unix_ms)),
    );
    if notes.is_empty() { text } else { format!("{text}\n\n{}", notes.join("\n")) }
}

fn hearing(reach: &Reach) -> String {
    let Reach { node, heard_ms_ago, rtt_us } = reach;
    if u64::from(*heard_ms_ago) > PATIENCE.as_ms() {
        return format!("{node} lost for {}", span((*heard_ms_ago).into()));
    }
    match rtt_us {
        Some(us) => format!("{node} {}.{} ms", us / 1_000, us % 1_000 / 100),
        None => node.clone(),
    }
}

fn at(service: &Service, node: &str) -> String {
    let Some(at) = service.nodes.iter().find(|at| at.node == node) else { return String::new() };
    let why = at.reason.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
    format!("service {}: {}{why}", service.name, at.state)
}
