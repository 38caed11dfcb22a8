//! Renders a report as one printable HTML page, without scripts or external resources.

use super::markdown::{SECURITY, ending, security, state_label};
use super::outages::unserved_in;
use super::plot::{self, COLOURS};
use super::{DOWNTIME_MEANS, Period};
use crate::json::{Health, Host, Incident, IsolatedNode, NodeInterval, Report, TimelineInterval};
use crate::words::{date, day, list, span, terminal_safe};
use std::fmt::Write as _;

const STYLE: &str = include_str!("page.css");
/// Further lines of an incident are collapsed.
const LINES_SHOWN: usize = 4;

pub(crate) fn page(report: &Report) -> String {
    let period = Period { since: report.since_unix_ms, until: report.until_unix_ms };
    let title = format!("stead: {} to {}", day(period.since), day(period.until));
    let mood = match (report.health, report.to_do.is_empty()) {
        (Health::Ok, true) => "well",
        (Health::Ok | Health::Degraded, _) => "heed",
        (Health::NoQuorum, _) => "bad",
    };
    let colours: String = COLOURS
        .iter()
        .enumerate()
        .map(|(place, c)| format!(".n{place}{{stroke:{c};background:{c}}}"))
        .collect();
    let body = [
        head(report, mood),
        section("Outages, the longest first", "ul", &super::outages::longest_first(report)),
        section("What happened", "ul", &report.highlights),
        section("To do", "ol", &report.to_do),
        course(report, period),
        timeline(report),
        report.cut_off.iter().map(evidence).collect(),
        nodes(report),
        hosts(report),
        foot(report),
    ];
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>{title}</title>\n<style>\n{STYLE}{colours}\n</style>\n</head>\n<body>\n<main>\n{}</main>\n</body>\n</html>\n",
        body.concat()
    )
}

fn head(report: &Report, mood: &str) -> String {
    let mut told = report.summary.iter();
    let first = told.next().map(|first| escape(first)).unwrap_or_default();
    let rest: String = told.map(|sentence| format!("{} ", escape(sentence))).collect();
    let (since, until) = (date(report.since_unix_ms), date(report.until_unix_ms));
    format!(
        "<header class=\"{mood}\">\n<p class=\"when\">{since} – {until}</p>\n<h1>{first}</h1>\n<p>{}</p>\n</header>\n",
        rest.trim_end()
    )
}

/// A list with a heading, or nothing.
fn section(heading: &str, tag: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items: String = items.iter().map(|what| format!("<li>{}</li>\n", marked(what))).collect();
    format!("<section>\n<h2>{heading}</h2>\n<{tag} class=\"todo\">\n{items}</{tag}>\n</section>\n")
}

fn course(report: &Report, period: Period) -> String {
    if report.course.stretches.is_empty() {
        return "<section>\n<h2>History</h2>\n<p>No server has data for this period.</p>\n</section>\n"
            .into();
    }
    let mut text =
        String::from("<section>\n<h2>History</h2>\n<h3>Availability</h3>\n<div class=\"bands\">\n");
    for endpoint in &report.endpoints {
        let bad = |stretch: &TimelineInterval| unserved_in(stretch, &endpoint.name);
        let told = match endpoint.unserved_ms {
            None => "no data".into(),
            Some(0) => "no outage".into(),
            Some(ms) => format!("down for {}", span(ms)),
        };
        let _ = write!(text, "{}", row(&endpoint.name, &plot::band(&report.course, period, bad), &told));
    }
    for node in &report.nodes {
        let bad = |stretch: &TimelineInterval| {
            stretch.nodes.iter().find(|seen| seen.node == node.name).map_or(0, |seen| seen.silent_ms)
        };
        let isolated = report.cut_off.iter().find(|one| one.node == node.name);
        let told = match (isolated, node.silent_ms) {
            (Some(one), _) => format!("isolated at {}", time(one.unix_ms)),
            (None, None) => "no data".into(),
            (None, Some(0)) => "always reachable".into(),
            (None, Some(ms)) => format!("unreachable for {}", span(ms)),
        };
        let _ = write!(text, "{}", row(&node.name, &plot::band(&report.course, period, bad), &told));
    }
    let _ = writeln!(text, "{}</div>\n<p class=\"legend\">{DOWNTIME_MEANS}</p>", axis(period));
    let _ = write!(text, "{}", rates(report, period, "sent", |seen| seen.out));
    let _ = write!(text, "{}", rates(report, period, "received", |seen| seen.inbound));
    text + "</section>\n"
}

