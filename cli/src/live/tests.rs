//! Rendering at 40, 80 and 120 columns, and key navigation.

use super::keys::Step;
use super::*;
use crate::sample::{self, NOW_UNIX_MS};
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui_core::backend::TestBackend;
use ratatui_core::terminal::Terminal;

const SECOND: u64 = 1_000;

const fn canvas(columns: u16, lines: u16) -> Canvas {
    Canvas { columns, lines, paint: Paint::Colour }
}

fn hear(live: &mut Live, answers: &Answers, seconds_ago: u64) {
    live.take(answers, Asked { unix_ms: NOW_UNIX_MS - seconds_ago * SECOND - 140, took_ms: 120 });
}

fn watching(answers: &Answers) -> Live {
    let mut live = Live::default();
    hear(&mut live, answers, 0);
    live
}

fn shown_at(live: &Live, columns: u16, lines: u16) -> String {
    let mut terminal = Terminal::new(TestBackend::new(columns, lines)).unwrap();
    let drawn = terminal.draw(|frame| draw(live, canvas(columns, lines), NOW_UNIX_MS, frame.buffer_mut()));
    drawn.unwrap();
    let lines = terminal.backend().to_string();
    // Strip the quotes that the test backend adds.
    lines.lines().map(|line| format!("{}\n", line.trim_matches('"').trim_end())).collect()
}

fn shown(live: &Live) -> String {
    [(40, 24), (80, 24), (120, 30)].map(|(columns, lines)| shown_at(live, columns, lines)).join("────\n")
}

fn pressed(live: &mut Live, keys: &[Key]) {
    for key in keys {
        assert!(!live.press(*key, canvas(80, 24), NOW_UNIX_MS), "{key:?} must not quit");
    }
}

#[test]
fn a_healthy_mesh() {
    insta::assert_snapshot!(shown(&watching(&sample::healthy())));
}

#[test]
fn floods_in_and_out_after_a_while() {
    let mut live = Live::default();
    (0..20).for_each(|ago| hear(&mut live, &sample::healthy(), 30 - ago));
    hear(&mut live, &sample::flooded(), 0);
    insta::assert_snapshot!(shown(&live));
}

#[test]
fn a_node_that_is_lost() {
    insta::assert_snapshot!(shown(&watching(&sample::silent(&[2]))));
}

/// b and w are unreachable from here, but a has recent reports from both.
fn over_a_bad_line() -> Answers {
    let mut answers = sample::healthy();
    for id in [2, 3] {
        let heard = answers.get_mut(&stead_proto::id::NodeId(id)).unwrap();
        heard.answer = Err("no answer within 900 ms".into());
    }
    answers
}

#[test]
fn a_bad_line_does_not_look_like_a_dead_mesh() {
    let live = watching(&over_a_bad_line());
    assert_eq!(
        live.snapshot.as_ref().unwrap().mesh.advice,
        watching(&sample::healthy()).snapshot.unwrap().mesh.advice
    );
    insta::assert_snapshot!(shown_at(&live, 80, 24));
}

#[test]
fn what_was_heard_last_stays_with_its_age_while_nobody_answers() {
    let mut live = Live::default();
    hear(&mut live, &sample::healthy(), 20);
    hear(&mut live, &sample::silent(&[1, 2, 3]), 12);
    hear(&mut live, &sample::silent(&[1, 2, 3]), 0);
    insta::assert_snapshot!(shown_at(&live, 40, 24));
}

#[test]
fn a_mesh_that_never_answered() {
    assert!(shown_at(&Live::default(), 80, 4).starts_with("mesh asking"));
    insta::assert_snapshot!(shown_at(&watching(&sample::silent(&[1, 2, 3])), 80, 24));
}

#[test]
fn keys_choose_and_open_and_lead_back() {
    let mut live = watching(&sample::flooded());
    pressed(&mut live, &[Key::Move(Step::Down), Key::Section, Key::Move(Step::Down)]);
    assert_eq!(live.selected, Some(Item::Node("b".into())));
    assert!(shown_at(&live, 80, 24).contains("\n>b "));
    pressed(&mut live, &[Key::Open]);
    insta::assert_snapshot!(shown_at(&live, 40, 40));
    pressed(&mut live, &[Key::Escape, Key::Section, Key::Section, Key::Open]);
    assert!(shown_at(&live, 80, 24).contains("incident 123: a flood sensor failed on b (open)"));
    pressed(&mut live, &[Key::Node(0)]);
    assert!(shown_at(&live, 80, 24).contains("node a: up"));
    pressed(&mut live, &[Key::Node(7), Key::Back, Key::Back]);
    assert!(live.press(Key::Escape, canvas(80, 24), NOW_UNIX_MS));
}

#[test]
fn the_help_can_be_read_to_its_end_and_no_further() {
    let mut live = watching(&sample::healthy());
    pressed(&mut live, &[Key::Help]);
    insta::assert_snapshot!(shown_at(&live, 80, 30));
    let small = canvas(40, 10);
    for _ in 0..50 {
        live.press(Key::Move(Step::Down), small, NOW_UNIX_MS);
    }
    let end = shown_at(&live, 40, 10);
    insta::assert_snapshot!(end);
    live.press(Key::Move(Step::Up), small, NOW_UNIX_MS);
    assert_ne!(shown_at(&live, 40, 10), end);
}

#[test]
fn no_terminal_is_too_small_to_be_drawn_on() {
    let mut live = watching(&sample::flooded());
    for page in [None, Some(Key::Node(0)), Some(Key::Help)] {
        page.map(|key| live.press(key, canvas(1, 1), NOW_UNIX_MS));
        for (columns, lines) in [(1, 1), (3, 2), (9, 5), (40, 3), (500, 200)] {
            shown_at(&live, columns, lines);
        }
    }
}

#[test]
fn keys_mean_what_their_help_says() {
    let key = |code| Key::of(KeyEvent::new(code, KeyModifiers::NONE));
    assert_eq!(key(KeyCode::Char('1')), Some(Key::Node(0)));
    assert_eq!(key(KeyCode::Char('0')), None);
    assert_eq!(key(KeyCode::Char('?')), Some(Key::Help));
    assert_eq!(key(KeyCode::Esc), Some(Key::Escape));
    assert_eq!(key(KeyCode::Down), Some(Key::Move(Step::Down)));
    assert_eq!(Key::of(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL)), Some(Key::Quit));
}
