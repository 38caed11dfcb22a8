//! A relay that delays, loses and duplicates frames, in place of netem.

use super::error::LabError;
use super::namespace::Namespace;
use crate::sys;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use socket2::{Domain, Socket, Type};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::{Duration, Instant};
use std::{fmt, io, thread};

/// The limit on frames in flight per relay: one second of a busy mesh.
pub const FRAMES_MAX: usize = 8_192;
/// 64 KiB before segmentation offload, plus headers.
const FRAME_BYTES_MAX: usize = (64 << 10) + 64;
const MILLION: u64 = 1_000_000;
/// The usual buffer holds three offloaded frames, and would drop much of a bulk transfer.
const SOCKET_BUFFER_BYTES: usize = 16 << 20;

/// The impairment of a link, in both directions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Impairment {
    /// The minimum delay.
    pub delay: Duration,
    /// The maximum extra delay. Frames sent closer together than this may be reordered.
    pub jitter: Duration,
    /// Loss rate, in parts per million.
    pub lost_ppm: u32,
    /// Duplication rate, in parts per million.
    pub doubled_ppm: u32,
}

impl Impairment {
    /// Draws the delay of each copy of a frame; empty if the frame is lost.
    fn draw_delays(&self, random: &mut dyn FnMut() -> u64) -> impl Iterator<Item = Duration> + use<> {
        let lost = random() % MILLION < self.lost_ppm.into();
        let doubled = random() % MILLION < self.doubled_ppm.into();
        let jitter_ns = u64::try_from(self.jitter.as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
        let mut late = || self.delay.saturating_add(Duration::from_nanos(random() % jitter_ns));
        let copies = [(!lost).then(&mut late), (!lost && doubled).then(&mut late)];
        copies.into_iter().flatten()
    }
}

/// The relay of one host. Stops on drop.
pub(crate) struct Relay {
    stop: OwnedFd,
    thread: Option<thread::JoinHandle<Result<(), LabError>>>,
}

impl Relay {
    pub(super) fn start(
        switch: &Namespace,
        interfaces: [u32; 2],
        impairment: Impairment,
        random: Box<dyn FnMut() -> u64 + Send>,
    ) -> Result<Self, LabError> {
        let [port, air] = interfaces;
        let sockets = switch.run(|| -> io::Result<_> { Ok([open(port)?, open(air)?]) })?;
        let sockets = sockets.map_err(LabError::system("open the sockets of a relay"))?;
        let stop = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK);
        let stop = stop.map_err(LabError::system("create an eventfd"))?;
        let stopped = stop.try_clone().map_err(LabError::system("duplicate an eventfd"))?;
        let air = Forwarder { sockets, impairment, random, in_flight: BinaryHeap::new(), count: 0 };
        let thread = thread::Builder::new().name("lab-weather".into()).spawn(move || air.until(&stopped));
        Ok(Self { stop, thread: Some(thread.map_err(LabError::system("start a thread"))?) })
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Relay")
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let told = rustix::io::write(&self.stop, &1_u64.to_ne_bytes()).is_ok();
        let ended = self.thread.take().filter(|_| told).map(thread::JoinHandle::join);
        match ended {
            Some(Ok(Ok(()))) => {}
            Some(Ok(Err(error))) => tracing::warn!(%error, "the relay failed"),
            Some(Err(_)) | None => tracing::warn!("the relay did not stop cleanly"),
        }
    }
}

fn open(interface: u32) -> io::Result<Socket> {
    // Protocol 0 receives nothing before the bind.
    let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
    socket.set_nonblocking(true)?;
    // Only root may exceed the limit of the system.
    let _ = rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER_BYTES);
    let _ = rustix::net::sockopt::set_socket_send_buffer_size_force(&socket, SOCKET_BUFFER_BYTES);
    sys::relay_frames(socket.as_fd())?;
    sys::bind_packet(socket.as_fd(), interface)?;
    Ok(socket)
}

/// (due time, sequence number, destination side, bytes). The sequence number orders frames with equal due
/// times.
type QueuedFrame = (Instant, u64, usize, Box<[u8]>);

