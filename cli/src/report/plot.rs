//! SVG plots: availability bands, and rates on a logarithmic scale.
//!
//! Shapes are drawn on a grid of [`WIDTH`] by [`HEIGHT`] units and stretched to any width, so labels are outside
//! the SVG. Lines keep their stroke width.

use super::Period;
use crate::json::{NodeInterval, ReportTimeline, TimelineInterval};
use std::fmt::Write as _;

const WIDTH: u64 = 10_000;
const HEIGHT: f64 = 1_000.0;
/// The minimum upper end of a rate scale.
const TOP_MIN: u32 = 100;

/// An availability band: up, down, or blank where there is no data.
pub(super) fn band(
    course: &ReportTimeline,
    period: Period,
    bad_ms: impl Fn(&TimelineInterval) -> u64,
) -> String {
    let mut svg = opened("band");
    for (from, to) in runs(course) {
        let _ = write!(svg, "{}", rectangle("good", x(period, from), x(period, to)));
    }
    for stretch in &course.stretches {
        let bad = bad_ms(stretch);
        let (from, to) = (x(period, stretch.from_unix_ms), x(period, stretch.from_unix_ms + course.span_ms));
        if bad * 2 >= course.span_ms {
            let _ = write!(svg, "{}", rectangle("bad", from, to));
        }
        if bad > 0 {
            // A line keeps its width, so even the shortest outage is visible.
            let _ = write!(svg, "<path class=\"bad\" d=\"M{from} 0V{HEIGHT}\"/>");
        }
    }
    svg + "</svg>"
}

/// One line per node, with gaps where there is no data.
pub(super) fn rates(
    course: &ReportTimeline,
    period: Period,
    names: &[&str],
    marks: &[u64],
    rate: fn(&NodeInterval) -> u32,
) -> String {
    let top = top(course, rate);
    let mut svg = opened("rates");
    for decade in decades(top) {
        let _ = write!(svg, "<path class=\"grid\" d=\"M0 {0:.0}H{WIDTH}\"/>", y(decade, top));
    }
    for mark in marks {
        let _ = write!(svg, "<path class=\"mark\" d=\"M{} 0V{HEIGHT}\"/>", x(period, *mark));
    }
    for (place, name) in names.iter().enumerate() {
        let mut path = String::new();
        let mut end = None;
        for stretch in &course.stretches {
            let Some(seen) = stretch.nodes.iter().find(|seen| seen.node == *name) else { continue };
            let (from, to) = (stretch.from_unix_ms, stretch.from_unix_ms + course.span_ms);
            let verb = if end == Some(from) { 'L' } else { 'M' };
            let (left, right, high) = (x(period, from), x(period, to), y(rate(seen), top));
            let _ = write!(path, "{verb}{left} {high:.0}H{right}");
            end = Some(to);
        }
        let _ = write!(svg, "<path class=\"node n{}\" d=\"{path}\"/>", place % COLOURS.len());
    }
    svg + "</svg>"
}

/// The axis labels of [`rates`]: (percent from the top, value).
pub(super) fn scale(course: &ReportTimeline, rate: fn(&NodeInterval) -> u32) -> Vec<(String, u32)> {
    let top = top(course, rate);
    decades(top).map(|decade| (format!("{:.1}", y(decade, top) * 100.0 / HEIGHT), decade)).collect()
}

/// One colour per node, safe for colour-blind readers (Okabe and Ito, "Color Universal Design", 2008).
pub(super) const COLOURS: [&str; 7] =
    ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#8a8a8a"];

fn opened(class: &str) -> String {
    format!(
        "<svg class=\"{class}\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" preserveAspectRatio=\"none\" aria-hidden=\"true\">"
    )
}

fn rectangle(class: &str, from: u64, to: u64) -> String {
    format!(
        "<rect class=\"{class}\" x=\"{from}\" y=\"0\" width=\"{}\" height=\"{HEIGHT}\"/>",
        to.saturating_sub(from)
    )
}

fn x(period: Period, unix_ms: u64) -> u64 {
    let since = unix_ms.clamp(period.since, period.until) - period.since;
    since.saturating_mul(WIDTH) / period.ms()
}

/// Maps 0 to the bottom and `top` to the top, logarithmically.
fn y(value: u32, top: u32) -> f64 {
    HEIGHT * (1.0 - f64::from(value).ln_1p() / f64::from(top).ln_1p())
}

fn top(course: &ReportTimeline, rate: fn(&NodeInterval) -> u32) -> u32 {
    let most = course.stretches.iter().flat_map(|stretch| &stretch.nodes).map(rate).max().unwrap_or_default();
    let mut top = TOP_MIN;
    while top < most {
        top = top.saturating_mul(10);
    }
    top
}

fn decades(top: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(1_u32), |decade| decade.checked_mul(10))
        .take_while(move |decade| *decade <= top)
}

/// Merges consecutive intervals into (from, to) ranges.
fn runs(course: &ReportTimeline) -> Vec<(u64, u64)> {
    let mut runs: Vec<(u64, u64)> = Vec::new();
    for from in course.stretches.iter().map(|stretch| stretch.from_unix_ms) {
        let to = from + course.span_ms;
        match runs.last_mut().filter(|(_, end)| *end == from) {
            Some((_, end)) => *end = to,
            None => runs.push((from, to)),
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_reach_to_the_next_power_of_ten() {
        let seen = |out| NodeInterval { node: "a".into(), out, inbound: 0, silent_ms: 0 };
        let stretch =
            |out| TimelineInterval { from_unix_ms: 0, seen_ms: 1, nodes: vec![seen(out)], unserved: vec![] };
        let told = |out| {
            let course = ReportTimeline { span_ms: 10, stretches: vec![stretch(out)] };
            scale(&course, |seen| seen.out).into_iter().map(|(_, decade)| decade).max().unwrap()
        };
        assert_eq!([0, 100, 101, 4_000, u32::MAX].map(told), [100, 100, 1_000, 10_000, 1_000_000_000]);
    }

    #[test]
    fn consecutive_intervals_form_one_run() {
        let stretch =
            |from_unix_ms| TimelineInterval { from_unix_ms, seen_ms: 1, nodes: vec![], unserved: vec![] };
        let course = ReportTimeline { span_ms: 10, stretches: [0, 10, 20, 50].map(stretch).into() };
        assert_eq!(runs(&course), [(0, 30), (50, 60)]);
    }
}
