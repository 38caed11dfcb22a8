//! The arguments, and their help.

mod agent;
mod deploy;
mod foresight;
pub mod help;
mod members;
mod operators;
mod report;
mod site;
mod tickets;
mod values;

use crate::exit::CODES;
pub use agent::AgentArgs;
use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
pub use deploy::DeployArgs;
pub use foresight::{DrillArgs, RecoverArgs, WhatIfArgs};
pub use members::{AdmitArgs, InitArgs, NodeRole, RemoveArgs};
pub use operators::{OperatorArgs, OperatorCommand};
pub use report::{ReportArgs, Since};
pub use site::{ApplyArgs, SiteCommand};
use std::path::PathBuf;
use std::time::Duration;
use stead_proto::id::Name;
use stead_proto::outside::HostKey;
pub use tickets::{InviteArgs, JoinArgs};
use values::{probation, time};

/// Automatic failover for a small web site: always served by a healthy server.
#[derive(Debug, Parser)]
#[command(name = "stead", version, after_long_help = CODES, max_term_width = 100, infer_subcommands = false)]
#[command(disable_help_subcommand = true, arg_required_else_help = true)]
pub struct Cli {
    /// What to do
    #[command(subcommand)]
    pub command: Command,
    /// How to do it
    #[command(flatten)]
    pub global: Global,
}

/// Over the flags that every command takes, below its own.
const EVERYWHERE: &str = "Options of every command";

/// Flags that every command takes.
#[derive(Clone, Debug, Args)]
pub struct Global {
    /// Print JSON; its fields stay the same in later releases
    #[arg(long, global = true, help_heading = EVERYWHERE)]
    pub json: bool,
    /// The mesh to use: its mesh.toml, or the name of its directory in ~/.config/stead
    ///
    /// By default the first one found of ./mesh.toml, ~/.config/stead/mesh.toml and /etc/stead/mesh.toml; as root on a
    /// server, the socket of its agent.
    #[arg(long, global = true, value_name = "FILE", env = "STEAD_CONTEXT", help_heading = EVERYWHERE)]
    pub context: Option<PathBuf>,
    /// Use colours: auto, always or never; NO_COLOR is respected
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    #[arg(help_heading = EVERYWHERE)]
    pub color: Color,
    /// How long to wait for answers, for example 3s [default: 1500ms; 10s for changes]
    #[arg(long, global = true, value_name = "TIME", value_parser = time, help_heading = EVERYWHERE)]
    pub timeout: Option<Duration>,
}

/// When to colour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the agent of this server
    #[command(after_long_help = agent::help())]
    Agent(AgentArgs),
    /// Run a mesh on this machine, break its servers, and measure outages
    #[command(after_long_help = "\
The servers are network namespaces of this machine. Nothing outside them is changed, and nothing is left behind. Root is not
needed.

Examples:
  stead demo                  # press Enter for the next scene
  stead demo --auto --json    # without pauses; exit code 0 if no outage was too long")]
    Demo(DemoArgs),
    /// Run the sample web site of the demo
    #[command(
        hide = true,
        after_long_help = "\
Examples:
  stead sample-site a /tmp/hang
  stead sample-site b /tmp/hang     # hangs after `touch /tmp/hang`"
    )]
    SampleSite {
        /// The name of the server, shown on the page
        name: String,
        /// While this file exists, the site accepts connections and never answers
        hang_while: PathBuf,
    },
    /// Install stead on your servers by ssh, and start the mesh
    #[command(after_long_help = deploy::HELP)]
    Deploy(DeployArgs),
    /// Create the key of this server, unless it exists, and print the public key
    #[command(
        hide = true,
        after_long_help = "\
Examples:
  stead host-key /etc/stead/node.key
  stead host-key /etc/stead/node.key | cut -c1-8     # the short form that `stead nodes` shows"
    )]
    HostKey {
        /// The key file
        file: PathBuf,
    },
    /// Create the keys and configuration files of a new mesh
    #[command(after_long_help = "\
Examples:
  stead init --node a=10.0.0.1 --node b=10.0.0.2 --witness w=10.0.0.3 --site site.toml ./mesh
  stead init --node a=web1 --node b=web2 --operator ann --operator bob=caretaker ./mesh")]
    Init(InitArgs),
    /// Show the health of the mesh, its servers, endpoints and incidents
    #[command(after_long_help = "\
Examples:
  stead status
  stead status --json | jq -r .health     # ok, degraded or no-quorum; the exit code is 0 or 3")]
    Status,
    /// List the servers
    #[command(after_long_help = "\
Examples:
  stead nodes
  stead nodes --json | jq '.nodes[] | select(.opinion != \"agrees\")'")]
    Nodes,
    /// List the endpoints and the servers that serve them
    #[command(after_long_help = "\
