//! The overview page: endpoints, nodes and their links, connection rates, advice and incidents.

use super::grid::{Cell, Grid, Row, faint, width, wrapped};
use super::snapshot::Snapshot;
use super::{Canvas, Item, Live};
use crate::json::{Incident, Liveness, Mesh, Node, Opinion, Reach, Traffic};
use crate::render::{Tone, bars, node_role, node_state};
use crate::view::{SAMPLES_MAX, Trace};
use crate::words::{ago, span};
use ratatui_core::text::Line;
use stead_proto::limits::PATIENCE;

/// The terminal width from which optional columns are shown.
const WIDE: u16 = 70;
/// The width of a round-trip time, including padding.
const RTT_COLUMNS: usize = 6;
/// The width of a rate, including padding.
const RATE_COLUMNS: usize = 7;

/// The sections, from top to bottom.
pub(super) fn sections(live: &Live, canvas: Canvas, now_unix_ms: u64) -> Vec<Vec<Row>> {
    let advice = match (&live.no_answer, &live.snapshot) {
        (Some(no_answer), _) => &no_answer.advice,
        (None, Some(snapshot)) => &snapshot.mesh.advice,
        (None, None) => return Vec::new(),
    };
    let Some(snapshot) = &live.snapshot else { return vec![in_full(advice, canvas)] };
    let sections = [
        endpoints(&snapshot.mesh, canvas),
        nodes(&snapshot.mesh, canvas),
        traffic(snapshot, canvas),
        to_do(advice),
        incidents(&snapshot.incidents, canvas, now_unix_ms),
    ];
    sections.into_iter().filter(|section| !section.is_empty()).collect()
}

/// The selectable items, from top to bottom.
pub(super) fn items(live: &Live, canvas: Canvas, now_unix_ms: u64) -> Vec<Item> {
    sections(live, canvas, now_unix_ms).into_iter().flatten().filter_map(|row| row.item).collect()
}

fn heading<const N: usize>(words: [&str; N]) -> Vec<Cell> {
    words.map(|word| Cell::text(word.to_uppercase())).to_vec()
}

fn endpoints(mesh: &Mesh, canvas: Canvas) -> Vec<Row> {
    if mesh.endpoints.is_empty() {
        let row = |line: &str| Row { item: None, line: Line::from(line.to_string()) };
        return vec![row(" The site has no endpoints yet:"), row(" run `stead apply site.toml`.")];
    }
    let is_wide = canvas.columns >= WIDE;
    let mut grid = Grid::new(heading(["endpoint", "state", "holder", "epoch"]));
    if is_wide {
        grid = Grid::new(heading(["endpoint", "state", "holder", "epoch", "next", "address"]));
    }
    for endpoint in &mesh.endpoints {
        let mut cells = vec![
            Cell::text(&endpoint.name),
            Cell::text(endpoint.state.as_str().replace('-', " ")),
            Cell::text(endpoint.holder.as_deref().unwrap_or("none")),
            Cell::text(endpoint.epoch.clone().unwrap_or_default()),
        ];
        if is_wide {
            cells.push(Cell::text(endpoint.next.as_deref().unwrap_or("none")));
            cells.push(Cell::text(&endpoint.address));
        }
        grid.row(Some(Item::Endpoint(endpoint.name.clone())), cells);
    }
    grid.rows(canvas.paint)
}

/// The nodes with a matrix of round-trip times, or only the longest time if the matrix does not fit.
fn nodes(mesh: &Mesh, canvas: Canvas) -> Vec<Row> {
    let is_wide = canvas.columns >= WIDE;
    let names = mesh.nodes.iter().map(|node| width(&node.name)).max().unwrap_or_default().max(4);
    let columns = names + if is_wide { 50 } else { 12 } + RTT_COLUMNS * mesh.nodes.len();
    let has_room = columns <= usize::from(canvas.columns);
    let mut titles = heading(["node", "state"]);
    if is_wide {
        titles.extend(heading(["role", "serves"]));
    }
    if has_room {
        let name =
            |node: &Node| Cell::figure(format!("{:>5}", node.name.chars().take(5).collect::<String>()));
        titles.extend(mesh.nodes.iter().map(name));
        titles.push(Cell::text("ms"));
    } else {
        titles.extend(heading(["peers", "max rtt"]));
    }
    let mut grid = Grid::new(titles);
    for node in &mesh.nodes {
        let mut cells = vec![Cell::text(&node.name), Cell::text(state(node))];
        if is_wide {
            let leads = if node.leads { ", leads" } else { "" };
            cells.push(Cell::text(format!("{}{leads}", node_role(node))));
            cells.push(Cell::text(node.serves.join(", ")));
        }
        if has_room {
            cells.extend(mesh.nodes.iter().map(|other| hears(node, &other.name)));
        } else {
            let heard = node.reach.iter().filter(|reach| is_heard(reach));
            let longest = heard.clone().filter_map(|reach| reach.rtt_us).max();
            let of_all = format!("{} of {}", heard.count(), mesh.nodes.len() - 1);
            cells.push(Cell::text(if node.reach.is_empty() { "unknown".into() } else { of_all }));
            cells.push(Cell::text(longest.map(|us| format!("{} ms", ms(us))).unwrap_or_default()));
        }
        grid.row(Some(Item::Node(node.name.clone())), cells);
    }
    grid.rows(canvas.paint)
}

