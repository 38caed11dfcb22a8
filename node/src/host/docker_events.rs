//! Tells whether any container has changed, from Docker's stream of events. Their content does not matter.
//!
//! **Invariant.** A subscription ends with its first event. A Docker that shuts down stops its containers, and then waits 5 s for any
//! stream that is still open. Visitors would wait that much longer.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::task::JoinHandle;

use crate::base::clock;

/// Without those of `docker exec`, by which Docker's own health checks run.
const FILTERS: &str = r#"{"type":["container"],"event":["create","start","pause","unpause","update","rename","die","destroy"]}"#;
const READ_BYTES_MAX: u64 = 1 << 16;

pub(super) struct Events {
    subscription: Option<Subscription>,
    /// Of the subscriptions so far.
    count: u64,
}

struct Subscription {
    task: JoinHandle<io::Result<()>>,
    is_answered: Arc<AtomicBool>,
}

impl Events {
    pub(super) const fn new() -> Self {
        Self { subscription: None, count: 0 }
    }

    /// If not, the next [`Self::count`] connects to Docker.
    pub(super) fn is_subscribed(&self) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| !subscription.task.is_finished())
    }

    /// A number that rises with each change. `None` while changes could go unnoticed. It never blocks.
    pub(super) fn count(&mut self, socket: &Path) -> Option<u64> {
        if let Some(subscription) = self.subscription.as_ref().filter(|it| !it.task.is_finished()) {
            return subscription.is_answered.load(Ordering::Relaxed).then_some(self.count);
        }
        let is_answered = Arc::default();
        let task = tokio::spawn(wait_for_event(socket.into(), Arc::clone(&is_answered)));
        self.subscription = Some(Subscription { task, is_answered });
        self.count += 1;
        None
    }
}

async fn wait_for_event(socket: PathBuf, is_answered: Arc<AtomicBool>) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket).await?;
    let filters = String::from_iter(url::form_urlencoded::byte_serialize(FILTERS.as_bytes()));
    // Docker begins to listen only after it has answered.
    let now = clock::unix_ms();
    let since = format!("{}.{:03}", now / 1_000, now % 1_000);
    let request = format!("GET /events?since={since}&filters={filters} HTTP/1.0\r\nHost: docker\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    // Docker sends its headers at once, and closes the connection after an error.
    let mut lines = BufReader::new(stream.take(READ_BYTES_MAX)).lines();
    while let Some(header) = lines.next_line().await? {
        if header.is_empty() {
            is_answered.store(true, Ordering::Relaxed);
            return lines.next_line().await.map(drop);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::net::UnixListener;
    use tokio::task::yield_now;
    use tokio::time::timeout;

    #[tokio::test]
    async fn the_count_stands_while_docker_is_silent_and_an_event_closes_the_stream() {
        let directory = tempfile::tempdir().unwrap();
        let (socket, mut events) = (directory.path().join("docker.sock"), Events::new());
        let docker = UnixListener::bind(&socket).unwrap();
        let two_subscriptions = async {
            for count in 1..=2 {
                assert_eq!(events.count(&socket), None);
                let (mut stream, _) = docker.accept().await.unwrap();
                assert_eq!(events.count(&socket), None);
                stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.unwrap();
                while events.count(&socket).is_none() {
                    yield_now().await;
                }
                assert_eq!(events.count(&socket), Some(count));
                stream.write_all(b"{\"Action\":\"die\"}\n").await.unwrap();
                // Nobody asks for the count meanwhile.
                stream.read_to_end(&mut Vec::new()).await.unwrap();
            }
        };
        timeout(Duration::from_secs(20), two_subscriptions).await.unwrap();
    }
}
