//! `cargo sim NAME`: the simulations that need no agent, as subcommands of one program.

use clap::Parser;
use stead_sim::commands::{cores, detectors, lease_search, three_weeks, trials};

#[derive(Debug, Parser)]
#[command(bin_name = "cargo sim")]
enum Command {
    Cores(cores::Arguments),
    Detectors(detectors::Arguments),
    #[command(name = "lease_search", alias = "lease-search")]
    LeaseSearch(lease_search::Arguments),
    ThreeWeeks(three_weeks::Arguments),
    Trials(trials::Arguments),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Cores(arguments) => cores::main(arguments),
        Command::Detectors(arguments) => detectors::main(arguments),
        Command::LeaseSearch(arguments) => lease_search::main(arguments),
        Command::ThreeWeeks(arguments) => three_weeks::main(&arguments),
        Command::Trials(arguments) => trials::main(arguments),
    }
}
