//! Routes visitors to this node where a DNS service or a provider has to do it. Each such endpoint has a thread of its own, because a
//! service may take seconds to answer.
//!
//! | this node | the thread | every |
//! |---|---|---|
//! | holds the endpoint | requests the change until it is complete, then checks it | 20 s |
//! | does not hold it | checks that the service answers and accepts the token | 5 min; 30 s after a failure |
//!
//! **Invariant.** No change is requested after the lease has ended, as far as this node knows. The service refuses a request that arrives
//! later, or the next holder corrects it.

pub(crate) mod domain;
pub(crate) mod fallback;
pub(crate) mod floating_ip;
pub(crate) mod router;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use stead_proto::id::Name;
use stead_proto::mesh::Event;
use stead_proto::plan::Epoch;
use stead_proto::roster::bounded_text;
use stead_proto::routing::{Progress, RoutingSeen};
use stead_proto::site::{Driver, EndpointSpec};

use crate::clock;
use crate::log_events;
use domain::DomainRouter;
use fallback::Fallback;
use floating_ip::FloatingIpRouter;
use router::{Context, GRACE_PERIOD, HeldLease, Outcome, Router};

/// How often a holder checks a complete change.
const CHECK_EVERY: Duration = Duration::from_secs(20);
/// How often a holder looks whether the name should list other peers.
const LISTED_EVERY: Duration = Duration::from_millis(500);
/// How often another node checks whether it could take over.
const DRY_RUN_EVERY: Duration = Duration::from_secs(300);
/// How soon another node tries again after a failure.
const DRY_RUN_AGAIN: Duration = Duration::from_secs(30);
/// The retry interval while the token file is missing. The operator copies it right after a deployment, and
/// no request is sent without it.
const TOKEN_AGAIN: Duration = Duration::from_secs(1);
/// The first and the longest pause of a holder before it tries again.
const AGAIN_AFTER: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(10)];

fn router_of(spec: &EndpointSpec) -> Option<Box<dyn Router>> {
    match &spec.driver {
        Driver::Vip | Driver::Exec(_) => None,
        Driver::Dns(dns) => {
            let domain = DomainRouter::new(dns.clone(), spec.host.clone()?);
            Some(Box::new(if spec.forward.is_some() { domain.listing_peers() } else { domain }))
        }
        Driver::FloatingIp(floating) => {
            let floating_ip = FloatingIpRouter::new(floating.clone(), spec.address);
            Some(match floating.dns.clone().zip(spec.host.clone()) {
                Some((dns, host)) => Box::new(Fallback::new(floating_ip, DomainRouter::new(dns, host))),
                None => Box::new(floating_ip),
            })
        }
    }
}

/// The threads, by endpoint.
#[derive(Debug)]
pub(crate) struct Routing {
    context: Context,
    threads: BTreeMap<Name, Sender<Option<Epoch>>>,
}

impl Routing {
    pub(crate) const fn new(context: Context) -> Self {
        Self { context, threads: BTreeMap::new() }
    }

    /// Starts and stops threads so that exactly the routed endpoints have one. A witness has no token, and needs none.
    pub(crate) fn follow(&mut self, lease: impl Fn(&Name) -> Arc<AtomicU64>) {
        let state = self.context.states.borrow().clone();
        let is_server = state.is_server(self.context.me);
        let needs_one = |name: &Name| {
            let spec = state.site.endpoints.get(name);
            is_server && spec.is_some_and(|spec| !matches!(spec.driver, Driver::Vip | Driver::Exec(_)))
        };
        // Dropping its sender ends a thread.
        self.threads.retain(|name, _| needs_one(name));
        for name in state.site.endpoints.keys().filter(|name| needs_one(name)) {
            if !self.threads.contains_key(name) {
                self.begin(name, lease(name));
            }
        }
    }

    /// Sets the epoch under which this node holds the endpoint; `None` if it does not hold it.
    pub(crate) fn tell(&mut self, endpoint: &Name, epoch: Option<Epoch>, lease: Arc<AtomicU64>) {
        if epoch.is_some() && !self.threads.contains_key(endpoint) {
            self.begin(endpoint, lease);
        }
        if let Some(thread) = self.threads.get(endpoint) {
            // The thread runs as long as its sender exists.
            let _ = thread.send(epoch);
        }
    }

    fn begin(&mut self, endpoint: &Name, lease: Arc<AtomicU64>) {
        let (sender, orders) = channel();
        let thread = Thread {
            context: self.context.clone(),
            endpoint: endpoint.clone(),
            lease,
            router: None,
            held: None,
            told: None,
            failed: 0,
        };
        match std::thread::Builder::new().name("stead-routing".into()).spawn(move || thread.run(&orders)) {
            Ok(_) => drop(self.threads.insert(endpoint.clone(), sender)),
            Err(error) => tracing::error!(%endpoint, %error, "cannot start the thread that routes visitors"),
        }
    }
}