Examples:
  stead endpoints
  stead endpoints --json | jq -r '.endpoints[] | [.name, .holder] | @tsv'")]
    Endpoints,
    /// List the services and their health on each server
    #[command(after_long_help = "\
Examples:
  stead services
  stead services --json | jq '.services[].nodes[] | select(.state == \"down\")'")]
    Services,
    /// List incidents, or show one in detail
    #[command(after_long_help = "\
--evidence shows why a server was isolated: which servers accused it, and the signed reports that prove it. --export writes
this evidence to a file. --verify checks such a file without a mesh: every signature, the number of accusers, and the proof
itself. Add --genesis to check that the file is from your mesh.

Examples:
  stead incidents
  stead incidents 97
  stead incidents 97 --evidence --export b.json
  stead incidents --verify b.json --genesis ./mesh/a/genesis.bin")]
    Incidents {
        /// The number of an incident, to show it in detail
        id: Option<u64>,
        /// Only incidents that are not over
        #[arg(long, conflicts_with = "id")]
        open: bool,
        /// Show the evidence against an isolated server
        #[arg(long, requires = "id")]
        evidence: bool,
        /// Write the evidence to a file
        #[arg(long, value_name = "FILE", requires = "evidence")]
        export: Option<PathBuf>,
        /// Verify a file that --export wrote
        #[arg(long, value_name = "FILE", conflicts_with_all = ["id", "open"])]
        verify: Option<PathBuf>,
        /// Your copy of the mesh's genesis.bin
        #[arg(long, value_name = "FILE", requires = "verify")]
        genesis: Option<PathBuf>,
    },
    /// Explain why a server serves an endpoint, and which would be next
    #[command(after_long_help = "\
Examples:
  stead why www
  stead why www --json | jq '.candidates[] | select(.verdict == \"unable\")'")]
    Why {
        /// The endpoint
        endpoint: Name,
    },
    /// Show new connections from and to each server, and SYN floods
    #[command(after_long_help = "\
A SYN packet opens a TCP connection. Of the SYNs that a server sends, `cut` were blocked by its kernel, `forged` came from raw
or packet sockets, `unanswered` got no reply, and `targets` counts the addresses that they went to. Posture: `free` means
that connections are limited only by the ceiling in site.toml, `throttled` that the limit and the allow-list of [guard] apply,
and `no limit` that the kernel cannot limit them.

Examples:
  stead syn
  stead syn --watch            # updated twice a second, with a chart of the last 60 values
  stead syn --json | jq '.nodes[] | select(.flood != null) | [.node, .flood.targets]'
  stead syn --watch --json | jq -c '[.nodes[] | [.node, .out.syn, .inbound.syn]]'")]
    Syn {
        /// Update twice a second
        #[arg(long)]
        watch: bool,
    },
    /// Show accusations against servers, and which servers are isolated
    #[command(after_long_help = "\
The mesh isolates a server when more than half of the voters accuse it, each with its own evidence, and part of the evidence is
signed by the accused server itself. Without such a signature the server only loses its endpoints and the lead, as long as
another server can take over. An accusation that no other server confirms expires after a minute.

Examples:
  stead cases
  stead cases --json | jq -r '.isolated[] | [.node, .by[]] | @tsv'")]
    Cases,
    /// Check every server, and list what to do
    #[command(after_long_help = "\
Some protections depend on the kernel and the installed programs of a server. Each part uses the best method that works there;
doctor shows which one, what is lost compared with the best, and how to get it. The exit code is 0 if every server answered
and there is nothing to do, and 3 otherwise.

Examples:
  stead doctor
  stead doctor b
  stead doctor --json | jq -r '.todo[]'
  stead doctor > /dev/null || mail -s 'stead has something to do' me@example.org")]
    Doctor {
        /// Check only this server
        node: Option<Name>,
    },
    /// Move an endpoint to a server
    ///
    /// Needs the role caretaker or admin.
    #[command(after_long_help = "\
Examples:
  stead move www --to b
  stead move www --to b --no-wait     # do not wait until b serves it")]
    Move {
        /// The endpoint
        endpoint: Name,
        /// The server that takes it over
        #[arg(long, value_name = "NODE")]
        to: Name,
        /// Return once the change is stored; do not wait until the server serves the endpoint
        #[arg(long)]
        no_wait: bool,
    },
    /// Test failover for real: move an endpoint away and back
    ///
    /// Needs the role caretaker or admin.
    #[command(after_long_help = foresight::DRILL)]
    Drill(DrillArgs),
    /// Move all endpoints off a server, for maintenance
    ///
    /// Needs the role caretaker or admin.
    #[command(after_long_help = "\
