//! The trial that precedes every change of the firewall rules.
//!
//! ```text
//! refuse what would lock the operator out ─▶ begin the trial ─▶ connect to SSH, check the peers ─▶ apply the site
//! ```
//!
//! **Invariant.** Only the caller's change of the site makes the rules last. If this process ends first, each server's
//! kernel returns to the previous rules.

use crate::agreement::{Agreement, Answers};
use crate::commands::shared::change::{confirm, failure, order, submit, until};
use crate::commands::shared::inspections;
use crate::commands::shared::session::{ASK_PATIENTLY_WITHIN, Session, settled_state};
use crate::exit::Failure;
use crate::output::note;
use crate::progress;
use crate::words::{list, terminal_safe};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::time::Duration;
use stead_proto::features::firewall::FirewallTrial;
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::id::NodeId;
use stead_proto::limits::{FIREWALL_TRIAL_MS_MAX, PATIENCE};
use stead_proto::order::Act;
use stead_proto::outside::Ssh;
use stead_proto::report::inspection::Inspection;
use stead_proto::site::{Ports, Site};
use stead_proto::state::State;

/// What is known of a server before the trial.
struct Server {
    name: String,
    inspection: Inspection,
    /// The ports on which its sshd listens, or else the site's.
    ssh_ports: BTreeSet<u16>,
    /// Where its sshd has answered this machine.
    reached_at: Vec<SocketAddr>,
}

/// Tries the firewall of `next`, if that is a new one. After `Ok`, the caller must apply `next` at once. With `yes`, it
/// goes on even if this machine cannot test SSH.
pub(crate) async fn run(
    session: &Session,
    answers: &Answers,
    state: &State,
    next: &Site,
    yes: bool,
) -> Result<(), Failure> {
    let Some(firewall) = next.firewall.as_ref().filter(|_| next.firewall != state.site.firewall) else {
        return Ok(());
    };
    let inspections =
        inspections::of_all(session, answers).await.into_iter().filter(|(id, _)| !state.is_isolated(*id));
    let surveyed =
        join_all(inspections.map(async |(id, it)| (id, survey(session, state, next, id, it).await)));
    let servers = BTreeMap::from_iter(progress::during("connecting to SSH", surveyed).await);
    let refusals = Vec::from_iter(servers.values().filter_map(|server| server.refusal(firewall)));
    if !refusals.is_empty() {
        return Err(Failure::Failed(format!("{}\nNothing was changed.", refusals.join("\n"))));
    }
    let trial = FirewallTrial { firewall: firewall.clone(), lasts_ms: FIREWALL_TRIAL_MS_MAX };
    let index = match order(session, Act::TryFirewall(Some(trial)), answers, String::new()).await?.index {
        Some(index) => index,
        // The leader's answer was lost.
        None => settled_state(&Agreement::of(&session.ask().await))?
            .firewall_trial()
            .map_or(0, |(index, _)| *index),
    };
    note(
        "stead: the new firewall rules are on trial. If this command is interrupted, they end within two minutes.",
    );
    for (id, member) in state.members.iter().filter(|(id, _)| !state.is_isolated(**id)) {
        let absent =
            || vec![format!("{} cannot be asked from here, and gets the rules untested", member.name)];
        servers
            .get(id)
            .map_or_else(absent, |server| server.notes(firewall))
            .iter()
            .for_each(|text| note(&format!("stead: {text}.")));
    }
    let Err(why) = verify(session, answers, index, firewall, &servers, yes).await else { return Ok(()) };
    let answers = session.ask().await;
    let is_ours = |state: &State| state.firewall_trial().is_some_and(|(newest, _)| *newest == index);
    if Agreement::of(&answers).state().is_none_or(is_ours) {
        let ended = submit(session, Act::TryFirewall(None), &answers).await;
        ended.map_err(|error| {
            Failure::Failed(format!("{why}\nThe trial ends within two minutes ({}).", failure(error)))
        })?;
    }
    Err(Failure::Failed(format!("{why}\nThe trial has ended, and the site was not changed.")))
}

async fn survey(session: &Session, state: &State, next: &Site, id: NodeId, inspection: Inspection) -> Server {
    let of_sshd = inspection.listeners.iter().filter(|listener| listener.command().starts_with("sshd"));
    let mut ssh_ports = BTreeSet::from_iter(of_sshd.map(|listener| listener.at.port()));
    if ssh_ports.is_empty()
        || inspection.listeners.iter().any(|listener| listener.ports() == Ports::tcp(next.ssh_port()))
    {
        ssh_ports = [next.ssh_port()].into();
    }
    let mut at = BTreeSet::new();
    for address in session
        .contacts(state)
        .iter()
        .filter(|contact| contact.id == id)
        .flat_map(|contact| &contact.addresses)
    {
        for found in tokio::net::lookup_host(address).await.into_iter().flatten() {
            at.extend(ssh_ports.iter().map(|port| SocketAddr::new(found.ip(), *port)));
        }
    }
    Server { name: state.name_of(id), inspection, ssh_ports, reached_at: reachable(at).await }
}

