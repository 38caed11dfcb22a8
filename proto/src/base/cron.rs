//! Reads the lines of a crontab: when each is due, who runs it, and whether all of it runs only on the holder.
//!
//! cron gives the line to a shell. `stead if-holder` guards one command of it, and exits with 0 elsewhere. So the shell still runs what
//! follows `&&` there, and still empties the file after `>`.

use super::shell::Script;
use alloc::{format, string::String, vec::Vec};

/// If this is a job, no line needs a guard.
pub const UNIT: &str = "cron.service";
pub const SYSTEM_CRONTAB: &str = "/etc/crontab";
/// Ends the name of a crontab in an inspection, if it has a line that is [`Guard::Partial`].
pub const PARTLY_GUARDED: &str = " (partly guarded)";
/// How to write a line, for every message that advises it.
pub const GUARDED_FORM: &str =
    "`/usr/local/bin/stead if-holder -- sh -c '…'`, with the whole command inside the quotes";
const TIME_FIELDS: usize = 5;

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
    if !is_job(line) {
        return None;
    }
    let Script { commands, has_more } = Script::read(before_input(line));
    let is_guard = |pair: &[String]| matches!(pair, [program, verb] if program.rsplit('/').next() == Some("stead") && verb == "if-holder");
    Some(match (commands.concat().windows(2).any(is_guard), has_more) {
        (false, _) => Guard::Missing,
        (true, true) => Guard::Partial,
        (true, false) => Guard::Whole,
    })
}

/// The five fields that say when a line is due, with single spaces. `None` if it is no job, or runs only at boot.
#[must_use]
pub fn schedule_of(line: &str) -> Option<String> {
    let line = line.trim();
    if !is_job(line) {
        return None;
    }
    let fields = Vec::from_iter(line.split_whitespace().take(TIME_FIELDS));
    let schedule = match *fields.first()? {
        "@reboot" => return None,
        "@yearly" | "@annually" => "0 0 1 1 *".into(),
        "@monthly" => "0 0 1 * *".into(),
        "@weekly" => "0 0 * * 0".into(),
        "@daily" | "@midnight" => "0 0 * * *".into(),
        "@hourly" => "0 * * * *".into(),
        _ => fields.join(" "),
    };
    Some(schedule)
}

/// cron's other files are scripts.
#[must_use]
pub fn is_crontab(path: &str) -> bool {
    path == SYSTEM_CRONTAB || path.starts_with("/etc/cron.d/") || path.starts_with("/var/spool/cron/")
}

/// What root's shell gets of a line in the crontab at `path`: a command, or a variable.
pub(super) fn part_for_root(path: &str, line: &str) -> Option<String> {
    let mut rest = line.trim();
    if !is_job(rest) {
        let (name, value) = rest.split_once('=')?;
        return Some(format!("{}='{}'", name.trim(), value.trim().trim_matches(['"', '\''])));
    }
    let time_fields = if rest.starts_with('@') { 1 } else { TIME_FIELDS };
    for _ in 0..time_fields {
        rest = rest.split_once([' ', '\t'])?.1.trim_start();
    }
    let (user, command) = if path.starts_with("/etc/") {
        rest.split_once([' ', '\t'])?
    } else {
        (path.rsplit('/').next()?, rest)
    };
    (user == "root").then(|| before_input(command).into())
}

fn is_job(line: &str) -> bool {
    line.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '*' | '@'))
}

/// cron ends the command at the first `%` without a backslash, also between quotes.
fn before_input(line: &str) -> &str {
    let mut parts = line.match_indices('%').filter_map(|(at, _)| line.get(..at));
    parts.find(|before| !before.ends_with('\\')).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use super::*;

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
