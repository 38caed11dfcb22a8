//! Splits a text into commands, as a POSIX shell does. Nothing is expanded.

use alloc::{string::String, vec::Vec};
use core::mem::take;

#[derive(Default)]
pub(super) struct Script {
    /// The words of each command, without their quotes, and without the files after `>`.
    pub(super) commands: Vec<Vec<String>>,
    /// Whether the shell does anything besides starting one program.
    pub(super) has_more: bool,
}

#[derive(Default)]
struct Reader<'a> {
    script: Script,
    command: Command,
    /// Each goes on after its letter: a closing parenthesis, or a backquote.
    outer: Vec<(Command, char)>,
    /// What ends the present quotation, or an array of bash.
    quote: Option<char>,
    /// The last line of a here-document that begins on the next line.
    document_end: Option<&'a str>,
}

#[derive(Default)]
struct Command {
    words: Vec<String>,
    word: String,
    is_output: bool,
}

impl Script {
    pub(super) fn read(text: &str) -> Self {
        let (mut reader, mut letters) = (Reader::default(), text.chars());
        while let Some(letter) = letters.next() {
            match (reader.quote, letter) {
                (Some(end), _) if letter == end => reader.quote = None,
                (Some('\''), _) => reader.command.word.push(letter),
                (_, '\\') => reader.command.word.extend(letters.next().filter(|next| *next != '\n')),
                (Some(_), _) => {
                    reader.script.has_more |=
                        letter == '`' || (letter == '$' && letters.as_str().starts_with('('));
                    reader.command.word.push(letter);
                }
                (None, _) => letters = reader.read_unquoted(letter, letters.as_str()).chars(),
            }
        }
        while !reader.outer.is_empty() {
            reader.end_inner_command();
        }
        reader.end_command();
        reader.script.has_more |= reader.quote.is_some();
        reader.script
    }
}

impl<'a> Reader<'a> {
    /// Returns what is left of `rest`.
    fn read_unquoted(&mut self, letter: char, rest: &'a str) -> &'a str {
        self.script.has_more |= ";&|()`".contains(letter);
        match letter {
            '\'' | '"' => self.quote = Some(letter),
            '(' if self.command.word.ends_with('=') => self.quote = Some(')'),
            '#' if self.command.word.is_empty() => return rest.trim_start_matches(|next| next != '\n'),
            '>' => {
                self.end_word();
                if let Some(rest) = after_harmless_target(rest) {
                    return rest;
                }
                (self.script.has_more, self.command.is_output) = (true, true);
            }
            '<' if rest.starts_with('<') => {
                let word = rest.trim_start_matches(['<', '-']).split_whitespace().next();
                self.document_end = word.map(|word| word.trim_matches(['\'', '"', '\\']));
            }
            '\n' => {
                self.end_command();
                return self.document_end.take().and_then(|end| after_line(rest, end)).unwrap_or(rest);
            }
            ' ' | '\t' | '\r' | '<' => self.end_word(),
            _ if self.outer.last().is_some_and(|(_, end)| *end == letter) => self.end_inner_command(),
            '(' => self.outer.push((take(&mut self.command), ')')),
            '`' => {
                // As after `$(…)`, the word has an unknown part.
                self.command.word.push('$');
                self.outer.push((take(&mut self.command), '`'));
            }
            // That was a pattern of `case`.
            ')' => self.command = Command::default(),
            ';' | '&' | '|' => self.end_command(),
            _ => self.command.word.push(letter),
        }
        rest
    }

    fn end_word(&mut self) {
        let word = take(&mut self.command.word);
        if !word.is_empty() && !take(&mut self.command.is_output) {
            self.command.words.push(word);
        }
    }

    fn end_command(&mut self) {
        self.end_word();
        self.script.commands.push(take(&mut self.command).words);
    }

    fn end_inner_command(&mut self) {
        self.end_command();
        self.command = self.outer.pop().unwrap_or_default().0;
    }
}

fn after_line<'a>(mut text: &'a str, wanted: &str) -> Option<&'a str> {
    while !text.is_empty() {
        let (line, rest) = text.split_once('\n').unwrap_or((text, ""));
        if line.trim() == wanted {
            return Some(rest);
        }
        text = rest;
    }
    None
}

/// What follows a redirection that writes to no file. `text` comes after its `>`.
fn after_harmless_target(text: &str) -> Option<&str> {
    let target = text.trim_start_matches('>').trim_start();
    let rest = ["/dev/null", "&1", "&2"].iter().find_map(|harmless| target.strip_prefix(harmless))?;
    (rest.is_empty() || rest.starts_with(char::is_whitespace)).then_some(rest)
}
