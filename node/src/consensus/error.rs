//! Errors in handling a peer's frame.

use super::gate::GateError;
use stead_proto::codec::CodecError;
use stead_proto::election::CertificateError;

#[derive(Debug, thiserror::Error)]
pub enum HandleError {
    #[error("unreadable frame: {0}")]
    Unreadable(#[from] CodecError),
    /// The sender is broken or hostile.
    #[error("refused: {0}")]
    Gate(#[from] GateError),
    #[error("refused an election certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// The snapshot does not contain a valid state.
    #[error("refused a snapshot: {0}")]
    Snapshot(String),
    /// Too few other nodes confirm the snapshot's digest.
    #[error("only {given} of the required {needed} nodes confirm the snapshot at entry {index}")]
    UnconfirmedSnapshot {
        index: u64,
        /// Includes the leader.
        given: usize,
        needed: usize,
    },
    /// The leader retries automatically.
    #[error("the disk is full")]
    DiskFull,
    #[error("too many requests at once")]
    Busy,
    /// The disk is too slow.
    #[error("timed out")]
    Timeout,
    #[error("consensus has stopped on this node")]
    Stopped,
}
