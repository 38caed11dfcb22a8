//! The status page that every node serves to visitors.

pub mod spec;
