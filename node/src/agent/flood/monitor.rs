//! The flood monitor's thread. It reads the sensors ten times per second (twice when idle) and applies the
//! monitor's decisions.
//!
//! It has normal priority and communicates with the lease thread through a non-blocking queue and the
//! [`DeadManTimer`]. It updates the core twice per second, or at once if urgent, and the core puts the data
//! in this node's reports.
//!
//! **Invariant.** The SYN limit is applied before anything is reported. The kernel's timer is renewed only
//! while the core's [`DeadManTimer`] runs and the monitor does not throttle.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::admin::FallbackSeen;
use stead_proto::flood::monitor::{Flood, FloodActions, FloodMonitor, MonitorInput, Resumed};
use stead_proto::id::NodeId;
use stead_proto::mesh::Event;
use stead_proto::state::State;
use stead_proto::telemetry::TICK;
use stead_proto::time::{Instant, Span};
use tokio::sync::{mpsc, oneshot, watch};

use super::bans;
use super::control::FloodControl;
use super::dead_man_timer::DeadManTimer;
use super::sensor_reader::SensorReader;
use super::syn_proxy::unchecked_level;
use crate::agent::records_file::RecordsFile;
use crate::base::clock;
use crate::flood::sensors::sockets;
use crate::flood::syn_limit::limiter::Counters;

/// How often the sensors are read while the uplink is quiet.
const READ_EVERY: Span = TICK.times(5);
/// The interval of routine updates to the core, which also make it reset the dead-man timer. This interval
/// and the next are half a tick short, to tolerate jitter.
const TELL_EVERY: Span = Span::from_ms(450);
/// The interval for identifying senders and saving the flood record.
const SLOW_EVERY: Span = Span::from_ms(950);
/// The interval for publishing the fallback levels.
const LEVELS_EVERY: Span = Span::from_ms(5_000);

/// The interval for returning free memory to the system, after peaks such as a snapshot.
const GIVE_BACK_EVERY: Span = Span::from_ms(600_000);

/// The thread's inputs and outputs.
pub(crate) struct MonitorContext {
    pub(crate) me: NodeId,
    pub(crate) uplink: String,
    /// The name of this agent in the kernel.
    pub(crate) instance: String,
    pub(crate) ifindex: Option<u32>,
    pub(crate) run_dir: PathBuf,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) dead_man_timer: DeadManTimer,
    /// The fallback levels of other parts, for the status.
    pub(crate) fixed_levels: Vec<FallbackSeen>,
    pub(crate) levels: watch::Sender<Vec<FallbackSeen>>,
}

/// A saved flood record, with the limit's counters at that time. The kernel keeps counting while no agent
/// runs.
#[derive(Debug, Serialize, Deserialize)]
struct SavedFlood {
    flood: Flood,
    passed: u64,
    cut: u64,
}

impl SavedFlood {
    /// The record, plus what the kernel has counted since it was saved.
    fn until_now(self, now: Counters) -> Flood {
        let mut flood = self.flood;
        let passed = (now.licensed + now.allowed + now.limited).saturating_sub(self.passed);
        let cut = (now.dropped + now.refused).saturating_sub(self.cut);
        flood.sent = flood.sent.saturating_add(passed).saturating_add(cut);
        flood.escaped = flood.escaped.saturating_add(passed);
        flood
    }
}

