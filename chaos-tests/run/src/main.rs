//! What the aliases `cargo sim` and `cargo lab` start: it replaces itself with `cargo run` for the right program.

use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;
use stead_run::{Program, find, outside_cargo, tools};

const WRONG_USAGE: u8 = 2;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words[..] {
        [alias, "--help" | "-h" | "help"] => {
            println!("{}", help(alias));
            ExitCode::SUCCESS
        }
        [alias, "--profile", profile, name, ref options @ ..] => start(alias, Some(profile), name, options),
        [alias, name, ref options @ ..] => start(alias, None, name, options),
        [alias] => refuse(&help(alias)),
        [] => refuse("start this program as `cargo sim` or `cargo lab`"),
    }
}

fn start(alias: &str, profile: Option<&str>, name: &str, options: &[&str]) -> ExitCode {
    let Some(tool) = find(alias, name) else {
        return refuse(&format!("error: `cargo {alias}` has nothing named {name:?}\n\n{}", help(alias)));
    };
    let Program { package, binary, has_subcommands, .. } = tool.program;
    let profile = profile.unwrap_or(tool.program.profile);
    let error = outside_cargo("cargo")
        .args(["run", "--profile", profile, "--package", package, "--bin", binary, "--"])
        .args(has_subcommands.then_some(tool.name))
        .args(options)
        .exec();
    eprintln!("error: cannot start cargo: {error}");
    ExitCode::FAILURE
}

fn help(alias: &str) -> String {
    let rows: Vec<String> =
        tools(alias).iter().map(|tool| format!("  {:<17} {}", tool.name, tool.about)).collect();
    format!(
        "Usage: cargo {alias} [--profile PROFILE] NAME [OPTIONS]\n\n{}\n\n`cargo {alias} NAME --help` lists the options of one. \
         `--profile dev` builds faster, and runs slower.",
        rows.join("\n")
    )
}

fn refuse(message: &str) -> ExitCode {
    eprintln!("{message}");
    ExitCode::from(WRONG_USAGE)
}
