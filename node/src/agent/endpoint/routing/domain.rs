//! Points an endpoint's DNS name to its holder, and waits until every name server of the zone returns the new
//! records.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_proto::dns::{Dns, Records, Step, Writer};
use stead_proto::plan::Epoch;
use stead_proto::routing::Progress;
use stead_proto::time::{Instant, Span};

use super::adopted;
use super::router::{GRACE_PERIOD, HeldLease, Outcome, Router, RoutingInputs};
use crate::base::clock;
use crate::dns::{self, Behind, Failure, NameServers, Service};
use crate::log_events;

/// How long name servers may take to return a change before that is reported. Route 53 promises 60 s.
const SPREAD_WITHIN: Span = Span::from_ms(120_000);
/// How long the name servers' answers stand in for those of a service with a small quota.
const READ_RATIONED_EVERY: Span = Span::from_ms(3_600_000);

pub(crate) struct DomainRouter {
    dns: Dns,
    host: String,
    /// Whether the name also lists the servers that forward to this one.
    lists_peers: bool,
    /// The floating IP, if the name points to that instead of this node.
    fixed: Option<IpAddr>,
    service: Option<Box<dyn Service>>,
    name_servers: Option<NameServers>,
    update: Option<DnsUpdate>,
    /// The last records that needed no change, and when they were read.
    settled: Option<(Instant, Records)>,
    is_adopted: bool,
}

/// The state of the DNS update for one epoch.
struct DnsUpdate {
    epoch: Epoch,
    writer: Writer,
    /// How long resolvers may cache the previous records.
    old_ttl_s: u32,
    /// When the new records took effect.
    written: Option<Instant>,
    /// When only the listed peers last changed. Visitors reach this node before and after such a change.
    relisted: Option<Instant>,
}

impl DomainRouter {
    pub(crate) const fn new(dns: Dns, host: String) -> Self {
        Self {
            dns,
            host,
            lists_peers: false,
            fixed: None,
            service: None,
            name_servers: None,
            update: None,
            settled: None,
            is_adopted: false,
        }
    }

    pub(crate) fn listing_peers(self) -> Self {
        Self { lists_peers: true, ..self }
    }

    pub(super) fn pointing_to(self, address: IpAddr) -> Self {
        Self { fixed: Some(address), ..self }
    }

    fn service(&mut self) -> Result<&mut Box<dyn Service>, Failure> {
        if self.service.is_none() {
            self.service = Some(dns::open(&self.dns, &self.host)?);
        }
        Ok(self.service.as_mut().expect("it was just opened"))
    }

    fn find_name_servers(&mut self) {
        match NameServers::find(&self.dns) {
            Ok(found) => self.name_servers = Some(found),
            Err(why) => {
                tracing::warn!(
                    host = self.host,
                    %why,
                    "cannot check whether all name servers return this server"
                );
            }
        }
    }

    /// A service with a small quota is not asked while its name servers return what it had before.
    fn read(&mut self, held: &HeldLease) -> Result<(Instant, Records), Failure> {
        let is_current = |(at, records): &(Instant, Records)| {
            let is_returned = |all: &NameServers| {
                all.behind(&self.host, &records.addresses)
                    .is_ok_and(|behind| behind.iter().all(|server| server.returns.is_none()))
            };
            dns::is_rationed(&self.dns)
                && *at >= held.since
                && clock::now().since(*at) < READ_RATIONED_EVERY
                && self.name_servers.as_ref().is_some_and(is_returned)
        };
        match self.settled.take().filter(is_current) {
            Some(settled) => Ok(settled),
            None => Ok((clock::now(), self.service()?.read()?)),
        }
    }

    /// Whether a name server returns other addresses only, so that no visitor comes to one of `own`.
    fn points_elsewhere(&self, own: &BTreeSet<IpAddr>) -> bool {
        let is_proxied = self.service.as_ref().is_none_or(|service| service.is_proxied());
        let behind =
            self.name_servers.iter().filter(|_| !is_proxied).flat_map(|all| all.behind(&self.host, own));
        behind.flatten().filter_map(|server| server.returns).any(|returns| returns.is_disjoint(own))
    }

