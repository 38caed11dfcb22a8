//! `cargo run --release -p chaos-tests --bin known_bugs`: plants every known bug, and prints how long it took to find it.

use anyhow::ensure;
use chaos_tests::known_bugs::all;
use clap::Parser;
use std::io::{Write, stdout};

/// Plant each known bug in turn, and print how long the search for it took. `vopr` and `cores` must be built
/// in the same directory.
#[derive(Debug, Parser)]
struct Arguments {}

fn main() -> anyhow::Result<()> {
    Arguments::parse();
    let programs = std::env::current_exe()?.with_file_name("");
    for name in ["vopr", "cores"] {
        let program = programs.join(name);
        ensure!(
            program.exists(),
            "{} is missing: build it with `cargo build --bin {name}`",
            program.display()
        );
    }
    let mut missed = 0;
    writeln!(stdout(), "| bug | found by | CPU time |\n|---|---|---|")?;
    for bug in all() {
        let (hunt, (what, by)) = (bug.hunt(&programs)?, bug.what());
        let cpu = format!("{:.1} s", hunt.cpu.as_secs_f64());
        missed += u32::from(!hunt.found);
        writeln!(stdout(), "| {what} | {by} | {} |", if hunt.found { cpu } else { format!("NOT in {cpu}") })?;
    }
    ensure!(missed == 0, "the searches missed {missed} planted bugs");
    Ok(())
}
