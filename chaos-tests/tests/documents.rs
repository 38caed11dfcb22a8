//! What the documents tell people: every command and configuration in them is one that the program accepts, and their figures are
//! those that were measured.
//!
//! Pure: nothing is run here. What can be run against a mesh is, in `tests/lab/notices.rs`.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use chaos_tests::documents::{blocks, commands_in, fenced, inline, words};
use chaos_tests::pictures;
use chaos_tests::tally::sums;
use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};
use stead::agent_file;
use stead::args::Cli;
use stead::site_file::SiteFile;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Every document for people, by its path.
fn documents() -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut directories = vec![root()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
            let (path, name) = (entry.path(), entry.file_name());
            if path.is_dir() && name != "target" && name != ".git" {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                found.push((path.clone(), fs::read_to_string(path).unwrap()));
            }
        }
    }
    found
}

/// How a document says a command.
#[derive(Clone, Copy, PartialEq)]
enum Said {
    /// To be typed as it stands.
    Whole,
    /// In prose, which speaks of `stead remove NODE` and of `stead deploy` without naming servers.
    InPassing,
}

/// What is wrong with a command, if it is one of ours.
fn complaint(command: &[String], said: Said) -> Option<String> {
    match command.first()?.as_str() {
        "stead" => {
            let error = Cli::try_parse_from(command).err().filter(|error| error.use_stderr())?;
            let exists = !matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
            (said == Said::Whole || !exists).then(|| error.to_string())
        }
        "cargo" => {
            let missing = |kind: &str, directory: &str| {
                let at = command.iter().position(|word| word == kind)?;
                let name = command.get(at + 1)?;
                let directory = root().join("chaos-tests").join(directory);
                let forms =
                    [format!("{name}.rs"), format!("{name}/main.rs")].map(|file| directory.join(file));
                (!forms.iter().any(|path| path.exists()))
                    .then(|| format!("there is no {}", forms[0].display()))
            };
            missing("--bin", "src/bin").or(missing("--bench", "benches")).or(missing("--test", "tests"))
        }
        script if script.starts_with("deploy/") => {
            (!root().join(script).exists()).then(|| format!("there is no {script}"))
        }
        _ => None,
    }
}

#[test]
fn every_command_in_the_documents_is_understood() {
    let (mut ours, mut wrong) = (0, Vec::new());
    for (path, text) in documents() {
        let typed = fenced(&text, "sh").into_iter().map(|line| (line, Said::Whole));
        let prose = inline(&text).into_iter().filter(|line| !line.contains('['));
        for (line, said) in typed.chain(prose.map(|line| (line, Said::InPassing))) {
            for command in commands_in(&line) {
                ours += usize::from(command[0] == "stead");
                let why = complaint(&command, said);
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
            // Some show one section of an agent.toml alone.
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

/// The part of an address that leads to a heading, as GitHub makes it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = text.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | ' '));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The links of a document that lead nowhere.
fn lost(path: &Path, text: &str) -> Vec<String> {
    let prose: String = text.split("```").step_by(2).collect();
    let links = prose.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    let lost = links.filter(|link| {
        let (file, heading) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { path.to_owned() } else { path.with_file_name(file) };
        let has = |text: String| text.lines().any(|line| line.starts_with('#') && anchor(line) == heading);
        let leads = target.exists() && (heading.is_empty() || fs::read_to_string(&target).is_ok_and(has));
        !leads && !link.starts_with("http")
    });
    lost.map(|link| format!("{}: {link}", path.display())).collect()
}

#[test]
fn every_link_in_the_documents_leads_somewhere() {
    let readme = root().join("README.md");
    assert_eq!(
        lost(&readme, "[a](README.md#try-it) [b](README.md#no) [c](no.md) [d](https://a.org)").len(),
        2
    );
    let lost: Vec<String> = documents().iter().flat_map(|(path, text)| lost(path, text)).collect();
    assert!(lost.is_empty(), "\n{}", lost.join("\n"));
}

#[test]
fn every_example_in_a_help_text_is_understood() {
    fn visit(command: &clap::Command, wrong: &mut Vec<String>, seen: &mut usize) {
        let help = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
        for line in help.lines().filter_map(|line| line.strip_prefix("  ")) {
            for example in commands_in(line).iter().filter(|example| example[0] == "stead") {
                *seen += 1;
                wrong.extend(
                    complaint(example, Said::Whole)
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
fn the_figures_show_the_rows_beside_them() {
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
        assert!(same, "{name} is older than its rows: cargo bench -p chaos-tests --bench figures -- --draw");
    }
}

#[test]
fn a_command_that_does_not_exist_is_found() {
    for (line, words) in [
        ("stead staus", "unrecognized subcommand"),
        ("stead move www", "--to"),
        ("cargo bench -p chaos-tests --bench failure", "there is no"),
        ("deploy/package/biuld", "there is no"),
    ] {
        let found: Vec<String> =
            commands_in(line).iter().filter_map(|command| complaint(command, Said::Whole)).collect();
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
fn the_manual_says_how_much_the_ledger_adds_up_to() {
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
    let (readme, measured) = (read("README.md"), numbers(&read("docs/measurements.md")));
    let section = readme.split("\n## ").find(|section| section.starts_with("Figures\n")).unwrap();
    let told = numbers(section);
    assert!(told.len() >= 4, "{told:?}");
    assert!(told.is_subset(&measured), "docs/measurements.md lacks some of {told:?}");
}
