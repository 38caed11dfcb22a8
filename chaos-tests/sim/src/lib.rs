//! Deterministic simulations in virtual time that need only `stead-proto`. A seed replays a run exactly.

pub mod absence;
pub mod commands;
pub mod cores;
pub mod database;
pub mod files;
pub mod forged_raft;
pub mod jobs;
pub mod lease_search;
pub mod mesh;
mod models;
pub mod planted;
pub mod releases;
pub mod rng;
pub mod tally;
pub mod three_weeks;
pub mod traffic;
pub mod trials;
