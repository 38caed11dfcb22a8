//! Calls that carry dumps, files and releases between agents.
//!
//! They use the mesh's own connections, so they need no port and end with an isolation. A caller asks for one chunk
//! at a time, or for as many as its [`Window`] allows. That bounds what is queued ahead of a lease.

use std::cmp::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use stead_proto::id::NodeId;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::profile::CALLS_AT_ONCE_MAX;
use crate::transport::{CallError, Reply};

/// A chunk of 512 KiB, with room for data that grows when it is compressed.
pub(crate) const FRAME_BYTES_MAX: usize = 640 * 1024;
/// A peer always has room for two calls of Raft.
const CHUNKS_AT_ONCE_MAX: u8 = CALLS_AT_ONCE_MAX - 2;
/// A shorter answer says nothing about the line.
const MEASURED_BYTES_MIN: usize = 256 * 1024;

/// Sends a frame to a peer, and returns the answer.
pub(crate) type Call =
    Arc<dyn Fn(NodeId, Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, CallError>> + Send + Sync>;

/// A frame from a peer.
pub(crate) type Asked = (NodeId, Vec<u8>, Reply);

/// How many chunks are under way from one peer. It grows as long as they do not have to queue, like the window of TCP Vegas.
///
/// QUIC alone would fill the buffers on the path until it loses packets, and a lease would wait in those too.
#[derive(Debug)]
pub(crate) struct Window {
    places: Semaphore,
    sizing: Mutex<Sizing>,
}

#[derive(Debug)]
struct Sizing {
    size: u8,
    /// The chunks that have arrived since the size was last judged.
    arrived: u8,
    fastest: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            places: Semaphore::new(1),
            sizing: Mutex::new(Sizing { size: 1, arrived: 0, fastest: Duration::MAX }),
        }
    }
}

impl Window {
    /// Waits for a place, and then for the answer.
    pub(crate) async fn pass(
        &self,
        call: impl Future<Output = Result<Vec<u8>, CallError>>,
    ) -> Result<Vec<u8>, CallError> {
        let place = self.places.acquire().await.map_err(|_| CallError::Lost)?;
        let begun = Instant::now();
        let answer = call.await?;
        if answer.len() >= MEASURED_BYTES_MIN {
            match self.sizing.lock().unwrap_or_else(PoisonError::into_inner).take(begun.elapsed()) {
                Ordering::Greater => self.places.add_permits(1),
                Ordering::Less => place.forget(),
                Ordering::Equal => {}
            }
        }
        Ok(answer)
    }
}

impl Sizing {
    /// Takes the time of a chunk, and returns how the size changes. Only a chunk that was asked for at this size is judged.
    fn take(&mut self, took: Duration) -> Ordering {
        let Self { size, arrived, fastest } = self;
        // A chunk that travels alone shows what the path is like now.
        *fastest = if *size == 1 && took > fastest.saturating_mul(3) { took } else { took.min(*fastest) };
        *arrived = (*arrived + 1) % (*size + 1);
        let before = *size;
        if *arrived == 0 && took < *fastest * 3 / 2 {
            *size = (before + 1).min(CHUNKS_AT_ONCE_MAX);
        } else if *arrived == 0 && took > *fastest * 7 / 4 {
            *size = (before - 1).max(1);
        }
        (*size).cmp(&before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    /// Fetches 100 chunks over a line that needs `chunk_ms` for each. Returns the whole time, and the longest queue.
    async fn fetch(round_trip_ms: u64, chunk_ms: u64) -> [u128; 2] {
        let (window, begun) = (Window::default(), Instant::now());
        let line = Mutex::new((begun, Duration::ZERO));
        let chunk = || async {
            let sent = {
                let (now, (free, queue)) = (Instant::now(), &mut *line.lock().unwrap());
                *queue = free.saturating_duration_since(now).max(*queue);
                *free = now.max(*free) + Duration::from_millis(chunk_ms);
                *free
            };
            tokio::time::sleep_until(sent + Duration::from_millis(round_trip_ms)).await;
            Ok(vec![0; MEASURED_BYTES_MIN])
        };
        join_all((0..100).map(|_| window.pass(chunk()))).await;
        [begun.elapsed(), line.lock().unwrap().1].map(|time| time.as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_line_is_filled_and_a_slow_one_queues_one_chunk() {
        let [took_ms, _] = fetch(80, 4).await;
        assert!(took_ms < 100 * 84 / 4, "{took_ms} ms");
        let [_, queue_ms] = fetch(20, 400).await;
        assert!(queue_ms <= 400, "{queue_ms} ms");
    }
}
