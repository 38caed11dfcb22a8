//! Plants every known bug, and prints the seed that finds it.

use anyhow::ensure;
use std::io::{Write, stdout};
use std::time::Instant;
use stead_vopr::known_bugs::all;

pub(crate) fn main() -> anyhow::Result<()> {
    stead_proto::sign::mock::switch_on();
    let program = std::env::current_exe()?;
    let mut missed = 0;
    writeln!(stdout(), "| bug | found by | seed | time |\n|---|---|---|---|")?;
    for (bug, kept) in all() {
        let (begun, (what, by)) = (Instant::now(), bug.what());
        let found = bug.hunt(kept, &program);
        missed += u32::from(found.is_none());
        let seed = match found {
            Some(seed) if seed == kept => seed.to_string(),
            Some(seed) => format!("{seed}: keep it instead of {kept}"),
            None => "NOT FOUND".into(),
        };
        writeln!(stdout(), "| {what} | {by} | {seed} | {:.1} s |", begun.elapsed().as_secs_f64())?;
    }
    ensure!(missed == 0, "the searches missed {missed} planted bugs");
    Ok(())
}
