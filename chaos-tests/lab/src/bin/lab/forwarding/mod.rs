//! `cargo lab forwarding`: what forwarding costs, and what it gains.
//!
//! Prints tables for `docs/measurements.md`. Needs root, and `apt install bind9 nftables haproxy wrk openssl`.

mod churn;
mod faults;
pub(crate) mod speed;

use std::process::ExitCode;

use clap::{Args, ValueEnum};

/// Measure what forwarding costs, and what it gains.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[arg(default_value = "speed")]
    part: Part,
    /// Runs per fault.
    #[arg(long, default_value_t = 20)]
    runs: usize,
    /// How long the churn lasts.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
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

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let program = std::env::current_exe()?;
    match options.part {
        Part::Speed => speed::run(&program),
        Part::Moves => faults::moves(&program, options.runs),
        Part::Deployment => faults::deployment(&program, options.runs),
        Part::Death => faults::death(&program, options.runs),
        Part::Churn => churn::run(&program, options.minutes),
    }
    .map(|()| ExitCode::SUCCESS)
}
