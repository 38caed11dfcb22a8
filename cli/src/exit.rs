//! Exit codes, and the errors of commands.
//!
//! **Invariant.** Scripts rely on the codes, so they never change. [`CODES`] documents them in `--help` and
//! the manual page.

use crate::document::Problem;
use std::process::ExitCode;

pub const CODES: &str = "\
Exit codes:
  0  done; status: healthy; doctor: nothing to do
  1  failed or refused: the message says why
  2  invalid input or usage; nothing was changed
  3  status, doctor, what-if: something is wrong or needs to be done;
     other commands: no majority answers, or the change is stored but not carried out yet
  4  unknown: the change may or may not be stored; check before you try again
  5  agent: start it again at once";

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Ok,
    Failed,
    /// Bad input or usage; nothing was changed.
    Input,
    /// The mesh is degraded, has no quorum, needs attention, or has not yet carried out a committed change.
    Degraded,
    /// A change may or may not be committed.
    Unknown,
    /// The agent has to be started again.
    Again,
    /// The code of a program that the command has run for the user.
    Of(u8),
}

impl Exit {
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Failed => 1,
            Self::Input => 2,
            Self::Degraded => 3,
            Self::Unknown => 4,
            Self::Again => 5,
            Self::Of(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// Why a command failed. The text tells the operator what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("{0}")]
    Failed(String),
    /// All problems found in invalid files.
    #[error("{}", lines(.0))]
    Problems(Vec<Problem>),
    /// Invalid arguments.
    #[error("{0}")]
    Usage(String),
    /// No majority of the voters answered.
    #[error("{0}")]
    NoQuorum(String),
    /// A change may or may not be committed.
    #[error("{0}")]
    Unknown(String),
    /// Nothing failed, but the agent has to be started again.
    #[error("{0}")]
    Again(String),
    /// The reader closed standard output; no message is printed.
    #[error("the output was closed")]
    Closed,
}

impl Failure {
    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Failed(_) => Exit::Failed,
            Self::Problems(_) | Self::Usage(_) => Exit::Input,
            Self::NoQuorum(_) => Exit::Degraded,
            Self::Unknown(_) => Exit::Unknown,
            Self::Again(_) => Exit::Again,
            Self::Closed => Exit::Ok,
        }
    }

    #[must_use]
    pub fn problems(&self) -> &[Problem] {
        match self {
            Self::Problems(problems) => problems,
            Self::Failed(_)
            | Self::Usage(_)
            | Self::NoQuorum(_)
            | Self::Unknown(_)
            | Self::Again(_)
            | Self::Closed => &[],
        }
    }
}

fn lines(problems: &[Problem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_exit_code_is_documented() {
        for exit in [Exit::Ok, Exit::Failed, Exit::Input, Exit::Degraded, Exit::Unknown, Exit::Again] {
            assert!(CODES.contains(&format!("\n  {}  ", exit.code())), "{exit:?}");
        }
    }
}
