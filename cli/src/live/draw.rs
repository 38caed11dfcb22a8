//! Draws a frame: two header lines (mesh state and freshness), the page, and the key hints.

use super::grid::{Row, faint, style, width};
use super::snapshot::{Coverage, Snapshot};
use super::{Canvas, Item, Live, Page, detail, overview};
use crate::json::{Health, health_word};
use crate::render::{Tone, tone};
use crate::words::{date, span};
use ratatui_core::buffer::Buffer;
use ratatui_core::style::{Modifier, Style};
use ratatui_core::text::{Line, Span};

/// Header and footer lines.
const FRAME_LINES: u16 = 3;
/// Older answers are shown with their age.
const FRESH_MS: u64 = 3_000;

/// The number of visible page lines.
pub(super) fn body_lines(canvas: Canvas) -> usize {
    canvas.lines.saturating_sub(FRAME_LINES).max(1).into()
}

pub(crate) fn draw(live: &Live, canvas: Canvas, now_unix_ms: u64, buffer: &mut Buffer) {
    let (first, second) = head(live, canvas, now_unix_ms);
    let (body, keys) = match live.page {
        Page::Overview => (page(live, canvas, now_unix_ms), "up/down, Enter show  ? help  q quit"),
        Page::Detail(from) | Page::Help(from) => {
            let text = detail::text(live, canvas, now_unix_ms);
            let lines = text.into_iter().skip(from).map(Line::from).collect();
            (lines, "up/down scroll  Esc back  q quit")
        }
    };
    let body = body.into_iter().chain(std::iter::repeat_with(Line::default)).take(body_lines(canvas));
    let lines = [first, second].into_iter().chain(body).chain([Line::styled(keys, faint())]);
    for (y, line) in (0..canvas.lines).zip(lines) {
        put(&line, y, canvas, buffer);
    }
}

/// Writes a line, truncated with an ellipsis.
fn put(line: &Line<'_>, y: u16, canvas: Canvas, buffer: &mut Buffer) {
    buffer.set_line(0, y, line, canvas.columns);
    let is_cut = line.to_string().trim_end().chars().count() > usize::from(canvas.columns);
    if let Some(cell) = buffer.cell_mut((canvas.columns.saturating_sub(1), y)).filter(|_| is_cut) {
        cell.set_symbol("…");
    }
}

/// The visible part of the overview, scrolled to the selection.
fn page(live: &Live, canvas: Canvas, now_unix_ms: u64) -> Vec<Line<'static>> {
    let sections = overview::sections(live, canvas, now_unix_ms);
    let room = body_lines(canvas);
    let has_spacing = sections.iter().map(|rows| rows.len() + 1).sum::<usize>() <= room + 1;
    let mut rows: Vec<Row> = Vec::new();
    for section in sections {
        if has_spacing && !rows.is_empty() {
            rows.push(Row { item: None, line: Line::default() });
        }
        rows.extend(section);
    }
    let selected = rows.iter().position(|row| row.item.is_some() && row.item == live.selected);
    // Keep one line below the selection visible, to show that more follows.
    let from = selected
        .map_or(0, |selected| (selected + 2).saturating_sub(room))
        .min(rows.len().saturating_sub(room));
    let is_old = live.no_answer.is_some();
    let lines = rows.into_iter().enumerate().skip(from).map(|(place, row)| {
        // Advice is always current.
        let is_old = is_old && !matches!(row.item, Some(Item::Advice(_)));
        let line = if is_old { row.line.patch_style(faint()) } else { row.line };
        if Some(place) == selected { marked(line, canvas) } else { line }
    });
    lines.collect()
}

fn marked(mut line: Line<'static>, canvas: Canvas) -> Line<'static> {
    let text = line.to_string();
    let rest = usize::from(canvas.columns).saturating_sub(width(&text));
    line = Line::from(format!(">{}{}", text.chars().skip(1).collect::<String>(), " ".repeat(rest)));
    line.style(Style::new().add_modifier(Modifier::REVERSED))
}

/// The two header lines.
fn head(live: &Live, canvas: Canvas, now_unix_ms: u64) -> (Line<'static>, Line<'static>) {
    let clock = date(now_unix_ms).get(11..).unwrap_or_default().to_string();
    let (word, told) = match (&live.snapshot, &live.no_answer) {
        (None, None) => ("asking", Vec::new()),
        (None, Some(_)) => ("unknown", Vec::new()),
        (Some(snapshot), Some(_)) => {
            ("unknown", vec![format!("last known: {}", health_word(snapshot.mesh.health))])
        }
        (Some(snapshot), None) => (health_word(snapshot.mesh.health), facts(snapshot)),
    };
    let how = Span::styled(word, style(canvas.paint, tone(word)).add_modifier(Modifier::BOLD));
    let mut spans = vec![Span::raw("mesh "), how];
    let room = usize::from(canvas.columns).saturating_sub(clock.len() + 1);
    for fact in told {
        let so_far: usize = spans.iter().map(Span::width).sum();
        if so_far + 2 + width(&fact) <= room {
            spans.push(Span::raw(format!(", {fact}")));
        }
    }
    let so_far: usize = spans.iter().map(Span::width).sum();
    spans.push(Span::raw(" ".repeat((room + 1).saturating_sub(so_far))));
    spans.push(Span::styled(clock, faint()));
    let (is_well, text) = hearing(live, now_unix_ms);
    let style = if is_well { faint() } else { style(canvas.paint, Tone::Warn) };
    (Line::from(spans), Line::styled(text, style))
}

/// Further header facts, most important first.
fn facts(snapshot: &Snapshot) -> Vec<String> {
    let mesh = &snapshot.mesh;
    let leader = mesh.leader.as_ref().map_or_else(|| "no leader".into(), |leader| format!("{leader} leads"));
    let agreeing = format!("{} of {} voters agree", mesh.agreeing, mesh.voters);
    let version = mesh.site_version.map(|version| format!("site version {version}"));
    let mut facts =
        if mesh.health == Health::NoQuorum { vec![agreeing, leader] } else { vec![leader, agreeing] };
    facts.extend(version);
    facts
}

/// Whether all nodes answered recently, and the text of the second header line.
fn hearing(live: &Live, now_unix_ms: u64) -> (bool, String) {
    let age = |unix_ms: u64| now_unix_ms.saturating_sub(unix_ms);
    match (&live.snapshot, &live.no_answer) {
        (None, None) => (true, "asking all nodes …".into()),
        (None, Some(no_answer)) => (false, format!("no answer for {}", span(age(no_answer.since_unix_ms)))),
        (Some(snapshot), Some(no_answer)) => {
            let (silent, old) = (span(age(no_answer.since_unix_ms)), span(age(snapshot.asked.unix_ms)));
            (false, format!("no answer for {silent}; data is {old} old"))
        }
        (Some(snapshot), None) => {
            let old = age(snapshot.asked.unix_ms + snapshot.asked.took_ms);
            let when = if old > FRESH_MS { format!(" {} ago", span(old)) } else { String::new() };
            let Coverage { nodes, here, told } = &snapshot.hearing;
            let took = span(snapshot.asked.took_ms);
            let through: Vec<String> = told.iter().map(|(node, by)| format!("{node} through {by}")).collect();
            let through = if told.is_empty() { String::new() } else { format!("; {}", through.join(", ")) };
            (
                here == nodes && when.is_empty(),
                format!("{here} of {nodes} answered{when}, in {took}{through}"),
            )
        }
    }
}
