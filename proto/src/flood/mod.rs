//! SYN floods: the counts of the sensors go in, throttling and alarms come out.

pub mod detect;
pub mod monitor;
pub mod telemetry;
