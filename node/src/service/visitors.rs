//! Asks the kernel whether visitors wait for an application. The application notices nothing of it.
//!
//! **Invariant.** What cannot be seen counts as no waiting visitor, so it only delays a verdict.

use std::net::SocketAddr;
use std::time::Duration;

use stead_proto::site::hang::WAIT_MIN;
use tokio::time::Instant;

use crate::sock_diag::{Diag, Exchange};

/// A list of the connections is followed by a pause so many times as long. That bounds its share of a processor.
const PAUSE_PER_WORK: u32 = 50;

#[derive(Debug, Default)]
pub(super) struct Visitors {
    kernel: Option<Diag>,
    /// The TCP segments that this server had received at the last two looks, the later one first.
    segments: [u64; 2],
    next_list: Option<Instant>,
}

impl Visitors {
    /// Whether a request that the last check has not overtaken is unanswered. An older one may be meant to wait, as in a long poll.
    pub(super) fn one_waits(&mut self, at: SocketAddr, checked: Instant) -> bool {
        let ([last, before], segments) = (self.segments, received_segments().unwrap_or_default());
        self.segments = [segments, last];
        let begun = Instant::now();
        if segments == before || self.next_list.is_some_and(|next| begun < next) {
            return false;
        }
        let all = self.list(at);
        self.next_list = Some(begun + begun.elapsed() * PAUSE_PER_WORK);
        let new = Duration::from_nanos(WAIT_MIN.as_ns())..begun.duration_since(checked);
        all.iter().filter_map(wait).any(|waited| new.contains(&waited))
    }

    /// Whether somebody waits besides the check itself, and nobody has got an answer in this time.
    pub(super) fn all_wait(&mut self, at: SocketAddr, silence: Duration) -> bool {
        let all = self.list(at);
        let is_recent = |ms_ago: u32| Duration::from_millis(ms_ago.into()) < silence;
        all.iter().filter_map(wait).count() > 1
            && !all.iter().filter_map(|one| one.sent_ms_ago).any(is_recent)
    }

    fn list(&mut self, at: SocketAddr) -> Vec<Exchange> {
        self.kernel = self.kernel.take().or_else(|| Diag::open().ok());
        let all = self.kernel.as_mut().and_then(|kernel| kernel.open_connections(at).ok());
        all.into_iter().flatten().filter_map(|entry| entry.exchange).collect()
    }
}

/// For how long the visitor has had the last word.
fn wait(exchange: &Exchange) -> Option<Duration> {
    let ms = exchange
        .received_ms_ago
        .filter(|received| exchange.sent_ms_ago.is_none_or(|sent| *received < sent))?;
    Some(Duration::from_millis(ms.into()))
}

/// Much cheaper than a list, for which the kernel reads its whole table.
fn received_segments() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/net/snmp").ok()?;
    let mut lines = text.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let (_, count) = lines.next()?.zip(lines.next()?).find(|(name, _)| *name == "InSegs")?;
    count.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn only_a_new_request_without_an_answer_is_a_waiting_visitor() {
        let (listener, begun) = (TcpListener::bind("127.0.0.1:0").unwrap(), Instant::now());
        let at = listener.local_addr().unwrap();
        let one_waits = |checked| Visitors::default().one_waits(at, checked);
        let all_wait = || Visitors::default().all_wait(at, LONG);
        let until = |is_true: &dyn Fn() -> bool| {
            while !is_true() {
                assert!(begun.elapsed() < LONG);
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        let [mut first, mut second] = [(); 2].map(|()| TcpStream::connect(at).unwrap());
        assert!(!all_wait(), "they have asked for nothing");
        first.write_all(b"GET").unwrap();
        until(&|| one_waits(begun - LONG));
        assert!(!one_waits(Instant::now()), "a check has passed since");
        assert!(!all_wait(), "this may be the check itself");
        second.write_all(b"GET").unwrap();
        until(&all_wait);
        let (mut accepted, _) = listener.accept().unwrap();
        accepted.write_all(b"200").unwrap();
        TcpStream::connect(at).unwrap().write_all(b"GET").unwrap();
        assert!(!all_wait(), "an application that answers somebody is only slow");
    }
}