/// The routing thread of one endpoint.
struct Thread {
    context: Context,
    endpoint: Name,
    /// When the lease ends, on this node's clock in nanoseconds.
    lease: Arc<AtomicU64>,
    /// The router, and the configuration for which it was built.
    router: Option<(EndpointSpec, Box<dyn Router>)>,
    held: Option<HeldLease>,
    told: Option<RoutingSeen>,
    /// Consecutive unsuccessful attempts.
    failed: u32,
}

impl Thread {
    fn run(mut self, orders: &Receiver<Option<Epoch>>) {
        let (mut due, mut listed) = (Instant::now(), None);
        loop {
            let left = due.saturating_duration_since(Instant::now());
            let pause = if self.held.is_some() { left.min(LISTED_EVERY) } else { left };
            match orders.recv_timeout(pause) {
                Ok(epoch) => {
                    // Only the last of several counts.
                    let epoch = orders.try_iter().last().unwrap_or(epoch);
                    let (since, lease) = (clock::now(), &self.lease);
                    self.held = epoch.map(|epoch| HeldLease { epoch, since, lease: lease.clone() });
                    self.failed = 0;
                }
                Err(RecvTimeoutError::Timeout)
                    if pause < left && self.context.forwarding.borrow().listed == listed =>
                {
                    continue;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            listed.clone_from(&self.context.forwarding.borrow().listed);
            let pause = self.run_check();
            due = Instant::now() + pause;
        }
    }

    /// Runs one check and returns the delay until the next.
    fn run_check(&mut self) -> Duration {
        let Some(spec) = self.context.states.borrow().site.endpoints.get(&self.endpoint).cloned() else {
            return DRY_RUN_EVERY;
        };
        let dry_run_again =
            if spec.token_files().any(|file| Path::new(file).exists()) { DRY_RUN_AGAIN } else { TOKEN_AGAIN };
        if self.router.as_ref().is_none_or(|(known, _)| *known != spec) {
            self.router = router_of(&spec).map(|router| (spec, router));
        }
        let Some((_, router)) = &mut self.router else { return DRY_RUN_EVERY };
        let outcome = match &self.held {
            Some(held) => router.route(&self.context, held),
            None => router.dry_run(&self.context),
        };
        let again = |failed: u32| (AGAIN_AFTER[0] * 2_u32.saturating_pow(failed)).min(AGAIN_AFTER[1]);
        match outcome {
            Outcome::Done(progress) => {
                self.failed = 0;
                self.tell(progress);
                if self.held.is_some() { CHECK_EVERY } else { DRY_RUN_EVERY }
            }
            Outcome::Waits => {
                self.tell(Progress::Pending);
                self.failed = self.failed.saturating_add(1);
                again(self.failed)
            }
            Outcome::Failed(_) | Outcome::Blocked(_) => {
                // A reported failure can cost the holder its endpoint, so a new holder retries first.
                let is_new = self.held.as_ref().is_some_and(|held| held.held_for() < GRACE_PERIOD);
                self.tell(match outcome {
                    _ if is_new => Progress::Pending,
                    Outcome::Failed(why) => Progress::Unable(bounded_text(&why)),
                    Outcome::Blocked(why) => Progress::Blocked(bounded_text(&why)),
                    Outcome::Done(_) | Outcome::Waits => Progress::Pending,
                });
                self.failed = self.failed.saturating_add(1);
                if self.held.is_some() { again(self.failed).min(dry_run_again) } else { dry_run_again }
            }
        }
    }

    /// Reports the progress if it has changed.
    fn tell(&mut self, progress: Progress) {
        let epoch = self.held.as_ref().map(|held| held.epoch);
        let seen = RoutingSeen { endpoint: self.endpoint.clone(), epoch, progress };
        let is_told = |told: &RoutingSeen| match (&told.progress, &seen.progress) {
            // Keep the timings of the first report.
            (Progress::Active { .. }, Progress::Active { .. }) => told.epoch == seen.epoch,
            _ => *told == seen,
        };
        if self.told.as_ref().is_some_and(is_told) {
            return;
        }
        match &seen.progress {
            Progress::Active { took_ms, .. } => tracing::info!(
                event = %log_events::ROUTING_ACTIVE,
                endpoint = %self.endpoint, took_ms, "new visitors of the endpoint reach this server"
            ),
            Progress::Blocked(why) | Progress::Unable(why) => tracing::warn!(
                event = %log_events::ROUTING_FAILED,
                endpoint = %self.endpoint, why, "cannot route visitors of the endpoint to this server"
            ),
            Progress::Ready | Progress::Pending => {}
        }
        self.told = Some(seen.clone());
        // No other thread waits for this one, so it may block. An error means that the core has ended.
        let _ = self.context.events.blocking_send(Event::Routing(seen));
    }
}
