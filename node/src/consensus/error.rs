//! Why a frame of a peer was not handled.

use super::gate::GateError;
use stead_proto::codec::CodecError;
use stead_proto::election::CertificateError;

/// Why a frame got no answer.
#[derive(Debug, thiserror::Error)]
pub enum HandleError {
    /// Not a frame of ours.
    #[error("unreadable frame: {0}")]
    Unreadable(#[from] CodecError),
    /// The sender is broken or hostile.
    #[error("refused: {0}")]
    Gate(#[from] GateError),
    /// An election certificate that proves nothing.
    #[error("refused an election certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// A snapshot that is no state.
    #[error("refused a snapshot: {0}")]
    Snapshot(String),
    /// A snapshot that nobody else has like that.
    #[error(
        "{given} of the {needed} nodes that it takes have the same image of entry {index} as this snapshot"
    )]
    Unvouched {
        /// Which checkpoint.
        index: u64,
        /// How many have it, with the leader.
        given: usize,
        /// How many it takes.
        needed: usize,
    },
    /// No room for it here; the leader tries again by itself.
    #[error("the disk is full")]
    DiskFull,
    /// Too many requests wait.
    #[error("too many requests at once")]
    Busy,
    /// The disk is too slow.
    #[error("not done in time")]
    Timeout,
    /// Consensus has ended on this node.
    #[error("consensus has ended on this node")]
    Stopped,
}
