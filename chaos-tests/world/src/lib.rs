//! Runs the cores of a mesh without I/O: for the tests of `stead-proto`, the simulations and the benchmarks.
//!
//! [`fixtures`] says how a mesh begins, [`server`] how a core starts, and [`effects`] what its effects do. Network, Raft and
//! time come from one of two [`effects::Surroundings`]: [`scripted`], which a test controls, or the simulation `cores`,
//! which draws them from a seed.
//!
//! **Invariant.** This package needs only `stead-proto`, so that the tests of that stay quick to build.

pub mod effects;
pub mod fixtures;
pub mod scripted;
pub mod server;
