//! Carries out an [`Order`], as root and outside the agent's sandbox.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use stead_proto::features::restrictions::outside::{Reply, Verdict};
use stead_proto::features::restrictions::ports::{Admission, Author, Measurement, Position, Scope, Service};
use stead_proto::features::restrictions::sources::Family;
use stead_proto::features::restrictions::sshd::{Logins, drop_in, keeps_password};
use stead_proto::features::restrictions::{Order, Origin, Restrictions};
use stead_proto::site::Site;

use super::accounts::Users;
use super::network::{self, Network, Sockets};
use super::sshd::{self, Inputs, View};
use super::store::{self, Lasting};
use super::table::{self, LASTING, Surroundings};
use super::{Error, json, knocks, operator, run, twin};
use crate::base::disk::read_json;
use crate::base::{program, replace};
use crate::host::Root;

/// Returns the answer as JSON. Blocks.
///
/// # Errors
/// What was changed until then stays, and the order can be repeated.
pub fn carry_out(order: Order) -> Result<String, Error> {
    match order {
        Order::Read => read().map(|restrictions| json(&restrictions)),
        Order::Adopt { restrictions, first } => adopt(*restrictions, first).map(|notes| json(&notes)),
        Order::Measure { ssh_port, also } => measure(ssh_port, &also).map(|measurement| json(&measurement)),
        Order::WriteSshdSettings(text) => {
            sshd::write_drop_in(&text)?;
            sshd::reload().map(|()| json(&()))
        }
        Order::EditAccounts(edits) => {
            let (users, _) = users_and_logins(View::WithoutDropIn)?;
            // One that fails must not keep the others from being made.
            let results = Vec::from_iter(edits.iter().map(|edit| users.edit(edit)));
            results.into_iter().collect::<Result<(), _>>().map(|()| json(&()))
        }
        Order::LoadPortsAtBoot => store::load_at_boot().map(|()| json(&())),
    }
}

/// Where the answer to the order in a file goes: a `Result` of two texts.
#[must_use]
pub fn answer_file(order: &Path) -> PathBuf {
    order.with_extension("answer")
}

/// Has a transient unit carry `order` out. Blocks.
pub(super) fn give<T: serde::de::DeserializeOwned>(order: &Order, run_dir: &Path) -> Result<T, Error> {
    let file = run_dir.join("restrictions.order");
    let _ = std::fs::remove_file(answer_file(&file));
    replace::private_file(&file, json(order).as_bytes()).map_err(Error::of("write an order"))?;
    let own = program::own_path().map_err(Error::of("find stead"))?;
    let unit = [
        "--wait",
        "--quiet",
        "--collect",
        "--description=Keep this server as closed as the first",
        "--property=RuntimeMaxSec=55",
    ];
    run("systemd-run", &[&unit[..], &[&own, "restrict-server", &file.to_string_lossy()]].concat(), "")?;
    let answer: Option<Result<String, String>> = read_json(&answer_file(&file));
    let answer = answer.ok_or_else(|| Error::Told("stead restrict-server has left no answer".into()))?;
    serde_json::from_str(&answer.map_err(Error::Told)?)
        .map_err(|source| Error::Json { what: "an answer", source })
}

/// The site's port, unless sshd has only others.
pub(super) fn ssh_port(logins: Option<&Logins>, of_site: u16) -> u16 {
    let ports = logins.map(|logins| &logins.ports).filter(|ports| !ports.contains(&of_site));
    ports.and_then(|ports| ports.first().copied()).unwrap_or(of_site)
}

fn users_and_logins(view: View) -> Result<(Users, Option<Logins>), Error> {
    let root = Root("/".into());
    let logins = Inputs::read(&root, &Users::read(&root, None)).logins(view)?;
    Ok((Users::read(&root, logins.as_ref()), logins))
}

