//! Finds the code that a crontab or a shell script makes root run.
//!
//! A path that a job only copies or deletes must not count: a mirror would stop because its operator archives it each night. So this
//! follows the forms that people write, and is no proof that root runs nothing else.

use super::cron;
use super::shell::Script;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};

/// After these and their options comes another command.
const WRAPPERS: &str = "! { if then elif else do while until export readonly local exec command env nice ionice chrt nohup setsid time \
    timeout chronic cronic run-one sudo";
/// These run their first operand. Each may have a version after its name.
const INTERPRETERS: &str =
    ". source sh bash dash zsh php php-cgi python perl ruby node nodejs lua java run-parts";
/// These take their orders from the directory in which they work.
const PROJECT_TOOLS: &str =
    "make git npm npx yarn pnpm bun deno bundle rake composer wp drush poetry pipenv uv";
const DIRECTORY_OPTIONS: &str = "-C --directory --git-dir --prefix --cwd --path --root --working-dir";
const SCRIPT_EXTENSIONS: &str = "sh php phar py pl rb js mjs jar";
/// Linux's limit for a path. Variables that repeat each other would grow without end.
const WORD_BYTES_MAX: usize = 4_096;

/// The whole paths of programs, scripts and projects. `text` is that of the crontab or script at `path`.
#[must_use]
pub fn named_in(path: &str, text: &str) -> BTreeSet<String> {
    let home = || String::from("/root");
    let mut shell =
        Shell { variables: [("HOME".into(), home())].into(), directory: home(), code: BTreeSet::new() };
    if cron::is_crontab(path) {
        for line in text.lines().filter_map(|line| cron::part_for_root(path, line)) {
            shell.directory = shell.expand("~");
            shell.read(&line);
        }
    } else if is_shell_script(text) {
        shell.read(text);
    }
    shell.code
}

struct Shell {
    variables: BTreeMap<String, String>,
    directory: String,
    code: BTreeSet<String>,
}

impl Shell {
    fn read(&mut self, text: &str) {
        for words in Script::read(text).commands {
            self.read_command(&words);
        }
    }

    fn read_command(&mut self, mut words: &[String]) {
        while let [word, rest @ ..] = words {
            words = rest;
            if let Some((name, value)) = word.split_once('=').filter(|(name, _)| name.chars().all(is_of_name))
            {
                self.variables.insert(name.into(), self.expand(value));
            } else if word.contains(' ') {
                return self.read(word);
            } else if !word.starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
                words = self.read_program(word, rest);
            }
        }
    }

    /// Returns the words of the command that it starts as root, if any.
    fn read_program<'a>(&mut self, word: &str, arguments: &'a [String]) -> &'a [String] {
        let program = self.expand(word);
        if program.contains('/') {
            self.add(word);
        }
        let name = without_version(program.rsplit('/').next().unwrap_or_default());
        let mut operands = arguments.iter().filter(|word| !word.starts_with('-'));
        let has_option = |letter| {
            arguments.iter().take_while(|word| word.starts_with('-')).any(|option| option.contains(letter))
        };
        match name {
            "cd" | "pushd" => self.directory = self.whole_path(operands.next().map_or("~", String::as_str)),
            "sudo" if has_option('u') => {}
            "sh" | "bash" | "dash" | "zsh" if has_option('c') => return arguments,
            "flock" => return after(arguments, |word| word.contains(['/', '.', '$'])),
            "stead" => return after(arguments, |word| word == "--"),
            _ if has(WRAPPERS, name) => return arguments,
            _ if has(PROJECT_TOOLS, name) => self.add(project_of(arguments)),
            _ if has(INTERPRETERS, name) => {
                // The first may be the value of an option.
                let first = operands.clone().find(|word| !word.contains(['=', ' ']));
                let script = operands
                    .find(|word| word.rsplit_once('.').is_some_and(|(_, end)| has(SCRIPT_EXTENSIONS, end)));
                first.into_iter().chain(script).for_each(|word| self.add(word));
            }
            _ => {}
        }
        &[]
    }

    fn add(&mut self, word: &str) {
        self.code.insert(self.whole_path(word));
    }

    /// A variable that is unknown may be a whole path.
    fn whole_path(&self, word: &str) -> String {
        let (word, mut parts) = (self.expand(word), Vec::new());
        let start = if word.starts_with(['/', '$']) { "" } else { &self.directory };
        for part in start.split('/').chain(word.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()),
                _ => parts.push(part),
            }
        }
        format!("/{}", parts.join("/"))
    }

    fn expand(&self, word: &str) -> String {
        let word = word.strip_prefix('~').map_or(word.into(), |rest| format!("$HOME{rest}"));
        let mut parts = word.split('$');
        let mut expanded = String::from(parts.next().unwrap_or_default());
        for part in parts {
            let in_braces = part.strip_prefix('{').and_then(|inner| inner.split_once('}'));
            let (name, rest) = in_braces
                .unwrap_or(part.split_at(part.find(|letter| !is_of_name(letter)).unwrap_or(part.len())));
            match self.variables.get(name).filter(|value| expanded.len() + value.len() < WORD_BYTES_MAX) {
                Some(value) => expanded.extend([value, rest]),
                None => expanded.extend(["$", part]),
            }
        }
        expanded
    }
}

