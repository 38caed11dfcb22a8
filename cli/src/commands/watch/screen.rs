//! Full-screen mode. The terminal is restored on exit, error and panic.

use crate::exit::Failure;
use crate::live::{Canvas, Live, draw};
use crate::render::Paint;
use crossterm::cursor::{Hide, Show};
use crossterm::execute;
use crossterm::terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode};
use ratatui_core::terminal::Terminal;
use ratatui_crossterm::CrosstermBackend;
use std::io::{self, IsTerminal, Stdout, Write};

/// Restores the terminal when dropped.
pub(super) struct Screen {
    terminal: Terminal<CrosstermBackend<Stdout>>,
    paint: Paint,
}

impl Screen {
    /// Returns `None` without an interactive terminal.
    pub(super) fn open(paint: Paint) -> Option<Self> {
        let is_dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        if is_dumb || !io::stdout().is_terminal() || enable_raw_mode().is_err() {
            return None;
        }
        // Install the hook first. A panic message on the alternate screen would disappear.
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            restore();
            usual(panic);
        }));
        let begun = execute!(io::stdout(), EnterAlternateScreen, Hide);
        let terminal = begun.and_then(|()| Terminal::new(CrosstermBackend::new(io::stdout())));
        terminal.inspect_err(|_| restore()).ok().map(|terminal| Self { terminal, paint })
    }

    /// Draws the changed cells, and returns the current terminal size.
    pub(super) fn show(&mut self, live: &Live, now_unix_ms: u64) -> Result<Canvas, Failure> {
        let mut canvas = Canvas { columns: 0, lines: 0, paint: self.paint };
        let drawn = self.terminal.draw(|frame| {
            (canvas.columns, canvas.lines) = (frame.area().width, frame.area().height);
            draw(live, canvas, now_unix_ms, frame.buffer_mut());
        });
        drawn.map_err(|_| Failure::Closed)?;
        Ok(canvas)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        restore();
    }
}

/// Idempotent. Errors cannot be reported anywhere.
fn restore() {
    let _ = execute!(io::stdout(), LeaveAlternateScreen, Show);
    let _ = disable_raw_mode();
    let _ = io::stdout().flush();
}
