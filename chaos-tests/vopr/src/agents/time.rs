//! True time, which no node can see, and the clocks that they see instead.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stead_node::base::clock::Clock;
use stead_proto::time::Instant;
use stead_sim::lease_search::host::Clock as Rate;

/// True time starts above zero, so that a clock can have started earlier.
const BEGIN_NS: u64 = 1_000_000_000_000;
/// The wall clock time at the start of a run.
const BEGIN_UNIX_MS: u64 = 1_800_000_000_000;

/// True time: that of the runtime, which jumps from one timer to the next.
#[derive(Clone, Copy, Debug)]
pub struct Time(tokio::time::Instant);

impl Time {
    #[must_use]
    pub fn begin() -> Self {
        Self(tokio::time::Instant::now())
    }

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

/// The clocks of one host. Clones share state.
#[derive(Clone, Debug)]
pub struct HostClock {
    time: Time,
    now: Arc<Mutex<Set>>,
}

#[derive(Clone, Copy, Debug)]
struct Set {
    boot: Rate,
    /// The wall clock error.
    off_ms: i64,
    /// Whether wall clock errors affect the boot clock: see [`super::flaw::Flaw::WallClockLease`].
    by_wall: bool,
    /// The true instant at which the process was paused.
    halted: Option<u64>,
}

impl Set {
    /// The error of the boot clock, in ns.
    fn off(&self) -> i64 {
        if self.by_wall { self.off_ms * 1_000_000 } else { 0 }
    }
}

impl HostClock {
    /// A clock that runs at `rate` local ns per true ms, with an uptime of `base` ns.
    #[must_use]
    pub fn new(time: Time, rate: u64, base: u64, by_wall: bool) -> Self {
        let boot = Rate { rate, since: time.ns(), base };
        Self { time, now: Arc::new(Mutex::new(Set { boot, off_ms: 0, by_wall, halted: None })) }
    }

    /// Resets the uptime to `base`.
    pub fn boot(&self, base: u64) {
        let since = self.time.ns();
        let mut set = self.lock();
        set.boot = Rate { since, base, ..set.boot };
    }

    /// Sets the wall clock error.
    pub fn set_wall(&self, off_ms: i64) {
        self.lock().off_ms = off_ms;
    }

    /// Pauses or resumes the clock of the process.
    pub fn halt(&self, still: bool) {
        self.lock().halted = still.then(|| self.time.ns());
    }

    /// The clock as the process sees it.
    #[must_use]
    pub fn of_process(&self) -> ProcessClock {
        ProcessClock(self.clone())
    }

    /// The true instant, rounded up, at which it shows `local`.
    #[must_use]
    pub fn to_true_time(&self, local: Instant) -> u64 {
        let set = self.lock();
        set.boot.to_true_time(Instant::from_ns(local.as_ns().saturating_add_signed(-set.off())))
    }

    /// The kernel's reading, which never pauses.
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

/// The clock of a process. It stops while the process is paused.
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
