//! Simulation, fault-injecting lab scenarios, oracles and benchmarks of stead.

pub mod absence;
pub mod bench;
pub mod documents;
pub mod fakes;
pub mod fuzz;
pub mod lab;
pub mod ledger;
pub mod releases;
pub mod rng;
pub mod sim;
pub mod traffic;

pub use bench::{commits, cost, footprint, growth, pictures, rivals};
pub use fakes::{name_servers, providers};
pub use lab::{adversary, bad_input, benign_fault, chaos, deploy_walk, failover, flood, soak, upgrade_walk};
pub use sim::{cores, known_bugs, lease_search, tally, trials, vopr};
