//! Prints a command's result as text or JSON, and its progress as notes.

use crate::exit::{Exit, Failure};
use crate::json::{Document, Done, Failed, FileProblem};
use crate::render::Paint;
use clap::ValueEnum;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// All that [`Paint`] writes.
const COLOURS: [&str; 4] = ["\x1b[0m", "\x1b[31m", "\x1b[32m", "\x1b[33m"];

/// When to colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// The result of a command that has run to its end. Another command may use it instead of printing it.
pub(crate) trait Outcome {
    fn text(&self, paint: Paint) -> String;
    fn exit(&self) -> Exit;
}

impl Outcome for Done {
    fn text(&self, _: Paint) -> String {
        crate::render::done(self)
    }

    fn exit(&self) -> Exit {
        if self.carried_out == Some(false) { Exit::Degraded } else { Exit::Ok }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    json: bool,
    pub(crate) paint: Paint,
}

impl Output {
    pub(crate) fn new(json: bool, color: Color) -> Self {
        let wanted = match color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => {
                let set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
                let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
                io::stdout().is_terminal() && !set("NO_COLOR") && !dumb
            }
        };
        Self { json, paint: if wanted { Paint::Colour } else { Paint::Plain } }
    }

    /// For errors that occur before the flags are parsed.
    pub(crate) const fn json() -> Self {
        Self { json: true, paint: Paint::Plain }
    }

    /// Prints a document as JSON, or as the text from `render`.
    pub(crate) fn document<D: Document>(
        &self,
        document: &D,
        render: impl Fn(&D) -> String,
    ) -> Result<(), Failure> {
        if self.json {
            return json(&format!("{:#}", document.to_json()));
        }
        let mut rendered = render(document);
        // The colours of an input could not be told from stead's own, so neither are shown.
        if self.paint == Paint::Colour && document.to_json().to_string().contains("\\u001b") {
            rendered = without_colours(&rendered);
        }
        text(&printable(&rendered, self.paint))
    }

    /// Prints the result of a command, and returns its exit code.
    pub(crate) fn finish(&self, outcome: &(impl Outcome + Document)) -> Result<Exit, Failure> {
        self.document(outcome, |outcome| outcome.text(self.paint))?;
        Ok(outcome.exit())
    }

    /// Prints a document as one line of JSON.
    pub(crate) fn line<D: Document>(document: &D) -> Result<(), Failure> {
        json(&document.to_json().to_string())
    }

    pub(crate) const fn is_json(&self) -> bool {
        self.json
    }

    /// Prints why a command failed.
    pub(crate) fn failure(&self, failure: &Failure) {
        if *failure == Failure::Closed {
            return;
        }
        let told = if self.json {
            let problem = |problem: &crate::document::Problem| FileProblem {
                file: problem.file.clone(),
                line: problem.line,
                key: problem.key.clone(),
                text: problem.text.clone(),
            };
            let failed = Failed {
                error: failure.to_string(),
                exit_code: failure.exit().code(),
                problems: failure.problems().iter().map(problem).collect(),
            };
            json(&format!("{:#}", failed.to_json()))
        } else {
            let prefix = if failure.problems().is_empty() { "stead: " } else { "" };
            note(&format!("{prefix}{failure}"));
            Ok(())
        };
        // A failure to print an error cannot be reported anywhere.
        drop(told);
    }
}

/// Prints to standard output.
pub(crate) fn text(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(Failure::Closed),
        Err(error) => Err(Failure::Failed(format!("cannot write the output: {error}"))),
    }
}

fn json(encoded: &str) -> Result<(), Failure> {
    text(&format!("{}\n", with_all_controls_escaped(encoded)))
}

/// JSON allows DEL and the controls from U+0080 unescaped, and terminals obey some of those. They can stand only within a string.
fn with_all_controls_escaped(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if character.is_control() && character != '\n' {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Reports progress on standard error, unless [`HeldNotes`] keeps it back.
pub(crate) fn note(text: &str) {
    if let Some(held) = held_notes().as_mut() {
        held.push(text.into());
        return;
    }
    print_note(text);
}

/// Like [`note`], and never kept back.
pub(crate) fn warn(text: &str) {
    print_note(&format!("warning: {text}"));
}

/// While it exists, notes are kept back. Those of a command that is a step of another would advise what the next steps do.
pub(crate) struct HeldNotes(());

impl HeldNotes {
    pub(crate) fn begin() -> Self {
        *held_notes() = Some(Vec::new());
        Self(())
    }

    /// Otherwise they are discarded.
    pub(crate) fn print(self) {
        let held = held_notes().take();
        for text in held.unwrap_or_default() {
            print_note(&text);
        }
    }
}

impl Drop for HeldNotes {
    fn drop(&mut self) {
        *held_notes() = None;
    }
}

fn held_notes() -> MutexGuard<'static, Option<Vec<String>>> {
    static HELD: Mutex<Option<Vec<String>>> = Mutex::new(None);
    HELD.lock().unwrap_or_else(PoisonError::into_inner)
}

fn print_note(text: &str) {
    crate::progress::erase();
    // A closed standard error is not an error.
    let _ = writeln!(io::stderr().lock(), "{}", printable(text, Paint::Plain));
}

/// Replaces control characters, except line ends, tabs and colours. A hostile server chooses parts of the
/// text, and must not move the cursor or write to the clipboard.
pub(crate) fn printable(text: &str, paint: Paint) -> String {
    let is_colour =
        |rest: &str| paint == Paint::Colour && COLOURS.iter().any(|colour| rest.starts_with(colour));
    let is_allowed =
        |rest: &str| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n") || is_colour(rest);
    let safe = |(at, c): (usize, char)| {
        if c.is_control() && !is_allowed(text.split_at(at).1) { '\u{fffd}' } else { c }
    };
    text.char_indices().map(safe).collect()
}

fn without_colours(text: &str) -> String {
    COLOURS
        .iter()
        .fold(text.into(), |text: String, colour| text.replace(colour, ""))
        .replace('\x1b', "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_a_server_cannot_control_the_terminal() {
        for attack in ["\x1b[2J", "\x1b]52;c;cm0=\x07", "\x1b[8m", "\rmesh ok", "\u{9b}2J", "\x1b[1Am"] {
            assert!(!printable(attack, Paint::Colour).contains(char::is_control), "{attack:?}");
        }
        let own = "\x1b[31mdown\x1b[0m\té\r\n";
        assert_eq!(printable(own, Paint::Colour), own);
        assert!(!printable(own, Paint::Plain).contains('\x1b'));
    }

    #[test]
    fn a_colour_of_an_input_does_not_survive_by_nesting() {
        assert!(!without_colours("\x1b[\x1b[32m31mRED\x1b[\x1b[33m0m").contains('\x1b'));
    }

    #[test]
    fn json_has_no_raw_control_character_and_keeps_its_value() {
        let value = serde_json::json!({ "key": "a\u{9b}2J\x7f\x1b\né" });
        let escaped = with_all_controls_escaped(&value.to_string());
        assert!(!escaped.contains(char::is_control));
        assert_eq!(serde_json::from_str::<serde_json::Value>(&escaped).unwrap(), value);
    }
}
