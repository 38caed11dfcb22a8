//! How an application is told that its certificate or its configuration files have changed.

use super::values::{is_command, is_word};
use crate::limits::COMMAND_BYTES_MAX;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// How the application is made to read new files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reload {
    Unit(String),
    Command(Vec<String>),
}

impl Reload {
    /// The command that carries it out. A stopped unit stays stopped, and reads the files when it starts.
    #[must_use]
    pub fn command(&self) -> Vec<String> {
        match self {
            Self::Unit(unit) => ["systemctl", "try-reload-or-restart", "--", unit].map(String::from).into(),
            Self::Command(command) => command.clone(),
        }
    }

    pub(crate) fn check(&self, report_error: &mut impl FnMut(&str, String)) {
        match self {
            Self::Unit(unit) if !is_word(unit) => {
                report_error("reload.unit", "write a unit's name, such as \"nginx.service\"".into());
            }
            Self::Command(command) if !is_command(command) => report_error(
                "reload.command",
                format!("begin with an absolute path, and keep the command below {COMMAND_BYTES_MAX} bytes"),
            ),
            Self::Unit(_) | Self::Command(_) => {}
        }
    }
}
