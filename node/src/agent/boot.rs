//! Which boot of the server this is, and when it began.

use std::path::Path;

use stead_proto::lease::{Boot, BootId};
use stead_proto::time::Instant;

use super::error::AgentError;
use crate::base::process::start_of;

/// A container has a boot ID of its own, but the clock of its host. So a boot begins with the first process.
pub(super) fn read() -> Result<Boot, AgentError> {
    let began = std::fs::read_to_string("/proc/1/stat").ok().and_then(|stat| start_of(&stat));
    Ok(Boot { id: boot_id()?, began: began.unwrap_or(Instant::NEVER) })
}

fn boot_id() -> Result<BootId, AgentError> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    let text =
        std::fs::read_to_string(path).map_err(|source| AgentError::File { path: path.into(), source })?;
    let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
    // A boot id that is the same at each boot would make stale lease records pass for fresh ones.
    let number = u128::from_str_radix(&digits, 16).map_err(|_| AgentError::File {
        path: path.into(),
        source: std::io::Error::other(
            "no boot ID: cannot distinguish current lease records from those of an earlier boot",
        ),
    })?;
    Ok(BootId(number.to_be_bytes()))
}
