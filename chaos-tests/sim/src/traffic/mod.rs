//! Simulated outbound traffic for evaluating the flood detectors: eight legitimate profiles, and floods on
//! top.
//!
//! **Invariant.** A seed determines every SYN. The detectors get only [`stead_proto::telemetry::Sample`]s, as
//! in the agent. The profiles are synthetic, for lack of published measurements: they show that the
//! thresholds have a margin, not that they suit every server.

pub mod chance;
pub mod flood;
pub mod profile;
pub mod source;
pub mod trial;
