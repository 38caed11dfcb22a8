//! `cargo lab figures`: runs all benchmarks and draws the charts.
//!
//! New rows replace those of the same benchmark in `chaos-tests/figures/rows.jsonl`. The charts are drawn
//! from all rows. Needs root, and `apt install etcd-server keepalived fastnetmon`.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context as _, ensure};
use clap::Args;
use serde_json::{Map, Value};
use stead_lab::pictures;

const BENCHES: [&str; 5] = ["failover", "rivals", "flood", "commits", "growth"];
const ROWS: &str = "rows.jsonl";

/// Run the benchmarks that have charts, and draw those.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only these benchmarks.
    #[arg(long, value_delimiter = ',', value_parser = BENCHES)]
    only: Vec<String>,
    /// Override each benchmark's number of runs.
    #[arg(long)]
    runs: Option<usize>,
    /// Only draw the charts from the existing rows.
    #[arg(long)]
    draw: bool,
    /// The directory for rows and charts.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/../figures"))]
    directory: PathBuf,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let (file, mut failed) = (options.directory.join(ROWS), Vec::new());
    let chosen = |name: &str| {
        !options.draw && (options.only.is_empty() || options.only.iter().any(|wanted| wanted == name))
    };
    for name in BENCHES.into_iter().filter(|name| chosen(name)) {
        println!("\n## {name}\n");
        let (rows, reached) = run(name, options.runs)?;
        replace(&file, name, &rows)?;
        if !reached {
            failed.push(name);
        }
    }
    for (name, picture) in pictures::draw(&read(&file)?)? {
        std::fs::write(options.directory.join(name), picture)?;
    }
    println!("\nrows and charts are in {}", options.directory.display());
    ensure!(failed.is_empty(), "these benchmarks failed: {}", failed.join(", "));
    Ok(ExitCode::SUCCESS)
}

/// Runs a benchmark and prints its tables. Returns its JSON rows and whether it passed.
fn run(name: &str, runs: Option<usize>) -> anyhow::Result<(Vec<String>, bool)> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(name).arg("--json").stdout(Stdio::piped());
    if let Some(runs) = runs {
        command.arg(format!("--runs={runs}"));
    }
    let mut child = command.spawn()?;
    let mut rows = Vec::new();
    for line in BufReader::new(child.stdout.take().context("cannot read the benchmark's output")?).lines() {
        let line = line?;
        match line.starts_with('{') {
            true => rows.push(line),
            false => println!("{line}"),
        }
    }
    Ok((rows, child.wait()?.success()))
}

fn read(file: &Path) -> anyhow::Result<Vec<Value>> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    Ok(text.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Replaces the rows of one benchmark.
fn replace(file: &Path, bench: &str, rows: &[String]) -> anyhow::Result<()> {
    let mut all = if file.exists() { read(file)? } else { Vec::new() };
    all.retain(|row| row.get("bench").is_none_or(|of| of != bench));
    for row in rows {
        let mut named = Map::from_iter([("bench".to_owned(), Value::from(bench))]);
        named.extend(serde_json::from_str::<Map<String, Value>>(row)?);
        all.push(named.into());
    }
    let lines: Vec<String> = all.iter().map(|row| format!("{row}\n")).collect();
    Ok(std::fs::write(file, lines.concat())?)
}
