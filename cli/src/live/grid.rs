//! Aligned columns of styled cells, and word wrapping.

use super::Item;
use crate::render::{Paint, Tone, tone};
use ratatui_core::style::{Color, Modifier, Style};
use ratatui_core::text::{Line, Span};

/// A screen line and its selectable item.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) item: Option<Item>,
    pub(super) line: Line<'static>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Cell {
    text: String,
    tone: Option<Tone>,
    to_the_right: bool,
}

impl Cell {
    /// Left-aligned text. State words are coloured automatically.
    pub(super) fn text(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { tone: Some(tone(&text)), text, to_the_right: false }
    }

    /// A right-aligned number.
    pub(super) fn figure(text: impl Into<String>) -> Self {
        Self { text: text.into(), tone: None, to_the_right: true }
    }

    pub(super) fn toned(self, tone: Tone) -> Self {
        Self { tone: Some(tone), ..self }
    }

    fn width(&self) -> usize {
        width(&self.text)
    }
}

/// A table whose columns are as wide as their content.
#[derive(Debug)]
pub(super) struct Grid {
    rows: Vec<(Option<Item>, Vec<Cell>)>,
}

impl Grid {
    /// Heading cells are aligned like any other cell.
    pub(super) fn new(heading: Vec<Cell>) -> Self {
        Self { rows: vec![(None, heading)] }
    }

    pub(super) fn row(&mut self, item: Option<Item>, cells: Vec<Cell>) {
        self.rows.push((item, cells));
    }

    /// Renders the rows, with a leading column for the selection mark.
    pub(super) fn rows(self, paint: Paint) -> Vec<Row> {
        let columns = self.rows.iter().map(|(_, cells)| cells.len()).max().unwrap_or_default();
        let wide = |column: usize| {
            self.rows.iter().filter_map(|(_, cells)| cells.get(column)).map(Cell::width).max()
        };
        let widths: Vec<usize> = (0..columns).map(|column| wide(column).unwrap_or_default()).collect();
        let row = |(place, (item, cells)): (usize, (Option<Item>, Vec<Cell>))| {
            let mut spans = vec![Span::raw(" ")];
            for (cell, width) in cells.into_iter().zip(&widths) {
                let style = if place == 0 { faint() } else { style(paint, cell.tone.unwrap_or(Tone::Plain)) };
                let gap = " ".repeat(width.saturating_sub(cell.width()));
                let (before, behind) =
                    if cell.to_the_right { (gap, String::new()) } else { (String::new(), gap) };
                spans.extend([Span::raw(before), Span::styled(cell.text, style), Span::raw(behind + " ")]);
            }
            Row { item, line: Line::from(spans) }
        };
        self.rows.into_iter().enumerate().map(row).collect()
    }
}

pub(super) fn style(paint: Paint, tone: Tone) -> Style {
    match (paint, tone) {
        (Paint::Plain, _) | (_, Tone::Plain) => Style::new(),
        (Paint::Colour, Tone::Good) => Style::new().fg(Color::Green),
        (Paint::Colour, Tone::Warn) => Style::new().fg(Color::Yellow),
        (Paint::Colour, Tone::Bad) => Style::new().fg(Color::Red),
    }
}

/// The style of secondary text.
pub(super) const fn faint() -> Style {
    Style::new().add_modifier(Modifier::DIM)
}

/// The display width in columns.
pub(super) fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Wraps text between words, with a hanging indent.
pub(super) fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        let hanging = " ".repeat((indent + 2).min(columns / 2));
        let mut now = " ".repeat(indent.min(columns / 2));
        let mut is_empty = true;
        for word in line.trim_start().split(' ') {
            if !is_empty && width(&now) + 1 + width(word) > columns {
                lines.push(std::mem::replace(&mut now, hanging.clone()));
                is_empty = true;
            }
            if !is_empty {
                now.push(' ');
            }
            for letter in word.chars() {
                // Split a word that is longer than the line.
                if width(&now) >= columns {
                    lines.push(std::mem::replace(&mut now, hanging.clone()));
                }
                now.push(letter);
            }
            is_empty = false;
        }
        lines.push(now.trim_end().into());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_broken_between_words_and_a_long_word_anywhere() {
        assert_eq!(wrapped("one two three", 8), ["one two", "  three"]);
        assert_eq!(wrapped("  to 203.0.113.80", 10), ["  to", "    203.0.", "    113.80"]);
        assert_eq!(wrapped("a\n\nb  c", 9), ["a", "", "b  c"]);
        for columns in 1..20 {
            assert!(
                wrapped("  名前 of somebody", columns.max(4))
                    .iter()
                    .all(|line| width(line) <= columns.max(4) + 1)
            );
        }
    }
}
