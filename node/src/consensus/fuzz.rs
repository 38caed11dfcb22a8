//! The fuzz target for consensus frames.

use super::gate;
use super::types::Entry;
use super::wire::{Answer, Frame, LogEntry};
use stead_proto::codec::{decode, encode};
use stead_proto::limits::SNAPSHOT_BYTES_MAX;

/// Decodes `frame` as an answer and as a request. Returns whether it is a request.
///
/// # Panics
/// If a decoded value does not survive a round trip, or a request passes the gate but cannot be converted for
/// openraft.
#[must_use]
pub fn reads(frame: &[u8]) -> bool {
    if let Ok(answer) = decode::<Answer>(frame, SNAPSHOT_BYTES_MAX) {
        let written = encode(&answer, 2 * SNAPSHOT_BYTES_MAX).expect("a decoded answer can be encoded");
        assert_eq!(decode(&written, 2 * SNAPSHOT_BYTES_MAX), Ok(answer));
    }
    let Ok(request) = decode::<Frame>(frame, SNAPSHOT_BYTES_MAX) else { return false };
    let written = encode(&request, 2 * SNAPSHOT_BYTES_MAX).expect("a decoded request can be encoded");
    assert_eq!(decode(&written, 2 * SNAPSHOT_BYTES_MAX).as_ref(), Ok(&request));
    let ballot = match &request {
        Frame::Append { ballot, .. } | Frame::Vote { ballot, .. } | Frame::Snapshot { ballot, .. } => *ballot,
        Frame::Elected { .. } | Frame::Vouch { .. } | Frame::Image { .. } => return true,
    };
    if gate::request(ballot.node, ballot.term, |_| true, &request).is_err() {
        return true;
    }
    match request {
        Frame::Append { entries, .. } => {
            for entry in entries {
                assert_eq!(LogEntry::from(Entry::from(entry.clone())), entry);
            }
        }
        Frame::Snapshot { image, .. } => drop(image.meta()),
        Frame::Vote { .. } | Frame::Elected { .. } | Frame::Vouch { .. } | Frame::Image { .. } => {}
    }
    true
}
