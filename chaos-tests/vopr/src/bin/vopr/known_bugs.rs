//! Plants every known bug, and prints how long it took to find it.

use anyhow::ensure;
use std::io::{Write, stdout};
use stead_vopr::known_bugs::all;

pub(crate) fn main() -> anyhow::Result<()> {
    let program = std::env::current_exe()?;
    let mut missed = 0;
    writeln!(stdout(), "| bug | found by | CPU time |\n|---|---|---|")?;
    for bug in all() {
        let (hunt, (what, by)) = (bug.hunt(&program)?, bug.what());
        let cpu = format!("{:.1} s", hunt.cpu.as_secs_f64());
        missed += u32::from(!hunt.found);
        writeln!(stdout(), "| {what} | {by} | {} |", if hunt.found { cpu } else { format!("NOT in {cpu}") })?;
    }
    ensure!(missed == 0, "the searches missed {missed} planted bugs");
    Ok(())
}
