//! Checks the Markdown documents against the program: commands, configurations, links, paths and figures. Also generates
//! `docs/commands.md`.
//!
//! Commands that need no server are run here. The lab tests run the common commands against a real mesh.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};
use stead::agent_file;
use stead::args::Cli;
use stead::site_file::SiteFile;
use stead_lab::pictures;
use stead_proto::incident::{IncidentKind, Traits, Urgency};
use stead_sim::tally::sums;
use stead_tidy::{blocks, code_spans, commands_in, fenced, inline, words};

fn root() -> PathBuf {
    stead_run::repository().to_owned()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The path and content of every text file below `directory`, except build output.
fn text_files(directory: PathBuf) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut directories = vec![directory];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
            let (path, name) = (entry.path(), entry.file_name());
            if path.is_dir() && name != "target" && name != ".git" {
                directories.push(path);
            } else if path.is_file() {
                found.extend(fs::read_to_string(&path).ok().map(|text| (path, text)));
            }
        }
    }
    found
}

fn documents() -> Vec<(PathBuf, String)> {
    let mut files = text_files(root());
    files.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "md"));
    files
}

/// How a document quotes a command.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// In a code block: it must parse as written.
    Complete,
    /// In prose: arguments may be missing or be placeholders, as in `stead remove NODE`.
    Mention,
}

/// Checks a command of this project. Other programs' commands always pass.
fn command_error(command: &[String], form: Form) -> Option<String> {
    match command.first()?.as_str() {
        "stead" => {
            let error = Cli::try_parse_from(command).err().filter(|error| error.use_stderr())?;
            let exists = !matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
            (form == Form::Complete || !exists).then(|| error.to_string())
        }
        "cargo" => cargo_error(command),
        script if script.starts_with("deploy/") => {
            (!root().join(script).exists()).then(|| format!("there is no {script}"))
        }
        _ => None,
    }
}

/// Checks the name after `cargo sim` or `cargo lab`, and the package and test program of `cargo test`.
fn cargo_error(command: &[String]) -> Option<String> {
    let value_of = |option: &str| command.iter().skip_while(|word| *word != option).nth(1);
    if let Some(alias @ ("sim" | "lab")) = command.get(1).map(String::as_str) {
        let name = command.get(if command.get(2)? == "--profile" { 4 } else { 2 })?;
        let exists = name == "NAME" || name == "--help" || stead_run::find(alias, name).is_some();
        return (!exists).then(|| format!("there is no `cargo {alias} {name}`"));
    }
    let package = value_of("-p")?;
    let name = package.strip_prefix("stead-").unwrap_or(if package == "stead" { "cli" } else { "none" });
    let directories = [root().join(name), root().join("chaos-tests").join(name)];
    let Some(directory) = directories.iter().find(|directory| directory.join("Cargo.toml").exists()) else {
        return Some(format!("there is no package {package}"));
    };
    let test = value_of("--test")?;
    let forms =
        [format!("tests/{test}.rs"), format!("tests/{test}/main.rs")].map(|file| directory.join(file));
    (!forms.iter().any(|path| path.exists())).then(|| format!("there is no {}", forms[0].display()))
}

#[test]
fn cargo_lab_lists_exactly_the_commands_of_the_lab() {
    let sources = fs::read_dir(root().join("chaos-tests/lab/src/bin/lab")).unwrap();
    let files = sources.map(|entry| entry.unwrap().path().file_stem().unwrap().to_str().unwrap().to_owned());
    let listed = stead_run::tools("lab").iter().filter(|tool| tool.program.binary == "lab");
    for tool in listed.clone() {
        let output = Command::new(env!("CARGO_BIN_EXE_lab")).args([tool.name, "--help"]).output().unwrap();
        let help = String::from_utf8_lossy(&output.stdout);
        assert!(help.contains(&format!("Usage: cargo lab {}", tool.name)), "{}: {output:?}", tool.name);
    }
    let listed: BTreeSet<String> = listed.map(|tool| tool.name.replace('-', "_")).collect();
    assert_eq!(listed, files.filter(|file| file != "main").collect());
}

