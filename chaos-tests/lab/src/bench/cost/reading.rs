//! Measures the agent's periodic work: reading the sensors ten times a second, and maintaining the SYN limit.
//!
//! It ticks in real time, because a tight loop would keep all caches warm. A sender gives the sensors traffic
//! to count.
//!
//! **Invariant.** A missing sensor or a modified limit is an error.

use super::figure::{Figure, processor};
use super::frames::SYN;
use super::setup::{Installed, Setup};
use super::topology::Testbed;
use anyhow::{Context as _, ensure};
use serde::Serialize;
use socket2::{Domain, Protocol, Socket, Type};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use stead_node::base::sys::packet_address;
use stead_node::flood::syn_limit::limiter::Found;

/// Background traffic through the router.
const SYNS_PER_S: u32 = 200;

/// The cost of one periodic task.
#[derive(Debug, Serialize)]
pub struct TaskCost {
    /// The task's name.
    pub what: &'static str,
    /// How often an agent does it.
    pub per_s: f64,
    /// Elapsed time.
    pub took_us: Figure,
    /// The thread's processor time.
    pub cpu_us: Figure,
    /// The mean CPU use at the agent's rate, relative to one core.
    pub cpu_percent: f64,
}

#[derive(Default)]
struct Spent {
    took: Vec<f64>,
    cpu: Vec<f64>,
}

impl Spent {
    fn time<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let (begun, before) = (Instant::now(), processor());
        let result = work();
        let (cpu, took) = (processor() - before, begun.elapsed());
        self.took.push(took.as_secs_f64() * 1e6);
        self.cpu.push(cpu.as_secs_f64() * 1e6);
        result
    }

    fn told(self, what: &'static str, per_s: f64) -> anyhow::Result<TaskCost> {
        let count = f64::from(u32::try_from(self.cpu.len())?);
        Ok(TaskCost {
            what,
            per_s,
            cpu_percent: self.cpu.iter().sum::<f64>() / count * per_s / 1e6 * 100.0,
            took_us: Figure::of(self.took)?,
            cpu_us: Figure::of(self.cpu)?,
        })
    }
}

/// Measures `ticks` ticks, after one for warm-up.
pub(super) fn measure(testbed: &Testbed, ticks: u32, tick: Duration) -> anyhow::Result<Vec<TaskCost>> {
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let sending = scope.spawn(|| testbed.sender.run(|| send_until(testbed, &over)));
        let chores = testbed.router.run(|| keep(testbed, ticks, tick));
        over.store(true, Ordering::Relaxed);
        sending.join().map_err(|_| anyhow::anyhow!("the sender panicked"))???;
        chores?
    })
}

fn keep(testbed: &Testbed, ticks: u32, tick: Duration) -> anyhow::Result<Vec<TaskCost>> {
    let mut installed = Installed::install(Setup::Limit, testbed.uplink)?;
    let (mut reading, mut counting, mut verifying, mut renewing) =
        (Spent::default(), Spent::default(), Spent::default(), Spent::default());
    let sensors = installed.sensors.as_mut().context("no sensors")?;
    let guard = installed.guard.as_mut().context("no limit")?;
    let mut told = 0;
    let mut next = Instant::now();
    for number in 0..=ticks {
        thread::sleep(next.saturating_duration_since(Instant::now()));
        next += tick;
        if number == 0 {
            sensors.read();
            continue;
        }
        let sample = reading.time(|| sensors.read());
        ensure!(
            sample.netdev_syn.is_some() && sample.kernel.is_some() && sample.uplink.is_some(),
            "a sensor has no input: {:?}",
            sensors.missing()
        );
        told += sample.egress.context("the egress sensor has no input")?.syn.forwarded;
        counting.time(|| guard.counters())?;
        // The agent's intervals: 500 ms and 1 s.
        if number % 5 == 0 {
            renewing.time(|| guard.renew())?;
        }
        if number % 10 == 0 {
            let found = verifying.time(|| guard.verify())?;
            ensure!(found == Found::Intact, "another program changed the SYN limit");
        }
    }
    ensure!(told > 0, "the sensors counted no SYN");
    installed.uninstall()?;
    Ok(vec![
        reading.told("sensors: read", 10.0)?,
        counting.told("limit: counters", 10.0)?,
        renewing.told("limit: renew", 2.0)?,
        verifying.told("limit: verify", 1.0)?,
    ])
}

fn send_until(testbed: &Testbed, over: &AtomicBool) -> anyhow::Result<()> {
    let socket = Socket::new(Domain::PACKET, Type::RAW, None::<Protocol>)?;
    socket.bind(&packet_address(testbed.sender_ifindex, 0))?;
    let mut path = testbed.path();
    while !over.load(Ordering::Relaxed) {
        path.ports.0 = path.ports.0.wrapping_add(1);
        socket.send(&path.tcp(SYN, 0, 0))?;
        thread::sleep(Duration::from_secs(1) / SYNS_PER_S);
    }
    Ok(())
}
