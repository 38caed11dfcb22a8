//! Draws the SVG charts of `docs/measurements.md` from the benchmarks' rows.
//!
//! **Invariant.** The same rows give the same bytes. Each bar and point is a field of a row, and a chart
//! without rows is omitted. The background is white, for readability on dark pages.

mod bars;
mod lines;

use anyhow::Context as _;
use plotters::prelude::*;
use serde_json::Value;

use bars::Bar;
use lines::Panel;

const INK: RGBColor = RGBColor(0x22, 0x22, 0x22);
const FAINT: RGBColor = RGBColor(0x70, 0x70, 0x70);
const OURS: RGBColor = RGBColor(0x2f, 0x6f, 0x9f);
const THEIRS: RGBColor = RGBColor(0xa8, 0xa8, 0xa0);
const ALARM: RGBColor = RGBColor(0xb0, 0x20, 0x20);

/// Returns the file name and content of each chart that has rows.
///
/// # Errors
/// If a row lacks a field.
pub fn draw(rows: &[Value]) -> anyhow::Result<Vec<(&'static str, String)>> {
    let of = |bench: &str| -> Vec<&Value> {
        rows.iter().filter(|row| row.get("bench").is_some_and(|name| name == bench)).collect()
    };
    let pictures = [
        ("rivals.svg", outages(&of("rivals"))?),
        ("commits.svg", commits(&of("commits"))?),
        ("growth.svg", growth(&of("growth"))?),
    ];
    Ok(pictures.into_iter().filter_map(|(name, picture)| Some((name, picture?))).collect())
}

/// Outages by fault.
fn outages(rows: &[&Value]) -> anyhow::Result<Option<String>> {
    let mut panels: Vec<(String, Vec<Bar>)> = Vec::new();
    for row in rows {
        let (blow, both_ms) = (text(row, "blow")?, number(row, "both_max_ms")?);
        let bar = Bar {
            name: text(row, "rival")?.to_owned(),
            median: number(row, "outage_p50_ms")?,
            high: number(row, "outage_p99_ms")?,
            alarm: (both_ms > 0.0).then(|| "two servers answered".to_owned()),
        };
        match panels.iter_mut().find(|(of, _)| of == blow) {
            Some((_, bars)) => bars.push(bar),
            None => panels.push((blow.to_owned(), vec![bar])),
        }
    }
    bars::draw("Time without service, in ms: median, longest", &panels)
}

/// How soon a write is durable.
fn commits(rows: &[&Value]) -> anyhow::Result<Option<String>> {
    let mut panels: Vec<(String, Vec<Bar>)> = Vec::new();
    for row in rows {
        let clients = match number(row, "clients")? {
            1.0 => "one client".to_owned(),
            clients => format!("{clients} clients at once"),
        };
        let ms = |field: &str| Ok::<f64, anyhow::Error>(number(row, field)? / 1_000.0);
        let bar = Bar {
            name: text(row, "log")?.to_owned(),
            median: ms("p50_us")?,
            high: ms("p99_us")?,
            alarm: None,
        };
        match panels.iter_mut().find(|(of, _)| *of == clients) {
            Some((_, bars)) => bars.push(bar),
            None => panels.push((clients, vec![bar])),
        }
    }
    bars::draw(
        "Until a small write is durable on two of three servers, in ms: median, 99th percentile",
        &panels,
    )
}

/// What each node costs, by the number of voters.
fn growth(rows: &[&Value]) -> anyhow::Result<Option<String>> {
    let smallest = |row: &&&Value| ["services", "endpoints"].iter().all(|of| row.get(*of) == Some(&1.into()));
    let rows: Vec<&&Value> = rows.iter().filter(smallest).collect();
    let panel = |title: &'static str, field: &str| -> anyhow::Result<Panel> {
        let point = |row: &&&Value| Ok((number(row, "voters")?, number(row, field)?));
        Ok(Panel { title, points: rows.iter().map(point).collect::<anyhow::Result<_>>()? })
    };
    let panels = [
        panel("processor, % of a core", "cpu_percent")?,
        panel("sent to all peers, kB/s", "sent_kb_per_s")?,
        panel("memory, MB", "rss_mb")?,
        panel("until an order is durable, ms", "commit_ms")?,
    ];
    lines::draw("What each node of an idle mesh costs, by the number of voters", &panels)
}

fn text<'a>(row: &'a Value, field: &str) -> anyhow::Result<&'a str> {
    row.get(field).and_then(Value::as_str).with_context(|| format!("no {field} in {row}"))
}

fn number(row: &Value, field: &str) -> anyhow::Result<f64> {
    row.get(field).and_then(Value::as_f64).with_context(|| format!("no {field} in {row}"))
}

/// Omits decimals from 10 up, where they are noise.
fn rounded(value: f64) -> String {
    if value < 10.0 && value.fract() != 0.0 { format!("{value:.1}") } else { format!("{value:.0}") }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_picture_shows_what_the_rows_say_and_no_more() {
        let row = |log: &str, p50_us: u64| json!({ "bench": "commits", "log": log, "clients": 1, "p50_us": p50_us, "p99_us": 2 * p50_us });
        let pictures = draw(&[row("stead", 7_300), row("etcd", 41_000)]).unwrap();
        let [(name, picture)] = &pictures[..] else { panic!("{pictures:?}") };
        assert_eq!(*name, "commits.svg");
        assert!(["stead", "etcd", "7.3", "41", "one client"].iter().all(|word| picture.contains(word)));
        assert!(draw(&[json!({ "bench": "commits", "log": "stead" })]).is_err());
    }
}
