//! The layout of the help: commands in groups, and paragraphs that fit every terminal.
//!
//! **Invariant.** All texts come from [`Cli`].

use super::Cli;
use crate::exit::{Exit, Failure};
use crate::output;
use clap::{Args, Command, CommandFactory as _};

/// What `stead --help` shows: all that a site of `stead protect` needs on an ordinary day.
const FRONT: [(&str, &[&str]); 3] = [
    ("Set up", &["demo", "protect", "apply", "unprotect"]),
    ("Every day", &["status", "sync", "accept", "backup"]),
    ("Before and after you are away", &["drill", "away", "report"]),
];

/// What `stead help all` shows.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Start", &["demo", "protect", "deploy", "init"]),
    ("Inspect", &["status", "watch", "why", "doctor", "away", "nodes", "endpoints", "services", "syn"]),
    ("Past events", &["report", "incidents", "cases"]),
    ("Configure", &["apply", "sync", "site", "notify", "firewall", "database", "files", "backup"]),
    ("Move the site", &["move", "rehearse", "drill", "drain", "undrain"]),
    ("Servers", &["invite", "join", "admit", "role", "remove", "unprotect", "agent", "if-holder"]),
    ("Hostile servers", &["inspect", "accept", "isolate", "undo", "readmit", "abuse-report"]),
    ("Lost servers", &["what-if", "recover", "restore"]),
    ("Operators and monitoring", &["operator", "metrics"]),
];

/// Show all commands, or the help of one
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead help all
  stead help backup restore"
)]
pub(super) struct HelpArgs {
    /// `all`, or a command
    words: Vec<String>,
}

/// The command-line definition, with its help laid out.
#[must_use]
pub fn command() -> Command {
    with_groups(
        &FRONT,
        "`stead help all` lists all commands. `stead COMMAND --help` shows options and examples.",
    )
}

pub(super) fn run(args: &HelpArgs) -> Result<Exit, Failure> {
    let is_all = args.words == ["all"];
    let mut shown = if is_all {
        with_groups(&GROUPS, "`stead COMMAND --help` shows options and examples.")
    } else {
        command()
    };
    shown.build();
    for word in args.words.iter().filter(|_| !is_all) {
        let unknown = || Failure::Usage(format!("there is no command {word}: `stead help all` lists all"));
        shown = shown.find_subcommand(word).ok_or_else(unknown)?.clone();
    }
    output::text(&shown.render_long_help().to_string())?;
    Ok(Exit::Ok)
}

fn with_groups(groups: &[(&str, &[&str])], hint: &str) -> Command {
    let command = unwrapped(Cli::command());
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in groups {
        template.push_str(&format!("\n{heading}:\n"));
        for command in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template.push_str(&format!("  {:<12} {about}\n", command.get_name()));
        }
    }
    template.push_str(&format!("\n{hint}\n\nOptions:\n{{options}}{{after-help}}"));
    command.help_template(template)
}

/// Unwraps all paragraphs, so that clap wraps them at the terminal's width.
fn unwrapped(command: Command) -> Command {
    let help = command.get_after_long_help().map(|help| paragraphs(&help.to_string()));
    let command = match help {
        Some(help) => command.after_long_help(help),
        None => command,
    };
    command.mut_subcommands(unwrapped)
}

/// Joins the lines of each paragraph. Indented lines keep their line breaks.
fn paragraphs(text: &str) -> String {
    let mut joined = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        joined.push_str(line);
        let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
        let goes_on = is_prose(line) && lines.peek().is_some_and(|next| is_prose(next));
        joined.push(if goes_on { ' ' } else { '\n' });
    }
    joined.truncate(joined.trim_end().len());
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_once_and_its_line_fits() {
        let listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            assert_eq!(listed.iter().filter(|one| **one == name).count(), 1, "{name}");
            let about = command.get_about().unwrap().to_string();
            assert!(about.len() <= 66, "{name}: {} too long: {about}", about.len() - 66);
        }
        assert!(listed.iter().all(|name| Cli::command().find_subcommand(name).is_some()));
    }

    #[test]
    fn the_first_help_has_few_commands_and_names_the_way_to_the_others() {
        let help = command().render_help().to_string();
        let front: Vec<&str> = FRONT.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        assert!(
            front.len() <= 11 && front.iter().all(|name| help.contains(&format!("\n  {name} "))),
            "{help}"
        );
        assert!(help.contains("`stead help all`") && !help.contains("readmit"), "{help}");
    }

    #[test]
    fn paragraphs_flow_and_examples_stay() {
        let text = "One that\ngoes on.\n\nTwo:\n  kept\n  as it is\n\nExamples:\n  stead status";
        let unwrapped = "One that goes on.\n\nTwo:\n  kept\n  as it is\n\nExamples:\n  stead status";
        assert_eq!(paragraphs(text), unwrapped);
    }

    #[test]
    fn no_example_is_broken_by_a_terminal_of_a_hundred_columns() {
        fn visit(command: &Command) {
            let help = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
            for line in help.lines().filter(|line| line.starts_with("  stead ")) {
                assert!(line.chars().count() <= 100, "{}: {line}", command.get_name());
            }
            command.get_subcommands().for_each(visit);
        }
        visit(&command());
    }
}
