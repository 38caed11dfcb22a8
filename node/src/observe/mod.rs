//! Observability: metrics and the names of log events.

pub mod log_events;
pub mod metrics;