/// A shell also runs a text without `#!`.
#[must_use]
pub fn is_shell_script(text: &str) -> bool {
    let first = text.lines().next().unwrap_or_default();
    if first.starts_with("#!") {
        first.split_whitespace().any(|word| word.ends_with("sh"))
    } else {
        !first.starts_with("<?") && !text.contains('\0')
    }
}

fn project_of(arguments: &[String]) -> &str {
    let words = arguments.iter().flat_map(|word| word.splitn(2, '='));
    words.skip_while(|word| !has(DIRECTORY_OPTIONS, word)).nth(1).unwrap_or(".")
}

fn without_version(name: &str) -> &str {
    name.split(|letter: char| letter.is_ascii_digit()).next().unwrap_or(name)
}

fn after(words: &[String], is_last: impl Fn(&String) -> bool) -> &[String] {
    words.splitn(2, is_last).nth(1).unwrap_or_default()
}

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|entry| entry == word)
}

const fn is_of_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_ROOT: &str = "/var/spool/cron/crontabs/root";

    fn runs_data(path: &str, text: &str) -> bool {
        named_in(path, text).iter().any(|code| code.starts_with("/srv/data"))
    }

    fn expect(is_run: bool, commands: &[&str]) {
        for command in commands {
            for (path, text) in [
                (OF_ROOT, format!("DATA = \"/srv/data\"\r\n\r\n*/5 *\t* * *  {command}\r\n")),
                ("/etc/cron.d/app", format!("DATA=/srv/data\n @daily root {command}")),
                (
                    "/etc/cron.daily/app",
                    format!("#!/usr/bin/env bash\nexport DATA=/srv/data\nnice \\\n env; {command}"),
                ),
            ] {
                assert_eq!(runs_data(path, &text), is_run, "{text}");
            }
        }
    }

    #[test]
    fn code_is_found_however_the_job_reaches_it() {
        expect(
            true,
            &[
                "/srv/data/run",
                "cd /srv/data && php cron.php",
                "cd /srv; cd data/ || exit; /usr/bin/php8.2 artisan schedule:run >> /dev/null 2>&1",
                "(cd /srv/app && ../data/bin/run)",
                "php -c /etc/php.ini -f /srv//data/cron.php",
                "php -d memory_limit=1G $DATA/occ",
                "LANG=C nice -n 19 timeout 5m flock -w 3 /run/app.lock ${DATA}/run",
                "flock -n /run/app.lock -c 'cd /srv/data; python3 -m tasks'",
                "/usr/local/bin/stead if-holder www -- bash -lc \"cd $DATA && make\"",
                "if true; then . \"$DATA\"/settings; fi",
                "sudo sh </srv/data/run",
                "wp cron event run --due-now --path=/srv/data",
                "git -C /srv/data/repository gc",
                "echo `/srv/data/run`",
            ],
        );
    }

    #[test]
    fn data_output_and_what_another_user_runs_are_no_code() {
        expect(
            false,
            &[
                "cd /srv/data && tar czf /var/backups/data.tgz . && curl https://example.org/ping",
                "find /srv/data -name '*.php' -delete; cp /srv/data/config.php /root",
                "nice /usr/local/bin/backup /srv/data > /srv/data/log",
                "python3 /opt/backup.py /srv/data",
                "flock /srv/data/lock php /opt/list.php >/srv/data/list.js",
                "cd /srv/data && sudo -u www-data php cron.php",
                "su www-data -c 'php /srv/data/cron.php'",
                "docker exec app php /srv/data/cron.php",
                "cd /srv/data; $UNKNOWN/run",
                "tar cf /var/backups/$(date -I) /srv/data; tar cf /var/backups/`date -I` /srv/data",
                "true # /srv/data/run",
            ],
        );
    }

    #[test]
    fn a_list_of_paths_in_a_script_is_no_code_and_hides_none() {
        for list in [
            "PATHS=(\n /etc\n /srv/data\n)",
            "PATHS=\"\n/srv/data\n\"",
            "borg create ::today \\\n /srv/data",
            "tar -cT - <<-'END' | gzip\n/srv/data/it's\n\tEND",
            "case $1 in\n/srv/data/*) true ;;\nesac # that's all",
        ] {
            assert!(!runs_data("/opt/backup", list), "{list}");
            assert!(runs_data("/opt/backup", &format!("{list}\n/srv/data/run")), "{list}");
        }
    }

    #[test]
    fn each_line_of_a_crontab_begins_at_home_as_its_own_user() {
        assert!(runs_data(OF_ROOT, "HOME=/srv/data\n@daily ./run"));
        assert!(!runs_data(OF_ROOT, "@daily cd /srv/data\n@daily ./run\n# @daily /srv/data/run"));
        assert!(!runs_data("/etc/crontab", "0 3 * * * www-data /srv/data/run root"));
        assert!(!runs_data("/var/spool/cron/crontabs/ann", "@daily /srv/data/run"));
    }

    #[test]
    fn variables_that_double_and_words_that_name_themselves_end() {
        let text = format!("A=a\n{}B='sh -c $B'\nsh -c $B\n/$A", "A=$A$A\n".repeat(100));
        assert!(named_in("/opt/run", &text).iter().all(|code| code.len() < 2 * WORD_BYTES_MAX));
    }
}