fn row(name: &str, band: &str, told: &str) -> String {
    format!(
        "<span class=\"name\">{}</span>{band}<span class=\"told\">{}</span>\n",
        escape(name),
        escape(told)
    )
}

fn rates(report: &Report, period: Period, what: &str, rate: fn(&NodeInterval) -> u32) -> String {
    let names: Vec<&str> = report.nodes.iter().map(|node| node.name.as_str()).collect();
    let marks: Vec<u64> = report.cut_off.iter().map(|one| one.unix_ms).collect();
    let labels: String = plot::scale(&report.course, rate)
        .into_iter()
        .map(|(top, value)| format!("<span style=\"top:{top}%\">{value}</span>"))
        .collect();
    let legend: String = names
        .iter()
        .enumerate()
        .map(|(place, name)| {
            format!("<span><i class=\"n{}\"></i>{}</span> ", place % COLOURS.len(), escape(name))
        })
        .collect();
    let cut = if marks.is_empty() { "" } else { "<span><i class=\"cut\"></i>server isolated</span>" };
    format!(
        "<h3>Peak SYNs {what} per second</h3>\n<p class=\"legend\">{legend}{cut}</p>\n<div \
         class=\"plot\"><div class=\"scale\">{labels}</div>{}</div>\n<div class=\"under\">{}</div>\n",
        plot::rates(&report.course, period, &names, &marks, rate),
        axis(period)
    )
}

/// A time axis with five labels; a narrow page shows three.
fn axis(period: Period) -> String {
    let short = |part: u64| {
        let text = date(period.since + period.ms() * part / 4);
        let range = match period.ms() {
            ms if ms > 172_800_000 => 5..10,
            ms if ms > 1_200_000 => 11..16,
            _ => 11..19,
        };
        text.get(range).unwrap_or_default().to_string()
    };
    let ticks: String = (0..=4).map(|part| format!("<span>{}</span>", short(part))).collect();
    format!("<div class=\"axis\">{ticks}</div>\n")
}

fn timeline(report: &Report) -> String {
    let mut text = String::from("<section>\n<h2>Incidents</h2>\n");
    if report.incidents.is_empty() {
        text.push_str("<p>None.</p>\n");
    }
    let mut today = String::new();
    for one in &report.incidents {
        let of = day(one.opened_unix_ms);
        if of != today {
            let close = if today.is_empty() { "" } else { "</ol>\n" };
            let _ = write!(text, "{close}<h3>{of}</h3>\n<ol class=\"timeline\">\n");
            today = of;
        }
        text.push_str(&incident(one));
    }
    if !today.is_empty() {
        text.push_str("</ol>\n");
    }
    text + "</section>\n"
}

fn incident(one: &Incident) -> String {
    let class = match (one.open, super::is_routine(&one.matter)) {
        (true, _) => "open",
        (false, true) => "quiet",
        (false, false) => "over",
    };
    let line = |told: &crate::json::Line| {
        format!("<li><time>{}</time> {}</li>\n", time(told.unix_ms), escape(&told.text))
    };
    let (shown, rest) = one.lines.split_at(one.lines.len().min(LINES_SHOWN));
    let mut lines = format!("<ul>\n{}</ul>\n", shown.iter().map(line).collect::<String>());
    if !rest.is_empty() || one.lines_dropped > 0 {
        let dropped = match one.lines_dropped {
            0 => String::new(),
            n => format!("<li>… and {n} more lines that were not stored</li>\n"),
        };
        let rest_told: String = rest.iter().map(line).collect();
        let _ = write!(
            lines,
            "<details><summary>{} more</summary><ul>\n{rest_told}{dropped}</ul></details>\n",
            rest.len()
        );
    }
    format!(
        "<li class=\"{class}\"><time>{}</time> <b>{}</b> <span class=\"ending\">{} · incident {}</span>\n{lines}</li>\n",
        time(one.opened_unix_ms),
        escape(&one.title),
        ending(one),
        one.id
    )
}

