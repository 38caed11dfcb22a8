//! The terminal UI of `stead watch`: turns answers and key presses into frames.
//!
//! **Invariant.** No I/O. Stale data is always shown with its age, and a poor connection from here never
//! looks like a dead mesh.

mod detail;
mod draw;
mod grid;
mod keys;
mod overview;
mod peer_reports;
mod snapshot;
#[cfg(test)]
mod tests;
mod timeout;

pub(crate) use draw::draw;
pub(crate) use keys::Key;
pub(crate) use snapshot::Asked;

use crate::agreement::Answers;
use crate::render::Paint;
use crate::view::Traces;
use keys::Step;
use snapshot::Snapshot;
use std::mem::discriminant;
use std::time::Duration;
use timeout::AdaptiveTimeout;

/// A selectable item. Identified by name, so that the selection survives updates.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Item {
    Endpoint(String),
    Node(String),
    Advice(String),
    Incident(u64),
}

/// The current page. Text pages carry their scroll offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Page {
    #[default]
    Overview,
    Detail(usize),
    Help(usize),
}

/// The terminal's size and colour mode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Canvas {
    pub(crate) columns: u16,
    pub(crate) lines: u16,
    pub(crate) paint: Paint,
}

/// The UI state.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// The last state that any node answered with.
    snapshot: Option<Snapshot>,
    traces: Traces,
    no_answer: Option<NoAnswer>,
    patience: AdaptiveTimeout,
    selected: Option<Item>,
    page: Page,
}

/// A period in which no node answers.
#[derive(Debug)]
struct NoAnswer {
    since_unix_ms: u64,
    advice: Vec<String>,
}

impl Live {
    /// Updates the state with a round of answers.
    pub(crate) fn take(&mut self, answers: &Answers, asked: Asked) {
        if answers.values().any(|heard| heard.answer.is_ok()) {
            let snapshot = Snapshot::of(answers, asked, &mut self.traces);
            self.patience.learn(Some(&snapshot.hearing), asked);
            (self.snapshot, self.no_answer) = (Some(snapshot), None);
            return;
        }
        self.patience.learn(None, asked);
        let since_unix_ms =
            self.no_answer.as_ref().map_or(asked.unix_ms, |no_answer| no_answer.since_unix_ms);
        self.no_answer = Some(NoAnswer { since_unix_ms, advice: snapshot::advice(answers) });
    }

    /// The timeout for the next round.
    pub(crate) const fn patience(&self) -> Duration {
        Duration::from_millis(self.patience.ms)
    }

    /// Handles a key press. Returns true to quit.
    pub(crate) fn press(&mut self, key: Key, canvas: Canvas, now_unix_ms: u64) -> bool {
        match (key, self.page) {
            (Key::Quit, _) | (Key::Escape, Page::Overview) => return true,
            (Key::Escape | Key::Back, _) | (Key::Help, Page::Help(_)) => self.page = Page::Overview,
            (Key::Help, Page::Overview | Page::Detail(_)) => self.page = Page::Help(0),
            (Key::Open, Page::Overview) if self.selected.is_some() => self.page = Page::Detail(0),
            (Key::Open, _) => {}
            (Key::Node(place), _) => {
                let node = self.snapshot.as_ref().and_then(|snapshot| snapshot.mesh.nodes.get(place));
                if let Some(node) = node {
                    (self.selected, self.page) = (Some(Item::Node(node.name.clone())), Page::Detail(0));
                }
            }
            (Key::Section, _) => self.next_section(canvas, now_unix_ms),
            (Key::Move(step), Page::Overview) => {
                self.choose(step.lines(draw::body_lines(canvas)), canvas, now_unix_ms);
            }
            (Key::Move(step), Page::Detail(from)) => {
                self.page = Page::Detail(self.scrolled(from, step, canvas, now_unix_ms));
            }
            (Key::Move(step), Page::Help(from)) => {
                self.page = Page::Help(self.scrolled(from, step, canvas, now_unix_ms));
            }
        }
        false
    }

    /// Moves the selection down by `places`.
    fn choose(&mut self, places: isize, canvas: Canvas, now_unix_ms: u64) {
        let items = overview::items(self, canvas, now_unix_ms);
        let at = self.selected.as_ref().and_then(|selected| items.iter().position(|item| item == selected));
        let next = at.map_or(0, |at| at.saturating_add_signed(places).min(items.len().saturating_sub(1)));
        self.selected = items.into_iter().nth(next);
    }

    /// Selects the first item of the next section.
    fn next_section(&mut self, canvas: Canvas, now_unix_ms: u64) {
        self.page = Page::Overview;
        let items = overview::items(self, canvas, now_unix_ms);
        let kind = self.selected.as_ref().map(discriminant);
        let others = |item: &&Item| Some(discriminant(*item)) != kind;
        let from = items.iter().position(|item| !others(&item)).unwrap_or_default();
        self.selected = items.iter().skip(from).find(others).or(items.first()).cloned();
    }

    /// The scroll offset after a step, clamped to the end of the text.
    fn scrolled(&self, from: usize, step: Step, canvas: Canvas, now_unix_ms: u64) -> usize {
        let seen = draw::body_lines(canvas);
        let last = detail::text(self, canvas, now_unix_ms).len().saturating_sub(seen);
        from.saturating_add_signed(step.lines(seen)).min(last)
    }
}
