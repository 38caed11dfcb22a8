//! Moves endpoints: configures and announces addresses on the uplink, or runs the operator's command. Routing
//! by a DNS service or a provider has its own threads ([`super::routing`]).
//!
//! The driver has its own thread, because netlink calls and commands block. Leases never wait for it: the
//! gate is already closed when a [`DriverJob::Release`] arrives. An `exec` endpoint has no gate and is fenced by
//! its epoch; see [`exec`].
//!
//! **Invariant.** Jobs for one endpoint run in order. An address is claimed only during its lease, and is
//! restored if another program deletes it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread::JoinHandle;
use std::time::Duration;

use stead_proto::id::Name;
use stead_proto::mesh::{Event, Serving};
use stead_proto::site::Driver;
use stead_proto::time::{Instant, Span};
use tokio::sync::{mpsc, oneshot};

use super::addresses::{has_address, is_gated};
use super::driver_queue::{self, DriverHandle, DriverJob, DriverJobs};
use super::exec;
use super::routing::Routing;
use super::routing::router::RoutingInputs;
use crate::base::clock;
use crate::log_events;
use crate::vip::Vip;
use crate::vip::announce::Announcer;
use crate::vip::rtnl::Link;

/// The interval for maintaining claimed addresses.
const ROUND: Duration = Duration::from_millis(200);
/// The interval while nothing is served. A job ends the wait at once.
const IDLE_ROUND: Duration = Duration::from_secs(1);
/// The address outlives its lease by this much. The gate enforces the exact end.
const ADDRESS_MARGIN: Span = Span::from_ms(2_000);
/// Announcement times after a claim. They are repeated because switches forget, frames get lost, and a coarse
/// gate opens a few milliseconds late.
const ANNOUNCE_AT_MS: [u64; 10] = [0, 5, 20, 50, 100, 500, 1_000, 2_000, 5_000, 10_000];
/// After this long an endpoint that could not be served is tried again, here or elsewhere.
const FAILURE_EXPIRES_AFTER: Span = Span::from_ms(10_000);
/// The announcement interval after [`ANNOUNCE_AT_MS`].
const ANNOUNCE_EVERY: Span = Span::from_ms(30_000);

struct Drivers {
    uplink: Option<u32>,
    announcer: Option<Announcer>,
    vip: Option<Vip>,
    margin: Span,
    served: BTreeMap<Name, Served>,
    /// Whether an address may have been deleted.
    looks: bool,
    /// The endpoints that could not be served, and since when.
    failures: BTreeMap<Name, Instant>,
    routing: Routing,
    jobs: DriverJobs,
    events: mpsc::Sender<Event>,
}

struct Served {
    serving: Serving,
    since: Instant,
    announced: usize,
    announced_at: Instant,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("there is no uplink to put the address on: set `uplink` in agent.toml")]
    NoUplink,
    #[error(transparent)]
    Address(#[from] crate::vip::rtnl::RtnlError),
    #[error(transparent)]
    Exec(exec::Error),
}