/// The node's state according to the majority, unless its own answer differs or is missing.
pub(super) fn state(node: &Node) -> String {
    match (node.opinion, node.liveness) {
        (Opinion::Differs | Opinion::Behind, _) if node.cut_off.is_none() => node.opinion.to_string(),
        (Opinion::Silent, Some(Liveness::Up) | None) => "silent".into(),
        // No peer can confirm it, but the node itself answered.
        (_, None) if node.cut_off.is_none() && !node.drained => "up".into(),
        _ => node_state(node),
    }
}

fn is_heard(reach: &Reach) -> bool {
    u64::from(reach.heard_ms_ago) <= PATIENCE.as_ms()
}

/// The round-trip time from `node` to `other` in milliseconds, or `lost`.
fn hears(node: &Node, other: &str) -> Cell {
    let reach = node.reach.iter().find(|reach| reach.node == other);
    match reach {
        None if node.name == other => Cell::figure("·"),
        None => Cell::figure("?"),
        Some(reach) if !is_heard(reach) => Cell::figure("lost").toned(Tone::Bad),
        Some(reach) => Cell::figure(reach.rtt_us.map_or_else(|| "yes".into(), ms)),
    }
}

fn ms(us: u32) -> String {
    if us < 100_000 { format!("{}.{}", us / 1_000, us % 1_000 / 100) } else { (us / 1_000).to_string() }
}

/// Each node's outbound and inbound SYN rates.
fn traffic(snapshot: &Snapshot, canvas: Canvas) -> Vec<Row> {
    let names = snapshot.syn.nodes.iter().map(|node| width(&node.node)).max().unwrap_or_default().max(5);
    let room = usize::from(canvas.columns).saturating_sub(2 + names + 2 * RATE_COLUMNS + 2) / 2;
    let room = room.min(SAMPLES_MAX);
    let titles =
        ["out", "in"].map(|side| [Cell::figure(format!("{:>6}", side.to_uppercase())), Cell::text("")]);
    let mut grid = Grid::new([Cell::text("SYN/s")].into_iter().chain(titles.into_iter().flatten()).collect());
    let course = |samples: &[Option<u32>]| {
        let last = samples.get(samples.len().saturating_sub(room)..).unwrap_or_default();
        Cell::text(format!("{}{}", " ".repeat(room - last.len()), bars(last))).toned(Tone::Plain)
    };
    for node in &snapshot.syn.nodes {
        let none = Trace::default();
        let trace = snapshot.traces.iter().find(|trace| trace.node == node.node).unwrap_or(&none);
        let (out, inbound) = rates(node, trace);
        grid.row(
            None,
            vec![Cell::text(&node.node), out, course(&trace.out), inbound, course(&trace.inbound)],
        );
    }
    grid.rows(canvas.paint)
}

/// The latest rates. A flood is marked with `!`, for terminals without colour.
fn rates(node: &Traffic, trace: &Trace) -> (Cell, Cell) {
    let rate = |samples: &[Option<u32>], alarm: bool, tone: Tone| {
        let rate = samples.last().copied().flatten().map_or_else(|| "?".into(), short);
        let cell = Cell::figure(if alarm { format!("!{rate}") } else { rate });
        if alarm { cell.toned(tone) } else { cell }
    };
    let floods = node.flood.as_ref().is_some_and(|flood| flood.ended_unix_ms.is_none());
    let is_flooded = node.attack.as_ref().is_some_and(|attack| attack.ended_unix_ms.is_none());
    (rate(&trace.out, floods, Tone::Bad), rate(&trace.inbound, is_flooded, Tone::Warn))
}

fn short(rate: u32) -> String {
    match rate {
        0..10_000 => rate.to_string(),
        10_000..10_000_000 => format!("{}k", rate / 1_000),
        10_000_000.. => format!("{}M", rate / 1_000_000),
    }
}

fn to_do(advice: &[String]) -> Vec<Row> {
    if advice.is_empty() {
        return Vec::new();
    }
    let title = Row { item: None, line: Line::styled(" TO DO", faint()) };
    let row =
        |what: &String| Row { item: Some(Item::Advice(what.clone())), line: Line::from(format!(" {what}")) };
    std::iter::once(title).chain(advice.iter().map(row)).collect()
}

/// The full advice, for when there is no state to show.
fn in_full(advice: &[String], canvas: Canvas) -> Vec<Row> {
    let columns = usize::from(canvas.columns).saturating_sub(2);
    let lines = advice.iter().flat_map(|what| wrapped(what, columns));
    lines.map(|line| Row { item: None, line: Line::from(format!(" {line}")) }).collect()
}

/// Open incidents come first.
fn incidents(incidents: &[Incident], canvas: Canvas, now_unix_ms: u64) -> Vec<Row> {
    if incidents.is_empty() {
        return Vec::new();
    }
    let mut grid = Grid::new(heading(["incident", "when", "state", "title"]));
    let (open, over): (Vec<_>, Vec<_>) = incidents.iter().partition(|incident| incident.open);
    for incident in open.into_iter().chain(over) {
        let when = match now_unix_ms.saturating_sub(incident.opened_unix_ms) {
            ms if ms < 1_000 => ago(incident.opened_unix_ms, now_unix_ms),
            ms => span(ms),
        };
        let state = if incident.open { "open" } else { "over" };
        let mut cells = vec![
            Cell::text(incident.id.to_string()),
            Cell::text(when),
            Cell::text(state),
            Cell::text(&incident.title),
        ];
        if canvas.columns >= WIDE {
            cells.push(Cell::text(incident.lines.last().map(|line| line.text.clone()).unwrap_or_default()));
        }
        grid.row(Some(Item::Incident(incident.id)), cells);
    }
    grid.rows(canvas.paint)
}
