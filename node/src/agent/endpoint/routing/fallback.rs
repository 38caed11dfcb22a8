//! An endpoint with a floating IP and a name: the name points to the floating IP while the provider can route that to the holder, and to the
//! holder's own address otherwise. So the site survives the loss of the provider, of its API, or of the account there.

use std::collections::BTreeSet;

use super::domain::DomainRouter;
use super::floating_ip::FloatingIpRouter;
use super::router::{GRACE_PERIOD, HeldLease, Outcome, Router, RoutingInputs};
use crate::api::Failure;

pub(crate) struct Fallback {
    floating_ip: FloatingIpRouter,
    domain: DomainRouter,
    /// Whether the provider has routed the floating IP to this node since it became the holder.
    is_routed: bool,
    /// What the name points to.
    target: Target,
}

/// What the name should point to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    /// The change is requested, or may still succeed.
    Undecided,
    FloatingIp,
    OwnAddress,
}

impl Fallback {
    pub(crate) const fn new(floating_ip: FloatingIpRouter, domain: DomainRouter) -> Self {
        Self { floating_ip, domain, is_routed: false, target: Target::Undecided }
    }
}

/// Decides by the provider's answer. An outage of its API does not end a route that exists.
fn target(answer: &Result<bool, Failure>, was_routed: bool, is_new: bool) -> Target {
    match answer {
        Ok(true) => Target::FloatingIp,
        Err(Failure::Transient(_) | Failure::Changed) if was_routed => Target::FloatingIp,
        Ok(false) => Target::Undecided,
        Err(Failure::Transient(_) | Failure::Changed) if is_new => Target::Undecided,
        Err(_) => Target::OwnAddress,
    }
}

impl Router for Fallback {
    fn route(&mut self, context: &RoutingInputs, held: &HeldLease) -> Outcome {
        let answer = self.floating_ip.assign(context, held);
        if let Ok(is_routed) = answer {
            self.is_routed = is_routed;
        }
        let before = self.target;
        self.target = target(&answer, self.is_routed, held.held_for() < GRACE_PERIOD);
        if let (Target::OwnAddress, Err(failure)) = (self.target, answer)
            && before != Target::OwnAddress
        {
            tracing::warn!(%failure, "the provider does not route the floating IP, so the domain points to this server instead");
            // The last survey may be older than the failure.
            self.floating_ip.close();
        }
        let addresses = match self.target {
            Target::Undecided => return Outcome::Waits,
            Target::FloatingIp => BTreeSet::from([self.floating_ip.address()]),
            Target::OwnAddress => held.addresses(context),
        };
        let outcome = self.domain.point(context, held, &addresses);
        if matches!(outcome, Outcome::Done(_))
            && let Some(why) = self.floating_ip.refusal(context)
        {
            return Outcome::Blocked(format!(
                "{why}. The site stays here, but only its domain could move now"
            ));
        }
        outcome
    }

    /// A server at another provider has no floating IP to check.
    fn dry_run(&mut self, context: &RoutingInputs) -> Outcome {
        self.is_routed = false;
        self.domain.dry_run(context)
    }

    fn close(&mut self) {
        self.floating_ip.close();
        self.domain.close();
    }

    fn forget_holder(&mut self) {
        (self.is_routed, self.target) = (false, Target::Undecided);
        self.floating_ip.forget_holder();
        self.domain.forget_holder();
    }

    fn is_adopted(&self) -> bool {
        self.domain.is_adopted()
    }

    fn is_fallback(&self) -> bool {
        self.target == Target::OwnAddress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_points_to_the_server_only_while_the_provider_cannot_route() {
        let outage = || Err(Failure::Transient("no answer".into()));
        let refused = || Err(Failure::Refused("no such server".into()));
        for (answer, was_routed, is_new, expected) in [
            (Ok(true), true, false, Target::FloatingIp),
            (Ok(false), false, true, Target::Undecided),
            (outage(), false, true, Target::Undecided),
            (outage(), false, false, Target::OwnAddress),
            (outage(), true, false, Target::FloatingIp),
            (refused(), false, true, Target::OwnAddress),
            (refused(), true, false, Target::OwnAddress),
        ] {
            assert_eq!(target(&answer, was_routed, is_new), expected, "{answer:?} {was_routed} {is_new}");
        }
    }
}
