//! `stead completions`.

use super::help;
use crate::exit::{Exit, Failure};
use crate::output::text;
use clap::Args;
use clap_complete::Shell;

/// Print shell completions
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead completions bash > /etc/bash_completion.d/stead
  stead completions fish > ~/.config/fish/completions/stead.fish"
)]
pub(super) struct CompletionsArgs {
    /// The shell
    shell: Shell,
}

pub(super) fn run(args: &CompletionsArgs) -> Result<Exit, Failure> {
    let shell = args.shell;
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "stead", &mut script);
    text(&String::from_utf8_lossy(&script))?;
    Ok(Exit::Ok)
}
