//! True time, which no node can see, and the clocks that they see instead.

use crate::lease_search::host::Clock as Rate;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_node::clock::Clock;
use stead_proto::time::Instant;

/// What true time begins with, so that a clock may have begun before it, in ns.
const BEGIN_NS: u64 = 1_000_000_000_000;
/// What the wall clocks show when a run begins, in ms since 1970.
const BEGIN_UNIX_MS: u64 = 1_800_000_000_000;

/// True time: that of the runtime, which jumps from one timer to the next.
#[derive(Clone, Copy, Debug)]
pub struct Time(tokio::time::Instant);

impl Time {
    /// It begins now.
    #[must_use]
    pub fn begin() -> Self {
        Self(tokio::time::Instant::now())
    }

    /// In ns.
    #[must_use]
    pub fn ns(self) -> u64 {
        BEGIN_NS.saturating_add(u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Since the run began, in ms.
    #[must_use]
    pub fn ms(self) -> u64 {
        u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// The clocks of one host. Clones are one.
#[derive(Clone, Debug)]
pub struct HostClock {
    time: Time,
    now: Arc<Mutex<Set>>,
}

#[derive(Clone, Copy, Debug)]
struct Set {
    boot: Rate,
    /// How wrong its wall clock is, in ms.
    off_ms: i64,
    /// Whether the agent takes that one for the other: see [`super::flaw::Flaw::WallClockLease`].
    by_wall: bool,
    /// The true instant at which the process that runs on it came to a halt.
    halted: Option<u64>,
}

impl Set {
    /// What the time since boot is taken for is wrong by so much.
    fn off(&self) -> i64 {
        if self.by_wall { self.off_ms * 1_000_000 } else { 0 }
    }
}

impl HostClock {
    /// One that runs at `rate` local ns per true ms, and shows `base` ns since boot.
    #[must_use]
    pub fn new(time: Time, rate: u64, base: u64, by_wall: bool) -> Self {
        let boot = Rate { rate, since: time.ns(), base };
        Self { time, now: Arc::new(Mutex::new(Set { boot, off_ms: 0, by_wall, halted: None })) }
    }

    /// The host boots: time since boot begins anew.
    pub fn boot(&self, base: u64) {
        let since = self.time.ns();
        let mut set = self.lock();
        set.boot = Rate { since, base, ..set.boot };
    }

    /// Somebody sets the wall clock wrong by so much.
    pub fn set_wall(&self, off_ms: i64) {
        self.lock().off_ms = off_ms;
    }

    /// The process on it stands still, and sees no time pass, or goes on.
    pub fn halt(&self, still: bool) {
        self.lock().halted = still.then(|| self.time.ns());
    }

    /// The clock in the hands of the process.
    #[must_use]
    pub fn of_process(&self) -> ProcessClock {
        ProcessClock(self.clone())
    }

    /// The true instant, rounded up, at which it shows `local`.
    #[must_use]
    pub fn truly(&self, local: Instant) -> u64 {
        let set = self.lock();
        set.boot.truly(Instant::from_ns(local.as_ns().saturating_add_signed(-set.off())))
    }

    /// What it shows now: for the kernel, which never stands still.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.lock().shows(self.time.ns())
    }

    fn lock(&self) -> MutexGuard<'_, Set> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Set {
    fn shows(&self, at: u64) -> Instant {
        Instant::from_ns(self.boot.local(at).as_ns().saturating_add_signed(self.off()))
    }
}

/// What a process reads: while it stands still, no time passes for it.
#[derive(Clone, Debug)]
pub struct ProcessClock(HostClock);

impl Clock for ProcessClock {
    fn now(&self) -> Instant {
        let set = self.0.lock();
        set.shows(set.halted.unwrap_or_else(|| self.0.time.ns()))
    }

    fn unix_ms(&self) -> u64 {
        let off_ms = self.0.lock().off_ms;
        BEGIN_UNIX_MS.saturating_add(self.0.time.ms()).saturating_add_signed(off_ms)
    }
}
