//! Draws the README's picture from the screens of a real run. It leaves lines out and wraps them, and changes no word.

use anyhow::Context as _;
use serde_json::Value;

const COLUMNS: usize = 104;
const WIDTH: usize = 860;
const LINE_HEIGHT: usize = 18;
const MARGIN: usize = 18;
/// The lines of `stead protect` that are shown.
const BEGINNINGS: [&str; 4] = ["$ ", "Step ", "Yes", "The site is on two servers"];
const STYLE: &str = "text { font: 13px ui-monospace, Menlo, Consolas, monospace; fill: #c9d1d9; white-space: pre } \
                     .typed { fill: #7ee787 } .caption { fill: #ffa657; font-weight: bold } .title { fill: #fff; font-weight: bold }";

/// Returns SVG. `request` is the HTTP request of the notification.
pub(crate) fn draw(protected: &str, request: &str) -> anyhow::Result<String> {
    let body = request.lines().find(|line| line.starts_with('{')).context("the notification has no JSON")?;
    let notification: Value = serde_json::from_str(body)?;
    let field = |key| {
        notification
            .get(key)
            .and_then(Value::as_str)
            .with_context(|| format!("the notification has no {key}"))
    };
    let mut lines = Vec::new();
    for line in protected.lines().filter(|line| BEGINNINGS.iter().any(|words| line.starts_with(words))) {
        lines.push((if line.starts_with('$') { "typed" } else { "said" }, line));
    }
    lines.extend([
        ("said", ""),
        ("caption", "Later, web1 loses power. This notification arrives:"),
        ("said", ""),
    ]);
    lines.push(("title", field("title")?));
    lines.extend(field("text")?.lines().map(|line| ("said", line)));
    let (mut texts, mut y) = (String::new(), MARGIN);
    for (class, line) in lines {
        for row in wrap(line) {
            y += LINE_HEIGHT;
            let row = row.replace('&', "&amp;").replace('<', "&lt;");
            texts += &format!("<text class=\"{class}\" x=\"{MARGIN}\" y=\"{y}\">{row}</text>\n");
        }
    }
    let size = format!("width=\"{WIDTH}\" height=\"{}\"", y + MARGIN);
    Ok(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" {size}>\n<style>{STYLE}</style>\n<rect {size} rx=\"8\" fill=\"#0d1117\"/>\n{texts}</svg>\n"
    ))
}

fn wrap(line: &str) -> Vec<String> {
    let mut rows: Vec<String> = Vec::new();
    for word in line.split(' ') {
        match rows.last_mut() {
            Some(row) if row.len() + word.len() < COLUMNS => row.extend([" ", word]),
            Some(_) => rows.push(format!("  {word}")),
            None => rows.push(word.into()),
        }
    }
    rows
}
