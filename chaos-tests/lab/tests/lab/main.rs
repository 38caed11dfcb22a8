//! The tests with real agents in the lab, except those of `lab_data`. They share one binary so that two meshes run at a time, since each
//! mostly waits for leases, elections or external checks.
//!
//! Needs root: `cargo test -p stead-lab --test lab`; `… --test lab hostile::` runs the tests of one file.

mod absence;
mod address;
mod bad_input;
mod by_name;
mod by_provider;
mod certificates;
mod chaos;
mod durability;
mod flood;
mod forwarding;
mod graceful_stop;
mod honest_faults;
mod host;
mod hostile;
mod membership;
mod notifications;
mod scenarios;
mod servers;
mod traces;
