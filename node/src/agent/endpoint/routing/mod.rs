//! Routes visitors to this node where a DNS service or a provider has to do it. Each such endpoint has a thread of its own, and so has
//! each of its aliases, because a service may take seconds to answer.
//!
//! | this node | the thread | every |
//! |---|---|---|
//! | holds the endpoint | requests the change until it is complete, then checks it | 20 s |
//! | does not hold it | checks that the service answers and accepts the token | 5 min; 30 s after a failure |
//!
//! If the site has a token server, only that has these threads, and acts for each holder. Services with small quotas
//! are asked less often. A token that is replaced is read and tried at once.
//!
//! **Invariant.** No change is requested after the lease has ended, as far as this node knows. The service refuses a request that arrives
//! later, or the next holder corrects it.

mod adopted;
mod checks;
pub(crate) mod domain;
pub(crate) mod fallback;
pub(crate) mod floating_ip;
mod names;
pub(crate) mod router;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use stead_proto::id::Name;
use stead_proto::plan::Epoch;
use stead_proto::routing::{Progress, RoutingSeen};
use stead_proto::site::tokens::Destination;
use stead_proto::site::{Driver, EndpointSpec};

use crate::base::clock;
use crate::base::disk::Stamp;
use crate::log_events;
use checks::{Checks, Pace, Route};
use domain::DomainRouter;
use fallback::Fallback;
use floating_ip::FloatingIpRouter;
use names::{Host, Names};
use router::{HeldLease, Router, RoutingInputs};

/// How often a holder looks whether the name should list other peers, and any node whether a token was replaced.
const LOOK_EVERY: Duration = Duration::from_millis(500);
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// A lease that the previous agent has prolonged is taken up within this time.
const INHERITED_WITHIN: Duration = Duration::from_secs(30);

