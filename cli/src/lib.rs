//! The `stead` command line: commands, configuration files, output, and the client of the admin protocol.
//!
//! It is a library so that the lab can create meshes ([`init`]) and the chaos tests can embed the program
//! ([`main`]).
//!
//! **Invariant.** The text and the `--json` output of a command come from the same [`json::Document`];
//! nothing is computed while printing.
//!
//! On other systems than Linux, the commands that run on a server are left out.
#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "those commands use more of the shared modules")
)]

pub mod bundle;
mod client;
#[cfg(all(feature = "demo", target_os = "linux"))]
pub mod demo;
pub mod exit;
mod features;
mod files;
mod show;

mod arg_values;
mod commands;
mod live;
mod preflight;
mod report;
#[cfg(test)]
mod sample;
mod stored_text;
mod words;

/// The definition of the command line, for tools that check or generate documents.
pub mod args {
    pub use crate::commands::{Cli, help};
}

// Each module has a short path, whichever folder it is in.
pub use client::{agreement, ask};
use client::{operator_key, passphrase, progress, releases, submit, ticket, visits};
pub use files::{agent_file, context, document, init, site_file};
use files::{file, uplink};
pub use show::json;
use show::{findings, output, render, view};

use args::Cli;
use clap::FromArgMatches as _;
use exit::{Exit, Failure};
use output::Output;
use std::ffi::OsString;
use std::process::ExitCode;

/// Runs `stead` with the arguments of this process.
pub fn main() -> ExitCode {
    run(std::env::args_os().collect()).into()
}

/// Runs `stead` with these arguments; the first is the program's name.
#[must_use]
pub fn run(arguments: Vec<OsString>) -> Exit {
    let wants_json = arguments.iter().any(|argument| argument == "--json");
    let has_controls = arguments.iter().any(|argument| argument.to_string_lossy().contains(char::is_control));
    let mut command = args::help::command();
    let parsed = command.try_get_matches_from_mut(arguments);
    let cli = match parsed.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(error) if wants_json && error.use_stderr() => {
            let usage = Failure::Usage(error.to_string());
            Output::json().failure(&usage);
            return usage.exit();
        }
        // The message repeats the wrong argument.
        Err(error) if error.use_stderr() && has_controls => {
            output::note(&error.to_string());
            return Exit::Input;
        }
        Err(error) => {
            // A closed output is not an error.
            let _ = error.print();
            return if error.use_stderr() { Exit::Input } else { Exit::Ok };
        }
    };
    let output = Output::new(cli.global.json, cli.global.color);
    commands::run(&cli, &output).unwrap_or_else(|failure| {
        output.failure(&failure);
        failure.exit()
    })
}