Examples:
  stead drain b && ssh b reboot
  stead undrain b     # afterwards")]
    Drain {
        /// The server
        node: Name,
        /// Return once the change is stored; do not wait until all endpoints have moved
        #[arg(long)]
        no_wait: bool,
    },
    /// Allow a drained server to serve endpoints again
    ///
    /// Needs the role caretaker or admin.
    #[command(after_long_help = "\
Examples:
  stead undrain b
  stead undrain b --json")]
    Undrain {
        /// The server
        node: Name,
    },
    /// Add a server to the mesh, and create its key and files here
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
You can run it again at any time; it does only what is missing. To replace a server that lost its disk, run
`stead remove b` first, then add it again under its old name.

Examples:
  stead admit d=10.0.0.4 --out ./d            # then copy ./d to the server, and start its agent
  stead admit w=10.0.0.5 --role witness --out ./w
  stead admit b=10.0.0.2 --out ./b-new        # after `stead remove b`")]
    Admit(AdmitArgs),
    /// Create a one-time ticket with which a new server can join
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
The ticket is valid for one server with this name and role, for one hour unless --for says otherwise. The new server needs
nothing but this one line.

Examples:
  stead invite d                          # then, on the new server: stead join TICKET
  stead invite w --role witness --for 2d
  stead invite d --json | jq -r .ticket | ssh root@web4 stead join -")]
    Invite(InviteArgs),
    /// Add this machine to a mesh, with a ticket from `stead invite`
    #[command(after_long_help = "\
It creates a key that never leaves this machine, joins the mesh, and writes the files that the agent needs. If it is interrupted,
run it again while the ticket is valid, or within ten minutes after its first use.

Examples:
  stead join stead1-…
  stead join - < ticket                   # hidden from other programs
  stead join stead1-… --address 203.0.113.9     # behind NAT")]
    Join(JoinArgs),
    /// Remove a server from the mesh for good
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
It moves the server's endpoints away, takes its vote, and removes it. If it is interrupted, run it again. Afterwards the name is
free, and the server's key is refused for ever. --wipe also deletes the agent, its key and its data on that server by ssh, but not
the files and programs of your site.

Examples:
  stead remove b
  stead remove b --yes --json
  stead remove b --wipe=root@web2     # also works after b was removed")]
    Remove(RemoveArgs),
    /// Isolate a server that you no longer trust
    ///
    /// Needs the role caretaker or admin.
    #[command(after_long_help = "\
The other servers close their connections to it, refuse its key, block its addresses, and take over its endpoints. It stays listed
until you remove it, and can return only with a new key. The command is refused if too few voters would be left.

Examples:
  stead isolate b --reason 'sshd was replaced'
  stead remove b && stead admit b=10.0.0.2 --out ./b-new     # after you reinstalled it")]
    Isolate {
        /// The server
        node: Name,
        /// The reason, shown in the incident
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Return once the change is stored; do not wait until the others have isolated it
        #[arg(long)]
        no_wait: bool,
    },
    /// Confirm that you changed a server's SSH host key
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
The servers check each other's SSH host keys and remember the first one that they see. A different key may mean that an attacker
controls the server. Until you accept it, that server cannot lead, and serves only if no other server can. Compare the key first, on
the server's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub

Examples:
  stead accept b                          # shows both keys, and asks
  stead accept b --host-key SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU")]
    Accept {
        /// The server
        node: Name,
        /// The new key [default: the one that the other servers see]
        #[arg(long, value_name = "FINGERPRINT")]
        host_key: Option<HostKey>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Add an isolated server again, after you reinstalled it
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
Reinstall the server first; cleaning it is not enough. It gets a new key, and starts on probation: it copies the mesh's data, but
neither votes nor serves. After the probation it takes the role in --role by itself. `stead undrain` ends the probation sooner.
You can run the command again at any time, like `stead admit`.

Examples:
  stead readmit b=10.0.0.2 --out ./b-new
  stead readmit b=10.0.0.2 --out ./b-new --probation 7d
  stead readmit w=10.0.0.5 --role witness --out ./w-new")]
    Readmit {
        /// The server, and where its files go
        #[command(flatten)]
        admit: AdmitArgs,
        /// How long the probation lasts
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = probation)]
        probation: Duration,
    },
    /// Change a server's role: voter, witness or learner
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
Examples:
  stead role d voter       # votes after it has been up to date for 30 s
  stead role d learner     # copies all data, may serve endpoints, has no vote")]
    Role {
        /// The server
        node: Name,
        /// Its new role
        #[arg(value_enum)]
        role: NodeRole,
        /// Return once the change is stored; do not wait until it has lost its vote
        #[arg(long)]
        no_wait: bool,
    },
    /// Predict what still works if some servers are lost
    #[command(after_long_help = foresight::WHAT_IF)]
    WhatIf(WhatIfArgs),
    /// Restore the mesh after most voters are lost for good
    ///
    /// Needs the role admin.
    #[command(after_long_help = foresight::RECOVER)]
    Recover(RecoverArgs),
    /// Apply a site file: endpoints, services, notifications
    ///
    /// Needs the role admin.
    #[command(after_long_help = "\
