//! Renders a report as Markdown that is also readable as plain text.

use super::DOWNTIME_MEANS;
use crate::json::{Host, Incident, IsolatedNode, NodeCondition, NodeInterval, Report, ReportTimeline};
use crate::words::{date, list, span, terminal_safe};
use std::fmt::Write as _;

/// The width of a sparkline.
const COLUMNS: usize = 48;
const BLOCKS: [char; 9] = ['·', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The headings of [`security`].
pub(super) const SECURITY: [&str; 4] = ["firewall", "system files", "SSH login", "unexpected ports"];

pub(crate) fn markdown(report: &Report) -> String {
    let mut text = format!(
        "# stead: {} to {}\n\n{}\n",
        date(report.since_unix_ms),
        date(report.until_unix_ms),
        report.summary.join("\n")
    );
    text.push_str(&section("Outages, the longest first", &super::outages::longest_first(report)));
    text.push_str(&section("What happened", &report.highlights));
    text.push_str(&section("To do", &report.to_do));
    text.push_str("\n## Incidents\n");
    if report.incidents.is_empty() {
        text.push_str("\nNone.\n");
    }
    report.incidents.iter().for_each(|one| text.push_str(&incident(one)));
    report.cut_off.iter().for_each(|one| text.push_str(&evidence(one)));
    let _ = writeln!(text, "\n## Security\n\n| server | {} |\n|---|---|---|---|---|", SECURITY.join(" | "));
    for host in &report.hosts {
        let _ = writeln!(text, "| {} | {} |", host.node, security(host).join(" | "));
    }
    text.push_str(&figures(report));
    text
}

/// A list with a heading, or nothing.
fn section(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items: String = items.iter().map(|what| format!("- {}\n", line(what))).collect();
    format!("\n## {heading}\n\n{items}")
}

fn incident(incident: &Incident) -> String {
    let mut text = format!(
        "\n{} **{}**, {}\n\n",
        date(incident.opened_unix_ms),
        line(&incident.title),
        ending(incident)
    );
    for told in &incident.lines {
        let _ = writeln!(text, "- {} {}", date(told.unix_ms).get(11..).unwrap_or_default(), line(&told.text));
    }
    if incident.lines_dropped > 0 {
        let _ = writeln!(text, "- … and {} more lines that were not stored", incident.lines_dropped);
    }
    text
}

/// An incident's duration, such as "closed after 12 s", or that it is open.
pub(super) fn ending(incident: &Incident) -> String {
    match incident.closed_unix_ms {
        None => "still open".into(),
        Some(closed) if closed <= incident.opened_unix_ms => "closed immediately".into(),
        Some(closed) => format!("closed after {}", span(closed - incident.opened_unix_ms)),
    }
}

pub(super) fn state_label(state: &NodeCondition) -> String {
    match state {
        NodeCondition::Isolated => "isolated".into(),
        NodeCondition::Unreachable => "unreachable".into(),
        NodeCondition::Drained => "drained".into(),
        NodeCondition::Unhealthy => "unhealthy".into(),
        NodeCondition::Disagrees => "disagrees".into(),
        NodeCondition::Healthy(serves) if serves.is_empty() => "healthy".into(),
        NodeCondition::Healthy(serves) => format!("healthy, serves {}", serves.join(", ")),
    }
}

/// The cells of one server in the table about security.
pub(super) fn security(host: &Host) -> [String; 4] {
    [
        match host.banned {
            0 => host.firewall.to_string(),
            banned => format!("{}, {banned} banned", host.firewall),
        },
        match host.changes {
            0 => host.integrity.to_string(),
            changes => format!("{changes} changed"),
        },
        host.login.replace('-', " "),
        match host.open_ports.as_deref() {
            None => "unknown".into(),
            Some([]) => "none".into(),
            Some(ports) => Vec::from_iter(ports.iter().map(u16::to_string)).join(", "),
        },
    ]
}

fn evidence(one: &IsolatedNode) -> String {
    let mut text = format!("\n### Why {} was isolated\n\n", one.node);
    if let Some(reason) = &one.reason {
        let _ = writeln!(text, "Isolated manually by {}: {}", list(&one.by), line(reason));
    }
    for accusation in &one.testimonies {
        for ground in &accusation.evidence {
            let _ = writeln!(text, "- Evidence from {}: {}", accusation.by, line(ground));
        }
    }
    let _ = writeln!(
        text,
        "\nExport the signed evidence with `stead incidents {0} --export evidence-{0}.json`.\nVerify it \
         on any machine with `stead incidents --verify evidence-{0}.json`.",
        one.incident
    );
    text
}

fn figures(report: &Report) -> String {
    let mut text = String::from("\n## Statistics\n\n");
    if report.course.stretches.is_empty() {
        text.push_str("No server has data for this period.\n");
        return text;
    }
    for endpoint in &report.endpoints {
        let told = endpoint.unserved_ms.map_or_else(|| "unknown".into(), span);
        let _ = writeln!(
            text,
            "- {} ({}): downtime {told}, moves: {}",
            endpoint.name, endpoint.address, endpoint.moves
        );
        for outage in &endpoint.outages {
            let _ = writeln!(text, "  - {}: {}", date(outage.from_unix_ms), span(outage.unserved_ms));
        }
    }
    let _ = writeln!(text, "\n{DOWNTIME_MEANS}");
    text.push_str(
        "\n| server | state | unreachable | peak SYNs/s sent | peak SYNs/s received \
         |\n|---|---|---|---|---|\n",
    );
    for node in &report.nodes {
        let silent = node.silent_ms.map_or_else(|| "?".into(), span);
        let peak =
            |peak: u32, at: Option<u64>| at.map_or_else(|| "0".into(), |at| format!("{peak}, {}", date(at)));
        let _ = writeln!(
            text,
            "| {} | {} | {silent} | {} | {} |",
            node.name,
            state_label(&node.state),
            peak(node.out_peak, node.out_peak_unix_ms),
            peak(node.inbound_peak, node.inbound_peak_unix_ms)
        );
    }
    text.push_str(&rates(report, "sent", |seen| seen.out));
    text.push_str(&rates(report, "received", |seen| seen.inbound));
    let _ = writeln!(
        text,
        "\nRecorded by {}, at a resolution of {}.",
        report.observers.join(", "),
        span(report.course.span_ms)
    );
    text
}

fn rates(report: &Report, what: &str, rate: fn(&NodeInterval) -> u32) -> String {
    let mut text =
        format!("\nPeak SYNs/s {what} (logarithmic: two steps higher is ten times as many):\n\n```\n");
    for node in &report.nodes {
        let _ = writeln!(text, "{:<12} {}", node.name, blocks(&report.course, &node.name, rate));
    }
    text + "```\n"
}

/// A logarithmic sparkline of each column's peak. A dot is zero, a space is no data.
fn blocks(course: &ReportTimeline, node: &str, rate: fn(&NodeInterval) -> u32) -> String {
    let (Some(first), Some(last)) = (course.stretches.first(), course.stretches.last()) else {
        return String::new();
    };
    let all = last.from_unix_ms + course.span_ms - first.from_unix_ms;
    let mut columns: Vec<Option<u32>> = vec![None; COLUMNS];
    let wide = u64::try_from(COLUMNS).unwrap_or(1);
    for stretch in &course.stretches {
        let place = (stretch.from_unix_ms - first.from_unix_ms) * wide / all.max(1);
        let column = usize::try_from(place).ok().and_then(|place| columns.get_mut(place));
        let seen = stretch.nodes.iter().find(|seen| seen.node == node).map(rate);
        if let (Some(column), Some(seen)) = (column, seen) {
            *column = Some(column.unwrap_or_default().max(seen));
        }
    }
    columns.into_iter().map(|column| column.map_or(' ', block)).collect()
}

/// Two blocks for each power of ten: 1, 4, 10, 32, 100 …
fn block(value: u32) -> char {
    let squared = u64::from(value).saturating_mul(u64::from(value));
    let steps = if value == 0 { 0 } else { usize::try_from(squared.ilog10()).unwrap_or(0) + 1 };
    BLOCKS.get(steps).or(BLOCKS.last()).copied().unwrap_or(' ')
}

/// Escapes untrusted text for one line of Markdown.
fn line(text: &str) -> String {
    terminal_safe(text).replace('<', "&lt;").replace('|', "\\|")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_grow_by_half_a_power_of_ten() {
        let told: String = [0, 1, 3, 4, 10, 31, 32, 100, 1_000, 4_000, u32::MAX].map(block).iter().collect();
        assert_eq!(told, "·▁▁▂▃▃▄▅▇██");
    }
}
