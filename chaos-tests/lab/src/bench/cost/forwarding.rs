//! Small packets through the router, as fast as one sender can push them, with and without the sensors on its uplink.
//!
//! The kernel carries a packet from sender to sink on the sending thread or, under load, on a `ksoftirqd`.
//! Their CPU time divided by the packets is the cost per packet. Other load only makes caches colder. The
//! variants alternate, so a slow minute affects all of them.
//!
//! The sender never sleeps, so its CPU time is the elapsed time minus its run-queue wait. The thread's CPU
//! clock is unsuitable: with `IRQ_TIME_ACCOUNTING` it omits packet processing.
//!
//! **Invariant.** A round fails if packets are lost or the sensors miss them.

use super::figure::{Figure, nanoseconds};
use super::frames::{ACK, SYN};
use super::setup::{Installed, Setup};
use super::topology::Testbed;
use anyhow::{Context as _, ensure};
use serde::Serialize;
use socket2::{Domain, Protocol, Socket, Type};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use stead_node::base::sys::packet_address;

/// Packets between clock reads.
const BATCH: u32 = 64;
const THIS_THREAD: &str = "/proc/thread-self/schedstat";
/// Until all packets have gone through.
const SETTLE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Load {
    /// Datagrams of 18 bytes.
    Udp,
    /// TCP segments of an established connection. Six bytes of data give the same frame size as `Udp`.
    Data,
    /// SYNs, each of a connection that was never seen.
    Syn,
}

/// The result for one kind of packet and one router setup.
#[derive(Debug, Serialize)]
pub struct Forwarded {
    /// The kind of packet.
    pub load: Load,
    /// The router's setup.
    pub fitted: Setup,
    /// Packets a second at the sink.
    pub arrived_per_s: Figure,
    /// CPU time per packet, end to end.
    pub cpu_ns: Figure,
    /// Overhead compared with the bare router in the same round.
    pub added_ns: Option<Figure>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) rounds: u32,
    pub(super) time: Duration,
    pub(super) packets_max: u32,
}

struct Round {
    arrived_per_s: f64,
    cpu_ns: f64,
}

pub(super) fn measure(testbed: &Testbed, extent: Extent) -> anyhow::Result<Vec<Forwarded>> {
    let mut all = Vec::new();
    for (load, setups) in [
        (Load::Udp, &[Setup::Nothing, Setup::Sensors, Setup::Limit][..]),
        (Load::Data, &[Setup::Nothing, Setup::Sensors, Setup::Limit]),
        (Load::Syn, &[Setup::Nothing, Setup::Sensors, Setup::Limit, Setup::Cut]),
    ] {
        let mut rounds: Vec<Vec<Round>> = setups.iter().map(|_| Vec::new()).collect();
        for _ in 0..extent.rounds {
            for (fitted, rounds) in setups.iter().zip(&mut rounds) {
                let played = testbed.router.run(|| play(testbed, load, *fitted, extent))?;
                rounds.push(played.with_context(|| format!("{load:?} through {fitted}"))?);
            }
        }
        let bare: Vec<f64> = rounds.first().into_iter().flatten().map(|round| round.cpu_ns).collect();
        for (fitted, rounds) in setups.iter().zip(&rounds) {
            let added = rounds.iter().zip(&bare).map(|(round, bare)| round.cpu_ns - bare);
            all.push(Forwarded {
                load,
                fitted: *fitted,
                arrived_per_s: Figure::of(rounds.iter().map(|round| round.arrived_per_s))?,
                cpu_ns: Figure::of(rounds.iter().map(|round| round.cpu_ns))?,
                added_ns: (*fitted != Setup::Nothing).then(|| Figure::of(added)).transpose()?,
            });
        }
    }
    Ok(all)
}