async fn reachable(at: impl IntoIterator<Item = SocketAddr>) -> Vec<SocketAddr> {
    let checks = at.into_iter().map(async |at| {
        matches!(stead_node::outside::ssh_server(&[at], None).await, (Some(Ssh::Key(_)), _)).then_some(at)
    });
    join_all(checks).await.into_iter().flatten().collect()
}

impl Server {
    fn has_ssh(&self, is_open: impl Fn(Ports) -> bool) -> bool {
        self.ssh_ports.iter().copied().map(Ports::tcp).any(is_open)
    }

    fn refusal(&self, firewall: &Firewall) -> Option<String> {
        let (name, port) = (&self.name, self.ssh_ports.first()?);
        if !self.has_ssh(|ports| firewall.sources(ports).next().is_some()) {
            return Some(format!(
                "no rule opens port {port}, where sshd listens on {name}. Set `ssh_port = {port}` under [watch], and allow \"ssh\""
            ));
        }
        // Otherwise the operator may log in by another way, such as a VPN or a jump host.
        let own = self
            .inspection
            .asked_from
            .filter(|own| self.reached_at.iter().all(|at| at.is_ipv4() == own.is_ipv4()))?;
        (!self.reached_at.is_empty() && !self.has_ssh(|ports| firewall.is_open_to(ports, own))).then(|| {
            format!("these rules would lock you out of {name}, which sees you at {own}. Add \"ssh from {own}\", or its network")
        })
    }

    fn notes(&self, firewall: &Firewall) -> Vec<String> {
        let Self { name, inspection, .. } = self;
        let logins =
            inspection.logins.iter().filter_map(|login| login.from).filter(|from| !from.is_loopback());
        let refused = logins.filter(|from| !self.has_ssh(|ports| firewall.is_open_to(ports, *from)));
        let refused = Vec::from_iter(BTreeSet::from_iter(refused).iter().take(5).map(ToString::to_string));
        let refused = (!refused.is_empty()).then(|| {
            format!("recent logins to {name} came from {}, which these rules refuse", list(&refused))
        });
        let others = inspection.other_firewalls.iter();
        let others = others
            .map(|other| format!("{name} also has {}: a port must be open in both", terminal_safe(other)));
        refused.into_iter().chain(others).collect()
    }
}

async fn verify(
    session: &Session,
    before: &Answers,
    index: u64,
    firewall: &Firewall,
    servers: &BTreeMap<NodeId, Server>,
    yes: bool,
) -> Result<(), Failure> {
    let has_begun = |agreement: &Agreement<'_>, id: &NodeId| {
        agreement
            .status_of(*id)
            .and_then(|status| status.own.firewall.as_ref())
            .is_some_and(|seen| seen.trial == Some(index))
    };
    let have_begun = |agreement: &Agreement<'_>| servers.keys().all(|id| has_begun(agreement, id));
    until(session, "waiting until the servers have the rules", have_begun).await;
    // Only after this time does a server report a peer as silent.
    let patience = tokio::time::sleep(Duration::from_millis(PATIENCE.as_ms()));
    let connected = join_all(servers.values().map(async |server| {
        (!server.reached_at.is_empty() && reachable(server.reached_at.clone()).await.is_empty())
            .then_some(server.name.as_str())
    }));
    let (lost, ()) = progress::during("connecting to SSH", async { tokio::join!(connected, patience) }).await;
    let lost = Vec::from_iter(lost.into_iter().flatten());
    if !lost.is_empty() {
        return Err(Failure::Failed(format!(
            "with these rules, this machine cannot connect to SSH on {}.",
            list(&lost)
        )));
    }
    let is_untested = |server: &&Server| {
        server.reached_at.is_empty() && !server.has_ssh(|ports| firewall.is_open_to_all(ports))
    };
    let untested = Vec::from_iter(servers.values().filter(is_untested).map(|server| server.name.as_str()));
    if !untested.is_empty() {
        let then = if std::io::stdin().is_terminal() {
            "Log in there now, from another terminal."
        } else {
            "You may be locked out."
        };
        confirm(&format!("This machine cannot test SSH on {}. {then}", list(&untested)), yes).await?;
    }
    let answers = progress::during("asking all servers", session.ask_within(ASK_PATIENTLY_WITHIN)).await;
    let (before, now) = (Agreement::of(before), Agreement::of(&answers));
    for (id, Server { name, .. }) in servers {
        let seen = now.status_of(*id).and_then(|status| status.own.firewall.as_ref());
        if let Some(why) = seen.and_then(|seen| seen.problem.as_deref()) {
            return Err(Failure::Failed(format!("{name} cannot apply the rules: {}", terminal_safe(why))));
        }
        if !has_begun(&now, id) {
            let why =
                "it does not answer, the two minutes are over, or another operator is trying other rules";
            return Err(Failure::Failed(format!("the rules are not on trial on {name}: {why}.")));
        }
        if let Some(peer) =
            servers.iter().find(|(peer, _)| hears(&before, *id, **peer) && !hears(&now, *id, **peer))
        {
            return Err(Failure::Failed(format!(
                "with these rules, {name} no longer hears {}.",
                peer.1.name
            )));
        }
    }
    Ok(())
}

fn hears(agreement: &Agreement<'_>, node: NodeId, peer: NodeId) -> bool {
    agreement.status_of(node).is_some_and(|status| status.own.hears(peer))
}
