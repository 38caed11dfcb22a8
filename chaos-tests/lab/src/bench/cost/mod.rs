//! Measures the overhead of the sensors and the SYN limit, per packet and in the agent.
//!
//! `cargo lab sensors --cost` prints it; `chaos-tests/lab/tests/cost.rs` runs a short one.
//!
//! **Invariant.** A failed measurement is an error, never a zero. Packets stay in this process's namespaces,
//! and each round is bounded in time and packets.
//!
//! Deliberately absent: thresholds, because machines and their load differ. Results are printed with their
//! spread, and variants are compared within a round.

mod figure;
mod forwarding;
mod frames;
mod programs;
mod reading;
mod setup;
mod stream;
mod table;
mod topology;

pub use figure::Figure;
pub use forwarding::{Forwarded, Load};
pub use programs::ProgramCost;
pub use reading::TaskCost;
pub use setup::Setup;
pub use stream::Streamed;

use anyhow::Context as _;
use forwarding::Extent;
use serde::Serialize;
use std::time::Duration;

/// The size of the measurement.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    program_rounds: u32,
    program_runs: u32,
    forwarding: Extent,
    stream_rounds: u32,
    stream_time: Duration,
    ticks: u32,
    tick: Duration,
}

impl Plan {
    /// About 45 seconds, for publishable results.
    #[must_use]
    pub const fn full() -> Self {
        Self {
            program_rounds: 9,
            program_runs: 100_000,
            forwarding: Extent { rounds: 7, time: Duration::from_millis(150), packets_max: 1_000_000 },
            stream_rounds: 7,
            stream_time: Duration::from_millis(200),
            ticks: 200,
            tick: Duration::from_millis(100),
        }
    }

    /// A few seconds, as a smoke test.
    #[must_use]
    pub const fn short() -> Self {
        Self {
            program_rounds: 1,
            program_runs: 100,
            forwarding: Extent { rounds: 1, time: Duration::from_millis(50), packets_max: 20_000 },
            stream_rounds: 1,
            stream_time: Duration::from_millis(50),
            ticks: 20,
            tick: Duration::from_millis(20),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Costs {
    /// The BPF programs alone.
    pub programs: Vec<ProgramCost>,
    /// Small packets through a router.
    pub forwarded: Vec<Forwarded>,
    /// A TCP stream.
    pub streamed: Vec<Streamed>,
    /// The agent's thread.
    pub chores: Vec<TaskCost>,
}

impl Costs {
    /// Measures everything, one thing at a time. Needs root, nft and iproute2.
    pub fn measure(plan: Plan) -> anyhow::Result<Self> {
        let programs = programs::measure(plan.program_rounds, plan.program_runs)
            .context("test-run the sensor's BPF programs")?;
        let testbed = topology::Testbed::build().context("build a sender, a router and a sink")?;
        Ok(Self {
            programs,
            forwarded: forwarding::measure(&testbed, plan.forwarding).context("forward packets")?,
            streamed: stream::measure(&testbed, plan.stream_rounds, plan.stream_time).context("stream")?,
            chores: reading::measure(&testbed, plan.ticks, plan.tick).context("read the sensors")?,
        })
    }
}
