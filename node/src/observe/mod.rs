//! What operators see of an agent: metrics, and the names of log events.

pub mod log_events;
pub mod metrics;
