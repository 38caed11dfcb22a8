//! Graceful shutdown. A stop hands every endpoint over. A restart first prolongs the leases, and hands over only
//! the others, so that it cuts no connection.
//!
//! **Invariant.** An endpoint is kept only if the kernel serves it correctly without an agent, and its gate closes
//! at the exact end of the lease if no agent returns.

use crate::codec::versions::MeshVersion;
use crate::features::jobs::permits::KILL_AFTER;
use crate::id::Name;
use crate::lease::{Lease, Readiness};
use crate::marks::Mark;
use crate::mesh::{Effect, Mesh};
use crate::report::GateSeen;
use crate::site::{Driver, EndpointSpec};
use crate::time::{Instant, Span};
use alloc::vec::Vec;

/// The first version whose voters prolong a lease.
const PROLONGS: MeshVersion = MeshVersion(6);
/// The slack of a BPF gate. The coarser ones need the agent to apply a new expiry.
const SLACK_MS_MAX: u32 = 1;
/// How long a restart waits for the voters: several attempts, or one around the world.
const PROLONGED_WITHIN: Span = Span::from_ms(500);
/// The time for one more report, and for its way to the successor.
const REPORTED_WITHIN: Span = Span::from_ms(1_000);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shutdown {
    NotBegun,
    /// The node serves nothing any more, but its agent goes on, to restrict the host and answer operators.
    Isolated,
    /// Waiting for the voters, at most until `until`.
    Prolonging {
        until: Instant,
    },
    /// Sending the last changes to the successors.
    HandingOver,
    /// Telling the successors that the jobs here have ended, at most until `until`. Otherwise they would wait as for a lost server.
    EndingJobs {
        until: Instant,
    },
    Complete,
}

impl Shutdown {
    pub(crate) const fn deadline(self) -> Instant {
        match self {
            Self::Prolonging { until } | Self::EndingJobs { until } => until,
            Self::NotBegun | Self::Isolated | Self::HandingOver | Self::Complete => Instant::NEVER,
        }
    }
}

/// Whether a healthy holder with this `gate` keeps the endpoint while its agent restarts.
#[must_use]
pub fn survives_restart(version: MeshVersion, gate: &GateSeen, spec: &EndpointSpec) -> bool {
    // An `exec` program has no gate, and expects a release before each claim. A tunnel has none either.
    version >= PROLONGS
        && gate.slack_ms <= SLACK_MS_MAX
        && !matches!(spec.driver, Driver::Exec(_) | Driver::Tunnel(_))
}

impl Mesh {
    /// Whether the shutdown is complete. The agent exits once it has carried out the effects.
    #[must_use]
    pub fn has_stopped(&self) -> bool {
        self.shutdown == Shutdown::Complete
    }

    pub(crate) fn begin_restart(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.shutdown = Shutdown::Prolonging { until: now.after(PROLONGED_WITHIN) };
        let keeps = |name: &Name, spec: &EndpointSpec| {
            let stays = match self.readiness(name) {
                Readiness::Ready => true,
                // An upgrade of a library restarts the agent and the web server together.
                Readiness::Reluctant => self.waits(name),
                Readiness::Never => false,
            };
            self.joining.is_running()
                && survives_restart(self.state.version, self.health.gate(), spec)
                && stays
                && !self.handovers.has(name)
        };
        let kept = self.serving().iter().filter(|(name, serving)| keeps(name, &serving.spec));
        for name in kept.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.with_lease(now, &name, out, |lease, view, outputs| lease.prolong(now, view, outputs));
        }
    }

    /// A second call stops at once.
    pub(crate) fn begin_stop(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if self.shutdown == Shutdown::NotBegun && self.joining.is_running() {
            self.shutdown = Shutdown::HandingOver;
            self.improve_placement(now, out);
            self.finish_shutdown(now, out);
        } else {
            self.stop(now, out);
        }
    }

    /// Stops as soon as no lease waits for the voters or for a successor.
    pub(crate) fn finish_shutdown(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let waits = match self.shutdown {
            Shutdown::Prolonging { until } => {
                now < until && self.leases.all().values().any(Lease::awaits_prolongation)
            }
            Shutdown::HandingOver if !self.handovers.is_empty() => true,
            Shutdown::HandingOver => {
                self.shutdown = Shutdown::EndingJobs { until: now.after(KILL_AFTER).after(REPORTED_WITHIN) };
                self.may_delay_jobs(now)
            }
            Shutdown::EndingJobs { until } => {
                if !self.may_delay_jobs(now) {
                    self.shutdown = Shutdown::EndingJobs { until: until.min(now.after(REPORTED_WITHIN)) };
                }
                now < until
            }
            Shutdown::NotBegun | Shutdown::Isolated | Shutdown::Complete => return,
        };
        if !waits || !self.joining.is_running() {
            self.stop(now, out);
        }
    }

    /// Whether an endpoint with jobs is on its way to another server, or a job of it still runs here.
    fn may_delay_jobs(&self, now: Instant) -> bool {
        let servers = self.peers().filter(|node| self.state.is_server(*node));
        let reports = Vec::from_iter(servers.filter_map(|node| self.peer_table.fresh_report(now, node)));
        let idle = self.features.jobs.idle(now);
        let is_on_its_way = |name: &Name| {
            let has_arrived = idle.contains(name) && reports.iter().any(|report| report.holds(name));
            self.state.site.jobs_of(name).next().is_some()
                && !self.serving().contains_key(name)
                && !has_arrived
        };
        self.state.is_server(self.me)
            && !reports.is_empty()
            && self.state.site.endpoints.keys().any(is_on_its_way)
    }

    /// Hands each endpoint without a prolonged lease over to a successor, or else releases it.
    fn stop(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.shutdown = Shutdown::Complete;
        self.leave_endpoints(now, out);
    }

    /// Gives up all endpoints, also prolonged ones. Only an agent that was about to exit does so.
    pub(crate) fn stop_for_isolation(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let before = core::mem::replace(&mut self.shutdown, Shutdown::Isolated);
        self.leave_endpoints(now, out);
        if !matches!(before, Shutdown::NotBegun | Shutdown::Isolated) {
            self.shutdown = Shutdown::Complete;
        }
    }

    fn leave_endpoints(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.improve_placement(now, out);
        for name in self.serving().keys().cloned().collect::<Vec<_>>() {
            if self.leaves(&name) {
                self.with_lease(now, &name, out, |lease, view, outputs| lease.release(now, view, outputs));
                self.stop_serving(&name, out);
            } else {
                Mark::KeptForRestart.hit();
            }
        }
        // Cancel pending lease requests too.
        self.reconsider_all(now, out);
    }

    /// Whether this node gives up an endpoint because it stops.
    pub(crate) fn leaves(&self, endpoint: &Name) -> bool {
        match self.shutdown {
            Shutdown::NotBegun | Shutdown::Prolonging { .. } => false,
            Shutdown::Isolated | Shutdown::HandingOver | Shutdown::EndingJobs { .. } => true,
            Shutdown::Complete => !self.leases.all().get(endpoint).is_some_and(Lease::is_prolonged),
        }
    }
}
