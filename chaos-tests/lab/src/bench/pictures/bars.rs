//! Bar charts with value labels instead of an axis.

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::{ALARM, FAINT, INK, OURS, THEIRS, rounded};

const WIDTH: u32 = 1_100;
const MARGIN: i32 = 16;
const TITLE: i32 = 50;
const HEADING: i32 = 28;
const ROW: i32 = 44;
const BAR: i32 = 14;
/// Room for the value behind the longest bar.
const VALUE: i32 = 80;

#[derive(Clone, Debug)]
pub(super) struct Bar {
    pub(super) name: String,
    /// The length of the bar.
    pub(super) median: f64,
    /// The end of the whisker.
    pub(super) high: f64,
    /// A warning printed beside the bar.
    pub(super) alarm: Option<String>,
}

/// One column of bars for each panel, all to the same scale.
pub(super) fn draw(title: &str, panels: &[(String, Vec<Bar>)]) -> anyhow::Result<Option<String>> {
    let rows = panels.iter().map(|(_, bars)| bars.len()).max().unwrap_or_default();
    let longest =
        panels.iter().flat_map(|(_, bars)| bars).map(|bar| bar.high.max(bar.median)).fold(0.0, f64::max);
    if rows == 0 || longest <= 0.0 {
        return Ok(None);
    }
    let height = TITLE + HEADING + ROW * i32::try_from(rows)? + MARGIN;
    let width = i32::try_from(WIDTH)? / i32::try_from(panels.len())?;
    let scale = f64::from(width - 2 * MARGIN - VALUE) / longest;
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, (WIDTH, height.try_into()?)).into_drawing_area();
        root.fill(&WHITE)?;
        let write = |text: &str, at: (i32, i32), size: i32, colour: RGBColor| {
            let style =
                ("sans-serif", size).into_font().color(&colour).pos(Pos::new(HPos::Left, VPos::Center));
            root.draw(&Text::new(text.to_owned(), at, style))
        };
        write(title, (MARGIN, 24), 18, INK)?;
        for (column, (heading, bars)) in (0..).zip(panels) {
            let left = column * width + MARGIN;
            write(heading, (left, TITLE + 8), 15, INK)?;
            for (row, bar) in (0..).zip(bars) {
                let top = TITLE + HEADING + row * ROW;
                write(&bar.name, (left, top + 8), 12, FAINT)?;
                let (from, to) = (top + 18, top + 18 + BAR);
                let [median, high] = [bar.median, bar.high].map(|value| left + pixels(value * scale));
                let colour = if bar.name.starts_with("stead") { OURS } else { THEIRS };
                root.draw(&Rectangle::new([(left, from), (median.max(left + 1), to)], colour.filled()))?;
                let middle = (from + to) / 2;
                if high > median {
                    root.draw(&PathElement::new([(median, middle), (high, middle)], colour.stroke_width(2)))?;
                }
                let end = high.max(median) + 6;
                let value = [bar.median, bar.high].map(rounded);
                let value = if value[0] == value[1] { value[0].clone() } else { value.join(", ") };
                write(&value, (end, middle), 13, INK)?;
                if let Some(alarm) = &bar.alarm {
                    let behind = end + 8 * i32::try_from(value.len())? + 6;
                    write(alarm, (behind, middle), 12, ALARM)?;
                }
            }
        }
        root.present()?;
    }
    Ok(Some(svg))
}

/// The scale keeps the result inside the chart.
#[allow(clippy::as_conversions, reason = "from f64 there is no other way, and it saturates")]
fn pixels(value: f64) -> i32 {
    value.round() as i32
}
