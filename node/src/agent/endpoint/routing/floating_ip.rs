//! Asks a provider to route an endpoint's address to its holder.
//!
//! No provider supports conditional requests. If a former holder's request arrives late, the current holder's
//! next check corrects it.

use std::net::IpAddr;

use stead_proto::floating_ip::FloatingIp;
use stead_proto::routing::Progress;

use super::router::{HeldLease, Outcome, Router, RoutingInputs};
use crate::api::Failure;
use crate::base::clock;
use crate::floating::{self, Provider};
use crate::log_events;
use crate::vip::own_addresses;

pub(crate) struct FloatingIpRouter {
    floating: FloatingIp,
    address: IpAddr,
    provider: Option<Box<dyn Provider>>,
    /// Whether the provider's last answer was that the address is routed to another server.
    is_elsewhere: bool,
}

impl FloatingIpRouter {
    pub(crate) const fn new(floating: FloatingIp, address: IpAddr) -> Self {
        Self { floating, address, provider: None, is_elsewhere: false }
    }

    fn provider(&mut self, context: &RoutingInputs) -> Result<&mut Box<dyn Provider>, Failure> {
        if self.provider.is_none() {
            let provider = floating::open(&self.floating, self.address, &context.own_addresses())?;
            let is_missing = |private: &IpAddr| own_addresses().is_ok_and(|own| !own.contains(private));
            if let Some(private) = provider.arrives_at().filter(is_missing) {
                return Err(Failure::Refused(format!(
                    "visitors would arrive at {private}, which this server does not have: add it to its network interface"
                )));
            }
            self.provider = Some(provider);
        }
        Ok(self.provider.as_mut().expect("it was just opened"))
    }

    pub(crate) const fn address(&self) -> IpAddr {
        self.address
    }

    /// Whether the provider routes the address to this node; requests it if not.
    pub(crate) fn assign(&mut self, context: &RoutingInputs, held: &HeldLease) -> Result<bool, Failure> {
        let begun = clock::now();
        self.is_elsewhere = !self.provider(context)?.is_routed_here()?;
        if !self.is_elsewhere {
            return Ok(true);
        }
        if held.is_on() {
            self.provider(context)?.route_here()?;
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
                let (since_unix_ms, took_ms) = (clock::unix_ms(), held.held_for().as_ms());
                Outcome::Done(Progress::Active { since_unix_ms, took_ms, old_until_unix_ms: since_unix_ms })
            }
            Ok(false) => Outcome::Waits,
            Err(failure) if self.is_elsewhere => Outcome::Failed(failure),
            Err(failure) => Outcome::Unchecked(failure),
        }
    }

    fn dry_run(&mut self, context: &RoutingInputs) -> Outcome {
        let checked =
            self.provider(context).and_then(|provider| provider.is_routed_here().and(provider.may_route()));
        match checked {
            Ok(()) => Outcome::Done(Progress::Ready),
            Err(failure) => Outcome::Failed(failure),
        }
    }

    fn close(&mut self) {
        self.provider = None;
    }
}
