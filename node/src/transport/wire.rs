//! One frame per stream: the end of the stream is the end of the frame. Portable.
//!
//! **Invariant.** A partly sent frame never looks complete. quinn finishes a stream on drop, so an unfinished
//! stream is reset first.

use super::error::ResetCode;
use bytes::Bytes;
use quinn::{ReadToEndError, RecvStream, SendStream, WriteError};

/// Confirms that the server accepted the connection, which a TLS client cannot otherwise know.
const WELCOME: &[u8] = b"w";
/// More than a frame of bulk data. A longer one gets all the room that it may need.
const GROWING_BYTES_MAX: usize = 1 << 20;

/// Sends `frame` and ends the stream. If this fails or is cancelled, the stream is reset.
pub(super) async fn send_frame(stream: &mut SendStream, frame: Bytes) -> Result<(), WriteError> {
    let mut unfinished = Unfinished(Some(stream));
    if let Some(stream) = &mut unfinished.0 {
        stream.write_chunk(frame).await?;
        stream.finish().map_err(|_| WriteError::ClosedStream)?;
    }
    unfinished.0 = None;
    Ok(())
}

/// Reads up to the end of the stream, at most `bytes_max`.
///
/// quinn's `read_to_end` keeps every packet until it has copied them all, which takes twice the memory or more.
pub(super) async fn read_frame(stream: &mut RecvStream, bytes_max: usize) -> Result<Vec<u8>, ReadToEndError> {
    let mut frame = Vec::new();
    while let Some(chunk) = stream.read_chunk(usize::MAX, true).await? {
        if frame.len() + chunk.bytes.len() > bytes_max {
            return Err(ReadToEndError::TooLong);
        }
        if frame.len() > GROWING_BYTES_MAX {
            // Memory that is only reserved costs nothing, and each further copy would leave a gap in the heap.
            frame.reserve_exact(bytes_max - frame.len());
        }
        frame.extend_from_slice(&chunk.bytes);
    }
    Ok(frame)
}

pub(super) async fn send_welcome(connection: &quinn::Connection) -> bool {
    let Ok(mut stream) = connection.open_uni().await else { return false };
    send_frame(&mut stream, Bytes::from_static(WELCOME)).await.is_ok()
}

/// Waits for the server's welcome frame.
pub(super) async fn await_welcome(connection: &quinn::Connection) -> Result<(), quinn::ConnectionError> {
    let mut stream = connection.accept_uni().await?;
    match read_frame(&mut stream, WELCOME.len()).await {
        Ok(frame) if frame == WELCOME => Ok(()),
        Ok(_) | Err(_) => Err(connection.close_reason().unwrap_or(quinn::ConnectionError::LocallyClosed)),
    }
}

struct Unfinished<'a>(Option<&'a mut SendStream>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        if let Some(stream) = self.0.take() {
            // An error means that the stream is gone already.
            let _ = stream.reset(ResetCode::Cancelled.code());
        }
    }
}
