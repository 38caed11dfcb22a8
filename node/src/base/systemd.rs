//! Readiness and watchdog notifications for systemd (sd_notify(3)).
//!
//! **Invariant.** Nothing here blocks, because the event loop calls it. If systemd's queue is full the
//! message is dropped, and a later watchdog ping replaces it.
//!
//! The `sd-notify` crate is not used because its socket blocks. Without `$NOTIFY_SOCKET` nothing is sent.

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use stead_proto::time::{Instant, Span};

/// After this long the agent reports readiness even without peers. After a power cut on all servers, no boot
/// should wait for the others.
const READY_WITHIN: Span = Span::from_ms(20_000);
/// Pings per watchdog timeout.
const PINGS_PER_TIMEOUT: u64 = 4;

/// The connection to systemd, if it started this agent.
#[derive(Debug)]
pub(crate) struct Systemd {
    socket: Option<UnixDatagram>,
    phase: Phase,
    /// The interval between watchdog pings.
    every: Option<Span>,
    ping_at: Instant,
}

#[derive(Debug)]
enum Phase {
    /// Waiting for peers, and not ready until this time.
    Starting(Instant),
    /// Reported as ready, but still waiting for peers.
    Waiting,
    Joined,
}

impl Systemd {
    /// Reads the settings from the environment.
    pub(crate) fn of_this_process(now: Instant) -> Self {
        let socket = env::var_os("NOTIFY_SOCKET").and_then(|path| {
            let opened = open(path.as_bytes());
            opened.inspect_err(|error| tracing::warn!(%error, "cannot notify systemd's watchdog")).ok()
        });
        let number = |name| env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
        let ours = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
        Self::new(socket, number("WATCHDOG_USEC").filter(|_| ours), now)
    }

    fn new(socket: Option<UnixDatagram>, watchdog_us: Option<u64>, now: Instant) -> Self {
        let every = watchdog_us.map(|us| Span::from_ns(us.saturating_mul(1_000) / PINGS_PER_TIMEOUT));
        Self { socket, phase: Phase::Starting(now.after(READY_WITHIN)), every, ping_at: now }
    }

    /// Call on every turn of the event loop.
    pub(crate) fn turned(&mut self, now: Instant) {
        if let Phase::Starting(until) = self.phase
            && now >= until
        {
            self.phase = Phase::Waiting;
            self.send("READY=1\nSTATUS=Waiting for most of the other servers to answer.");
        }
        if let Some(every) = self.every
            && now >= self.ping_at
        {
            self.ping_at = now.after(every);
            self.send("WATCHDOG=1");
        }
    }

    /// The watchdog begins anew, with this timeout.
    pub(crate) fn set_watchdog(&self, timeout: Span) {
        self.send(&format!("WATCHDOG_USEC={}", timeout.as_ms() * 1_000));
    }

    /// Reports that the node has joined the mesh.
    pub(crate) fn joined(&mut self) {
        self.phase = Phase::Joined;
        self.send("READY=1\nSTATUS=Joined the mesh.");
    }

    /// Reports that a process other than the agent has started.
    pub(crate) fn ready(&mut self) {
        self.phase = Phase::Joined;
        self.send("READY=1");
    }

    fn send(&self, what: &str) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = socket.send(what.as_bytes()) {
            tracing::debug!(%error, what, "cannot notify systemd");
        }
    }
}

fn open(path: &[u8]) -> io::Result<UnixDatagram> {
    // A leading @ stands for the zero byte of an abstract address.
    let address = match path.strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(std::ffi::OsStr::from_bytes(path))?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.connect_addr(&address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO.after(Span::from_ms(ms))
    }

    /// A notifier with a 4 s watchdog, and a function that returns the messages sent since its last call.
    fn listened() -> (Systemd, impl Fn() -> Vec<String>) {
        let (here, there) = UnixDatagram::pair().unwrap();
        for socket in [&here, &there] {
            socket.set_nonblocking(true).unwrap();
        }
        let heard = move || {
            let mut bytes = [0; 256];
            let mut all = Vec::new();
            while let Ok(length) = there.recv(&mut bytes) {
                all.push(String::from_utf8(bytes[..length].to_vec()).unwrap());
            }
            all
        };
        (Systemd::new(Some(here), Some(4_000_000), at(0)), heard)
    }

    #[test]
    fn the_agent_is_ready_once_joined_and_pings_four_times_per_timeout() {
        let (mut systemd, heard) = listened();
        systemd.turned(at(0));
        assert_eq!(heard(), ["WATCHDOG=1"]);
        systemd.turned(at(999));
        systemd.joined();
        assert_eq!(heard(), ["READY=1\nSTATUS=Joined the mesh."]);
        systemd.turned(at(1_000));
        systemd.turned(at(60_000));
        assert_eq!(heard(), ["WATCHDOG=1"; 2], "readiness must be reported only once");
    }

    #[test]
    fn an_agent_without_peers_does_not_delay_the_boot() {
        let (mut systemd, heard) = listened();
        systemd.every = None;
        systemd.turned(at(19_999));
        assert_eq!(heard(), [""; 0]);
        systemd.turned(at(20_000));
        systemd.turned(at(21_000));
        assert_eq!(heard(), ["READY=1\nSTATUS=Waiting for most of the other servers to answer."]);
    }

    #[test]
    fn a_full_notify_socket_does_not_block() {
        let (mut systemd, heard) = listened();
        for second in 0..100_000 {
            systemd.turned(at(second * 1_000));
        }
        assert!(heard().len() < 100_000, "the queue never filled, so the test proves nothing");
        drop(heard);
        systemd.joined();
    }
}