/// Starts the thread. Without an uplink, only `exec` endpoints can be moved. The returned future completes
/// when the thread ends; the agent must then exit, or it would hold endpoints without serving them.
pub(crate) fn start(
    uplink: Option<&Link>,
    vip: Option<Vip>,
    coarse_gate: bool,
    context: RoutingInputs,
) -> std::io::Result<(DriverHandle, JoinHandle<()>, impl Future<Output = ()> + use<>)> {
    let ((handle, jobs), events) = (driver_queue::channel(), context.events.clone());
    // If the address lifetime serves as the gate, it must not exceed the lease.
    let margin = if coarse_gate { Span::ZERO } else { ADDRESS_MARGIN };
    let announcer = uplink.and_then(|link| {
        Announcer::open(link)
            .inspect_err(|error| tracing::error!(%error, "cannot announce addresses: takeovers take longer"))
            .ok()
    });
    let uplink = uplink.map(|link| link.ifindex);
    let drivers = Drivers {
        uplink,
        announcer,
        vip,
        margin,
        served: BTreeMap::new(),
        looks: false,
        failures: BTreeMap::new(),
        routing: Routing::new(context),
        jobs,
        events,
    };
    let (alive, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("stead-driver".into()).spawn(move || {
        let _alive = alive;
        drivers.run();
    })?;
    Ok((handle, thread, async { drop(ended.await) }))
}

impl Drivers {
    fn run(mut self) {
        while let Some(jobs) = self.jobs.take(self.pause()) {
            jobs.into_iter().for_each(|job| self.carry_out(job));
            self.maintain();
        }
        self.maintain_addresses();
        for (endpoint, served) in std::mem::take(&mut self.served) {
            // A lease that still runs is for the next agent. If none comes, the gate closes by itself.
            if !is_gated(&served.serving.spec) || self.jobs.lease_end(&endpoint) <= clock::now() {
                self.release(&endpoint, &served.serving);
            }
        }
    }

    fn carry_out(&mut self, job: DriverJob) {
        match job {
            DriverJob::Serve { endpoint, serving, silent_since } => {
                self.serve(endpoint, *serving, silent_since);
            }
            DriverJob::Release { endpoint, serving } => self.release(&endpoint, &serving),
            DriverJob::Route(destinations) => self.routing.route_to(destinations),
            DriverJob::Announce => self.announce_again(),
            DriverJob::CheckAddresses => self.looks = true,
        }
    }

    fn pause(&self) -> Duration {
        let now = clock::now();
        let next = self.served.values().map(|served| served.next_announcement().since(now)).min();
        next.map_or(IDLE_ROUND, |span| {
            Duration::from_nanos(span.as_ns()).clamp(Duration::from_millis(1), ROUND)
        })
    }

    fn serve(&mut self, endpoint: Name, serving: Serving, silent_since: Option<Instant>) {
        let now = clock::now();
        if serving.spec.driver.is_routed() {
            self.routing.tell(&endpoint, Some(serving.epoch));
        }
        let done = match &serving.spec.driver {
            Driver::Exec(command) => {
                exec::run(command, "claim", &endpoint, &serving, || self.maintain_addresses())
                    .map_err(Error::Exec)
            }
            _ if has_address(&serving.spec) => self.claim(&endpoint, serving.spec.address, now),
            Driver::Vip | Driver::Dns(_) | Driver::FloatingIp(_) | Driver::Tunnel(_) => Ok(()),
        };
        self.report_failure(&endpoint, done.err().map(|error| error.to_string()));
        tracing::info!(
            event = %log_events::ENDPOINT_TAKEN,
            %endpoint, epoch = %serving.epoch, address = %serving.spec.address,
            took_us = silent_since.map(clock::us_since), "serving"
        );
        let served = Served { serving, since: now, announced: 0, announced_at: now };
        self.served.insert(endpoint, served);
    }

    fn release(&mut self, endpoint: &Name, serving: &Serving) {
        self.served.remove(endpoint);
        self.routing.tell(endpoint, None);
        let done = match (&serving.spec.driver, &mut self.vip) {
            (Driver::Exec(command), _) => {
                exec::run(command, "release", endpoint, serving, || self.maintain_addresses())
                    .map_err(Error::Exec)
            }
            (Driver::Vip | Driver::Dns(_) | Driver::FloatingIp(_), Some(vip))
                if has_address(&serving.spec) =>
            {
                vip.release(serving.spec.address).map_err(Into::into)
            }
            (Driver::Vip | Driver::Dns(_) | Driver::FloatingIp(_) | Driver::Tunnel(_), _) => Ok(()),
        };
        if let Err(error) = done {
            tracing::error!(%endpoint, %error, "cannot release the endpoint. The kernel answers no visitors in the meantime");
        }
        tracing::info!(event = %log_events::ENDPOINT_RELEASED, %endpoint, epoch = %serving.epoch, "stopped serving the endpoint");
    }

    fn claim(&mut self, endpoint: &Name, address: IpAddr, now: Instant) -> Result<(), Error> {
        let until = self.jobs.lease_end(endpoint).after(self.margin);
        let (Some(vip), Some(uplink)) = (&mut self.vip, self.uplink) else {
            return Err(Error::NoUplink);
        };
        if until <= now {
            return Ok(());
        }
        vip.claim(address, uplink, now, until)?;
        self.announce(address);
        Ok(())
    }

    /// Announcements are repeated, so losing one to a closed gate or a full queue is harmless.
    fn announce(&self, address: IpAddr) {
        let Some(announcer) = &self.announcer else { return };
        if let Err(error) = announcer.announce(address) {
            tracing::debug!(%address, %error, "an announcement was not sent");
        }
    }

    /// Extends lifetimes, repeats announcements and restores deleted addresses.
    fn maintain(&mut self) {
        self.expire_failures(clock::now());
        self.routing.follow(|name| self.jobs.lease(name));
        self.maintain_addresses();
    }

    fn maintain_addresses(&mut self) {
        let now = clock::now();
        let names: Vec<Name> = self.served.keys().cloned().collect();
        let looks = std::mem::take(&mut self.looks);
        for name in names {
            let until = self.jobs.lease_end(&name);
            let Some(served) = self.served.get_mut(&name) else { continue };
            if !has_address(&served.serving.spec) || until <= now {
                continue;
            }
            let address = served.serving.spec.address;
            let announce = served.announcement_due(now);
            let repaired =
                if looks { self.repair(address, now, until) } else { self.prolong(address, now, until) };
            if announce || matches!(repaired, Ok(true)) {
                self.announce(address);
            }
            if let Err(trouble) = repaired {
                tracing::warn!(endpoint = %name, %trouble, "cannot check whether the address is still configured");
            }
        }
    }

    /// Extends the address' lifetime.
    fn prolong(&mut self, address: IpAddr, now: Instant, until: Instant) -> Result<bool, Error> {
        let Some(vip) = &mut self.vip else { return Ok(false) };
        vip.extend(address, now, until.after(self.margin))?;
        Ok(false)
    }

    /// Restores the address if it was deleted, and returns whether it was.
    fn repair(&mut self, address: IpAddr, now: Instant, until: Instant) -> Result<bool, Error> {
        let (Some(vip), Some(uplink)) = (&mut self.vip, self.uplink) else { return Ok(false) };
        let until = until.after(self.margin);
        let gone = match vip.presence(address)? {
            crate::vip::Presence::Absent => true,
            crate::vip::Presence::Ours { .. } | crate::vip::Presence::Foreign { .. } => false,
        };
        if gone {
            tracing::warn!(%address, "another program deleted the address; it was added again");
            vip.claim(address, uplink, now, until)?;
        }
        Ok(gone)
    }

    fn announce_again(&mut self) {
        for served in self.served.values_mut() {
            (served.announced, served.since) = (0, clock::now());
        }
    }

    /// Expires old failures, so that the endpoint is tried again.
    fn expire_failures(&mut self, now: Instant) {
        let old =
            |(name, at): (&Name, &Instant)| (now.since(*at) >= FAILURE_EXPIRES_AFTER).then(|| name.clone());
        let forgotten: Vec<Name> = self.failures.iter().filter_map(old).collect();
        for endpoint in forgotten {
            match self.served.remove(&endpoint) {
                Some(served) if self.jobs.lease_end(&endpoint) > now => {
                    self.serve(endpoint, served.serving, None)
                }
                Some(_) | None => self.report_failure(&endpoint, None),
            }
        }
    }

    fn report_failure(&mut self, endpoint: &Name, trouble: Option<String>) {
        match &trouble {
            Some(_) => drop(self.failures.insert(endpoint.clone(), clock::now())),
            None if self.failures.remove(endpoint).is_none() => return,
            None => {}
        }
        if let Some(trouble) = &trouble {
            tracing::error!(
                event = %log_events::ENDPOINT_TROUBLE,
                %endpoint, trouble, "cannot serve the endpoint"
            );
        }
        let event = Event::Trouble { endpoint: endpoint.clone(), text: trouble };
        // No other thread waits for this one, so it may block. An error means that the core has ended.
        let _ = self.events.blocking_send(event);
    }
}

impl Served {
    fn next_announcement(&self) -> Instant {
        if !has_address(&self.serving.spec) {
            return Instant::NEVER;
        }
        match ANNOUNCE_AT_MS.get(self.announced) {
            Some(ms) => self.since.after(Span::from_ms(*ms)),
            None => self.announced_at.after(ANNOUNCE_EVERY),
        }
    }

    fn announcement_due(&mut self, now: Instant) -> bool {
        let due = now >= self.next_announcement();
        if due {
            self.announced += 1;
            self.announced_at = now;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use stead_proto::genesis::Genesis;
    use stead_proto::id::{ClusterId, NodeId};
    use stead_proto::state::State;
    use tokio::sync::watch;

    #[tokio::test]
    async fn the_end_of_the_driver_is_noticed() {
        let (events, _inlet) = mpsc::channel(1);
        let genesis = Genesis {
            nonce: [0; 16],
            members: Vec::new(),
            operators: BTreeMap::new(),
            site: Default::default(),
        };
        let (_states, states) = watch::channel(Arc::new(State::begin(ClusterId([7; 32]), &genesis)));
        let context = RoutingInputs {
            me: NodeId(1),
            public: Vec::new(),
            data_dir: std::path::PathBuf::new(),
            states,
            forwarding: tokio::sync::watch::channel(Arc::default()).1,
            events,
        };
        let (handle, thread, ended) = start(None, None, false, context).unwrap();
        let mut ended = tokio::spawn(ended);
        assert!(
            tokio::time::timeout(Duration::from_millis(20), &mut ended).await.is_err(),
            "the driver must still run"
        );
        drop(handle);
        tokio::time::timeout(Duration::from_secs(10), ended).await.expect("the driver ends").unwrap();
        thread.join().unwrap();
    }
}
