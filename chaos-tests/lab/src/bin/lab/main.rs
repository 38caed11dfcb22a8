//! `cargo lab NAME`: scenarios and benchmarks with real agents, as subcommands of one program.
//!
//! The processes of a lab run this same program. With any other first argument, it is `stead`.

mod break_in;
mod chaos;
mod commits;
mod data;
mod deploy_walk;
mod distances;
mod failover;
mod figures;
mod flood;
mod forwarding;
mod growth;
mod hostile;
mod idle_cost;
mod profiles;
mod rivals;
mod sensors;
mod soak;
mod three_weeks;
mod upgrade_walk;

use clap::{Parser, Subcommand as _};
use std::process::ExitCode;

#[derive(Debug, Parser)]
#[command(bin_name = "cargo lab")]
enum Command {
    BreakIn(break_in::Options),
    Chaos(chaos::Options),
    Commits(commits::Options),
    Data(data::Arguments),
    /// Deploy meshes over real SSH, and interrupt a deployment at each step.
    DeployWalk,
    Distances(distances::Options),
    Failover(failover::Options),
    Figures(figures::Options),
    Flood(flood::Options),
    Forwarding(forwarding::Options),
    Growth(growth::Options),
    Hostile(hostile::Options),
    #[command(name = "idle_cost", alias = "idle-cost")]
    IdleCost(idle_cost::Options),
    Profiles(profiles::Options),
    Rivals(rivals::Options),
    Sensors(sensors::Arguments),
    Soak(soak::Options),
    ThreeWeeks(three_weeks::Options),
    UpgradeWalk(upgrade_walk::Options),
}

fn main() -> anyhow::Result<ExitCode> {
    if !std::env::args().nth(1).is_some_and(|name| Command::has_subcommand(&name)) {
        return Ok(stead_lab::under_test::main());
    }
    match Command::parse() {
        Command::BreakIn(options) => break_in::main(options),
        Command::Chaos(options) => chaos::main(options),
        Command::Commits(options) => commits::main(options),
        Command::Data(options) => data::main(options),
        Command::DeployWalk => deploy_walk::main().map(|()| ExitCode::SUCCESS),
        Command::Distances(options) => distances::main(options),
        Command::Failover(options) => failover::main(options),
        Command::Figures(options) => figures::main(options),
        Command::Flood(options) => flood::main(options),
        Command::Forwarding(options) => forwarding::main(options),
        Command::Growth(options) => growth::main(options),
        Command::Hostile(options) => hostile::main(options),
        Command::IdleCost(options) => idle_cost::main(options),
        Command::Profiles(options) => profiles::main(options),
        Command::Rivals(options) => rivals::main(options),
        Command::Sensors(options) => sensors::main(options).map(|()| ExitCode::SUCCESS),
        Command::Soak(options) => soak::main(options),
        Command::ThreeWeeks(options) => three_weeks::main(options).map(|()| ExitCode::SUCCESS),
        Command::UpgradeWalk(options) => upgrade_walk::main(options),
    }
}
