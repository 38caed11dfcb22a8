//! What systemd is told of the agent (sd_notify(3)): when it takes part, and that the owner's loop still turns.
//!
//! **Invariant.** Nothing here waits: the owner's thread calls it. A message that systemd has no room for is lost, and the
//! next turn says the same again.
//!
//! Own code, because `sd-notify` writes to a socket that blocks. Without `$NOTIFY_SOCKET` nothing is told to anybody.

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use stead_proto::time::{Instant, Span};

/// Who waits longer for the others counts as started all the same: after a power cut that hit every server, none shall hold up
/// its own boot until the rest is back.
const READY_WITHIN: Span = Span::from_ms(20_000);
/// How often within the time that systemd allows a sign of life is given.
const SIGNS: u64 = 4;

/// The way to the systemd that started this agent, if one did.
#[derive(Debug)]
pub(crate) struct Systemd {
    socket: Option<UnixDatagram>,
    phase: Phase,
    /// How often it wants a sign of life.
    every: Option<Span>,
    sign_at: Instant,
}

#[derive(Debug)]
enum Phase {
    /// Until then the agent may wait for the others unnoticed.
    Starting(Instant),
    /// It counts as started, and still waits for them.
    Waiting,
    TakingPart,
}

impl Systemd {
    /// As the environment says.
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
        let every = watchdog_us.map(|us| Span::from_ns(us.saturating_mul(1_000) / SIGNS));
        Self { socket, phase: Phase::Starting(now.after(READY_WITHIN)), every, sign_at: now }
    }

    /// The owner's loop has turned once more.
    pub(crate) fn turned(&mut self, now: Instant) {
        if let Phase::Starting(until) = self.phase
            && now >= until
        {
            self.phase = Phase::Waiting;
            self.say("READY=1\nSTATUS=Waits until most of the other servers answer.");
        }
        if let Some(every) = self.every
            && now >= self.sign_at
        {
            self.sign_at = now.after(every);
            self.say("WATCHDOG=1");
        }
    }

    /// The node takes part from now on.
    pub(crate) fn joined(&mut self) {
        self.phase = Phase::TakingPart;
        self.say("READY=1\nSTATUS=Takes part in the mesh.");
    }

    fn say(&self, what: &str) {
        let Some(socket) = &self.socket else { return };
        if let Err(error) = socket.send(what.as_bytes()) {
            tracing::debug!(%error, what, "systemd was not told");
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

    /// A systemd that wants a sign of life every 4 s, and what it has heard since it was asked last.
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
    fn it_is_ready_when_it_takes_part_and_gives_a_sign_of_life_four_times_as_often_as_asked() {
        let (mut systemd, heard) = listened();
        systemd.turned(at(0));
        assert_eq!(heard(), ["WATCHDOG=1"]);
        systemd.turned(at(999));
        systemd.joined();
        assert_eq!(heard(), ["READY=1\nSTATUS=Takes part in the mesh."]);
        systemd.turned(at(1_000));
        systemd.turned(at(60_000));
        assert_eq!(heard(), ["WATCHDOG=1"; 2], "and not ready a second time");
    }

    #[test]
    fn one_that_nobody_answers_does_not_hold_up_the_boot() {
        let (mut systemd, heard) = listened();
        systemd.every = None;
        systemd.turned(at(19_999));
        assert_eq!(heard(), [""; 0]);
        systemd.turned(at(20_000));
        systemd.turned(at(21_000));
        assert_eq!(heard(), ["READY=1\nSTATUS=Waits until most of the other servers answer."]);
    }

    #[test]
    fn a_systemd_that_does_not_listen_stops_nobody() {
        let (mut systemd, heard) = listened();
        for second in 0..100_000 {
            systemd.turned(at(second * 1_000));
        }
        assert!(heard().len() < 100_000, "its queue was never full: nothing was shown");
        drop(heard);
        systemd.joined();
    }
}