#[test]
fn every_command_in_the_documents_parses() {
    let (mut ours, mut wrong) = (0, Vec::new());
    for (path, text) in documents() {
        let typed = fenced(&text, "sh").into_iter().map(|line| (line, Form::Complete));
        let prose = inline(&text).into_iter().filter(|line| !line.contains('['));
        for (line, form) in typed.chain(prose.map(|line| (line, Form::Mention))) {
            for command in commands_in(&line) {
                ours += usize::from(command[0] == "stead");
                let why = command_error(&command, form);
                wrong.extend(why.map(|why| format!("{}: {line}\n{why}", path.display())));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(ours > 100, "only {ours} commands of stead were found: the documents are read wrongly");
}

#[test]
fn every_configuration_in_the_documents_is_accepted() {
    let (mut seen, mut wrong) = (0, Vec::new());
    for (path, text) in documents() {
        for block in blocks(&text, "toml") {
            seen += 1;
            // Some blocks show only one section of agent.toml.
            let needed = if block.starts_with("name") { "" } else { "name = 'a'\nuplink = 'eth0'\n" };
            let agent = agent_file::parse("agent.toml", Path::new("."), &format!("{needed}{block}"), false);
            if let (Err(site), Err(agent)) = (SiteFile::parse("site.toml", block), agent) {
                wrong.extend(
                    site.iter().chain(&agent).map(|problem| format!("{}: {problem}", path.display())),
                );
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(seen >= 6, "only {seen} were found");
}

#[test]
fn the_manual_has_every_command_and_every_key() {
    let (commands, keys) = (read("docs/commands.md"), read("docs/site-toml.md"));
    for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
        let row = format!("\n| `{}` | ", command.get_name());
        assert!(commands.contains(&row), "docs/commands.md has no row for {}", command.get_name());
    }
    let example = read("cli/src/files/site_file/example.toml");
    let set = example.lines().filter_map(|line| line.split_once(" = "));
    for (key, _) in set.filter(|(key, _)| key.chars().all(|c| c.is_ascii_lowercase() || c == '_')) {
        assert!(keys.contains(&format!("`{key}`")), "docs/site-toml.md does not explain {key}");
    }
}

/// The URL fragment that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | ' '));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The links whose file or heading does not exist.
fn broken_links(path: &Path, text: &str) -> Vec<String> {
    let prose: String = text.split("```").step_by(2).collect();
    let links = prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let broken = links.filter(|link| {
        let (file, heading) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { path.to_owned() } else { path.with_file_name(file) };
        let has = |text: String| {
            let mut lines = text.split("```").step_by(2).flat_map(str::lines);
            lines.any(|line| line.starts_with('#') && anchor(line) == heading)
        };
        let leads = target.exists() && (heading.is_empty() || fs::read_to_string(&target).is_ok_and(has));
        !leads && !link.starts_with("http")
    });
    broken.map(|link| format!("{}: {link}", path.display())).collect()
}

#[test]
fn every_link_and_anchor_resolves() {
    let readme = root().join("README.md");
    assert_eq!(
        broken_links(&readme, "[a](README.md#try-it) [b](README.md#no) [c](no.md) [d](https://a.org)").len(),
        2
    );
    let broken: Vec<String> = documents().iter().flat_map(|(path, text)| broken_links(path, text)).collect();
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn every_example_in_a_help_text_parses() {
    fn visit(command: &clap::Command, wrong: &mut Vec<String>, seen: &mut usize) {
        let help = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
        for line in help.lines().filter_map(|line| line.strip_prefix("  ")) {
            for example in commands_in(line).iter().filter(|example| example[0] == "stead") {
                *seen += 1;
                wrong.extend(
                    command_error(example, Form::Complete)
                        .map(|why| format!("{}: {line}\n{why}", command.get_name())),
                );
            }
        }
        command.get_subcommands().for_each(|sub| visit(sub, wrong, seen));
    }
    let (mut wrong, mut seen) = (Vec::new(), 0);
    visit(&Cli::command(), &mut wrong, &mut seen);
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(seen > 60, "only {seen} examples were found");
}

#[test]
fn the_pictures_match_their_data() {
    let directory = root().join("chaos-tests/figures");
    let rows = fs::read_to_string(directory.join("rows.jsonl")).unwrap();
    let rows: Vec<serde_json::Value> =
        rows.lines().map(serde_json::from_str).collect::<Result<_, _>>().unwrap();
    let drawn = pictures::draw(&rows).unwrap();
    assert_eq!(drawn.len(), 3);
    let measured = read("docs/measurements.md");
    for (name, picture) in drawn {
        let labels = picture.split("</text>").filter_map(|text| Some(text.rsplit_once('>')?.1.trim()));
        for label in labels.filter(|label| label.starts_with(|c: char| c.is_ascii_digit())) {
            assert!(measured.contains(label), "{name} shows {label:?}, docs/measurements.md does not");
        }
        let same = fs::read_to_string(directory.join(name)).unwrap() == picture;
        assert!(same, "{name} is older than its rows: cargo lab figures --draw");
    }
}

#[test]
fn a_command_that_does_not_exist_is_found() {
    for (line, words) in [
        ("stead staus", "unrecognized subcommand"),
        ("stead move www", "--to"),
        ("cargo lab failure", "there is no"),
        ("cargo test -p stead-lab --test labs", "there is no"),
        ("deploy/package/biuld", "there is no"),
    ] {
        let found: Vec<String> =
            commands_in(line).iter().filter_map(|command| command_error(command, Form::Complete)).collect();
        assert!(found.len() == 1 && found[0].contains(words), "{line}: {found:?}");
    }
}

#[test]
fn a_line_is_read_as_a_shell_reads_it() {
    let line = "stead isolate b --reason 'sshd was replaced' --yes | jq .x > a   # and so on";
    assert_eq!(
        commands_in(line),
        [words("stead isolate b --reason SPACED --yes"), words("jq .x")].map(|command| command
            .into_iter()
            .map(|w| w.replace("SPACED", "sshd was replaced"))
            .collect::<Vec<_>>())
    );
    assert_eq!(
        commands_in("A=1 sudo stead nodes && stead \"why\" www"),
        [words("stead nodes"), words("stead why www")]
    );
}

#[test]
fn the_simulated_hours_match_the_ledger() {
    let sums = sums(&root().join("chaos-tests/ledger.csv")).unwrap();
    let page = read("docs/testing.md");
    for (lane, what) in [
        ("mesh", "whole meshes, with network and disks"),
        ("cores", "their decisions alone"),
        ("lease", "the lease alone"),
    ] {
        let row = format!("| {what} | {:.0} |", sums[lane].cluster_hours);
        assert!(page.contains(&row), "docs/testing.md should say: {row}");
    }
}

#[test]
fn the_readme_has_its_figures_from_the_measurements() {
    let numbers = |text: &str| -> BTreeSet<String> {
        let parts = text.split(|c: char| !c.is_ascii_digit() && !matches!(c, '.' | ','));
        let numbers = parts.map(|part| part.trim_matches(['.', ',']).to_owned());
        numbers.filter(|number| !number.is_empty()).collect()
    };
    let readme = read("README.md");
    let measured = numbers(&["docs/speed.md", "docs/measurements.md"].map(read).concat());
    let section = readme.split("\n## ").find(|section| section.starts_with("Figures\n")).unwrap();
    let quoted = numbers(section);
    assert!(quoted.len() >= 4, "{quoted:?}");
    assert!(quoted.is_subset(&measured), "the measurements lack some of {quoted:?}");
}

#[test]
fn the_readme_links_to_every_page() {
    let readme = read("README.md");
    for (path, _) in text_files(root().join("docs")) {
        let link = format!("](docs/{})", path.file_name().unwrap().display());
        assert!(readme.contains(&link), "README.md has no link to {}", path.display());
    }
}

#[test]
fn the_list_of_incident_kinds_is_current() {
    let mut kinds = IncidentKind::ALL.to_vec();
    kinds.sort_by_key(|kind| kind.word);
    let mut table = String::from("| kind | notification | what happened | what to do |\n|---|---|---|---|\n");
    for Traits { word, urgency, meaning, remedy, .. } in kinds {
        let notification = match urgency {
            Urgency::Silent => "none",
            Urgency::Normal => "normal",
            Urgency::Urgent | Urgency::BreakIn | Urgency::Outage => "urgent",
        };
        table += &format!("| `{word}` | {notification} | {meaning} | {remedy} |\n");
    }
    let page = read("docs/incidents.md");
    let (start, end) = (page.find("-->\n").unwrap() + "-->\n".len(), page.find("<!-- End").unwrap());
    check_generated("docs/incidents.md", &format!("{}\n{table}\n{}", &page[..start], &page[end..]));
}

/// With `STEAD_UPDATE_DOCS=1`, it writes the page instead.
fn check_generated(path: &str, page: &str) {
    if std::env::var_os("STEAD_UPDATE_DOCS").is_some_and(|value| value == "1") {
        fs::write(root().join(path), page).unwrap();
    }
    assert!(
        read(path) == page,
        "{path} is out of date: STEAD_UPDATE_DOCS=1 cargo test -p stead-lab --test documents"
    );
}

/// The paths in backticks that begin with a directory of the repository, but do not exist.
fn missing_paths(markdown: &str) -> Vec<&str> {
    let directories = [".ci/", "chaos-tests/", "cli/", "deploy/", "docs/", "node/", "proto/"];
    let paths = code_spans(markdown).filter(|span| directories.iter().any(|top| span.starts_with(top)));
    paths.filter(|path| !root().join(path).exists()).collect()
}

#[test]
fn every_path_in_the_documents_exists() {
    assert_eq!(missing_paths("`cli/src/main.rs`, `cli/src/no.rs`, `/etc/no`"), ["cli/src/no.rs"]);
    let mut missing = Vec::new();
    for (document, text) in documents() {
        missing.extend(missing_paths(&text).iter().map(|path| format!("{}: {path}", document.display())));
    }
    assert!(missing.is_empty(), "\n{}", missing.join("\n"));
}

#[test]
fn every_page_that_a_source_file_names_exists() {
    let (mut seen, mut missing) = (0, Vec::new());
    for (path, text) in text_files(root()) {
        let names = text.split("docs/").skip(1).filter_map(|rest| Some(rest.split_once(".md")?.0));
        for name in names.filter(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-')) {
            seen += 1;
            if !root().join(format!("docs/{name}.md")).exists() {
                missing.push(format!("{}: docs/{name}.md", path.display()));
            }
        }
    }
    assert!(missing.is_empty(), "\n{}", missing.join("\n"));
    assert!(seen > 20, "only {seen} references were found");
}

/// The name of a command, if it works without a server.
fn offline_name(command: &[String]) -> Option<&str> {
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    match words[..] {
        ["stead", name @ ("init" | "completions" | "man"), ..]
        | ["stead", name @ "operator", "key", ..]
        | ["stead", name @ "apply", _, "--check"]
        | ["stead", name @ "agent", "--config", _, "--check"] => Some(name),
        _ => None,
    }
}

/// Runs a command in `home`, which also stands for `/` and `~` in its arguments.
fn run_in(home: &Path, command: &[String]) {
    let output = Command::new(env!("CARGO_BIN_EXE_stead_under_test"))
        .args(command[1..].iter().map(|word| word.trim_start_matches(['~', '/'])))
        .current_dir(home)
        .env_clear()
        .env("HOME", home)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}: {output:?}", command.join(" "));
}

#[test]
fn the_documented_commands_that_need_no_server_succeed() {
    let lines = documents().into_iter().flat_map(|(_, text)| [fenced(&text, "sh"), inline(&text)].concat());
    let commands: BTreeSet<Vec<String>> = lines.flat_map(|line| commands_in(&line)).collect();
    // Without a mesh of its own, `apply --check` would query a real agent on this machine.
    let silent_node = UdpSocket::bind("127.0.0.1:0").unwrap();
    let init =
        format!("stead init --node a={} --uplink lo .config/stead/mesh", silent_node.local_addr().unwrap());
    let is_usage = |command: &[String]| command.iter().any(|word| word.starts_with('['));
    let mut ran = BTreeSet::new();
    for command in
        commands.iter().filter(|command| !is_usage(command) && Cli::try_parse_from(*command).is_ok())
    {
        let Some(name) = offline_name(command) else { continue };
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path();
        fs::create_dir_all(home.join(".config/stead")).unwrap();
        fs::create_dir(home.join("etc")).unwrap();
        run_in(home, &words(&init));
        fs::rename(home.join(".config/stead/mesh/a"), home.join("etc/stead")).unwrap();
        // This example uses no DNS service or provider, so checking it needs no network.
        fs::write(home.join("site.toml"), read("deploy/examples/static.toml")).unwrap();
        run_in(home, command);
        ran.insert(name);
    }
    assert_eq!(ran, BTreeSet::from(["agent", "apply", "completions", "init", "man", "operator"]));
}

#[test]
fn the_command_reference_matches_the_help() {
    let page = command_reference();
    check_generated("docs/commands.md", &page);
}

fn command_reference() -> String {
    let mut stead = Cli::command();
    stead.build();
    let mut page = String::from(
        "# Commands\n\nGenerated from the texts of `--help`; do not edit. [Command line](command-line.md) explains exit codes, \
         JSON and how to choose a mesh.\n\n| command | purpose |\n|---|---|\n",
    );
    for command in subcommands(&stead) {
        let (name, about) = (command.get_name(), prose(command.get_about().unwrap()));
        page += &format!("| `{name}` | [{about}](#stead-{name}) |\n");
    }
    page += "\n## Options of every command\n";
    page.extend(stead.get_arguments().filter(|arg| arg.is_global_set()).map(argument_item));
    page.extend(subcommands(&stead).into_iter().map(|command| command_section("stead", command)));
    page
}

fn subcommands(command: &clap::Command) -> Vec<&clap::Command> {
    let mut visible: Vec<_> =
        command.get_subcommands().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help").collect();
    visible.sort_by_key(|sub| sub.get_name());
    visible
}

/// The section of a command, followed by those of its subcommands.
fn command_section(parent: &str, command: &clap::Command) -> String {
    let name = format!("{parent} {}", command.get_name());
    let about = prose(command.get_long_about().or(command.get_about()).unwrap());
    let usage = words(&command.clone().render_usage().to_string())[1..].join(" ");
    let mut section = format!("\n## {name}\n{about}. Usage: `{usage}`\n");
    let is_own = |arg: &&clap::Arg| !arg.is_global_set() && !arg.is_hide_set() && arg.get_id() != "help";
    section.extend(command.get_arguments().filter(is_own).map(argument_item));
    section.extend(command.get_after_long_help().map(|help| examples_and_notes(&help.to_string())));
    section.extend(subcommands(command).into_iter().map(|sub| command_section(&name, sub)));
    section
}

fn argument_item(arg: &clap::Arg) -> String {
    let mut sentences = Vec::from_iter(arg.get_long_help().or(arg.get_help()).map(prose));
    if arg.get_action().takes_values() {
        let values: Vec<String> =
            arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            sentences.push(format!("One of {}", values.join(", ")));
        }
        sentences
            .extend(arg.get_default_values().iter().map(|value| format!("Default: `{}`", value.display())));
    }
    sentences.extend(arg.get_env().map(|name| format!("Environment: `{}`", name.display())));
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    format!("- {short}`{arg}`: {}.\n", sentences.join(". "))
}

/// Converts the end of a help text: indented lines become code blocks, and the others paragraphs.
fn examples_and_notes(help: &str) -> String {
    let lines: Vec<&str> = help.lines().filter(|line| *line != "Examples:").collect();
    let runs = lines
        .split(|line| line.is_empty())
        .flat_map(|paragraph| paragraph.chunk_by(|a, b| a.starts_with(' ') == b.starts_with(' ')));
    let convert = |run: &[&str]| {
        if !run[0].starts_with(' ') {
            return format!("\n{}\n", escape(&run.join(" ")));
        }
        let code: Vec<&str> = run.iter().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
        let language = if code.iter().any(|line| line.starts_with("stead ")) { "sh" } else { "text" };
        format!("```{language}\n{}\n```\n", code.join("\n"))
    };
    runs.map(convert).collect()
}

/// Joins the paragraphs of a help text into one line of Markdown, without a final full stop.
fn prose(help: &clap::builder::StyledStr) -> String {
    let help = help.to_string();
    let paragraphs: Vec<String> =
        help.split("\n\n").map(|text| words(text.trim_end_matches(['.', '\n'])).join(" ")).collect();
    escape(&paragraphs.join(". "))
}

/// Escapes the characters that Markdown would interpret, except in code spans.
fn escape(text: &str) -> String {
    let (mut escaped, mut in_code) = (String::new(), false);
    for c in text.chars() {
        in_code ^= c == '`';
        if !in_code && matches!(c, '<' | '*' | '~' | '|') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}
