//! `cargo sim vopr` and `cargo sim known_bugs`. They are apart from the other simulations because they need the agent, and
//! because this program replaces the source of randomness.

mod find_step;
mod known_bugs;
mod search;
mod sys;

use clap::Parser;
use stead_sim::commands::cores;

#[derive(Debug, Parser)]
#[command(bin_name = "cargo sim")]
enum Command {
    Vopr(search::Arguments),
    /// Plant each known bug in turn, and print the seed that finds it.
    #[command(name = "known_bugs", alias = "known-bugs")]
    KnownBugs,
    // A planted bug switches a rule off for a whole process, so `known_bugs` starts this program for each run.
    #[command(hide = true)]
    Cores(cores::Arguments),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Vopr(arguments) => search::main(arguments),
        Command::KnownBugs => known_bugs::main(),
        Command::Cores(arguments) => cores::main(arguments),
    }
}