struct Forwarder {
    sockets: [Socket; 2],
    impairment: Impairment,
    random: Box<dyn FnMut() -> u64 + Send>,
    in_flight: BinaryHeap<Reverse<QueuedFrame>>,
    count: u64,
}

impl Forwarder {
    fn until(mut self, stopped: &OwnedFd) -> Result<(), LabError> {
        let mut buffer = vec![0; FRAME_BYTES_MAX];
        loop {
            let next = self.in_flight.peek().map(|Reverse((due, ..))| *due);
            let wait = next.map(|due| due.saturating_duration_since(Instant::now()));
            let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
            let [port, air] = &self.sockets;
            let mut ready = [
                PollFd::new(stopped, PollFlags::IN),
                PollFd::new(port, PollFlags::IN),
                PollFd::new(air, PollFlags::IN),
            ];
            match poll(&mut ready, wait.as_ref()) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(errno) => return Err(LabError::system("wait for frames")(errno)),
            }
            let [ending, from_port, from_air] = ready.map(|polled| !polled.revents().is_empty());
            if ending {
                return Ok(());
            }
            for (side, _) in [from_port, from_air].into_iter().enumerate().filter(|(_, ready)| *ready) {
                self.receive_batch(side, &mut buffer).map_err(LabError::system("read frames"))?;
            }
            self.send_due();
        }
    }

    /// Reads a bounded batch, so that a flood on one side cannot starve the other.
    fn receive_batch(&mut self, side: usize, buffer: &mut [u8]) -> io::Result<()> {
        for _ in 0..FRAMES_MAX {
            let Some(mut socket) = self.sockets.get(side) else { return Ok(()) };
            let length = match io::Read::read(&mut socket, buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                // Each packet socket reports a link going down once.
                Err(error) if error.raw_os_error() == Some(libc::ENETDOWN) => continue,
                Err(error) => return Err(error),
            };
            let (frame, sent) = (buffer.get(..length).unwrap_or_default(), Instant::now());
            for late in self.impairment.draw_delays(&mut self.random) {
                if self.in_flight.len() < FRAMES_MAX {
                    self.count += 1;
                    self.in_flight.push(Reverse((sent + late, self.count, 1 - side, frame.into())));
                }
            }
        }
        Ok(())
    }

    fn send_due(&mut self) {
        let now = Instant::now();
        while let Some(Reverse((due, ..))) = self.in_flight.peek()
            && *due <= now
        {
            let Some(Reverse((_, _, side, frame))) = self.in_flight.pop() else { return };
            // If the queue is full or the link is down, the frame is lost, as on a real network.
            let _lost = self.sockets.get(side).map(|socket| socket.send(&frame));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_delays(impairment: Impairment) -> Vec<Vec<Duration>> {
        let mut state = 1_u64;
        // Knuth's MMIX generator; its upper bits are random enough here.
        let mut random = move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state >> 20
        };
        (0..10_000).map(|_| impairment.draw_delays(&mut random).collect()).collect()
    }

    #[test]
    fn an_unimpaired_link_passes_each_frame_once_without_delay() {
        assert!(sample_delays(Impairment::default()).iter().all(|copies| copies == &[Duration::ZERO]));
    }

    #[test]
    fn loss_duplication_and_delay_match_the_settings() {
        let (delay, jitter) = (Duration::from_millis(20), Duration::from_millis(10));
        let sample_delays =
            sample_delays(Impairment { delay, jitter, lost_ppm: 200_000, doubled_ppm: 500_000 });
        let share =
            |copies: usize| sample_delays.iter().filter(|draw_delays| draw_delays.len() == copies).count();
        assert!((1_800..2_200).contains(&share(0)), "{} of 10000 lost", share(0));
        assert!((3_700..4_300).contains(&share(2)), "{} of 10000 duplicated", share(2));
        let late: Vec<Duration> = sample_delays.into_iter().flatten().collect();
        assert!(late.iter().all(|late| (delay..=delay + jitter).contains(late)));
        assert!(late.iter().any(|late| *late < delay + jitter / 10));
        assert!(late.iter().any(|late| *late > delay + jitter * 9 / 10));
    }
}
