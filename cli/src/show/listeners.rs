//! Who can connect to the programs that listen on a server.

use crate::json::word_enums;
use std::net::SocketAddr;
use stead_proto::report::inspection::Listener;
use stead_proto::site::Ports;
use stead_proto::state::State;

word_enums! {
    /// Whom stead's firewall lets connect.
    pub(crate) enum OpenTo {
        Everybody = "everybody",
        Some = "some",
        Nobody = "nobody",
    }
}

pub(crate) fn open_to(state: &State, listener: &Listener) -> OpenTo {
    match state.site.firewall.as_ref().filter(|_| !is_of_mesh(state, listener)) {
        Some(firewall) if firewall.sources(listener.ports()).next().is_none() => OpenTo::Nobody,
        Some(firewall) if !firewall.is_open_to_all(listener.ports()) => OpenTo::Some,
        Some(_) | None => OpenTo::Everybody,
    }
}

/// Whether it has the port of an agent, a forwarder or a relay. Those are always open.
pub(crate) fn is_of_mesh(state: &State, listener: &Listener) -> bool {
    let mut ports = state.members.values().flat_map(|member| &member.addresses).map(SocketAddr::port);
    ports.any(|port| Ports::of_mesh(port).contains(listener.ports()))
}
