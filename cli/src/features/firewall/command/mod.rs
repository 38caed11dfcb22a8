//! `stead firewall`.

mod show;
mod suggest;

use crate::commands::shared::session::Session;
use crate::exit::{Exit, Failure};
use clap::Subcommand;

/// Show the firewall, or suggest rules for it
#[derive(Debug, Subcommand)]
#[command(after_long_help = "\
The rules are in site.toml. `stead apply` first tries them, and keeps them only if you can still connect to SSH.

Examples:
  stead firewall suggest >> site.toml
  stead firewall show")]
pub(crate) enum FirewallCommand {
    /// Show the rules, each server's state, and the banned addresses
    #[command(after_long_help = "\
Examples:
  stead firewall show
  stead firewall show --json | jq -r '.servers[].banned[]'")]
    Show,
    /// Print a firewall section that fits what the servers run
    #[command(after_long_help = "\
Opens the endpoints' ports and those of other listening programs, but not those of databases and admin pages. SSH is opened to the
networks of recent logins and of this machine. Read the result before you apply it: malware listens too.

Examples:
  stead firewall suggest
  stead firewall suggest >> site.toml")]
    Suggest,
}

pub(crate) async fn run(session: &Session, command: &FirewallCommand) -> Result<Exit, Failure> {
    match command {
        FirewallCommand::Show => show::run(session).await,
        FirewallCommand::Suggest => suggest::run(session).await,
    }
}
