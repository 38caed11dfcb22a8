//! `stead if-holder`, and `stead guard-jobs`, which the agent starts.

use crate::commands::shared::session::block_on;
use crate::exit::{Exit, Failure};
use clap::Args;
use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use stead_node::features::jobs::guard;
use stead_node::features::jobs::if_holder::{self, End};
use stead_proto::id::Name;

/// A shell adds this to the number of the signal that has ended a command.
const SIGNALLED: i32 = 128;

/// Run a command only if this server is the holder
#[derive(Debug, Args)]
#[command(after_long_help = "\
For cron, on all servers and as any user. On the holder it runs the command, and exits with its code. Elsewhere it does nothing,
and exits with 0. If the endpoint moves meanwhile, the command gets SIGTERM, and SIGKILL 5 s later. The next holder waits for that.

Put the whole line into sh -c '…'. What stands outside the quotes after &&, ;, | or > runs on every server, and a dump is then
replaced with an empty file.

Examples:
  stead if-holder -- sh -c 'pg_dump shop | gzip > /var/backups/shop.sql.gz'
  stead if-holder www -- sh -c 'cd /srv/shop && ./send-invoices'")]
pub(crate) struct IfHolderArgs {
    /// The endpoint [default: the only one]
    endpoint: Option<Name>,
    /// The command, with its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
    /// `run` in agent.toml
    #[arg(long, value_name = "DIRECTORY", default_value = "/run/stead")]
    run_dir: PathBuf,
}

/// Run the jobs of the holder; the agent starts this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
Examples:
  stead services     # shows where each job runs
  stead status"
)]
pub(crate) struct GuardJobsArgs {
    /// The directory of the endpoint's permit
    directory: PathBuf,
    /// Stop the jobs
    #[arg(long)]
    stop: bool,
}

pub(crate) fn if_holder(args: &IfHolderArgs) -> Result<Exit, Failure> {
    let (name, arguments) =
        args.command.split_first().ok_or_else(|| Failure::Usage("name a command".into()))?;
    let endpoint = args.endpoint.as_ref().map(Name::as_str);
    match block_on(if_holder::run(&args.run_dir, endpoint, name, arguments))? {
        End::NotHolder => Ok(Exit::Ok),
        End::Ended(status) => {
            let code = status.code().or(status.signal().map(|signal| SIGNALLED + signal));
            Ok(code.and_then(|code| code.try_into().ok()).map_or(Exit::Failed, Exit::Of))
        }
        End::Stopped => Err(Failure::Failed(format!(
            "{} was stopped: this server is no longer the holder, or a signal came",
            name.display()
        ))),
    }
}

pub(crate) fn guard_jobs(GuardJobsArgs { directory, stop }: &GuardJobsArgs) -> Result<Exit, Failure> {
    if *stop { block_on(guard::stop(directory)) } else { block_on(guard::run(directory)) }.map(|()| Exit::Ok)
}
