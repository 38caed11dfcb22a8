//! Small line charts side by side, each with a scale of its own that begins at zero.

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

use super::{FAINT, INK, OURS, rounded};

const SIZE: (u32, u32) = (1_100, 270);
/// Room above the highest point for its value.
const HEADROOM: f64 = 1.25;

/// One chart.
#[derive(Clone, Debug)]
pub(super) struct Panel {
    /// What is shown, and its unit.
    pub(super) title: &'static str,
    pub(super) points: Vec<(f64, f64)>,
}

/// All panels in a row.
pub(super) fn draw(title: &str, panels: &[Panel]) -> anyhow::Result<Option<String>> {
    if panels.iter().any(|panel| panel.points.len() < 2) {
        return Ok(None);
    }
    let font = |size: i32, colour: RGBColor| ("sans-serif", size).into_font().color(&colour);
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        root.fill(&WHITE)?;
        let left = Pos::new(HPos::Left, VPos::Center);
        root.draw(&Text::new(title.to_owned(), (16, 24), font(18, INK).pos(left)))?;
        let charts = root.margin(50, 10, 6, 16).split_evenly((1, panels.len()));
        for (area, Panel { title, points }) in charts.iter().zip(panels) {
            let top = points.iter().map(|(_, y)| *y).fold(0.0, f64::max) * HEADROOM;
            let (first, last) = points
                .iter()
                .fold((f64::MAX, f64::MIN), |(first, last), (x, _)| (first.min(*x), last.max(*x)));
            let spare = (last - first) / 10.0;
            let mut chart = ChartBuilder::on(area)
                .caption(title, font(14, INK))
                .x_label_area_size(26)
                .margin_right(16)
                .build_cartesian_2d((first - spare)..(last + spare), 0.0..top)?;
            let ground = [(first - spare, 0.0), (last + spare, 0.0)];
            chart.draw_series([PathElement::new(ground, FAINT.stroke_width(1))])?;
            let below = font(13, FAINT).pos(Pos::new(HPos::Center, VPos::Top));
            chart.draw_series(
                points.iter().map(|(x, _)| {
                    EmptyElement::at((*x, 0.0)) + Text::new(rounded(*x), (0, 8), below.clone())
                }),
            )?;
            chart.draw_series(LineSeries::new(points.iter().copied(), OURS.stroke_width(2)))?;
            let above = font(13, INK).pos(Pos::new(HPos::Center, VPos::Bottom));
            chart.draw_series(points.iter().map(|(x, y)| {
                EmptyElement::at((*x, *y))
                    + Circle::new((0, 0), 3, OURS.filled())
                    + Text::new(rounded(*y), (0, -7), above.clone())
            }))?;
        }
        root.present()?;
    }
    Ok(Some(svg))
}
