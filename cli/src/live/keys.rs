//! Key bindings.

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

/// The action of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Quit,
    /// Go back, or quit from the overview.
    Escape,
    Back,
    Help,
    /// Show details of the selection.
    Open,
    /// Show details of the node with this index, from 0.
    Node(usize),
    /// Select the next section.
    Section,
    Move(Step),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Up,
    Down,
    PageUp,
    PageDown,
}

impl Step {
    /// The distance in lines, for a page of `page` lines.
    pub(super) fn lines(self, page: usize) -> isize {
        let page = isize::try_from(page.max(1)).unwrap_or(isize::MAX);
        match self {
            Self::Up => -1,
            Self::Down => 1,
            Self::PageUp => -page,
            Self::PageDown => page,
        }
    }
}

impl Key {
    /// Returns `None` for an unbound key.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most keys are unbound")]
    pub(crate) fn of(event: KeyEvent) -> Option<Self> {
        if event.kind == KeyEventKind::Release {
            return None;
        }
        let control = event.modifiers.contains(KeyModifiers::CONTROL);
        Some(match event.code {
            KeyCode::Char('c' | 'd') if control => Self::Quit,
            KeyCode::Char(_) if control => return None,
            KeyCode::Char('q' | 'Q') => Self::Quit,
            KeyCode::Esc => Self::Escape,
            KeyCode::Left | KeyCode::Backspace => Self::Back,
            KeyCode::Char('?' | 'h') | KeyCode::F(1) => Self::Help,
            KeyCode::Enter | KeyCode::Right => Self::Open,
            KeyCode::Tab => Self::Section,
            KeyCode::Up | KeyCode::Char('k') => Self::Move(Step::Up),
            KeyCode::Down | KeyCode::Char('j') => Self::Move(Step::Down),
            KeyCode::PageUp => Self::Move(Step::PageUp),
            KeyCode::PageDown | KeyCode::Char(' ') => Self::Move(Step::PageDown),
            KeyCode::Char(digit) => Self::Node(usize::try_from(digit.to_digit(10)?.checked_sub(1)?).ok()?),
            _ => return None,
        })
    }
}
