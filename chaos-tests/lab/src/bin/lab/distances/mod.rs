//! `cargo lab distances`: what stead achieves between distant servers, beside an earlier build and beside its rivals.
//!
//! Prints a table for `docs/measurements.md`. Needs root, and
//! `apt install bind9 haproxy keepalived nftables openssh-server openssl postgresql rsync sqlite3`.

mod files;
mod mirror;
mod network;
mod relay;
mod steady;
mod takeover;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use stead_lab::lab::database::first_copy::Uploads;

/// Measure takeovers, files and databases between distant servers.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cargo lab distances --before ../old/target/release/stead\n  cargo lab distances takeover hang\n  cargo lab distances --steady 30"
)]
pub(crate) struct Options {
    /// Measure only these.
    parts: Vec<Part>,
    /// Also measure this earlier build of `stead`. It must have the demo.
    #[arg(long, value_name = "PATH")]
    before: Option<PathBuf>,
    /// Instead, count needless takeovers for so many minutes, with all cores busy and with 1 % loss.
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["parts", "before"])]
    steady: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    Takeover,
    Lan,
    SecondLoss,
    Hang,
    Domains,
    Idle,
    Forwarding,
    SmallFiles,
    LargeFiles,
    ChangedFile,
    SmallMirror,
    LargeMirror,
    AppendedLine,
    Rename,
    Sqlite,
    Relay,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Before,
    Now,
    Rival,
}

/// One build under measurement, and the table for its figures.
struct Bench<'a> {
    program: &'a Path,
    column: Column,
    rows: &'a mut Vec<(String, [String; 3])>,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let program = std::env::current_exe()?;
    if let Some(minutes) = options.steady {
        return steady::run(&program, Duration::from_secs(minutes * 60));
    }
    let before =
        options.before.map(|path| path.canonicalize().with_context(|| format!("find {}", path.display())));
    let builds = Vec::from_iter(
        before.transpose()?.map(|path| (path, Column::Before)).into_iter().chain([(program, Column::Now)]),
    );
    let (begun, mut rows, mut code) = (Instant::now(), Vec::new(), ExitCode::SUCCESS);
    for part in if options.parts.is_empty() { Part::value_variants() } else { &options.parts } {
        for (program, column) in &builds {
            eprintln!("{} s: {part:?}, {column:?}", begun.elapsed().as_secs());
            if let Err(error) = part.measure(&mut Bench { program, column: *column, rows: &mut rows }) {
                eprintln!("error: {error:#}");
                code = ExitCode::FAILURE;
            }
        }
    }
    println!("| | before | now | rival |\n|---|---|---|---|");
    rows.iter().for_each(|(name, cells)| println!("| {name} | {} |", cells.join(" | ")));
    eprintln!("{} s in all", begun.elapsed().as_secs());
    Ok(code)
}

impl Part {
    fn measure(self, bench: &mut Bench<'_>) -> anyhow::Result<()> {
        match self {
            Self::Takeover => takeover::at_distances(bench),
            Self::Lan => takeover::with_lan(bench),
            Self::SecondLoss => takeover::second_loss(bench),
            Self::Hang => takeover::hang(bench),
            Self::Domains => takeover::ten_domains(bench),
            Self::Idle => takeover::idle(bench),
            Self::Forwarding => {
                let [ours, theirs] = crate::forwarding::speed::open_connection_us(bench.program)?;
                let row = "a forwarded request on an open connection, no delay";
                bench.set(row, format!("{ours:.0} µs"));
                bench.set_rival(row, || Ok(format!("HAProxy: {theirs:.0} µs")))
            }
            Self::SmallFiles => files::first_copy(bench, files::SMALL),
            Self::LargeFiles => files::first_copy(bench, files::LARGE),
            Self::ChangedFile => files::changed_file(bench),
            Self::SmallMirror => files::first_copy(bench, Uploads { is_mirror: true, ..files::SMALL }),
            Self::LargeMirror => files::first_copy(bench, Uploads { is_mirror: true, ..files::LARGE }),
            Self::AppendedLine => mirror::appended_line(bench),
            Self::Rename => mirror::rename(bench),
            Self::Sqlite => files::sqlite(bench),
            Self::Relay => relay::measure(bench),
        }
    }
}

impl Bench<'_> {
    fn set(&mut self, row: &str, figure: String) {
        self.put(row, self.column, figure);
    }

    /// A rival is measured once, beside the present build.
    fn set_rival(
        &mut self,
        row: &str,
        measure: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        if self.column == Column::Now {
            self.put(row, Column::Rival, measure()?);
        }
        Ok(())
    }

    fn put(&mut self, row: &str, column: Column, figure: String) {
        eprintln!("    {row}: {figure}");
        if self.rows.iter().all(|(name, _)| name != row) {
            self.rows.push((row.into(), Default::default()));
        }
        let Some((_, [before, now, rival])) = self.rows.iter_mut().find(|(name, _)| name == row) else {
            return;
        };
        *match column {
            Column::Before => before,
            Column::Now => now,
            Column::Rival => rival,
        } = figure;
    }
}

/// The median and the longest of so many runs.
fn repeat(runs: usize, mut run: impl FnMut() -> anyhow::Result<Duration>) -> anyhow::Result<String> {
    median_and_longest((0..runs).map(|_| Ok(run()?.as_millis())).collect::<anyhow::Result<_>>()?)
}

fn median_and_longest(mut times_ms: Vec<u128>) -> anyhow::Result<String> {
    times_ms.sort_unstable();
    let (median, longest) =
        times_ms.get(times_ms.len() / 2).zip(times_ms.last()).context("there was no run")?;
    Ok(format!("{median}, {longest} ms"))
}