/// What it has learned from an earlier server counts too. If the ports cannot be measured, all count as closed.
fn read() -> Result<Restrictions, Error> {
    let mut restrictions = store::for_successor().unwrap_or_default();
    let (_, logins) = users_and_logins(View::InEffect)?;
    restrictions.ssh_port = ssh_port(logins.as_ref(), 22);
    restrictions.logins = logins;
    match measure(restrictions.ssh_port, &BTreeSet::new()) {
        Ok(mut measurement) => {
            // The site's rule says more than what a standby has of its own.
            measurement.retain(|(service, _)| {
                restrictions.rule(*service).is_none_or(|rule| rule.admission.is_public())
            });
            restrictions.take_measurement(measurement, Origin::Provisional, Author::Unknown);
        }
        Err(error) => {
            let services = twin::services(&Sockets::read(), restrictions.ssh_port, &BTreeSet::new());
            let unknown = services.into_iter().filter(|service| restrictions.rule(*service).is_none());
            let closed = unknown.map(|service| (service, Admission::default())).collect();
            restrictions.take_measurement(closed, Origin::Provisional, Author::Unknown);
            restrictions.problem = Some(error.to_string());
        }
    }
    Ok(restrictions)
}

fn measure(ssh_port: u16, also: &BTreeSet<Service>) -> Result<Measurement, Error> {
    let (network, sockets) = (Network::read()?, Sockets::read());
    let services = twin::services(&sockets, ssh_port, also);
    match twin::measure(&network, &sockets, ssh_port, &services) {
        // Some virtual servers have no TUN devices. Without any rule, there is nothing to try.
        Err(_) if network.ruleset.is_empty() => {
            let listening = twin::listening(&sockets, ssh_port, &services);
            Ok(listening.into_iter().map(|service| (service, Admission::everybody())).collect())
        }
        measured => measured,
    }
}

/// Returns what the operator should know.
fn adopt(restrictions: Restrictions, first: Option<IpAddr>) -> Result<Vec<String>, Error> {
    let (users, own) = users_and_logins(View::WithoutDropIn)?;
    let operator = operator::of_this_login(&users);
    let mut lasting = Lasting { restrictions, operator: Some(operator.clone()), ..Lasting::default() };
    let mut notes = Vec::new();
    if let Some(first) = first {
        try_from_outside(&mut lasting, first)?;
    }
    lasting.save()?;

    if let (Some(wanted), Some(own)) = (&lasting.restrictions.logins, &own) {
        let blocks = drop_in(wanted, own, &operator);
        if let Some(text) = sshd::changed_drop_in(&blocks) {
            sshd::write_drop_in(&text)?;
        }
        if !blocks.is_empty() {
            sshd::reload()?;
            notes.push(format!("sshd has the stricter settings too, in {}.", sshd::DROP_IN));
        }
        if keeps_password(wanted, &operator) {
            notes.push(format!(
                "{} keeps the password with which you have logged in. Give that account a key.",
                operator.user
            ));
        }
        notes.extend(
            own.lacking_checks(wanted)
                .map(|check| format!("Only {} can log in until it has {check} too.", operator.user)),
        );
    }

    let site = Site::default();
    let position = Position { site: &site, own: None, first: None, is_holder: false };
    let enforced = lasting.restrictions.enforced(&lasting.outside, position);
    let around = Surroundings {
        uplink: network::uplink()?,
        ssh_ports: own.map(|own| own.ports).unwrap_or_default(),
        // The first server sends the rehearsal's copy to port 443.
        public_ports: [80, 443].into(),
        peers: first.into_iter().collect(),
        operator: operator.addresses.clone(),
    };
    let script = table::script(LASTING, Scope::AllConnections, &enforced, &around);
    store::save_script(&script)?;
    if !script.is_empty() {
        run("nft", &["-f", "-"], &script)?;
        store::load_at_boot()?;
    }
    let private = Vec::from_iter(
        enforced.iter().filter(|rule| !rule.admission.is_public()).map(|rule| rule.service.to_string()),
    );
    if !private.is_empty() {
        notes.push(format!("These are closed to strangers there too: {}.", private.join(", ")));
    }
    Ok(notes)
}

/// Until a third server can tell, a port counts as filtered if this one gets no connection that the first server's own rules admit.
fn try_from_outside(lasting: &mut Lasting, first: IpAddr) -> Result<(), Error> {
    let family = Family::of(first);
    let own =
        Vec::from_iter(network::interfaces()?.iter().flat_map(|interface| interface.addresses_in(family)));
    let services = knocks::worth_trying(&lasting.restrictions, &own);
    for (service, reply) in knocks::try_all(first, &services, lasting.restrictions.ssh_port) {
        if reply != Reply::Accepted {
            lasting.outside.set(service, family, Verdict::Filtered);
        }
    }
    Ok(())
}
