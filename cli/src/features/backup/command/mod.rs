//! `stead backup`.

mod list;
#[cfg(target_os = "linux")]
mod restore;
pub(crate) mod run;

use crate::commands::shared::session::Session;
use crate::exit::{Exit, Failure};
use clap::Subcommand;

/// List, make and restore backups
#[derive(Debug, Subcommand)]
#[command(after_long_help = "\
Examples:
  stead backup list
  stead backup run main --prove
  stead backup restore main --output main.sql")]
pub(crate) enum BackupCommand {
    List(list::ListArgs),
    Run(run::RunArgs),
    #[cfg(target_os = "linux")]
    Restore(restore::RestoreArgs),
}

pub(crate) async fn run(session: &Session, command: &BackupCommand) -> Result<Exit, Failure> {
    match command {
        BackupCommand::List(args) => list::run(session, args).await,
        BackupCommand::Run(args) => session.output.finish(&run::run(session, args).await?),
        #[cfg(target_os = "linux")]
        BackupCommand::Restore(args) => restore::run(session, args).await,
    }
}
