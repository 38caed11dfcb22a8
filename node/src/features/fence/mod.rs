//! Fences an isolated server through the APIs of providers and DNS services.
//!
//! **Invariant.** A step is done only when a read shows its result. An account that fails delays no other one.

mod revoke;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use stead_proto::features::fence::FenceOrder;
use stead_proto::features::fence::spec::{FenceAction, FenceStep};
use stead_proto::id::{Name, NodeId};

use crate::api::Failure;
use crate::floating::{is_identifier, machine};

/// The first and the longest pause before a step is checked again.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(5)];

/// The nodes whose credentials this agent has revoked. A later attempt finds none.
static REVOKED: Mutex<BTreeSet<NodeId>> = Mutex::new(BTreeSet::new());

/// Reads whether a step is done, and requests it if not.
type Advance<'a> = Box<dyn Fn() -> Result<bool, Failure> + 'a>;

/// The services that support this action.
#[must_use]
pub const fn services(action: &FenceAction) -> &'static [&'static str] {
    match action {
        FenceAction::PowerOff => &["aws", "digitalocean", "hetzner", "ovh", "scaleway", "vultr"],
        FenceAction::Firewall(_) => &["aws", "digitalocean", "hetzner", "vultr"],
        FenceAction::Revoke => &["cloudflare", "route53"],
    }
}

/// One sentence for each step that has not stopped the server.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("; "))]
pub struct Incomplete(pub Vec<String>);

/// Carries out the steps of an order, and retries for `within`. Blocks.
///
/// # Errors
/// What failed, for the incident.
pub fn run(order: &FenceOrder, within: Duration) -> Result<(), Incomplete> {
    let end = Instant::now() + within;
    let results: Vec<Result<bool, Failure>> = thread::scope(|scope| {
        let running: Vec<_> =
            order.steps.iter().map(|step| scope.spawn(move || complete(step, order, end))).collect();
        running
            .into_iter()
            .map(|step| step.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    let mut problems = problems(&order.steps, &results, &order.name);
    let mut revocations =
        order.steps.iter().zip(&results).filter(|(step, _)| step.action == FenceAction::Revoke);
    let mut revoked = REVOKED.lock().unwrap_or_else(PoisonError::into_inner);
    if revocations.clone().any(|(_, result)| *result == Ok(true)) {
        revoked.insert(order.node);
    }
    if let Some((step, _)) = revocations
        .next()
        .filter(|_| problems.is_empty() && order.has_tokens && !revoked.contains(&order.node))
    {
        problems.push(format!(
            "its token may still work, so replace it by hand. {}",
            no_credentials(step, &order.name)
        ));
    }
    if problems.is_empty() { Ok(()) } else { Err(Incomplete(problems)) }
}

/// Lists problems that would prevent fencing any of `servers`, and tokens stored on a server that they can
/// fence. Changes nothing.
#[must_use]
pub fn survey(
    steps: &[FenceStep],
    by: &[Name],
    servers: &BTreeMap<Name, BTreeSet<IpAddr>>,
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (name, addresses) in servers {
        let results: Vec<_> = steps.iter().map(|step| Ok(find(step, name, addresses)?.is_some())).collect();
        if !by.contains(name) {
            found.extend(problems(steps, &results, name));
        }
        for (step, result) in steps.iter().zip(results) {
            match (by.contains(name), &step.action, result) {
                (true, _, Ok(true)) => found.insert(format!(
                    "{name} has a token that can fence {name} itself at {}: set `by` to a server outside \
                     that account",
                    step.service
                )),
                (false, FenceAction::Revoke, Ok(false)) => found.insert(no_credentials(step, name)),
                _ => continue,
            };
        }
    }
    found
}

/// `results` say for each step whether its account knows the server.
fn problems(steps: &[FenceStep], results: &[Result<bool, Failure>], name: &Name) -> Vec<String> {
    let failures: Vec<String> =
        results.iter().filter_map(|result| Some(result.as_ref().err()?.to_string())).collect();
    if !failures.is_empty() {
        return failures;
    }
    let (revocations, machines): (Vec<_>, Vec<_>) =
        steps.iter().zip(results).partition(|(step, _)| step.action == FenceAction::Revoke);
    // Not every server has credentials. So they count here only if nothing else is asked for.
    let decisive = if machines.is_empty() { revocations } else { machines };
    match decisive.first().filter(|_| decisive.iter().all(|(_, result)| **result == Ok(false))) {
        None => Vec::new(),
        Some((step, _)) if step.action == FenceAction::Revoke => vec![no_credentials(step, name)],
        Some(_) => vec![format!(
            "no account of [fence] has a server with the address of {name}: add its provider, or use `exec`"
        )],
    }
}

fn no_credentials(step: &FenceStep, name: &Name) -> String {
    format!(
        "{} has no credentials named {}: give {name} its own, with that name",
        step.service,
        revoke::name_of(name)
    )
}

/// Whether the account knows the server; if so, the step is done.
fn complete(step: &FenceStep, order: &FenceOrder, end: Instant) -> Result<bool, Failure> {
    let Some(advance) = retry(end, || find(step, &order.name, &order.addresses))? else { return Ok(false) };
    let late =
        || Failure::Transient(format!("{} has not completed {} in time", step.service, step.action.key()));
    retry(end, || advance()?.then_some(true).ok_or_else(late))
}

fn find<'a>(
    step: &'a FenceStep,
    name: &Name,
    addresses: &BTreeSet<IpAddr>,
) -> Result<Option<Advance<'a>>, Failure> {
    let firewall = match &step.action {
        FenceAction::Revoke => return revoke::find(step, name),
        FenceAction::PowerOff => None,
        FenceAction::Firewall(id) if is_identifier(id) => Some(id),
        FenceAction::Firewall(id) => {
            return Err(Failure::Refused(format!("{id:?} is not the id of a firewall")));
        }
    };
    let Some(machine) = machine(step, addresses)? else { return Ok(None) };
    Ok(Some(Box::new(move || {
        firewall.map_or_else(|| machine.power_off(), |id| machine.use_only_firewall(id))
    })))
}

fn retry<T>(end: Instant, attempt: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
    let [mut pause, longest] = PAUSES;
    loop {
        match attempt() {
            Err(Failure::Transient(_) | Failure::Changed) if Instant::now() + pause < end => {
                thread::sleep(pause)
            }
            result => return result,
        }
        pause = longest.min(2 * pause);
    }
}
