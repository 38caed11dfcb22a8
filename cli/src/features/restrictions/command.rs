//! `stead restrict-server`, which the agent, `stead protect` and `stead restore` run on a server.

use crate::exit::{Exit, Failure};
use crate::output::text;
use clap::Args;
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use stead_node::base::replace;
use stead_node::features::restrictions::{answer_file, carry_out};

/// Measure or copy who may connect and log in; stead runs this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
The order is JSON, in a file or on standard input.

Examples:
  stead away 3w     # names each server that is more open than the first
  stead doctor"
)]
pub(crate) struct RestrictServerArgs {
    /// The answer is then written beside it
    order: Option<PathBuf>,
}

pub(crate) fn run(args: &RestrictServerArgs) -> Result<Exit, Failure> {
    let Some(path) = &args.order else {
        let order = serde_json::from_reader(std::io::stdin().lock()).map_err(failed)?;
        return text(&carry_out(order).map_err(failed)?).map(|()| Exit::Ok);
    };
    let order = serde_json::from_reader(BufReader::new(File::open(path).map_err(failed)?)).map_err(failed)?;
    let answer = carry_out(order).map_err(|error| error.to_string());
    let answer = serde_json::to_vec(&answer).map_err(failed)?;
    replace::file(&answer_file(path), replace::PRIVATE, answer.as_slice()).map_err(failed)?;
    Ok(Exit::Ok)
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: impl ToString) -> Failure {
    Failure::Failed(error.to_string())
}
