//! Reads a TOML document and collects *all* problems, each with file, line, key and a suggested fix.
//!
//! The caller requests the keys that it knows from a [`Table`]; [`Table::finish`] then reports all others. A
//! missing or invalid value records a problem and returns `None`, so that parsing continues with the next
//! key.
//!
//! **Invariant.** `None` for a required value always records a problem, so [`Document::finish`] returns no
//! problems only if the whole document is valid.
//!
//! Deliberately absent: the meaning of any key.

mod units;
mod value;

pub use units::{ms_text, parse_ms};
pub use value::Value;

use crate::words::terminal_safe;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// One error in a file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The path as the operator typed it.
    pub file: String,
    /// Starts at 1.
    pub line: usize,
    /// The full key, such as `endpoint.www.lease`; empty for the whole file.
    pub key: String,
    /// The error and how to fix it.
    pub text: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: ", terminal_safe(&self.file), self.line)?;
        if !self.key.is_empty() {
            write!(f, "{}: ", terminal_safe(&self.key))?;
        }
        f.write_str(&terminal_safe(&self.text))
    }
}

/// The line of each key, for problems that are found after parsing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lines {
    file: String,
    by_key: BTreeMap<String, usize>,
}

impl Lines {
    /// Creates a problem at the line of `key`, or else of the nearest enclosing table.
    #[must_use]
    pub fn problem(&self, key: &str, text: impl Into<String>) -> Problem {
        let mut place = key;
        let line = loop {
            if let Some(line) = self.by_key.get(place) {
                break *line;
            }
            match place.rfind('.') {
                Some(dot) => place = place.get(..dot).unwrap_or_default(),
                None => break 1,
            }
        };
        Problem { file: self.file.clone(), line, key: key.into(), text: text.into() }
    }
}

#[derive(Debug)]
pub struct Document<'t> {
    file: String,
    text: &'t str,
    root: Spanned<DeTable<'t>>,
    notes: RefCell<Notes>,
}

#[derive(Debug, Default)]
struct Notes {
    problems: Vec<Problem>,
    lines: BTreeMap<String, usize>,
}

impl<'t> Document<'t> {
    /// Parses `text`. Syntax errors are recorded as problems, and the rest is still read.
    #[must_use]
    pub fn parse(file: &str, text: &'t str) -> Self {
        let (root, errors) = DeTable::parse_recoverable(text);
        let document = Self { file: file.into(), text, root, notes: RefCell::default() };
        for error in errors {
            let at = error.span().map_or(0, |span| span.start);
            document.note(at, String::new(), format!("invalid TOML: {}", error.message().trim()));
        }
        document
    }

    #[must_use]
    pub fn root(&self) -> Table<'_> {
        Table::new(self, String::new(), self.root.get_ref(), self.root.span())
    }

    /// Returns all problems in line order, and the line of each key.
    #[must_use]
    pub fn finish(self) -> (Vec<Problem>, Lines) {
        let Notes { mut problems, lines } = self.notes.into_inner();
        problems.sort();
        problems.dedup();
        (problems, Lines { file: self.file, by_key: lines })
    }

    fn note(&self, offset: usize, key: String, text: String) {
        let problem = Problem { file: self.file.clone(), line: self.line(offset), key, text };
        self.notes.borrow_mut().problems.push(problem);
    }

    fn line(&self, offset: usize) -> usize {
        let before = self.text.get(..offset).unwrap_or(self.text);
        before.bytes().filter(|byte| *byte == b'\n').count() + 1
    }
}

#[derive(Debug)]
pub struct Table<'d> {
    document: &'d Document<'d>,
    path: String,
    entries: &'d DeTable<'d>,
    span: Range<usize>,
    asked: RefCell<BTreeSet<&'static str>>,
}

impl<'d> Table<'d> {
    fn new(document: &'d Document<'_>, path: String, entries: &'d DeTable<'d>, span: Range<usize>) -> Self {
        Self { document, path, entries, span, asked: RefCell::default() }
    }