/// One round, by a thread in the router's namespace.
fn play(testbed: &Testbed, load: Load, fitted: Setup, extent: Extent) -> anyhow::Result<Round> {
    let mut installed = Installed::install(fitted, testbed.uplink)?;
    installed.seen()?;
    let (before, softirqs) = (testbed.arrived()?, Softirqs::find()?);
    let softirqs_before = softirqs.ns()?;
    let pushed = testbed.sender.run(|| push(testbed, load, extent))??;
    let sent = u64::from(pushed.packets);
    let end = Instant::now() + SETTLE_MAX;
    let arrived = loop {
        let arrived = testbed.arrived()? - before;
        if arrived + installed.dropped()? >= sent {
            break arrived;
        }
        ensure!(Instant::now() < end, "only {arrived} of {sent} packets arrived");
        std::thread::yield_now();
    };
    let cpu_ns = pushed.processor_ns + softirqs.ns()? - softirqs_before;
    match (fitted, installed.seen()?) {
        (Setup::Nothing, seen) => ensure!(seen.is_none(), "sensors are installed on the bare router"),
        (Setup::Sensors | Setup::Limit, Some((segments, syns))) => {
            ensure!(segments >= sent, "the sensors saw {segments} of {sent} packets");
            ensure!(load != Load::Syn || syns >= sent, "the sensors saw {syns} of {sent} SYNs");
        }
        (Setup::Cut, Some(_)) => ensure!(arrived < sent / 2, "{arrived} of {sent} SYNs passed the limit"),
        (Setup::Sensors | Setup::Limit | Setup::Cut, None) => anyhow::bail!("the sensors are missing"),
    }
    installed.uninstall()?;
    Ok(Round {
        arrived_per_s: f64::from(u32::try_from(arrived)?) / pushed.time.as_secs_f64(),
        cpu_ns: cpu_ns / f64::from(pushed.packets),
    })
}

struct Pushed {
    packets: u32,
    time: Duration,
    processor_ns: f64,
}

fn push(testbed: &Testbed, load: Load, extent: Extent) -> anyhow::Result<Pushed> {
    let socket = Socket::new(Domain::PACKET, Type::RAW, None::<Protocol>)?;
    socket.bind(&packet_address(testbed.sender_ifindex, 0))?;
    // The sender must fail rather than sleep.
    socket.set_nonblocking(true)?;
    let mut frame = match load {
        Load::Udp => testbed.path().udp(18),
        Load::Data => testbed.path().tcp(ACK, 6, 0),
        Load::Syn => testbed.path().tcp(SYN, 0, 0),
    };
    let (begun, waited_before) = (Instant::now(), schedstat(THIS_THREAD.as_ref(), 1)?);
    let mut packets = 0;
    while packets < extent.packets_max && begun.elapsed() < extent.time {
        for number in packets..packets + BATCH {
            if load == Load::Syn {
                another_connection(&mut frame, number);
            }
            socket.send(&frame)?;
        }
        packets += BATCH;
    }
    let time = begun.elapsed();
    let waited_ns = schedstat(THIS_THREAD.as_ref(), 1)? - waited_before;
    Ok(Pushed { packets, time, processor_ns: nanoseconds(time) - waited_ns })
}

/// Sets unique ports, which follow the Ethernet and IPv4 headers.
fn another_connection(frame: &mut [u8], number: u32) {
    if let Some(ports) = frame.get_mut(34..38) {
        ports.copy_from_slice(&number.to_be_bytes());
    }
}

/// The `ksoftirqd` threads, which process deferred packets.
struct Softirqs(Vec<PathBuf>);

impl Softirqs {
    fn find() -> anyhow::Result<Self> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir("/proc")? {
            let path = entry?.path();
            let name = std::fs::read_to_string(path.join("comm")).unwrap_or_default();
            if name.starts_with("ksoftirqd/") {
                found.push(path.join("schedstat"));
            }
        }
        ensure!(!found.is_empty(), "no ksoftirqd in /proc: run this outside of a container");
        Ok(Self(found))
    }

    fn ns(&self) -> anyhow::Result<f64> {
        self.0.iter().map(|file| schedstat(file, 0)).sum()
    }
}

/// A thread's nanoseconds on a processor (0), or waiting for one (1): Documentation/scheduler/sched-stats.rst.
fn schedstat(file: &std::path::Path, field: usize) -> anyhow::Result<f64> {
    let text = std::fs::read_to_string(file)?;
    Ok(text.split_whitespace().nth(field).context("the schedstat file is too short")?.parse()?)
}
