//! Database failover in virtual time: real keepers and records, on a model of PostgreSQL or MariaDB.
//!
//! The leader is as bad as the log allows: it commits any request that was ever signed, and any takeover. Each
//! server sees the record late, and after a restart of its agent possibly an earlier one.
//!
//! A run fails if a commit that was acknowledged or read is missing on an open primary, if an old primary
//! acknowledges what a new one lacks, or if the database does not regain all copies once the faults end.

mod postgres;
mod world;

use stead_proto::features::database::spec::Engine;
use stead_proto::rules::Rules;

use crate::rng::Rng;
use world::World;

/// What the runs of a search have exercised.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    pub acknowledged: u64,
    pub promotions: u64,
    pub rewinds: u64,
    pub copies: u64,
}

/// A bug in a driver, which a search must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// A primary that has crashed goes on by itself: it lacks `standby.signal`, or MariaDB's `read_only`.
    StartsWritable,
    /// An image from just after a promotion starts writable, because PostgreSQL has deleted `standby.signal`.
    PromotesUnguarded,
    /// Commits stop waiting for a silent copy, as MariaDB's do by default.
    WaitTimesOut,
    /// A copy is made anew in its place, where it counts although it is incomplete.
    CopiesInPlace,
}

/// Runs the seeds in order.
///
/// # Errors
/// The first seed that fails, and why.
pub fn search(
    seeds: impl IntoIterator<Item = u64>,
    engine: Engine,
    rules: Rules,
) -> Result<Totals, (u64, String)> {
    let mut totals = Totals::default();
    for seed in seeds {
        World::new(Rng::new(seed), engine, rules, &mut totals).run(None).map_err(|why| (seed, why))?;
    }
    Ok(totals)
}

/// Why the run of this seed fails for an application without the relay, if it does.
#[must_use]
pub fn without_relay(seed: u64, engine: Engine, defect: Option<Defect>) -> Option<String> {
    World::new(Rng::new(seed), engine, Rules::SOUND, &mut Totals::default()).without_relay().run(defect).err()
}

/// Why the run of this seed fails with a defect, if it does.
#[must_use]
pub fn provoke(seed: u64, engine: Engine, defect: Defect) -> Option<String> {
    World::new(Rng::new(seed), engine, Rules::SOUND, &mut Totals::default()).run(Some(defect)).err()
}