fn evidence(one: &IsolatedNode) -> String {
    let mut found = String::new();
    if let Some(reason) = &one.reason {
        let _ = writeln!(found, "<p>Isolated manually by {}: {}</p>", escape(&list(&one.by)), escape(reason));
    }
    for accusation in &one.testimonies {
        let grounds: String =
            accusation.evidence.iter().map(|ground| format!("<li>{}</li>\n", escape(ground))).collect();
        let _ = writeln!(
            found,
            "<p>Evidence from <b>{}</b> at {}:</p>\n<ul>\n{grounds}</ul>",
            escape(&accusation.by),
            time(accusation.unix_ms)
        );
    }
    if let Some(fence) = &one.fence {
        let why = fence.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let _ = writeln!(
            found,
            "<p>{} ran the fence command, attempt {}: {}{}</p>",
            escape(&fence.by),
            fence.attempt,
            fence.state,
            escape(&why)
        );
    }
    let id = one.incident;
    format!(
        "<section>\n<h2>Why {} was isolated</h2>\n{found}<p>The underlying reports are signed by {} \
         itself. Export them with <code>stead incidents {id} --export evidence-{id}.json</code>. Verify \
         them on any machine, without a mesh, with <code>stead incidents --verify \
         evidence-{id}.json</code>.</p>\n</section>\n",
        escape(&one.node),
        escape(&one.node)
    )
}

fn nodes(report: &Report) -> String {
    let peak = |peak: u32, at: Option<u64>| match at {
        None => "0".to_string(),
        Some(at) => format!("{peak} <small>{}</small>", date(at)),
    };
    let rows: String = report
        .nodes
        .iter()
        .map(|node| {
            format!(
                "<tr><th>{}</th><td>{}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
                escape(&node.name),
                escape(&state_label(&node.state)),
                node.silent_ms.map_or_else(|| "no data".into(), span),
                peak(node.out_peak, node.out_peak_unix_ms),
                peak(node.inbound_peak, node.inbound_peak_unix_ms)
            )
        })
        .collect();
    format!(
        "<section>\n<h2>Servers</h2>\n<div \
         class=\"wide\"><table>\n<tr><th></th><th>state</th><th>unreachable</th><th>peak SYNs/s \
         sent</th><th>peak SYNs/s received</th></tr>\n{rows}</table></div>\n</section>\n"
    )
}

fn hosts(report: &Report) -> String {
    let row = |host: &Host| {
        format!("<tr><th>{}</th><td>{}</td></tr>\n", escape(&host.node), security(host).join("</td><td>"))
    };
    format!(
        "<section>\n<h2>Security</h2>\n<div class=\"wide\"><table>\n<tr><th></th><th>{}</th></tr>\n{}</table></div>\n</section>\n",
        SECURITY.join("</th><th>"),
        String::from_iter(report.hosts.iter().map(row))
    )
}

fn foot(report: &Report) -> String {
    let observers = match report.observers.as_slice() {
        [] => "no server".into(),
        names => escape(&names.join(", ")),
    };
    format!(
        "<footer>\n<p>Mesh {}. Generated by stead {} from the incident log and the history recorded by \
         {observers}, at a resolution of {}. All times are UTC. An endpoint counts as down from the last \
         contact with its holder until another server reports serving it. If the servers measured \
         different downtimes, the shortest is shown. Each server reports its own SYN \
         rates.</p>\n</footer>\n",
        escape(report.cluster.get(..12).unwrap_or_default()),
        env!("CARGO_PKG_VERSION"),
        span(report.course.span_ms)
    )
}

fn time(unix_ms: u64) -> String {
    date(unix_ms).get(11..19).unwrap_or_default().into()
}

/// Escapes untrusted text for HTML.
fn escape(text: &str) -> String {
    let mut escape = String::with_capacity(text.len());
    for c in terminal_safe(text).chars() {
        match c {
            '&' => escape.push_str("&amp;"),
            '<' => escape.push_str("&lt;"),
            '>' => escape.push_str("&gt;"),
            '"' => escape.push_str("&quot;"),
            '\'' => escape.push_str("&#39;"),
            c => escape.push(c),
        }
    }
    escape
}

/// Like [`escape`], and renders text between backticks as code.
fn marked(text: &str) -> String {
    let mut parts = text.split('`');
    let mut marked = parts.next().map(escape).unwrap_or_default();
    let rest: Vec<&str> = parts.collect();
    for pair in rest.chunks(2) {
        match pair {
            [code, after] => drop(write!(marked, "<code>{}</code>{}", escape(code), escape(after))),
            [alone] => drop(write!(marked, "`{}", escape(alone))),
            _ => {}
        }
    }
    marked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_is_escaped() {
        let bad = "<script>alert('x')</script> \"&amp;\" `stead <b>`\u{202e}";
        let told = marked(bad);
        assert!(!told.contains("<script") && !told.contains("<b>") && !told.contains('\u{202e}'), "{told}");
        assert!(told.contains("<code>stead &lt;b&gt;</code>"), "{told}");
        assert_eq!(marked("one ` alone"), "one ` alone");
    }
}
