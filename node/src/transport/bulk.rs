//! Calls that carry dumps, files and releases between agents.
//!
//! They use the mesh's own connections, so they need no port and end with an isolation. A caller asks for one chunk
//! at a time, which bounds what is queued ahead of a lease.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use stead_proto::id::NodeId;

use crate::transport::{CallError, Reply};

/// A chunk of 512 KiB, with room for data that grows when it is compressed.
pub(crate) const FRAME_BYTES_MAX: usize = 640 * 1024;

/// Sends a frame to a peer, and returns the answer.
pub(crate) type Call =
    Arc<dyn Fn(NodeId, Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, CallError>> + Send + Sync>;

/// A frame from a peer.
pub(crate) type Asked = (NodeId, Vec<u8>, Reply);
