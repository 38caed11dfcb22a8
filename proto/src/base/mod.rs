//! What every other module builds on: ids, time, signatures, encoding and limits.

pub mod codec;
pub mod cron;
pub mod id;
pub mod limits;
pub mod machine;
#[cfg(not(feature = "weaken"))]
pub(crate) mod marks;
#[cfg(feature = "weaken")]
pub mod marks;
pub(crate) mod peak;
pub mod root_code;
pub mod rules;
pub mod sentences;
mod shell;
pub mod sign;
pub(crate) mod text;
pub mod time;
