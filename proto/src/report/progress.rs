//! What a node signs so that its peers can prove a rollback to it (rule P3).

use super::Report;
use crate::sign::Statement;
use serde::{Deserialize, Serialize};

/// A node's own statement of its progress. It is small enough for the answer to a rollback check, which a report is not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Progress {
    pub incarnation: u64,
    pub term: u64,
    pub durable: (u64, u64),
}

impl Statement for Progress {
    const CONTEXT: &'static str = "stead progress v1";
    const BYTES_MAX: usize = 64;
}

impl Progress {
    #[must_use]
    pub const fn of(report: &Report) -> Self {
        Self { incarnation: report.incarnation, term: report.log.term, durable: report.log.durable }
    }
}
