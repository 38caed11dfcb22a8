//! One TCP stream from the router to the sink, as a download: data segments are nearly every packet of a web server.
//!
//! It runs with segmentation offload (packets of up to 64 KiB) and without. Writer and reader share one CPU,
//! so throughput depends on the work and not on thread placement.
//!
//! **Invariant.** Only bytes that the reader received count. The SYN limit does not affect them.

use super::figure::{Figure, processor};
use super::setup::{Installed, Setup};
use super::topology::{SINK, Testbed, UPLINK, ip};
use anyhow::Context as _;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use serde::Serialize;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

/// One write, and one read at most.
const CHUNK_BYTES: usize = 64 << 10;
/// Socket timeout, in case the other end has failed.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The result for one router setup.
#[derive(Debug, Serialize)]
pub struct Streamed {
    /// Whether packets are one segment each.
    pub segment_by_segment: bool,
    /// The router's setup.
    pub fitted: Setup,
    /// Goodput, in 10^6 bits per second.
    pub mbit_per_s: Figure,
    /// Processor time of writer and reader, in microseconds for 10^6 bytes; without what a kernel with
    /// `IRQ_TIME_ACCOUNTING` does for arriving packets.
    pub cpu_us_per_mb: Figure,
    /// Overhead compared with the bare router in the same round.
    pub added_us_per_mb: Option<Figure>,
}

#[derive(Clone, Copy)]
struct Round {
    mbit_per_s: f64,
    cpu_us_per_mb: f64,
}

pub(super) fn measure(testbed: &Testbed, rounds: u32, time: Duration) -> anyhow::Result<Vec<Streamed>> {
    let mut all = Vec::new();
    for (segment_by_segment, segments_max) in [(false, 65_535), (true, 1)] {
        testbed.router.run(|| ip(&format!("link set {UPLINK} gso_max_segs {segments_max}")))??;
        let setups = [Setup::Nothing, Setup::Sensors, Setup::Limit];
        let mut played: [Vec<Round>; 3] = setups.map(|_| Vec::new());
        // Warm-up: the kernel caches path information between streams.
        testbed.router.run(|| play(testbed, Setup::Nothing, time))?.context("a first stream")?;
        for _ in 0..rounds {
            for (fitted, played) in setups.iter().zip(&mut played) {
                let round = testbed.router.run(|| play(testbed, *fitted, time))?;
                played.push(round.with_context(|| format!("a stream through {fitted}"))?);
            }
        }
        let bare: Vec<f64> = played.first().into_iter().flatten().map(|round| round.cpu_us_per_mb).collect();
        for (fitted, played) in setups.into_iter().zip(&played) {
            let added = played.iter().zip(&bare).map(|(round, bare)| round.cpu_us_per_mb - bare);
            all.push(Streamed {
                segment_by_segment,
                fitted,
                mbit_per_s: Figure::of(played.iter().map(|round| round.mbit_per_s))?,
                cpu_us_per_mb: Figure::of(played.iter().map(|round| round.cpu_us_per_mb))?,
                added_us_per_mb: (fitted != Setup::Nothing).then(|| Figure::of(added)).transpose()?,
            });
        }
    }
    Ok(all)
}

/// One round, by a thread in the router's namespace.
fn play(testbed: &Testbed, fitted: Setup, time: Duration) -> anyhow::Result<Round> {
    let installed = Installed::install(fitted, testbed.uplink)?;
    let listener = testbed.sink.run(|| TcpListener::bind((SINK, 0)))??;
    let mut stream = TcpStream::connect(listener.local_addr()?)?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let (reader, _) = listener.accept()?;
    reader.set_read_timeout(Some(TIMEOUT))?;
    stay_on_one_processor()?;
    let begun = Instant::now();
    let reading = thread::spawn(move || drain(reader));
    let before = processor();
    let chunk = vec![b'x'; CHUNK_BYTES];
    while begun.elapsed() < time {
        stream.write_all(&chunk).context("write to the stream")?;
    }
    stream.shutdown(Shutdown::Write)?;
    let written = processor() - before;
    let (bytes, read) =
        reading.join().map_err(|_| anyhow::anyhow!("the reader panicked"))?.context("read the stream")?;
    let took = begun.elapsed();
    installed.uninstall()?;
    let mb = f64::from(u32::try_from(bytes / 1_000)?) / 1e3;
    anyhow::ensure!(mb > 0.0, "the reader received no data");
    Ok(Round {
        mbit_per_s: mb * 8.0 / took.as_secs_f64(),
        cpu_us_per_mb: (written + read).as_secs_f64() * 1e6 / mb,
    })
}

/// For this thread, and those that it starts.
fn stay_on_one_processor() -> anyhow::Result<()> {
    let may = sched_getaffinity(None)?;
    let last = (0..CpuSet::MAX_CPU).rev().find(|cpu| may.is_set(*cpu)).context("no CPU is available")?;
    let mut one = CpuSet::new();
    one.set(last);
    sched_setaffinity(None, &one).context("stay on one processor")
}

/// Reads to the end. Returns the bytes and the CPU time.
fn drain(mut stream: TcpStream) -> std::io::Result<(usize, Duration)> {
    let (mut bytes, mut buffer) = (0, vec![0; CHUNK_BYTES]);
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return Ok((bytes, processor())),
            Ok(read) => bytes += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
