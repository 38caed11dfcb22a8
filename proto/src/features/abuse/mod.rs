//! The statement that a provider expects after one of its servers has sent a flood.

pub mod spec;
