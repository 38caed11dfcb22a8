//! Real agents under faults, benchmarks, fakes of providers, and fuzz targets.

pub mod bench;
pub mod fakes;
pub mod fuzz;
pub mod lab;
pub mod ledger;
pub mod under_test;

pub use bench::{commits, cost, footprint, growth, pictures, rivals};
pub use fakes::{name_servers, providers};
pub use lab::{adversary, bad_input, benign_fault, chaos, deploy_walk, failover, flood, soak, upgrade_walk};
