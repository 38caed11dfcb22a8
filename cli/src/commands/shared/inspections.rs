//! Asks servers for their listeners, logins and changed files.

use super::session::Session;
use crate::agreement::Answers;
use crate::ask::ask_each;
use crate::exit::Failure;
use crate::progress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use stead_proto::admin::{Answer, Request};
use stead_proto::id::{Name, NodeId};
use stead_proto::report::inspection::{Inspection, Listener};
use stead_proto::site::Ports;
use stead_proto::state::State;

/// Those of the servers that have answered directly. One of an older release is left out.
pub(crate) async fn of_all(session: &Session, answers: &Answers) -> BTreeMap<NodeId, Inspection> {
    let direct = answers.iter().filter(|(_, heard)| heard.answer.is_ok() && heard.via.is_none());
    ask(session, answers, direct.map(|(id, _)| *id)).await
}

pub(crate) async fn of_one(
    session: &Session,
    answers: &Answers,
    id: NodeId,
    name: &Name,
) -> Result<Inspection, Failure> {
    ask(session, answers, [id]).await.remove(&id).ok_or_else(|| {
        Failure::Failed(format!(
            "cannot ask {name} from here. `stead nodes` shows whether it answers, and with which release"
        ))
    })
}

/// Who may connect to a listener, as far as stead's firewall is concerned: `everybody`, `some` or `nobody`.
pub(crate) fn open_to(state: &State, listener: &Listener) -> &'static str {
    match state.site.firewall.as_ref().filter(|_| !is_of_mesh(state, listener)) {
        Some(firewall) if firewall.sources(listener.ports()).next().is_none() => "nobody",
        Some(firewall) if !firewall.is_open_to_all(listener.ports()) => "some",
        Some(_) | None => "everybody",
    }
}

/// Whether it has the port of an agent, a forwarder or a relay. Those are always open.
pub(crate) fn is_of_mesh(state: &State, listener: &Listener) -> bool {
    let mut ports = state.members.values().flat_map(|member| &member.addresses).map(SocketAddr::port);
    ports.any(|port| Ports::of_mesh(port).contains(listener.ports()))
}

/// Databases and admin pages that the internet can reach. Another firewall may close them, but rarely Docker's ports.
pub(crate) fn exposed(state: &State, inspection: &Inspection) -> BTreeSet<String> {
    let is_open = |listener: &&Listener| {
        let may_be_closed = !inspection.other_firewalls.is_empty() && listener.command() != "docker-proxy";
        let is_meant = state.site.public_ports().contains(&listener.at.port());
        listener.is_public() && open_to(state, listener) == "everybody" && !may_be_closed && !is_meant
    };
    let advice = |listener: &Listener| {
        Some(format!(
            "lets everybody connect to port {} ({}): make that program listen on 127.0.0.1, or see `stead firewall suggest`",
            listener.ports(),
            listener.private_service()?
        ))
    };
    inspection.listeners.iter().filter(is_open).filter_map(advice).collect()
}

async fn ask(
    session: &Session,
    answers: &Answers,
    nodes: impl IntoIterator<Item = NodeId>,
) -> BTreeMap<NodeId, Inspection> {
    let asked = ask_each(&session.access, answers, nodes, &Request::Inspect, session.order_within());
    let inspection = |(id, answer)| if let Answer::Inspection(it) = answer { Some((id, *it)) } else { None };
    progress::during("inspecting the servers", asked).await.into_iter().filter_map(inspection).collect()
}
