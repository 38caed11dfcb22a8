//! The planner: compares the desired condition (state) with the observed one (inventory) and returns the
//! commands to commit.
//!
//! It is level-triggered and stateless, so a new leader continues where the last one stopped. It never moves
//! an endpoint: takeovers happen through leases and are recorded afterwards, and operator commands take
//! effect in `apply`. A wrong plan therefore changes which node is next, never which one serves now.

mod addresses;
mod alarms;
mod digests;
mod error_pages;
mod host_keys;
mod incidents;
pub mod inventory;
mod invitations;
pub mod liveness;
mod membership;
mod plans;
mod probation;
mod routing;
pub mod what_if;

pub(crate) use digests::differs;

use crate::command::Command;
use crate::config::Change;
use crate::features::{absence, configuration, database, fence, integrity, rebuild, release};
use crate::inventory::Inventory;
use crate::limits::PROPOSALS_MAX;
use crate::state::State;
use alloc::vec::Vec;

/// The voter change that the leader should propose now, if one would be accepted.
#[must_use]
pub fn next_voters(state: &State, inventory: &Inventory) -> Option<Change> {
    membership::next(state, inventory).map(|(change, _)| change)
}

/// Everything that a leader should propose now, the most urgent first, at most [`PROPOSALS_MAX`].
#[must_use]
pub fn plan(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let takeovers = database::planner::takeovers(state, inventory, unix_ms);
    // A new plan for the endpoint would void the evidence of a fast takeover, so it waits for the next round.
    if !takeovers.is_empty() {
        return takeovers;
    }
    let mut commands = after_takeovers(state, inventory, unix_ms);
    commands.truncate(PROPOSALS_MAX);
    commands
}

/// Everything that is due, of which nothing can hide the rest.
pub(crate) fn all_due(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let mut commands = database::planner::takeovers(state, inventory, unix_ms);
    commands.extend(after_takeovers(state, inventory, unix_ms));
    commands
}

fn after_takeovers(state: &State, inventory: &Inventory, unix_ms: u64) -> Vec<Command> {
    let mut commands = plans::plan(state, inventory, unix_ms);
    commands.extend(database::planner::plan(state, inventory, unix_ms));
    commands.extend(membership::plan(state, inventory, unix_ms));
    commands.extend(fence::planner::plan(state, inventory, unix_ms));
    commands.extend(host_keys::plan(state, inventory));
    commands.extend(addresses::plan(state, inventory));
    commands.extend(probation::plan(state, inventory, unix_ms));
    commands.extend(invitations::plan(state, inventory));
    commands.extend(absence::planner::plan(state, inventory, unix_ms));
    commands.extend(rebuild::planner::plan(state, inventory, unix_ms));
    commands.extend(configuration::planner::plan(state, inventory));
    commands.extend(release::planner::plan(state, inventory, unix_ms));
    commands.extend(incidents::plan(state, inventory, unix_ms));
    commands.extend(integrity::planner::plan(state, inventory));
    commands
}
