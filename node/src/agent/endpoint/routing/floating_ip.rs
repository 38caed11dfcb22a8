//! Asks a provider to route an endpoint's address to its holder.
//!
//! No provider supports conditional requests. If a former holder's request arrives late, the current holder's
//! next check corrects it.

use std::net::IpAddr;

use stead_proto::floating_ip::FloatingIp;
use stead_proto::routing::Progress;
use stead_proto::time::{Instant, Span};

use super::router::{HeldLease, Outcome, Router, RoutingInputs};
use crate::api::Failure;
use crate::base::clock;
use crate::floating::{self, Provider};
use crate::log_events;
use crate::vip::own_addresses;

/// Hetzner's Robot allows few requests.
const SURVEY_EVERY: Span = Span::from_ms(900_000);
const SURVEY_AGAIN_AFTER: Span = Span::from_ms(60_000);

pub(crate) struct FloatingIpRouter {
    floating: FloatingIp,
    address: IpAddr,
    provider: Option<Box<dyn Provider>>,
    /// Whether the provider's last answer was that the address is routed to another server.
    is_elsewhere: bool,
    /// On the token server: when the other servers are checked next, and the last result.
    surveyed: Option<(Instant, Result<(), Failure>)>,
}

impl FloatingIpRouter {
    pub(crate) const fn new(floating: FloatingIp, address: IpAddr) -> Self {
        Self { floating, address, provider: None, is_elsewhere: false, surveyed: None }
    }

    fn provider(
        &mut self,
        context: &RoutingInputs,
        held: Option<&HeldLease>,
    ) -> Result<&mut Box<dyn Provider>, Failure> {
        if self.provider.is_none() {
            let addresses = held.map_or_else(|| context.own_addresses(), |held| held.addresses(context));
            let provider = floating::open(&self.floating, self.address, &addresses)?;
            let is_own = held.is_none_or(|held| held.destination.is_none());
            let is_missing =
                |private: &IpAddr| is_own && own_addresses().is_ok_and(|own| !own.contains(private));
            if let Some(private) = provider.arrives_at().filter(is_missing) {
                return Err(Failure::Refused(format!(
                    "visitors would arrive at {private}, which this server does not have: add it to its network interface"
                )));
            }
            self.provider = Some(provider);
        }
        Ok(self.provider.as_mut().expect("it was just opened"))
    }

    /// Checks for each server that the address could be routed to it. With a domain as fallback, one is enough: the others may be at
    /// another provider.
    fn survey(&self, context: &RoutingInputs) -> Result<(), Failure> {
        let state = context.states.borrow().clone();
        let servers =
            state.members.keys().filter(|node| state.is_server(**node) && !state.is_isolated(**node));
        let mut results = servers.map(|node| {
            let mut provider = floating::open(&self.floating, self.address, &state.signed_addresses(*node))?;
            provider.is_routed_here().and(provider.may_route())
        });
        if self.floating.dns.is_none() {
            return results.try_for_each(|result| result);
        }
        best_of(results)
    }

    /// For an endpoint with a fallback: why the provider would route the address to no server, as with a revoked token.
    pub(super) fn refusal(&mut self, context: &RoutingInputs) -> Option<String> {
        // Only a token server knows the addresses by which the provider finds the other servers.
        context.states.borrow().site.tokens.as_ref()?;
        match self.survey_if_due(context) {
            Err(Failure::Refused(why)) => Some(why),
            Ok(()) | Err(_) => None,
        }
    }

    /// The first one follows a takeover with the next check.
    fn survey_if_due(&mut self, context: &RoutingInputs) -> Result<(), Failure> {
        let now = clock::now();
        let next = match self.surveyed.take() {
            None => (now, Ok(())),
            Some((due, result)) if now < due => (due, result),
            Some(_) => match self.survey(context) {
                result @ (Ok(()) | Err(Failure::Refused(_))) => (now.after(SURVEY_EVERY), result),
                unanswered => (now.after(SURVEY_AGAIN_AFTER), unanswered),
            },
        };
        self.surveyed.insert(next).1.clone()
    }

    pub(crate) const fn address(&self) -> IpAddr {
        self.address
    }

    /// Whether the provider routes the address to this node; requests it if not.
    pub(crate) fn assign(&mut self, context: &RoutingInputs, held: &HeldLease) -> Result<bool, Failure> {
        let begun = clock::now();
        self.is_elsewhere = !self.provider(context, Some(held))?.is_routed_here()?;
        if !self.is_elsewhere {
            return Ok(true);
        }
        if held.is_on() {
            self.provider(context, Some(held))?.route_here()?;
            self.is_elsewhere = false;
            tracing::info!(
                event = %log_events::ADDRESS_ASSIGNED,
                address = %self.address, took_us = clock::us_since(begun), "the provider routes the floating IP to this server"
            );
        }
        Ok(false)
    }
}

impl Router for FloatingIpRouter {
    fn route(&mut self, context: &RoutingInputs, held: &HeldLease) -> Outcome {
        match self.assign(context, held) {
            Ok(true) => {
                if held.destination.is_some()
                    && let Err(failure) = self.survey_if_due(context)
                {
                    return if matches!(failure, Failure::Refused(_)) {
                        Outcome::Blocked(format!("{failure}. The site stays here, but could not move now"))
                    } else {
                        Outcome::Unchecked(failure)
                    };
                }
                let (since_unix_ms, took_ms) = (clock::unix_ms(), held.held_for().as_ms());
                Outcome::Done(Progress::Active { since_unix_ms, took_ms, old_until_unix_ms: since_unix_ms })
            }
            Ok(false) => Outcome::Waits,
            Err(failure) if self.is_elsewhere => Outcome::Failed(failure),
            Err(failure) => Outcome::Unchecked(failure),
        }
    }

    fn dry_run(&mut self, context: &RoutingInputs) -> Outcome {
        let checked = if context.states.borrow().site.tokens.is_some() {
            self.survey(context)
        } else {
            self.provider(context, None)
                .and_then(|provider| provider.is_routed_here().and(provider.may_route()))
        };
        match checked {
            Ok(()) => Outcome::Done(Progress::Ready),
            Err(failure) => Outcome::Failed(failure),
        }
    }

    fn close(&mut self) {
        (self.provider, self.surveyed) = (None, None);
    }

    fn forget_holder(&mut self) {
        self.close();
    }
}

/// A refusal only if the provider has refused each server.
fn best_of(results: impl Iterator<Item = Result<(), Failure>>) -> Result<(), Failure> {
    let mut best = Ok(());
    for result in results {
        match result {
            Ok(()) => return Ok(()),
            Err(Failure::Refused(_)) if best.is_err() => {}
            Err(failure) => best = Err(failure),
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_a_fallback_only_a_refusal_of_all_servers_counts() {
        let refused = || Err(Failure::Refused("no such server".into()));
        let outage = || Err(Failure::Transient("no answer".into()));
        for (results, best) in [
            ([refused(), Ok(())], Ok(())),
            ([refused(), outage()], outage()),
            ([outage(), refused()], outage()),
            ([refused(), refused()], refused()),
        ] {
            assert_eq!(best_of(results.into_iter()), best);
        }
    }
}
