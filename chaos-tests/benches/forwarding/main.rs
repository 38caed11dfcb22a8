//! `cargo bench -p chaos-tests --bench forwarding`: what forwarding costs, and what it gains.
//!
//! Prints tables for `docs/measurements.md`. Needs root, and `apt install bind9 nftables haproxy wrk openssl`.
#![allow(missing_docs)]

mod churn;
mod faults;
mod speed;

use std::process::ExitCode;

use clap::{Parser, ValueEnum};

#[derive(Debug, Parser)]
struct Options {
    #[arg(default_value = "speed")]
    part: Part,
    /// Runs per fault.
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// How long the churn lasts.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
    /// Passed by `cargo bench`; ignored.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Throughput, latency and memory, next to HAProxy.
    Speed,
    /// Application crash and planned move.
    Moves,
    /// Rolling deployment.
    Deployment,
    /// Server death, next to plain DNS failover. A run takes one TTL.
    Death,
    /// Short and long connections without a fault.
    Churn,
}

fn main() -> anyhow::Result<ExitCode> {
    // Lab processes run this same binary.
    if let Some(code) = chaos_tests::flood::part(&std::env::args_os().collect::<Vec<_>>()) {
        return Ok(code);
    }
    let (options, program) = (Options::parse(), std::env::current_exe()?);
    match options.part {
        Part::Speed => speed::run(&program),
        Part::Moves => faults::moves(&program, options.runs),
        Part::Deployment => faults::deployment(&program, options.runs),
        Part::Death => faults::death(&program, options.runs),
        Part::Churn => churn::run(&program, options.minutes),
    }
    .map(|()| ExitCode::SUCCESS)
}
