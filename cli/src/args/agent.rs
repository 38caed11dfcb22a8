//! The arguments of `stead agent`.

use clap::Args;
use std::path::PathBuf;
use stead_node::log_events;

const HELP: &str = "\
Examples:
  stead agent --config /etc/stead/agent.toml --create   # the first start of this server
  stead agent --config /etc/stead/agent.toml --check    # only check the file

The agent runs until it receives SIGTERM, and then exits with 0. Exit code 5 means: start it again at once, for example because
its network interface has appeared. So its systemd unit needs Restart=on-failure or Restart=always; the site stays up during such
a restart. Any other code is a failure.

Each log line about an event contains its name, and these names never change. `journalctl -u stead -g event=endpoint` shows when
this server took over and gave up endpoints, `journalctl -u stead -p warning` shows problems. STEAD_LOG=debug logs more.
";

const TRACES: &str = "

To send them to an OpenTelemetry collector as spans, with one trace for each takeover, put this into agent.toml:

  [traces]
  otlp = \"http://127.0.0.1:4318\"

OTEL_EXPORTER_OTLP_HEADERS (for example for an API key), OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES work too.";

/// The help behind the arguments, with all names.
pub(super) fn help() -> String {
    let line = |(name, meaning): &(&str, &str)| format!("\n  {name:22}{meaning}");
    HELP.to_string() + &log_events::ALL.iter().map(line).collect::<String>() + TRACES
}

/// `agent`.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// The configuration of the agent
    #[arg(long, value_name = "FILE", default_value = "/etc/stead/agent.toml")]
    pub config: PathBuf,
    /// Create the data directory: for the first start, or after the data was lost
    ///
    /// Without it the agent refuses to start without data. A server that lost its data copies it from the others before it votes
    /// again.
    #[arg(long)]
    pub create: bool,
    /// Like --create if this file exists; the agent deletes the file afterwards
    ///
    /// For systemd units. `stead deploy` creates the file for the first start.
    #[arg(long, value_name = "FILE")]
    pub first_start: Option<PathBuf>,
    /// Only check the configuration
    #[arg(long)]
    pub check: bool,
}