fn router_of(spec: &EndpointSpec) -> Option<Box<dyn Router>> {
    match &spec.driver {
        Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) => None,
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

/// An alias points where the main name does.
fn router_of_alias(spec: &EndpointSpec, host: &str, is_fallback: bool) -> Option<Box<dyn Router>> {
    let (dns, _) = spec.domains().find(|(_, other)| *other == host)?;
    let domain = DomainRouter::new(dns.clone(), host.into());
    Some(Box::new(match spec.driver {
        Driver::FloatingIp(_) if !is_fallback => domain.pointing_to(spec.address),
        Driver::Dns(_) if spec.forward.is_some() => domain.listing_peers(),
        Driver::Vip | Driver::Exec(_) | Driver::Tunnel(_) | Driver::Dns(_) | Driver::FloatingIp(_) => domain,
    }))
}

#[derive(Debug)]
pub(crate) struct Routing {
    context: RoutingInputs,
    endpoints: BTreeMap<Name, Threads>,
    /// The leases that this node holds.
    own: BTreeMap<Name, Epoch>,
    /// Those that it routes for as the token server.
    destinations: BTreeMap<Name, Destination>,
    /// The version of the site that was last followed, and whether that has a token server.
    site: (u64, bool),
}

/// The epoch to route under, and the holder if that is not this node with a token of its own.
type Order = Option<(Epoch, Option<Destination>)>;

/// Those of one endpoint. Dropping its sender ends a thread.
#[derive(Debug, Default)]
struct Threads {
    senders: BTreeMap<Host, Sender<Order>>,
    order: Order,
    names: Names,
}

impl Routing {
    pub(crate) const fn new(context: RoutingInputs) -> Self {
        Self {
            context,
            endpoints: BTreeMap::new(),
            own: BTreeMap::new(),
            destinations: BTreeMap::new(),
            site: (0, false),
        }
    }

    /// Starts and stops threads so that exactly the routed names have one, if this node has their tokens.
    pub(crate) fn follow(&mut self, lease: impl Fn(&Name) -> Arc<AtomicU64>) {
        let state = self.context.states.borrow().clone();
        let before = std::mem::replace(&mut self.site, (state.site_version, state.site.tokens.is_some()));
        // An agent starts with the state of its last snapshot, which may be older than its names.
        if before != self.site && before.0 != 0 && !state.site.endpoints.is_empty() {
            adopted::forget_removed(&self.context);
        }
        let needs_one = |spec: &EndpointSpec| state.has_tokens(self.context.me) && spec.driver.is_routed();
        self.endpoints.retain(|name, _| {
            before.1 == self.site.1 && state.site.endpoints.get(name).is_some_and(needs_one)
        });
        for (name, spec) in state.site.endpoints.iter().filter(|(_, spec)| needs_one(spec)) {
            let hosts =
                Vec::from_iter([None].into_iter().chain(names::aliases(spec).map(|host| Some(host.into()))));
            let order = match state.site.tokens {
                Some(_) => self.destinations.get(name).map(|it| (it.epoch, Some(it.clone()))),
                None => self.own.get(name).map(|epoch| (*epoch, None)),
            };
            let threads = self.endpoints.entry(name.clone()).or_default();
            threads.senders.retain(|host, _| hosts.contains(host));
            if threads.order != order {
                threads.send(order);
            }
            for host in hosts {
                threads.begin(&self.context, name, host, || lease(name));
            }
        }
    }

    /// Sets the epoch under which this node holds the endpoint; `None` if it does not hold it. [`Self::follow`] must follow.
    pub(crate) fn tell(&mut self, endpoint: &Name, epoch: Option<Epoch>) {
        self.own.remove(endpoint);
        self.own.extend(epoch.map(|epoch| (endpoint.clone(), epoch)));
        if let Some(threads) = self.endpoints.get_mut(endpoint).filter(|_| !self.site.1) {
            threads.send(epoch.map(|epoch| (epoch, None)));
        }
    }

    /// The same for the token server.
    pub(crate) fn route_to(&mut self, destinations: BTreeMap<Name, Destination>) {
        self.destinations = destinations;
    }
}

impl Threads {
    fn send(&mut self, order: Order) {
        for thread in self.senders.values() {
            // A thread runs as long as its sender exists.
            let _ = thread.send(order.clone());
        }
        self.order = order;
    }

    /// Starts the thread of `host`, unless it has one.
    fn begin(
        &mut self,
        context: &RoutingInputs,
        endpoint: &Name,
        host: Host,
        lease: impl FnOnce() -> Arc<AtomicU64>,
    ) {
        if self.senders.contains_key(&host) {
            return;
        }
        let (sender, orders) = channel();
        if self.order.is_some() {
            let _ = sender.send(self.order.clone());
        }
        let thread = Thread {
            context: context.clone(),
            endpoint: endpoint.clone(),
            host: host.clone(),
            names: self.names.clone(),
            lease: lease(),
            router: None,
            held: None,
            told: None,
            checks: Checks::default(),
            has_looked_again: false,
        };
        match std::thread::Builder::new().name("stead-routing".into()).spawn(move || thread.run(&orders)) {
            Ok(_) => drop(self.senders.insert(host, sender)),
            Err(error) => tracing::error!(%endpoint, %error, "cannot start the thread that routes visitors"),
        }
    }
}

/// The routing thread of one name.
struct Thread {
    context: RoutingInputs,
    endpoint: Name,
    host: Host,
    names: Names,
    /// When the lease ends, on this node's clock in nanoseconds.
    lease: Arc<AtomicU64>,
    /// Built for the present [`Inputs`].
    router: Option<Box<dyn Router>>,
    held: Option<HeldLease>,
    told: Option<RoutingSeen>,
    checks: Checks,
    has_looked_again: bool,
}

/// What makes a check due at once if it changes.
#[derive(Default, PartialEq, Eq)]
struct Inputs {
    spec: Option<EndpointSpec>,
    /// `None` for a file that is missing.
    tokens: Vec<Option<Stamp>>,
    /// Only a holder's.
    listed: Option<BTreeSet<IpAddr>>,
    addresses: Option<BTreeSet<IpAddr>>,
    /// Only an alias's: [`Names::is_fallback`].
    is_fallback: bool,
}

impl Thread {
    fn run(mut self, orders: &Receiver<Order>) {
        let (mut due, mut inputs, mut started) = (Instant::now(), Inputs::default(), Some(Instant::now()));
        loop {
            match orders.recv_timeout(due.saturating_duration_since(Instant::now()).min(LOOK_EVERY)) {
                Ok(first) => {
                    for order in std::iter::once(first).chain(orders.try_iter()) {
                        let is_early = started.take().is_some_and(|at| at.elapsed() < INHERITED_WITHIN);
                        self.hold(order);
                        if is_early && self.held.as_ref().is_some_and(|held| held.epoch.rank == 0) {
                            self.checks.route = Route::Inherited;
                        }
                    }
                }
                Err(RecvTimeoutError::Timeout) if Instant::now() < due && self.inputs() == inputs => continue,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let before = std::mem::replace(&mut inputs, self.inputs());
            if before.tokens != inputs.tokens
                || before.addresses.zip(inputs.addresses.as_ref()).is_some_and(|(before, now)| before != *now)
                    && self.checks.route == Route::Seen
            {
                self.router.iter_mut().for_each(|router| router.close());
                self.checks.failed = 0;
            }
            if (&before.spec, before.is_fallback) != (&inputs.spec, inputs.is_fallback) {
                self.follow(&inputs);
            }
            let pause = inputs.spec.as_ref().and_then(|spec| self.run_check(spec));
            due = Instant::now() + pause.unwrap_or(Pace::USUAL.dry_run_every);
        }
    }

    fn follow(&mut self, inputs: &Inputs) {
        self.router = inputs.spec.as_ref().and_then(|spec| match &self.host {
            Some(alias) => router_of_alias(spec, alias, inputs.is_fallback),
            None => router_of(spec),
        });
        // Aliases may have come or gone.
        let is_current = |told: &&RoutingSeen| told.epoch == self.held.as_ref().map(|held| held.epoch);
        if let Some((seen, spec)) = self.told.as_ref().filter(is_current).zip(inputs.spec.as_ref()) {
            self.names.tell(&self.host, seen, spec, &self.context.events);
        }
    }

    /// The route outlasts a new epoch of the same holder.
    fn hold(&mut self, order: Order) {
        let holder_of = |held: &HeldLease| held.destination.as_ref().map(|it| (it.holder, it.epoch));
        let next = order.map(|(epoch, destination)| HeldLease {
            epoch,
            since: clock::now(),
            lease: self.lease.clone(),
            destination,
        });
        let before = std::mem::replace(&mut self.held, next);
        self.checks.failed = 0;
        if before.as_ref().and_then(holder_of) != self.held.as_ref().and_then(holder_of) {
            self.router.iter_mut().for_each(|router| router.forget_holder());
            (self.checks, self.told) = (Checks::default(), None);
        } else if let Some((before, held)) =
            before.zip(self.held.as_mut()).filter(|(_, held)| held.destination.is_some())
        {
            // Only the listed servers have changed.
            held.since = before.since;
        }
        if self.held.is_none() {
            // The core forgets the route, and may serve again under the same epoch.
            (self.checks, self.told) = (Checks::default(), None);
        }
    }

    fn inputs(&self) -> Inputs {
        let spec = self.context.states.borrow().site.endpoints.get(&self.endpoint).cloned();
        let stamp = |file: &str| Some(Stamp::of(&std::fs::metadata(file).ok()?));
        Inputs {
            tokens: spec.iter().flat_map(EndpointSpec::token_files).map(stamp).collect(),
            listed: self.held.as_ref().and_then(|held| held.listed(&self.context)),
            addresses: self.held.as_ref().map(|held| held.addresses(&self.context)),
            is_fallback: self.host.is_some() && self.names.is_fallback(),
            spec,
        }
    }

    /// Runs one check and returns the delay until the next. `None` if the endpoint needs no routing.
    fn run_check(&mut self, spec: &EndpointSpec) -> Option<Duration> {
        let router = self.router.as_mut()?;
        let outcome = match &self.held {
            Some(held) => router.route(&self.context, held),
            None => {
                // What it knows of the account may be outdated.
                router.close();
                router.dry_run(&self.context)
            }
        };
        let held_for = self.held.as_ref().map(HeldLease::held_for);
        let (progress, pause) =
            self.checks.take(clock::now(), outcome, held_for, Pace::of(spec, self.host.as_deref()));
        progress.into_iter().for_each(|progress| self.tell(progress, spec));
        // The first check may have come just before the first holder's records.
        let is_unknown =
            self.held.is_none() && self.router.as_ref().is_some_and(|router| !router.is_adopted());
        Some(if is_unknown && !std::mem::replace(&mut self.has_looked_again, true) {
            pause.min(LOOK_AGAIN_AFTER)
        } else {
            pause
        })
    }

    /// Reports the progress if it has changed.
    fn tell(&mut self, progress: Progress, spec: &EndpointSpec) {
        let epoch = self.held.as_ref().map(|held| held.epoch);
        let is_fallback = epoch.is_some() && self.router.as_ref().is_some_and(|router| router.is_fallback());
        let seen = RoutingSeen { endpoint: self.endpoint.clone(), epoch, progress, is_fallback };
        let is_told = |told: &RoutingSeen| match (&told.progress, &seen.progress) {
            // Keep the timings of the first report.
            (Progress::Active { .. }, Progress::Active { .. }) => {
                (told.epoch, told.is_fallback) == (epoch, is_fallback)
            }
            _ => *told == seen,
        };
        if self.told.as_ref().is_some_and(is_told) {
            return;
        }
        match &seen.progress {
            Progress::Active { took_ms, .. } => tracing::info!(
                event = %log_events::ROUTING_ACTIVE,
                endpoint = %self.endpoint, alias = self.host, took_ms, "new visitors of the endpoint reach its holder"
            ),
            Progress::Blocked(why) | Progress::Unable(why) => tracing::warn!(
                event = %log_events::ROUTING_FAILED,
                endpoint = %self.endpoint, alias = self.host, why, "cannot route visitors of the endpoint to this server"
            ),
            Progress::Ready | Progress::Pending => {}
        }
        self.names.tell(&self.host, &seen, spec, &self.context.events);
        self.told = Some(seen);
    }
}
