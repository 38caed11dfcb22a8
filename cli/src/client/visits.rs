//! Measures an outage from the operator's machine by connecting to an endpoint repeatedly.
//!
//! **Invariant.** The load is bounded: one attempt per [`EVERY`], each limited to [`TIMEOUT`], until the
//! value is dropped.

use std::net::SocketAddr;
use std::time::Duration;
use stead_node::dns::NameServers;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet, spawn_blocking};
use tokio::time::{Instant, interval, timeout};

const EVERY: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(1);
/// Ten minutes of attempts.
const ATTEMPTS_MAX: usize = 30_000;

/// The start of an attempt and, if it succeeded, its end. Both are relative to the first attempt.
type Attempt = (Duration, Option<Duration>);

/// A running measurement.
pub(crate) struct OutageProbe {
    /// Sending or dropping stops the measurement.
    stop: oneshot::Sender<()>,
    visiting: JoinHandle<Vec<Attempt>>,
    /// The start of the latest successful attempt.
    answered: watch::Receiver<Instant>,
}

impl OutageProbe {
    /// Starts measuring. Returns `None` if the address is unreachable from here.
    pub(crate) async fn begin(to: SocketAddr) -> Option<Self> {
        Self::follow(watch::channel(to).1).await
    }

    /// Like [`Self::begin`], but resolves `host` at its name servers and caches each answer for `keep`.
    pub(crate) async fn by_name(
        name_servers: NameServers,
        host: &str,
        port: u16,
        keep: Duration,
    ) -> Option<Self> {
        let host = host.to_owned();
        let resolve =
            move || Some(SocketAddr::new(*name_servers.query_records(&host).ok()??.addresses.first()?, port));
        let (cache, cached) = watch::channel(spawn_blocking(resolve.clone()).await.ok()??);
        tokio::spawn(async move {
            while timeout(keep, cache.closed()).await.is_err() {
                if let Ok(Some(address)) = spawn_blocking(resolve.clone()).await {
                    cache.send_replace(address);
                }
            }
        });
        Self::follow(cached).await
    }

    async fn follow(address: watch::Receiver<SocketAddr>) -> Option<Self> {
        let to = *address.borrow();
        timeout(TIMEOUT, TcpStream::connect(to)).await.ok()?.ok()?;
        let (stop, mut stopped) = oneshot::channel();
        let (answer, answered) = watch::channel(Instant::now());
        let visiting = tokio::spawn(async move {
            let (first, mut turns, mut attempts) = (Instant::now(), interval(EVERY), JoinSet::new());
            while attempts.len() < ATTEMPTS_MAX {
                tokio::select! {
                    _ = &mut stopped => break,
                    _ = turns.tick() => {}
                }
                let (begun, to) = (first.elapsed(), *address.borrow());
                let answer = answer.clone();
                attempts.spawn(async move {
                    let through = matches!(timeout(TIMEOUT, TcpStream::connect(to)).await, Ok(Ok(_)));
                    if through {
                        answer.send_replace(first + begun);
                    }
                    (begun, through.then(|| first.elapsed()))
                });
            }
            // Include the attempts still in flight.
            attempts.join_all().await
        });
        Some(Self { stop, visiting, answered })
    }

    /// Waits until an attempt that starts after this call succeeds. Returns whether one did in time.
    pub(crate) async fn is_answered_within(&self, limit: Duration) -> bool {
        let (called, mut answered) = (Instant::now(), self.answered.clone());
        matches!(timeout(limit, answered.wait_for(|begun| *begun > called)).await, Ok(Ok(_)))
    }

    /// Stops and returns the worst-case wait of a visitor who keeps retrying.
    pub(crate) async fn end(self) -> Duration {
        drop(self.stop);
        match self.visiting.await {
            Ok(attempts) => longest_wait(attempts),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

fn longest_wait(mut attempts: Vec<Attempt>) -> Duration {
    attempts.sort_unstable();
    let (mut through, mut longest) = (None::<Duration>, Duration::ZERO);
    for (begun, ended) in attempts.into_iter().rev() {
        through = match (through, ended) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        // Attempts with no later success count as a full timeout.
        longest = longest.max(through.map_or(TIMEOUT, |through| through.saturating_sub(begun)));
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_longest_wait_lasts_until_the_next_successful_attempt() {
        let quick = |at| (ms(at), Some(ms(at + 1)));
        assert_eq!(longest_wait(vec![quick(0), quick(20), quick(40)]), ms(1));
        let refused = vec![quick(0), (ms(20), None), (ms(40), None), quick(60)];
        assert_eq!(longest_wait(refused), ms(41));
        let slow = vec![quick(0), (ms(20), Some(ms(900))), quick(40)];
        assert_eq!(longest_wait(slow), ms(21), "the next attempt finished first");
        assert_eq!(longest_wait(vec![quick(0), (ms(20), None)]), TIMEOUT);
    }

    #[tokio::test]
    async fn only_a_new_attempt_counts_as_answered() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, resolved) = watch::channel(listener.local_addr().unwrap());
        let probe = OutageProbe::follow(resolved).await.unwrap();
        assert!(probe.is_answered_within(Duration::from_secs(10)).await);
        address.send_modify(|address| address.set_port(0));
        assert!(!probe.is_answered_within(5 * EVERY).await);
    }
}