    /// Returns `Ok` if the change is made, or must be decided again.
    fn replace(&mut self, held: &HeldLease, found: &Records, next: &Records) -> Result<(), Failure> {
        if !held.is_on() {
            return Ok(());
        }
        let begun = clock::now();
        match self.service().and_then(|service| service.replace(found, next)) {
            Ok(()) => {
                tracing::info!(
                    event = %log_events::DNS_UPDATED,
                    host = self.host, addresses = ?next.addresses, took_us = clock::us_since(begun),
                    "the records point to the holder"
                );
                if let Some(update) = self.update.as_mut().filter(|update| update.relisted.is_none()) {
                    (update.old_ttl_s, update.written) = (found.ttl_s, None);
                }
                Ok(())
            }
            Err(Failure::Changed) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Checks whether all name servers return the records that the service has.
    fn check_propagation(&mut self, held: &HeldLease, records: &Records) -> Outcome {
        if self.name_servers.is_none() {
            self.find_name_servers();
        }
        let is_proxied = self.service.as_ref().is_some_and(|service| service.is_proxied());
        let name_servers = self.name_servers.as_ref().filter(|_| !is_proxied);
        let behind = name_servers.map(|all| all.behind(&self.host, &records.addresses));
        let Some(update) = &mut self.update else { return Outcome::Waits };
        let is_spreading = update.relisted.is_some_and(|at| clock::now().since(at) < SPREAD_WITHIN);
        let is_new = update.written.is_none() && held.held_for() < SPREAD_WITHIN;
        match behind.filter(|_| !is_spreading) {
            Some(Ok(behind)) if is_new && behind.iter().any(|one| counts(held, one)) => Outcome::Waits,
            Some(Ok(behind)) if behind.iter().any(|one| counts(held, one)) => {
                Outcome::Blocked(behind.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
            }
            Some(Err(error)) => Outcome::Blocked(error.to_string()),
            // If the name servers are unknown, trust the service.
            Some(Ok(_)) | None => {
                let at = *update.written.get_or_insert_with(clock::now);
                let since_unix_ms = clock::unix_ms().saturating_sub(clock::now().since(at).as_ms());
                let old_ttl_s = if is_proxied { 0 } else { update.old_ttl_s };
                let old_until_unix_ms = since_unix_ms + 1_000 * u64::from(old_ttl_s);
                let took_ms = at.since(held.since).as_ms();
                Outcome::Done(Progress::Active { since_unix_ms, took_ms, old_until_unix_ms })
            }
        }
    }

    /// Points the name to the addresses `own`, at which visitors reach this node.
    pub(crate) fn point(
        &mut self,
        context: &RoutingInputs,
        held: &HeldLease,
        own: &BTreeSet<IpAddr>,
    ) -> Outcome {
        let (read_at, found) = match self.read(held) {
            Ok(found) => found,
            Err(failure) if self.points_elsewhere(own) => return Outcome::Failed(failure),
            Err(failure) => return Outcome::Unchecked(failure),
        };
        let servers = context.all_addresses();
        let mut addresses = own.clone();
        if self.lists_peers {
            let known = || {
                found
                    .addresses
                    .iter()
                    .copied()
                    .filter(|_| found.has_mark_of(context.states.borrow().cluster))
                    .collect()
            };
            addresses.extend(held.listed(context).unwrap_or_else(known));
        }
        self.is_adopted |= adopted::check(context, &self.dns, &self.host, &found);
        let fits =
            |update: &DnsUpdate| update.epoch == held.epoch && update.writer.wanted().addresses == addresses;
        if !self.update.as_ref().is_some_and(fits) {
            let mesh = context.states.borrow().cluster;
            let writer = Writer::new(mesh, held.epoch, addresses, self.dns.ttl_s);
            let is_active = |update: &DnsUpdate| {
                self.lists_peers && update.epoch == held.epoch && update.written.is_some()
            };
            self.update = Some(match self.update.take().filter(is_active) {
                Some(active) => DnsUpdate { writer, relisted: Some(clock::now()), ..active },
                None => DnsUpdate { epoch: held.epoch, writer, old_ttl_s: 0, written: None, relisted: None },
            });
        }
        let update = self.update.as_mut().expect("it was just made");
        if self.is_adopted {
            update.writer.adopt();
        }
        match update.writer.next(&found, held.held_for(), &servers) {
            Step::Rest => {
                let outcome = self.check_propagation(held, &found);
                self.settled = Some((read_at, found));
                outcome
            }
            Step::Write(next) => match self.replace(held, &found, &next) {
                Ok(()) => Outcome::Waits,
                Err(failure) if found.addresses.is_disjoint(own) => Outcome::Failed(failure),
                Err(failure) => Outcome::Unchecked(failure),
            },
            Step::Stop(obstacle) => Outcome::Blocked(obstacle.to_string()),
        }
    }
}

impl Router for DomainRouter {
    fn route(&mut self, context: &RoutingInputs, held: &HeldLease) -> Outcome {
        let addresses = self.fixed.map_or_else(|| held.addresses(context), |address| [address].into());
        self.point(context, held, &addresses)
    }

    fn dry_run(&mut self, context: &RoutingInputs) -> Outcome {
        match self
            .service()
            .and_then(|service| service.read().and_then(|found| service.may_change().map(|()| found)))
        {
            Ok(found) => self.is_adopted |= adopted::check(context, &self.dns, &self.host, &found),
            Err(failure) => return Outcome::Failed(failure),
        }
        self.find_name_servers();
        Outcome::Done(Progress::Ready)
    }

    fn close(&mut self) {
        (self.service, self.settled) = (None, None);
    }

    fn forget_holder(&mut self) {
        self.update = None;
    }

    fn is_adopted(&self) -> bool {
        self.is_adopted
    }
}

/// Whether a name server still returns something else. One that does not answer counts for a limited time only: resolvers ask the others.
fn counts(held: &HeldLease, behind: &Behind) -> bool {
    behind.returns.is_some() || held.held_for() < GRACE_PERIOD
}
