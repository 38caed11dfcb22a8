//! Whether the Redis of this server would load its log or its dump. It goes by `appendonly` alone, and ignores the other file.
//!
//! **Invariant.** The application may have written the settings. No text of them leaves this file, and reading them is bounded.

use std::io::Read as _;
use std::path::Path;

use crate::base::no_follow;
use crate::features::jobs::CommandLine;

const SETTING: &str = "appendonly";
/// What may stand before the settings in a command, and adds none of its own.
const LAUNCHERS: [&str; 7] = ["docker-entrypoint.sh", "tini", "--", "sh", "bash", "-c", "exec"];
pub(super) const PROGRAMS: [&str; 2] = ["redis-server", "valkey-server"];
const FILES_MAX: usize = 16;
const FILE_BYTES_MAX: u64 = 1 << 20;

/// `None` if a script, a variable or a file in an image decides.
pub(super) fn loads_log(command: &CommandLine) -> Option<bool> {
    if command.environment.iter().any(|variable| variable.to_lowercase().contains(SETTING)) {
        return None;
    }
    let words: Vec<&str> = command.words.iter().map(|word| unquoted(word)).collect();
    if let Some(at) = words.iter().rposition(|word| word.eq_ignore_ascii_case("--appendonly")) {
        return is_yes(words.get(at + 1)?);
    }
    let is_launcher = |word: &&str| {
        let name = word.rsplit('/').next().unwrap_or_default();
        LAUNCHERS.contains(&name) || PROGRAMS.contains(&name)
    };
    let settings: Vec<&str> = words.into_iter().skip_while(is_launcher).collect();
    let mut reading = Reading { command, files_left: FILES_MAX, is_on: false };
    let mut previous = "--include";
    for word in settings {
        if previous == "--include" && !word.starts_with("--") {
            reading.include(word)?;
        } else if word.starts_with('$') && !previous.starts_with("--") {
            return None;
        }
        previous = word;
    }
    Some(reading.is_on)
}

struct Reading<'a> {
    command: &'a CommandLine,
    files_left: usize,
    is_on: bool,
}

impl Reading<'_> {
    /// The last line with the setting counts.
    fn include(&mut self, path: &str) -> Option<()> {
        self.files_left = self.files_left.checked_sub(1)?;
        for line in self.read(Path::new(path))?.lines() {
            let Some((key, value)) = line.trim().split_once(char::is_whitespace) else { continue };
            if key.eq_ignore_ascii_case(SETTING) {
                self.is_on = is_yes(unquoted(value))?;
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

fn is_yes(value: &str) -> Option<bool> {
    match value.to_lowercase().as_str() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
