//! `stead agent`.

mod backoff;
mod journal;
mod log_queue;
mod traces;

use crate::agent_file;
use crate::document::Problem;
use crate::exit::{Exit, Failure};
use crate::output::{Output, text};
use clap::Args;
use journal::Journal;
use log_queue::LogQueue;
use std::io::IsTerminal;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command as Process;
use stead_node::agent::AgentError;
use stead_node::log_events;
use traces::Traces;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

const HELP: &str = "\
Examples:
  stead agent --config /etc/stead/agent.toml --create   # the first start of this server
  stead agent --config /etc/stead/agent.toml --check    # only check the file

The agent runs until it receives SIGTERM, then hands the site over and exits with 0. After SIGUSR1, which announces a
shutdown of the server, it hands its databases over first. After SIGUSR2 it keeps the site for an agent
that starts within two seconds. Exit code 5 means: start it again at once, for example because its network interface has appeared.
So its systemd unit needs Restart=on-failure or Restart=always; the site stays up during such a restart. Any other code is a failure.

Each log line about an event contains its name, and these names never change. `journalctl -u stead -g event=endpoint` shows when
this server took over and gave up endpoints, `journalctl -u stead -p warning` shows problems. STEAD_LOG=debug logs more.
";

const TRACES: &str = "

To send them to an OpenTelemetry collector as spans, with one trace for each takeover, put this into agent.toml:

  [traces]
  otlp = \"http://127.0.0.1:4318\"

OTEL_EXPORTER_OTLP_HEADERS (for example for an API key), OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES work too.";

/// The default for `STEAD_LOG`. openraft logs an unreachable peer as an error several times a second; the
/// agent logs it once.
const LOG: &str = "info,openraft=off";

/// Run the agent of this server
#[derive(Debug, Args)]
#[command(after_long_help = help())]
pub(super) struct AgentArgs {
    /// The configuration of the agent
    #[arg(long, value_name = "FILE", default_value = "/etc/stead/agent.toml")]
    config: PathBuf,
    /// Create the data directory: for the first start, or after the data was lost
    ///
    /// Without it the agent refuses to start without data. A server that lost its data copies it from the others before it votes
    /// again.
    #[arg(long)]
    create: bool,
    /// Like --create if this file exists; the agent deletes the file afterwards
    ///
    /// For systemd units. `stead deploy` creates the file for the first start.
    #[arg(long, value_name = "FILE")]
    first_start: Option<PathBuf>,
    /// Only check the configuration
    #[arg(long, visible_alias = "dry-run")]
    check: bool,
}

/// The long help, with all event names.
fn help() -> String {
    let line = |(name, meaning): &(&str, &str)| format!("\n  {name:22}{meaning}");
    HELP.to_string() + &log_events::ALL.iter().map(line).collect::<String>() + TRACES
}

pub(super) fn run(args: &AgentArgs, output: &Output) -> Result<Exit, Failure> {
    serve(args).or_else(|failure| {
        if args.check || failure.exit() == Exit::Again {
            return Err(failure);
        }
        output.failure(&failure);
        backoff::before_next_start();
        Ok(failure.exit())
    })
}

fn serve(args: &AgentArgs) -> Result<Exit, Failure> {
    let first = args.first_start.clone().filter(|file| file.exists());
    let create = args.create || first.is_some();
    let mut config = agent_file::load(&args.config, create).map_err(Failure::Problems)?;
    config.first_start = first;
    if args.check {
        text(&format!("{} is valid.\n", args.config.display()))?;
        return Ok(Exit::Ok);
    }
    let filter = EnvFilter::try_from_env("STEAD_LOG").unwrap_or_else(|_| EnvFilter::new(LOG));
    let queue = LogQueue::start(std::io::stderr()).map_err(AgentError::Threads)?;
    let writer = queue.clone();
    let log = tracing_subscriber::fmt::layer().with_writer(move || writer.clone());
    let log = if journal::is_stderr() {
        log.with_ansi(false).event_format(Journal::new()).with_filter(filter).boxed()
    } else {
        log.with_ansi(std::io::stderr().is_terminal()).with_filter(filter).boxed()
    };
    let traces = Traces::start(&config)?;
    let log: Vec<_> = [Some(log), traces.as_ref().map(Traces::layer)].into_iter().flatten().collect();
    tracing_subscriber::registry().with(log).init();
    let file = args.config.clone();
    let reload = move || agent_file::load(&file, create).inspect_err(log_problems).ok();
    let ended = stead_node::agent::run(&config, Box::new(reload));
    traces.iter().for_each(Traces::finish);
    queue.finish();
    match ended {
        Ok(()) => Ok(Exit::Ok),
        Err(error @ (AgentError::Recovers | AgentError::Rejoins)) => Err(restart_process(error)),
        Err(error) => Err(error.into()),
    }
}

/// Re-executes this process, so that the mesh recovers even without a service manager.
fn restart_process(error: AgentError) -> Failure {
    let begun =
        std::env::current_exe().map(|program| Process::new(program).args(std::env::args_os().skip(1)).exec());
    tracing::error!(?begun, "the agent cannot restart itself: start it again");
    error.into()
}

impl From<AgentError> for Failure {
    fn from(error: AgentError) -> Self {
        let text = error.to_string();
        if matches!(error, AgentError::UplinkAppeared { .. } | AgentError::Recovers | AgentError::Rejoins) {
            Self::Again(text)
        } else {
            Self::Failed(text)
        }
    }
}

/// Logs why a reloaded configuration is invalid.
fn log_problems(problems: &Vec<Problem>) {
    for problem in problems {
        tracing::error!("{problem}");
    }
}
