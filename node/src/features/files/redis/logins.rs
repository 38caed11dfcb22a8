//! How to get into a Redis: the passwords in its own settings, and the names that it has given to commands.
//!
//! **Invariant.** They go to no other program than that Redis, and into no log or report.

use std::collections::BTreeMap;
use std::path::Path;

use super::process::Process;
use crate::features::jobs::CommandLine;

const FILES_MAX: usize = 16;
const LOGINS_MAX: usize = 8;
/// Parts of the names of the variables by which images take a password.
const PASSWORD_VARIABLES: [&str; 2] = ["PASS", "AUTH"];

#[derive(Clone, Default)]
pub(super) struct Logins {
    /// The arguments of `AUTH`: a password, or a user and a password.
    pub(super) all: Vec<Vec<String>>,
    /// By the usual name in capitals.
    renamed: BTreeMap<String, String>,
}

struct Search<'a> {
    read: &'a dyn Fn(&Path) -> Option<String>,
    environment: BTreeMap<&'a str, &'a str>,
    files_left: usize,
    found: Logins,
}

impl Logins {
    pub(super) fn of(process: Process, command: &CommandLine) -> Self {
        Self::find(command, &|path| process.read_own_file(path))
    }

    pub(super) fn name_of<'a>(&'a self, command: &'a str) -> &'a str {
        self.renamed.get(command).map_or(command, String::as_str)
    }

    fn find(command: &CommandLine, read: &dyn Fn(&Path) -> Option<String>) -> Self {
        let environment =
            command.environment.iter().filter_map(|variable| variable.split_once('=')).collect();
        let mut search = Search { read, environment, files_left: FILES_MAX, found: Self::default() };
        search.in_arguments(&Vec::from_iter(command.words.iter().map(String::as_str)));
        search.in_environment();
        search.found.all.truncate(LOGINS_MAX);
        search.found
    }
}

impl Search<'_> {
    /// Each option is a line of the settings. The words may be those of a line for a shell.
    fn in_arguments(&mut self, words: &[&str]) {
        let words = Vec::from_iter(words.iter().map(|word| self.expand(word)));
        for word in words.iter().filter(|word| word.ends_with(".conf")) {
            self.in_file(word);
        }
        for option in words.chunk_by(|_, next| !next.starts_with("--")) {
            let [name, values @ ..] = option else { continue };
            match (name.strip_prefix("--"), values) {
                (Some("requirepass"), [program, path, ..]) if program == "$(cat" => {
                    self.add_password_in(path.trim_end_matches(')'));
                }
                (Some(name), _) => self.in_line(name, values),
                (None, _) => {}
            }
        }
    }

    fn in_environment(&mut self) {
        for (name, value) in self.environment.clone() {
            if value.contains("--") {
                self.in_arguments(&Vec::from_iter(value.split_whitespace()));
            }
            if !PASSWORD_VARIABLES.iter().any(|part| name.contains(part)) {
                continue;
            }
            if name.ends_with("_FILE") {
                self.add_password_in(value);
            } else {
                self.add(vec![value.into()]);
            }
        }
    }

    fn in_file(&mut self, path: &str) {
        for line in self.read(path).lines() {
            if let [name, values @ ..] = split(line).as_slice() {
                self.in_line(name, values);
            }
        }
    }

    fn in_line(&mut self, name: &str, values: &[String]) {
        match (name.to_lowercase().as_str(), values) {
            ("include" | "aclfile", [path, ..]) => self.in_file(path),
            ("requirepass", [password, ..]) => self.add(vec![password.clone()]),
            ("rename-command", [usual, new, ..]) => {
                self.found.renamed.insert(usual.to_uppercase(), new.clone());
            }
            ("user", [user, rules @ ..]) => {
                for password in rules.iter().filter_map(|rule| rule.strip_prefix('>')) {
                    self.add(vec![user.clone(), password.into()]);
                }
            }
            _ => {}
        }
    }

    fn add_password_in(&mut self, path: &str) {
        let password = self.read(path).trim_end_matches(['\r', '\n']).to_owned();
        self.add(vec![password]);
    }

    fn add(&mut self, login: Vec<String>) {
        if !login.iter().any(String::is_empty) && !self.found.all.contains(&login) {
            self.found.all.push(login);
        }
    }

    /// Empty if it cannot be read.
    fn read(&mut self, path: &str) -> String {
        let Some(left) = self.files_left.checked_sub(1) else { return String::new() };
        self.files_left = left;
        (self.read)(Path::new(path)).unwrap_or_default()
    }

    /// Without its quotes, and with the value of a variable.
    fn expand(&self, word: &str) -> String {
        let word = word.trim_matches(['"', '\'']);
        let variable =
            word.strip_prefix('$').and_then(|rest| rest.trim_matches(['{', '}']).split(':').next());
        variable.and_then(|name| self.environment.get(name).copied()).unwrap_or(word).into()
    }
}

/// The words of a line of the settings. Within double quotes, a backslash escapes the next character.
fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.chars().peekable();
    while let Some(first) = rest.find(|character| !character.is_whitespace()) {
        let mut word = String::new();
        if matches!(first, '"' | '\'') {
            while let Some(character) = rest.next().filter(|character| *character != first) {
                let escaped = rest.next_if(|next| character == '\\' && (first == '"' || *next == '\''));
                word.push(escaped.unwrap_or(character));
            }
        } else {
            word.push(first);
            word.extend(rest.by_ref().take_while(|character| !character.is_whitespace()));
        }
        words.push(word);
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_found_wherever_the_usual_guides_put_it() {
        let read = |path: &Path| {
            Some(String::from(match path.to_str()? {
                "/a.conf" => "# requirepass no\ninclude /b.conf\ninclude /a.conf\n",
                "/b.conf" => r#"RequirePass "se \"cret""#,
                "/users.acl" => "user default off\nuser shop on >secret ~* +@all\n",
                "/run/secrets/redis" => "secret\n",
                _ => return None,
            }))
        };
        for (line, variable, login) in [
            ("redis-server --requirepass secret --port 1", "A=b", &["secret"][..]),
            ("redis-server /a.conf", "A=b", &["se \"cret"]),
            ("sh -c redis-server --requirepass \"${KEY:?}\"", "KEY=secret", &["secret"]),
            ("sh -c redis-server --requirepass \"$(cat /run/secrets/redis)\"", "A=b", &["secret"]),
            ("redis-server --aclfile /users.acl", "A=b", &["shop", "secret"]),
            ("/run.sh", "REDIS_PASSWORD=secret", &["secret"]),
            ("/run.sh", "VALKEY_PASSWORD_FILE=/run/secrets/redis", &["secret"]),
            ("/run.sh", "REDIS_ARGS=--requirepass secret", &["secret"]),
        ] {
            let words = line.split(' ').map(String::from).collect();
            let command = CommandLine { words, environment: vec![variable.into()], mounts: None };
            assert_eq!(Logins::find(&command, &read).all, [login], "{line}");
        }
    }
}
