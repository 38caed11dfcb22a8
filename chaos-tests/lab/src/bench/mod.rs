//! Benchmarks: what stead costs, how it compares with keepalived and etcd, and the charts.

pub mod commits;
pub mod cost;
pub mod footprint;
pub mod growth;
pub mod pictures;
pub mod rivals;
