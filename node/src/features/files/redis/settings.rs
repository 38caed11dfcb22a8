//! Whether the Redis of this server would save when it stops, and whether it would load its log or its dump.
//!
//! **Invariant.** The application may have written the settings. No text of them leaves this file, and reading them is bounded.

use std::io::Read as _;
use std::path::Path;

use crate::base::no_follow;
use crate::features::jobs::CommandLine;

/// What may stand before the settings in a command, and adds none of its own.
const LAUNCHERS: [&str; 7] = ["docker-entrypoint.sh", "tini", "--", "sh", "bash", "-c", "exec"];
pub(in crate::features::files) const PROGRAMS: [&str; 2] = ["redis-server", "valkey-server"];
/// From Redis 7 on, the log is several files in this directory. A manifest names them.
pub(in crate::features::files) const LOG_DIRECTORY: &str = "appendonlydir";
const FILES_MAX: usize = 16;
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Redis goes by `appendonly` alone, and ignores the other file.
pub(in crate::features::files) fn loads_log(command: &CommandLine) -> Option<bool> {
    match setting(command, "appendonly", "no")?.as_str() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

pub(in crate::features::files) fn saves_at_stop(command: &CommandLine) -> Option<bool> {
    match setting(command, "shutdown-on-sigterm", "default")?.as_str() {
        "default" => Some(!setting(command, "save", "3600 1")?.is_empty()),
        _ => None,
    }
}

/// In lower case. `None` if a script, a variable or a file in an image decides.
fn setting(command: &CommandLine, name: &str, default: &str) -> Option<String> {
    if command.environment.iter().any(|variable| variable.to_lowercase().contains(name)) {
        return None;
    }
    let words: Vec<&str> = command.words.iter().map(|word| unquoted(word)).collect();
    if let Some(at) = words.iter().rposition(|word| word.eq_ignore_ascii_case(&format!("--{name}"))) {
        // An empty argument is no word.
        let value = words.get(at + 1).filter(|word| !word.starts_with("--"));
        return Some(value.map(|word| word.to_lowercase()).unwrap_or_default());
    }
    let is_launcher = |word: &&str| {
        let name = word.rsplit('/').next().unwrap_or_default();
        LAUNCHERS.contains(&name) || PROGRAMS.contains(&name)
    };
    let settings: Vec<&str> = words.into_iter().skip_while(is_launcher).collect();
    let mut reading = Reading { command, files_left: FILES_MAX, name, value: default.into() };
    let mut previous = "--include";
    for word in settings {
        if previous == "--include" && !word.starts_with("--") {
            reading.include(word)?;
        } else if word.starts_with('$') && !previous.starts_with("--") {
            return None;
        }
        previous = word;
    }
    Some(reading.value)
}

struct Reading<'a> {
    command: &'a CommandLine,
    files_left: usize,
    name: &'a str,
    value: String,
}

impl Reading<'_> {
    /// The last line with the setting counts.
    fn include(&mut self, path: &str) -> Option<()> {
        self.files_left = self.files_left.checked_sub(1)?;
        for line in self.read(Path::new(path))?.lines() {
            let Some((key, value)) = line.trim().split_once(char::is_whitespace) else { continue };
            if key.eq_ignore_ascii_case(self.name) {
                self.value = unquoted(value).to_lowercase();
            } else if key.eq_ignore_ascii_case("include") {
                self.include(unquoted(value))?;
            }
        }
        Some(())
    }

    fn read(&self, path: &Path) -> Option<String> {
        // Any other first word is a script that starts Redis.
        if path.extension()? != "conf" {
            return None;
        }
        let path = self.command.on_host(path)?;
        let directory = no_follow::open_path(&path.parent()?.canonicalize().ok()?).ok()?;
        let file = no_follow::open_file(&directory, path.file_name()?.as_encoded_bytes()).ok()??;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }
}

fn unquoted(word: &str) -> &str {
    word.trim().trim_matches(['"', '\''])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_save_turns_the_last_dump_off() {
        for (line, expected) in [
            ("redis-server", Some(true)),
            ("redis-server --save 60 1", Some(true)),
            ("redis-server --save", Some(false)),
            ("redis-server --save --port 1", Some(false)),
            ("sh -c redis-server --save \"\"", Some(false)),
            ("redis-server --save --shutdown-on-sigterm save", None),
        ] {
            let words = line.split(' ').map(String::from).collect();
            assert_eq!(saves_at_stop(&CommandLine { words, ..CommandLine::default() }), expected, "{line}");
        }
    }

    #[test]
    fn the_last_setting_counts_and_nothing_is_guessed() {
        let directory = tempfile::tempdir().unwrap();
        let in_directory = |text: &str| text.replace('~', directory.path().to_str().unwrap());
        for (name, text) in [
            ("off.conf", "# appendonly yes\nport 6379\n"),
            ("on.conf", "appendonly no\r\n\r\n\tAppendOnly  \"YES\" \r\n"),
            ("outer.conf", "appendonly no\ninclude ~/on.conf\n"),
            ("loop.conf", "include ~/loop.conf\ninclude ~/loop.conf\n"),
            ("start.sh", "redis-server --appendonly yes\n"),
        ] {
            std::fs::write(directory.path().join(name), in_directory(text)).unwrap();
        }
        for (line, expected) in [
            ("docker-entrypoint.sh redis-server", Some(false)),
            ("sh -c valkey-server --requirepass $PASSWORD", Some(false)),
            ("/usr/bin/redis-server ~/off.conf --supervised systemd", Some(false)),
            ("redis-server ~/on.conf", Some(true)),
            ("redis-server ~/outer.conf", Some(true)),
            ("redis-server ~/off.conf --include ~/on.conf", Some(true)),
            ("redis-server ~/on.conf --appendonly no", Some(false)),
            ("/start redis-server --appendonly 'yes'", Some(true)),
            ("redis-server ~/off.conf $OPTIONS", None),
            ("redis-server ~/loop.conf", None),
            ("redis-server ~/missing.conf", None),
            ("sh ~/start.sh", None),
        ] {
            let words = line.split(' ').map(in_directory).collect();
            assert_eq!(loads_log(&CommandLine { words, ..CommandLine::default() }), expected, "{line}");
        }
    }
}