    pub fn get(&self, key: &'static str) -> Option<Value<'d>> {
        self.asked.borrow_mut().insert(key);
        let (name, value) = self.entries.get_key_value(key)?;
        Some(self.value(name, value))
    }

    /// Returns the value of `key`, or records a problem with `write` as the example.
    pub fn require(&self, key: &'static str, write: &str) -> Option<Value<'d>> {
        let value = self.get(key);
        if value.is_none() {
            self.document.note(
                self.span.start,
                self.under(key),
                format!("is missing; write for example {write}"),
            );
        }
        value
    }

    /// All entries, for tables whose keys are names.
    pub fn entries(&self) -> impl Iterator<Item = (&'d str, Value<'d>)> {
        self.entries.iter().map(|(name, value)| (name.get_ref().as_ref(), self.value(name, value)))
    }

    /// The tables under `key`, whose keys are names: `[service.web]`, `[service.db]`.
    pub fn named_tables(&self, key: &'static str) -> Vec<(&'d str, Value<'d>)> {
        let table = self.get(key).and_then(|value| value.table());
        table.map(|table| table.entries().collect()).unwrap_or_default()
    }

    /// Records a problem with `key`, or with the whole table if `key` is empty.
    pub fn complain(&self, key: &str, text: impl Into<String>) {
        let at = self.entries.get_key_value(key).map_or(self.span.start, |(name, _)| name.span().start);
        self.document.note(at, self.under(key), text.into());
    }

    /// Reports every key that was never requested as unknown.
    pub fn finish(&self) {
        let asked = self.asked.borrow();
        for (name, _) in self.entries.iter().filter(|(name, _)| !asked.contains(name.get_ref().as_ref())) {
            let text = match nearest(name.get_ref(), &asked) {
                Some(known) => format!("unknown key; did you mean `{known}`?"),
                None => {
                    let known: Vec<&str> = asked.iter().copied().collect();
                    format!("unknown key; expected one of: {}", known.join(", "))
                }
            };
            self.document.note(name.span().start, self.under(name.get_ref()), text);
        }
    }

    fn value(
        &self,
        name: &'d Spanned<std::borrow::Cow<'d, str>>,
        node: &'d Spanned<DeValue<'d>>,
    ) -> Value<'d> {
        let path = self.under(name.get_ref());
        let offset = name.span().start;
        let line = self.document.line(offset);
        self.document.notes.borrow_mut().lines.insert(path.clone(), line);
        Value::new(self.document, path, node, offset)
    }

    fn under(&self, key: &str) -> String {
        match (self.path.is_empty(), key.is_empty()) {
            (true, _) => key.into(),
            (false, true) => self.path.clone(),
            (false, false) => format!("{}.{key}", self.path),
        }
    }
}

/// The known word most similar to `word`, if any is close enough.
#[must_use]
pub fn nearest<'k>(word: &str, known: &BTreeSet<&'k str>) -> Option<&'k str> {
    let likeness = |candidate: &&'k str| (strsim::jaro_winkler(word, candidate), *candidate);
    let best = known.iter().map(likeness).max_by(|a, b| a.0.total_cmp(&b.0));
    best.filter(|(likeness, _)| *likeness > 0.75).map(|(_, word)| word)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, reader: impl Fn(&Table<'_>)) -> Vec<String> {
        let document = Document::parse("t.toml", text);
        let root = document.root();
        reader(&root);
        root.finish();
        document.finish().0.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn unknown_keys_are_reported_with_a_suggestion() {
        let problems = read("adress = 1\nzzz = 2\n", |root| {
            root.get("address");
            root.get("ports");
        });
        insta::assert_snapshot!(problems.join("\n"));
    }

    #[test]
    fn parsing_continues_after_a_syntax_error() {
        let problems = read("a = \nb = 5\n", |root| {
            root.get("a");
            root.get("b").and_then(|b| b.flag());
        });
        assert_eq!(problems.len(), 2, "{problems:?}");
        assert!(problems[0].starts_with("t.toml:1: invalid TOML:"), "{problems:?}");
        insta::assert_snapshot!(problems[1], @"t.toml:2: b: expected true or false, got 5");
    }

    #[test]
    fn a_late_problem_finds_the_line_of_the_nearest_table() {
        let document = Document::parse("t.toml", "\n[a]\nb = 1\n");
        document.root().get("a").and_then(|a| a.table()).and_then(|a| a.get("b"));
        let (_, lines) = document.finish();
        assert_eq!(lines.problem("a.b", "x").line, 3);
        assert_eq!(lines.problem("a.c.d", "x").line, 2);
        assert_eq!(lines.problem("z", "x").line, 1);
    }
}
