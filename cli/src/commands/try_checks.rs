//! `stead try-checks`, which `stead deploy` and `stead apply` run on each server.

use super::shared::servers::checks::deadline;
use crate::exit::{Exit, Failure};
use crate::output::text;
use clap::Args;
use std::io;
use stead_proto::site::Site;

/// Run the health checks on standard input, and print the results
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Input and output are JSON, in a form that only `stead deploy` and `stead apply` use. Nothing is restarted.

Examples:
  stead try-checks < site.json
  stead try-checks < site.json | jq .web     # null if the check of the service web passes"
)]
pub(super) struct TryChecksArgs;

pub(super) fn run() -> Result<Exit, Failure> {
    let site: Site = serde_json::from_reader(io::stdin())
        .map_err(|error| Failure::Usage(format!("cannot read the health checks: {error}")))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
    let tried = runtime.block_on(async {
        tokio::time::timeout(deadline(&site), stead_node::service::try_checks(&site)).await
    });
    let tried = tried.map_err(|_| Failure::Failed("a check passes and fails in turn".into()))?;
    let results = tried.map_err(|error| Failure::Usage(error.to_string()))?;
    text(&format!("{}\n", serde_json::json!(results)))?;
    Ok(Exit::Ok)
}
