//! What Redis has only in its memory, and how often the holder has it saved.
//!
//! With its stock settings, Redis saves as rarely as once an hour, and only what it has saved can be copied. Its append-only log would
//! help, but Redis loads either that or its dump, by a setting alone: a log that stead turned on would be ignored after the next restart, and
//! the settings of a container cannot be changed at all. So the holder asks for a dump whenever a key has changed, and changes no setting.

use crate::codec::versions::MeshVersion;
use crate::time::Span;
use serde::{Deserialize, Serialize};

/// The first version whose servers report it, and send only the changed pieces of a dump.
pub const UNSAVED_SINCE: MeshVersion = MeshVersion(22);
/// Saves that are further apart do not follow "within seconds".
pub const PAUSE_MAX: Span = Span::from_ms(30_000);

/// A save uses a whole processor. The next begins after so many times its length.
const PAUSE_PER_SAVE: u64 = 5;
/// The average rate of all dumps: if they only go to the disk, and if they also cross the network.
const DISK_BYTES_PER_MS_MAX: u64 = 5_000;
const NETWORK_BYTES_PER_MS_MAX: u64 = 500;

/// On the holder. A takeover loses this, and on top of it what the copy is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsaved {
    /// Redis's files may lack its changes of this last time.
    pub ms: u32,
    pub obstacle: Option<SaveObstacle>,
}

/// Why that is more than some seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaveObstacle {
    Unreachable,
    /// It wants a password that stead has not found, or does not allow the command.
    Refused,
    NoRoom,
    Fails,
    TooLarge,
}

/// How much of each dump travels to the other servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    Changes,
    Whole,
}

/// From the start of a save to that of the next, at least.
#[must_use]
pub fn pause_after(took: Span, dump_bytes: u64, transfer: Transfer) -> Span {
    let bytes_per_ms = match transfer {
        Transfer::Changes => DISK_BYTES_PER_MS_MAX,
        Transfer::Whole => NETWORK_BYTES_PER_MS_MAX,
    };
    took.times(PAUSE_PER_SAVE).max(Span::from_ms(dump_bytes / bytes_per_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_or_a_large_dump_is_made_less_often() {
        let pause_ms =
            |took_ms, bytes, transfer| pause_after(Span::from_ms(took_ms), bytes, transfer).as_ms();
        assert_eq!(pause_ms(100, 1_000, Transfer::Whole), 500);
        assert_eq!(pause_ms(4_000, 1_000, Transfer::Changes), 20_000);
        assert_eq!(pause_ms(100, 10_000_000, Transfer::Changes), 2_000);
        assert_eq!(pause_ms(100, 10_000_000, Transfer::Whole), 20_000);
    }
}
