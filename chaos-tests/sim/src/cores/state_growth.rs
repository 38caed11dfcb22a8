//! Detects unbounded state in the cores, over weeks of virtual time with faults but no restarts.
//!
//! The length of a field's `Debug` output stands for its size. This covers every collection, including future
//! ones.

use super::world::World;
use crate::mesh::step_log::StepLog;
use crate::mesh::swarm::{Fault, HostFault, Shape};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// No fault restarts an agent, as that would reset its state.
const FAULTS: [Fault; 12] = [
    Fault::LinkQuality,
    Fault::Cut(Shape::One),
    Fault::Cut(Shape::Halves),
    Fault::Cut(Shape::Some),
    Fault::Cut(Shape::OneWay),
    Fault::Host(HostFault::Application),
    Fault::Host(HostFault::WallClock),
    Fault::Host(HostFault::Halt),
    Fault::Host(HostFault::Mute),
    Fault::Host(HostFault::Front),
    Fault::Host(HostFault::Address),
    Fault::Host(HostFault::Move),
];
/// A run is divided into this many equal parts.
const PARTS: u32 = 8;
/// Allowed growth between the halves of a run, in percent, because numbers get longer.
const GAINS_MAX: usize = 10;
/// Additional allowance, for small fields.
const BYTES_MAX: usize = 256;

/// The size of one field in the largest core, in bytes: the minimum in each part of the run. Temporary
/// entries do not raise the minimum, but leaks do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FieldSizes(pub Vec<usize>);

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub struct GrowthResult {
    /// How often an endpoint went to another server.
    pub takeovers: u64,
    /// Committed log entries.
    pub entries: u64,
    /// Sizes by field.
    pub kept: BTreeMap<String, FieldSizes>,
    /// The rule that was broken.
    pub violation: Option<String>,
}

impl FieldSizes {
    /// Whether the field still grows in the second half.
    #[must_use]
    pub fn grows(&self) -> bool {
        let (first, second) = self.0.split_at(self.0.len() / 2);
        let most = |part: &[usize]| part.iter().copied().max().unwrap_or_default();
        most(second) > most(first) * (100 + GAINS_MAX) / 100 + BYTES_MAX
    }
}

impl GrowthResult {
    /// The fields that appear to be unbounded.
    pub fn growing(&self) -> impl Iterator<Item = (&str, &FieldSizes)> {
        self.kept.iter().filter(|(_, kept)| kept.grows()).map(|(field, kept)| (field.as_str(), kept))
    }
}

/// Runs one seed. `calm` is the sampling interval, and the longest pause between faults or commands. Calls
/// `told` after each part.
#[must_use]
pub fn live(seed: u64, lasts: Duration, calm: Duration, told: impl Fn(u32)) -> GrowthResult {
    let mut world = World::new(seed, StepLog::default());
    world.plan.faults = FAULTS.into();
    let calm_ms = u64::try_from(calm.as_millis()).unwrap_or(u64::MAX);
    (world.plan.calm_ms, world.plan.orders_ms) = (calm_ms, calm_ms);
    world.start_faults();
    let mut kept: BTreeMap<String, FieldSizes> = BTreeMap::new();
    let looks = (lasts.as_secs() / calm.as_secs().max(1)).max(PARTS.into());
    for look in 0..looks {
        world.run(world.now + calm_ms * 1_000_000);
        let part = usize::try_from(look * u64::from(PARTS) / looks).unwrap_or_default();
        for (field, bytes) in fullest(&world) {
            let parts = &mut kept.entry(field).or_default().0;
            parts.resize(parts.len().max(part + 1), usize::MAX);
            if let Some(least) = parts.get_mut(part) {
                *least = bytes.min(*least);
            }
        }
        if (look + 1) * u64::from(PARTS) / looks > look * u64::from(PARTS) / looks {
            told(u32::try_from(part + 1).unwrap_or(PARTS));
        }
    }
    let outcome = world.outcome(seed);
    GrowthResult {
        takeovers: outcome.takeovers,
        entries: outcome.entries,
        kept,
        violation: outcome.violation,
    }
}

/// The largest size of each field over all cores.
fn fullest(world: &World) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for agent in world.hosts.values().filter_map(|host| host.agent.as_ref()) {
        for (field, bytes) in fields(&format!("{:#?}", agent.mesh)) {
            let most: &mut usize = found.entry(field).or_default();
            *most = bytes.max(*most);
        }
    }
    found
}

/// The length of each field in the `{:#?}` output of a struct.
fn fields(text: &str) -> BTreeMap<String, usize> {
    let (mut found, mut current) = (BTreeMap::new(), String::new());
    for line in text.lines() {
        let field =
            line.strip_prefix("    ").filter(|rest| rest.starts_with(|c: char| c.is_ascii_lowercase()));
        if let Some((name, _)) = field.and_then(|field| field.split_once(':')) {
            name.clone_into(&mut current);
        }
        *found.entry(current.clone()).or_default() += line.trim_start().len();
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_field_is_measured_with_all_that_is_in_it() {
        #[derive(Debug)]
        #[expect(dead_code, reason = "it is only printed")]
        struct Core {
            few: Vec<u8>,
            many: Vec<u8>,
        }
        let found = fields(&format!("{:#?}", Core { few: vec![1], many: vec![1; 100] }));
        assert!(found["few"] < 20 && found["many"] > 200, "{found:?}");
    }

    #[test]
    fn only_sustained_growth_is_reported() {
        assert!(!FieldSizes(vec![100, 5_000, 5_100, 5_200]).grows());
        assert!(!FieldSizes(vec![9_000, 10, 10, 10]).grows());
        assert!(FieldSizes(vec![1_000, 2_000, 3_000, 4_000]).grows());
    }
}
