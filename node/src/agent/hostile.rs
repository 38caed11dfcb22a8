//! Hostile agent behaviour for chaos-tests, as an attacker with root access could cause it.
//!
//! The agent sends no false reports. It either censors commands as a validly elected leader, or serves
//! without reporting. The mode is read from a file and may change at any time.

use std::path::PathBuf;
use std::sync::OnceLock;

use stead_proto::admin::Answer;
use stead_proto::command::Outcome;

/// The environment variable that names the mode file.
pub const HOSTILE_FILE: &str = "STEAD_HOSTILE";

/// How a leader avoids committing a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Censor {
    /// Never answers.
    Sits,
    /// Claims that the command is committed.
    Lies,
    /// Claims that its disk is full.
    Refuses,
}

/// The current content of the mode file.
fn mode() -> Option<String> {
    static FILE: OnceLock<Option<PathBuf>> = OnceLock::new();
    let file = FILE.get_or_init(|| std::env::var_os(HOSTILE_FILE).map(PathBuf::from)).as_ref()?;
    std::fs::read_to_string(file).ok()
}

/// Whether it sends no reports.
pub(super) fn is_mute() -> bool {
    mode().is_some_and(|mode| mode.trim() == "mute")
}

/// The censoring mode, if one is set.
pub(super) fn censor() -> Option<Censor> {
    match mode()?.trim() {
        "sits" => Some(Censor::Sits),
        "lies" => Some(Censor::Lies),
        "refuses" => Some(Censor::Refuses),
        _ => None,
    }
}

impl Censor {
    /// The answer to an operator command.
    pub(super) async fn answer(self, index: u64) -> Answer {
        match self {
            Self::Sits => std::future::pending().await,
            Self::Lies => Answer::Committed { index, outcome: Outcome::Done },
            Self::Refuses => Answer::Unavailable { why: "the disk is full".into(), unknown: false },
        }
    }
}
