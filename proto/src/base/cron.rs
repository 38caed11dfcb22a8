//! Whether all of a line in a crontab runs only on the holder.
//!
//! cron gives the line to a shell. `stead if-holder` guards one command of it, and exits with 0 elsewhere. So the shell still runs what
//! follows `&&` there, and still empties the file after `>`.

use alloc::{string::String, vec::Vec};

/// If this is a job, no line needs a guard.
pub const UNIT: &str = "cron.service";
/// Ends the name of a crontab in an inspection, if it has a line that is [`Guard::Partial`].
pub const PARTLY_GUARDED: &str = " (partly guarded)";
/// How to write a line, for every message that advises it.
pub const GUARDED_FORM: &str =
    "`/usr/local/bin/stead if-holder -- sh -c '…'`, with the whole command inside the quotes";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    Missing,
    /// Another command, a pipe or a redirection stands outside.
    Partial,
    Whole,
}

/// `None` for a comment, a variable or an empty line.
#[must_use]
pub fn guard_of(line: &str) -> Option<Guard> {
    let line = line.trim();
    if !line.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '*' | '@')) {
        return None;
    }
    let Command { words, has_more } = Command::read(before_input(line));
    let is_guard = |pair: &[String]| matches!(pair, [program, verb] if program.rsplit('/').next() == Some("stead") && verb == "if-holder");
    Some(match (words.windows(2).any(is_guard), has_more) {
        (false, _) => Guard::Missing,
        (true, true) => Guard::Partial,
        (true, false) => Guard::Whole,
    })
}

/// cron ends the command at the first `%` without a backslash, also between quotes.
fn before_input(line: &str) -> &str {
    let mut parts = line.match_indices('%').filter_map(|(at, _)| line.get(..at));
    parts.find(|before| !before.ends_with('\\')).unwrap_or(line)
}

/// A line as the shell splits it.
struct Command {
    words: Vec<String>,
    /// Whether the shell does anything besides starting one program.
    has_more: bool,
}

impl Command {
    fn read(line: &str) -> Self {
        let (mut words, mut word, mut has_more) = (Vec::new(), String::new(), false);
        let (mut letters, mut quote) = (line.chars(), None);
        while let Some(letter) = letters.next() {
            match (quote, letter) {
                (Some(open), _) if letter == open => quote = None,
                (Some('\''), _) => word.push(letter),
                (_, '\\') => word.extend(letters.next()),
                (_, '`') => has_more = true,
                (Some(_), '$') if letters.as_str().starts_with('(') => has_more = true,
                (None, '\'' | '"') => quote = Some(letter),
                (None, '#') if word.is_empty() => break,
                (None, '>') => match after_harmless_target(letters.as_str()) {
                    Some(rest) => letters = rest.chars(),
                    None => has_more = true,
                },
                (None, ' ' | '\t' | ';' | '&' | '|' | '(' | ')') => {
                    has_more |= !letter.is_whitespace();
                    if !word.is_empty() {
                        words.push(core::mem::take(&mut word));
                    }
                }
                _ => word.push(letter),
            }
        }
        words.push(word);
        Self { words, has_more: has_more || quote.is_some() }
    }
}

/// What follows a redirection that writes to no file. `text` comes after its `>`.
fn after_harmless_target(text: &str) -> Option<&str> {
    let target = text.trim_start_matches('>').trim_start();
    let rest = ["/dev/null", "&1", "&2"].iter().find_map(|harmless| target.strip_prefix(harmless))?;
    (rest.is_empty() || rest.starts_with([' ', '\t'])).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    fn expect(guard: Guard, commands: &[&str]) {
        for command in commands {
            assert_eq!(guard_of(&format!("*/5 * * * * root {command}")), Some(guard), "{command}");
        }
    }

    #[test]
    fn what_stands_outside_the_guard_is_found() {
        expect(
            Guard::Partial,
            &[
                "stead if-holder -- cd /srv && ./clear",
                "stead if-holder -- pg_dump shop | gzip > dump.gz",
                "stead if-holder -- pg_dump shop>dump",
                "stead if-holder -- sh -c 'pg_dump shop' 2>&1 >/dev/null.sql",
                "stead if-holder -- true; ./mail",
                "./mail;stead if-holder -- true",
                "stead if-holder -- echo \"$(./mail)\"",
                "stead if-holder -- echo `./mail`",
                "stead if-holder -- echo \\' && ./mail \\'",
                "stead if-holder -- sh -c 'pg_dump shop > $(date +%F)'",
            ],
        );
    }

    #[test]
    fn a_command_in_quotes_and_output_that_is_thrown_away_are_guarded() {
        expect(
            Guard::Whole,
            &[
                "/usr/local/bin/stead  if-holder -- php cron.php # a; b",
                "stead if-holder www -- sh -c 'cd /srv && pg_dump shop | gzip > $(date +\\%F).gz'",
                "stead if-holder -- sh -c \"a; b\" > /dev/null 2>&1",
                "nice stead if-holder -- find /tmp/a -exec rm {} \\;",
            ],
        );
    }

    #[test]
    fn the_words_alone_are_no_guard() {
        expect(Guard::Missing, &["./mail # stead if-holder", "echo 'stead if-holder'", "instead if-holder"]);
        assert_eq!(["# * * * * * old", "MAILTO=me", ""].map(guard_of), [None; 3]);
    }
}
