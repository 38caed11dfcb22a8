//! A UDP socket that joins consecutive bursts into one system call.
//!
//! quinn sends at most ten packets at once, and each call passes routing, the firewall and the sensors. The kernel
//! takes 64 KB, as it does from TCP.
//!
//! **Invariant.** Packets keep their order and their bounds. Only a full burst waits, and only while other tasks
//! are ready to run.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};

/// After a burst of this size, quinn usually has more to send.
const BURST_PACKETS: usize = 10;
/// Below the kernel's limits: 65,507 bytes, and 64 packets of QUIC's smallest size.
const BATCH_BYTES_MAX: usize = 60_000;

#[derive(Clone, Debug)]
pub(super) struct BatchingSocket {
    socket: Arc<dyn AsyncUdpSocket>,
    batch: Arc<Mutex<Batch>>,
}

#[derive(Debug, Default)]
struct Batch {
    /// What the waiting packets have in common.
    head: Option<Transmit<'static>>,
    bytes: Vec<u8>,
}

impl BatchingSocket {
    pub(super) fn new(socket: Arc<dyn AsyncUdpSocket>) -> Self {
        Self { socket, batch: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Batch> {
        self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The batch stays if the socket is full.
    fn flush(&self, batch: &mut Batch) -> io::Result<()> {
        if let Some(head) = &batch.head {
            self.socket.try_send(&Transmit { contents: &batch.bytes, ..*head })?;
        }
        batch.head = None;
        batch.bytes.clear();
        Ok(())
    }

    /// If the socket is full, the next packet flushes. At the latest, that is QUIC's probe for a loss.
    async fn flush_when_idle(self) {
        tokio::task::yield_now().await;
        let _ = self.flush(&mut self.lock());
    }
}

impl Batch {
    /// Only the last packet of a batch may be short.
    fn can_append(&self, next: &Transmit<'_>) -> bool {
        let path = |one: &Transmit<'_>| (one.destination, one.src_ip, one.ecn, one.segment_size);
        self.head.as_ref().is_some_and(|head| path(head) == path(next))
            && next.segment_size.is_some_and(|size| self.bytes.len().is_multiple_of(size))
            && self.bytes.len() + next.contents.len() <= BATCH_BYTES_MAX
    }
}

impl AsyncUdpSocket for BatchingSocket {
    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let mut batch = self.lock();
        if !batch.can_append(transmit) {
            self.flush(&mut batch)?;
            if transmit.segment_size.is_none_or(|size| transmit.contents.len() < BURST_PACKETS * size) {
                return self.socket.try_send(transmit);
            }
            let Transmit { destination, ecn, segment_size, src_ip, .. } = *transmit;
            batch.head = Some(Transmit { destination, ecn, segment_size, src_ip, contents: &[] });
            tokio::spawn(self.clone().flush_when_idle());
        }
        batch.bytes.extend_from_slice(transmit.contents);
        Ok(())
    }

    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        self.socket.poll_recv(context, buffers, meta)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.socket.max_receive_segments()
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// QUIC would hide a wrong batch as packet loss.
    #[test]
    fn a_batch_keeps_the_bounds_and_the_destination_of_each_packet() {
        let burst = |port: u16, segment_size| Transmit {
            destination: ([192, 0, 2, 1], port).into(),
            ecn: None,
            contents: &[0; 12_000],
            segment_size,
            src_ip: None,
        };
        let batch = |length| Batch { head: Some(burst(1, Some(1_200))), bytes: vec![0; length] };
        let same = burst(1, Some(1_200));
        assert_eq!(
            [48_000, 49_200, 12_001].map(|length| batch(length).can_append(&same)),
            [true, false, false]
        );
        for other in [burst(2, Some(1_200)), burst(1, Some(1_500)), burst(1, None)] {
            assert!(!batch(12_000).can_append(&other));
        }
    }
}