Examples:
  stead apply site.toml --check     # only show what would change
  stead apply site.toml
  stead apply site.toml --base 7    # refuse if the site has changed since version 7

An endpoint with `exec = [\"/usr/local/bin/move\"]` is moved by that program. The server that takes the endpoint over runs
`move claim ENDPOINT ADDRESS EPOCH`, the server that gives it up runs `move release …`, each for up to 10 s. A release can come
late, during the next claim, or never, because a dead server runs nothing. So the program must be safe to run twice, and your
provider must refuse an EPOCH lower than the highest one it has seen. An epoch is PLAN.RANK: compare PLAN first, then RANK.")]
    Apply(ApplyArgs),
    /// Show the site file that is in use, or go back to an earlier one
    #[command(
        subcommand,
        after_long_help = "\
Examples:
  stead site show > site.toml
  stead site history"
    )]
    Site(SiteCommand),
    /// Show the health of the mesh live
    #[command(after_long_help = "\
Keys: arrows or Tab select, Enter shows details, a digit shows that server, ? shows all keys, q quits. It also works over a slow
connection: the second line shows how old the data is, and a server that you cannot reach is shown as the others see it. Without
a terminal, and with --json, it prints each change.

Examples:
  stead watch
  stead watch --interval 5s       # less traffic
  stead watch --json | jq -c 'select(.fact | startswith(\"endpoint.\"))'")]
    Watch {
        /// How often to update
        #[arg(long, value_name = "TIME", default_value = "1s", value_parser = time)]
        interval: Duration,
    },
    /// Manage the people who may control the mesh, and their keys
    #[command(
        subcommand,
        after_long_help = "\
Examples:
  stead operator list
  stead operator add bob --role caretaker --out ./bob"
    )]
    Operator(OperatorCommand),
    /// Print metrics of all servers for Prometheus
    #[command(after_long_help = "\
With the textfile collector of node_exporter, let cron write the file on any machine that reaches the mesh. Or let each agent serve
its own metrics, with this in agent.toml:

  [metrics]
  listen = \"127.0.0.1:7833\"

Alerts and a dashboard are in deploy/monitoring of the source. If no server answers, the exit code is 3, and the metrics say so.

Examples:
  stead metrics | grep serving
  stead metrics -o /var/lib/prometheus/node-exporter/stead.prom")]
    Metrics {
        /// Write to this file, which is replaced atomically
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// Show who is notified of incidents, and whether it arrives
    #[command(after_long_help = "\
The recipients are in site.toml, under [notify.NAME]. A notification that cannot be delivered is retried, first after 10 seconds,
later every hour, also if the sending server dies. --test sends a test to every recipient (role caretaker or admin); the exit code
is 3 if one did not arrive.

Examples:
  stead notify
  stead notify --test
  stead notify --json | jq -r '.recipients[] | select(.failing) | [.name, .failing] | @tsv'")]
    Notify {
        /// Send a test to every recipient, and wait until it arrives
        #[arg(long)]
        test: bool,
    },
    /// Write a report of the last weeks: incidents, outages, what to do
    #[command(after_long_help = report::HELP)]
    Report(ReportArgs),
    /// Print shell completions
    #[command(
        hide = true,
        after_long_help = "\
Examples:
  stead completions bash > /etc/bash_completion.d/stead
  stead completions fish > ~/.config/fish/completions/stead.fish"
    )]
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write manual pages
    #[command(
        hide = true,
        after_long_help = "\
Examples:
  stead man /usr/local/share/man/man1
  stead man . && man ./stead.1"
    )]
    Man {
        /// The directory for them
        directory: PathBuf,
    },
}

/// What `stead demo` shows.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Number of servers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    pub nodes: u8,
    /// Do not wait for Enter between scenes
    #[arg(long)]
    pub auto: bool,
    /// Keep the mesh running at the end, until Ctrl-C
    #[arg(long)]
    pub keep: bool,
    /// Write a chart of the run to this SVG file
    #[arg(long, value_name = "FILE")]
    pub picture: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_arguments_fit_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_two_examples_in_its_help() {
        fn visit(command: &clap::Command) {
            for sub in command.get_subcommands() {
                let help = sub.get_after_long_help().map(ToString::to_string).unwrap_or_default();
                let examples = help.lines().filter(|line| line.trim_start().starts_with("stead ")).count();
                assert!(examples >= 2, "{}", sub.get_name());
                visit(sub);
            }
        }
        visit(&Cli::command());
    }
}
