//! The confirmed rules on disk. After a reboot they are loaded at once, before the agent has caught up with the log.

use crate::base::replace;
use std::io::{self};
use std::path::Path;

/// The file is a script for nft. Its first line is a comment with the two numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Saved {
    /// The log index of the state that the script was made from.
    pub(super) applied: u64,
    /// The log index of the last trial that this server has begun. It never begins one again.
    pub(super) trial: u64,
    pub(super) script: String,
}

impl Saved {
    /// A missing or damaged file means no rules, until the log says otherwise.
    pub(super) fn read(path: &Path) -> Self {
        let parse = |text: String| {
            let (head, script) = text.strip_prefix("# ")?.split_once('\n')?;
            let (applied, trial) = head.split_once(' ')?;
            Some(Self { applied: applied.parse().ok()?, trial: trial.parse().ok()?, script: script.into() })
        };
        std::fs::read_to_string(path).ok().and_then(parse).unwrap_or_default()
    }

    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        let text = format!("# {} {}\n{}", self.applied, self.trial, self.script);
        replace::file(path, replace::PRIVATE, text.as_bytes())
    }
}