/// The running thread; dropping it does not end it.
#[derive(Debug)]
pub(crate) struct MonitorThread {
    ends: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl MonitorThread {
    /// Stops the thread, which removes the SYN proxy and leaves the limits in place.
    pub(crate) fn join(self) {
        self.ends.store(true, Ordering::Release);
        if self.thread.join().is_err() {
            tracing::error!("the flood monitor has crashed; restart the agent");
        }
    }
}

/// Starts the thread. The returned future completes when the thread ends; the agent must then exit, or the
/// dead-man timer would expire unexplained.
///
/// # Errors
/// If the thread cannot be created.
pub(crate) fn start(
    context: MonitorContext,
) -> std::io::Result<(MonitorThread, impl Future<Output = ()> + use<>)> {
    let ends = Arc::new(AtomicBool::new(false));
    let end = ends.clone();
    let (alive, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("stead-lookout".into()).spawn(move || {
        let _alive = alive;
        MonitorLoop::open(context).run(&end);
    })?;
    Ok((MonitorThread { ends, thread }, async { drop(ended.await) }))
}

struct MonitorLoop {
    context: MonitorContext,
    sensor_reader: SensorReader,
    control: FloodControl,
    flood_monitor: FloodMonitor,
    /// Preserves the flood record across agent restarts.
    kept: Option<RecordsFile>,
    kept_last: Option<Flood>,
    search: Option<Receiver<Vec<String>>>,
    urgent: bool,
    read_at: Instant,
    told_at: Instant,
    slow_at: Instant,
    levels_at: Instant,
    gave_back_at: Instant,
}

impl MonitorLoop {
    fn open(mut context: MonitorContext) -> Self {
        let state = context.states.borrow_and_update().clone();
        let sensor_reader = SensorReader::open(&context.uplink, &context.instance, &state);
        let control = FloodControl::open(&context.uplink, context.ifindex, &state);
        let opened = RecordsFile::open::<SavedFlood>(&context.run_dir.join("flood"));
        let (kept, found) = match opened {
            Ok((file, found)) => (Some(file), found),
            Err(error) => {
                tracing::warn!(%error, "cannot open the flood record file: flood totals will be lost when the agent restarts");
                (None, None)
            }
        };
        let throttled = control.is_throttled();
        let flood = found.filter(|_| throttled).map(|kept| kept.until_now(control.counters()));
        let resumed = Resumed { limited: control.limits(), throttled, flood };
        let flood_monitor = FloodMonitor::new(resumed);
        let [read_at, told_at, slow_at, levels_at, gave_back_at] = [Instant::ZERO; 5];
        Self {
            context,
            sensor_reader,
            control,
            flood_monitor,
            kept,
            kept_last: None,
            search: None,
            urgent: false,
            read_at,
            told_at,
            slow_at,
            levels_at,
            gave_back_at,
        }
    }

    fn run(mut self, ends: &AtomicBool) {
        let mut next = clock::now();
        while !ends.load(Ordering::Acquire) {
            self.tick();
            // Skip missed ticks: the next sample includes their counts.
            next = next.after(TICK).max(clock::now());
            let pause = next.since(clock::now());
            std::thread::sleep(Duration::from_nanos(pause.as_ns()));
        }
        self.sensor_reader.leave();
        self.control.leave();
    }

    fn tick(&mut self) {
        let at = clock::now();
        self.update_timer(at);
        if self.may_wait(at) {
            return;
        }
        self.read_at = at;
        if self.context.states.has_changed().unwrap_or(false) {
            let state = self.context.states.borrow_and_update().clone();
            self.sensor_reader.follow(&state);
            self.control.follow(&state);
        }
        let slow = at.since(self.slow_at) >= SLOW_EVERY;
        let watched = self.watch(slow);
        let actions = self.flood_monitor.tick(at, clock::unix_ms(), &watched);
        self.act(actions);
        if slow {
            self.slow_at = at;
            self.keep();
            if at.since(self.gave_back_at) >= GIVE_BACK_EVERY {
                self.gave_back_at = at;
                crate::base::sys::give_back_memory();
            }
        }
        self.tell(at, actions.urgent);
    }

    /// Whether reading the sensors can wait for the next tick.
    fn may_wait(&mut self, at: Instant) -> bool {
        at.since(self.read_at).plus(TICK.part(2)) < READ_EVERY
            && !self.context.states.has_changed().unwrap_or(false)
            && self.search.is_none()
            && !self.urgent
            && self.flood_monitor.is_calm()
            && self.sensor_reader.is_quiet()
    }

    /// Renews the kernel's timer, or blocks outgoing connections if this node is isolated.
    fn update_timer(&mut self, at: Instant) {
        if self.context.dead_man_timer.has_ended() {
            self.control.quarantine(true);
        } else if self.context.dead_man_timer.is_running(at) {
            // A running timer means that the node's current key is not isolated.
            self.control.quarantine(false);
            self.control.renew(at);
        }
    }

    fn watch(&mut self, slow: bool) -> MonitorInput {
        let mut watched = self.sensor_reader.watch(slow);
        watched.cut = self.control.cut();
        if slow && let Some(text) = self.control.verify() {
            watched.integrity = Some(stead_proto::detect::Integrity::Changed);
            watched.meddled.get_or_insert(text);
        }
        (watched.shielded, watched.fullest) = self.control.inbound();
        watched
    }

    fn act(&mut self, actions: FloodActions) {
        self.control.throttle(actions.throttle);
        self.control.set_syn_proxy(actions.syn_proxy);
        if actions.search && self.search.is_none() {
            self.search = search();
        }
        match self.search.as_ref().map(Receiver::try_recv) {
            Some(Ok(senders)) => {
                self.flood_monitor.record_senders(&senders);
                self.search = None;
            }
            Some(Err(TryRecvError::Disconnected)) => self.search = None,
            Some(Err(TryRecvError::Empty)) | None => {}
        }
    }

    /// Saves the flood record for the next agent.
    fn keep(&mut self) {
        let flood = self.flood_monitor.flood();
        if self.kept_last.as_ref() == flood {
            return;
        }
        if let (Some(file), Some(flood)) = (&mut self.kept, flood) {
            let Counters { licensed, allowed, limited, dropped, refused } = self.control.counters();
            let kept = SavedFlood {
                flood: flood.clone(),
                passed: licensed + allowed + limited,
                cut: dropped + refused,
            };
            if let Err(error) = file.write(&kept) {
                tracing::debug!(%error, "cannot save the flood record");
            }
        }
        self.kept_last = flood.cloned();
    }

    fn tell(&mut self, at: Instant, urgent: bool) {
        self.urgent |= urgent;
        if at.since(self.levels_at) >= LEVELS_EVERY {
            let mut levels = self.context.fixed_levels.clone();
            levels.extend(self.sensor_reader.levels());
            levels.extend(self.control.levels());
            levels.extend(bans::level(&self.context.states.borrow(), self.context.me));
            // An unchecked level is replaced as soon as possible.
            if !levels.contains(&unchecked_level()) {
                self.levels_at = at;
            }
            self.context.levels.send_replace(levels);
        }
        if !self.urgent && at.since(self.told_at) < TELL_EVERY {
            return;
        }
        let seen = Box::new(self.flood_monitor.seen().clone());
        // A queue that is full is tried again with the next tick.
        if self.context.events.try_send(Event::Traffic { seen, urgent: self.urgent }).is_ok() {
            (self.urgent, self.told_at) = (false, at);
        }
    }
}

/// Lists the processes with raw or packet sockets. Uses a separate thread, because there may be many
/// descriptors.
fn search() -> Option<Receiver<Vec<String>>> {
    let (found, answer) = channel();
    let thread = std::thread::Builder::new().name("stead-search".into()).spawn(move || {
        let sockets = sockets::open_sockets().unwrap_or_default();
        let own = std::process::id();
        let owners = sockets.into_iter().filter_map(|socket| socket.owner).filter(|owner| owner.pid != own);
        let mut named: Vec<String> = owners
            .map(|owner| {
                let program = owner.program.unwrap_or_default();
                format!("{}[{}] of {} {program}", owner.command, owner.pid, owner.user).trim_end().to_owned()
            })
            .collect();
        named.sort();
        named.dedup();
        let _ = found.send(named);
    });
    thread
        .inspect_err(|error| tracing::debug!(%error, "cannot search for the sending processes"))
        .ok()
        .map(|_| answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_kernel_counted_without_an_agent_is_added_to_the_record() {
        let flood = Flood { sent: 100, escaped: 30, ..Flood::default() };
        let kept = SavedFlood { flood, passed: 1_000, cut: 70 };
        let now = Counters { licensed: 990, allowed: 5, limited: 15, dropped: 2_060, refused: 10 };
        let flood = kept.until_now(now);
        assert_eq!((flood.sent, flood.escaped), (2_110, 40));
    }

    #[test]
    fn reset_counters_do_not_reduce_the_record() {
        let flood = Flood { sent: 100, escaped: 30, ..Flood::default() };
        let kept = SavedFlood { flood, passed: 1_000, cut: 70 };
        let flood = kept.until_now(Counters::default());
        assert_eq!((flood.sent, flood.escaped), (100, 30));
    }
}
