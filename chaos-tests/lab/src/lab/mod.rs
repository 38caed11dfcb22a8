//! Scenarios that run real agents in network namespaces and inject faults. They need root.

pub mod adversary;
pub mod bad_input;
pub mod benign_fault;
pub mod chaos;
pub mod database;
pub mod deploy_walk;
pub mod failover;
pub mod flood;
pub mod forwarding;
pub mod host;
pub mod one_hour;
pub mod soak;
pub mod upgrade_walk;
