//! Finds the application on a local port: first at `localhost`, then among the kernel's listening sockets.
//!
//! **Invariant.** Only this server is contacted. A listener on an address that visitors do not use does not
//! count, since the port is closed to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use stead_proto::site::{Driver, Site};

use crate::flood::sensors::sockets::socket_inode;
use crate::sock_diag::Diag;
use crate::vip::{Presence, Vip};

/// The public ports, each with the endpoint addresses at which visitors arrive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointPorts(BTreeMap<u16, BTreeSet<IpAddr>>);

impl EndpointPorts {
    /// Covers only `vip` endpoints: with other drivers, visitors may arrive at any address of the server.
    #[must_use]
    pub fn of(site: &Site) -> Self {
        let mut fronts = Self::default();
        for spec in site.endpoints.values().filter(|spec| spec.driver == Driver::Vip) {
            for port in &spec.ports {
                fronts.0.entry(*port).or_default().insert(spec.address);
            }
        }
        fronts
    }

    /// Whether an application that listens only on `at` is acceptable.
    fn reach(&self, at: SocketAddr) -> bool {
        at.ip().is_loopback() || self.0.get(&at.port()).is_none_or(|addresses| addresses.contains(&at.ip()))
    }
}

/// Where an application is.
#[derive(Debug)]
pub(crate) enum Found<T> {
    /// Reachable: the result of dialling, and the address.
    Answers(T, SocketAddr),
    /// Listens on an address that another server holds, so it can be probed only after a takeover.
    Waits(SocketAddr),
    /// Listens only on an address that visitors do not use.
    Elsewhere(SocketAddr),
}

/// Dials the application that listens on a port.
///
/// # Errors
/// `ConnectionRefused` if the port has no listener; otherwise the dial error.
pub(crate) async fn find<T>(
    port: u16,
    fronts: &EndpointPorts,
    dial: impl AsyncFn(SocketAddr, Option<IpAddr>) -> io::Result<T>,
) -> io::Result<Found<T>> {
    let [at4, at6]: [SocketAddr; 2] =
        [(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
    let refused = match dial(at4, None).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => error,
        dialled => return dialled.map(|dialled| Found::Answers(dialled, at4)),
    };
    if let Ok(dialled) = dial(at6, None).await {
        return Ok(Found::Answers(dialled, at6));
    }
    let mut elsewhere = None;
    for at in listeners(port) {
        if !fronts.reach(at) {
            elsewhere.get_or_insert(at);
        } else if is_here(at.ip()) {
            // From the same address, since the holding page leaves such connections to the application.
            return dial(at, Some(at.ip())).await.map(|dialled| Found::Answers(dialled, at));
        } else {
            return Ok(Found::Waits(at));
        }
    }
    elsewhere.map(Found::Elsewhere).ok_or(refused)
}

/// The non-wildcard addresses on which other processes listen on `port`.
fn listeners(port: u16) -> Vec<SocketAddr> {
    let Ok(entries) = Diag::open().and_then(|mut diag| diag.listeners(port)) else { return Vec::new() };
    let single = entries.into_iter().filter(|entry| !entry.flow.local.ip().is_unspecified());
    let single: Vec<_> = single.collect();
    // Exclude the holding page, which may have bound the endpoint's port.
    let ours = if single.is_empty() { BTreeSet::new() } else { own_sockets() };
    single
        .into_iter()
        .filter(|entry| !ours.contains(&entry.inode.into()))
        .map(|entry| entry.flow.local)
        .collect()
}

fn own_sockets() -> BTreeSet<u64> {
    let descriptors = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    descriptors.filter_map(|descriptor| socket_inode(&descriptor.path())).collect()
}

/// Whether the address is on this server. Assumes so if the lookup fails.
fn is_here(address: IpAddr) -> bool {
    let presence = Vip::open().and_then(|mut vip| vip.presence(address));
    address.is_loopback() || !matches!(presence, Ok(Presence::Absent))
}

#[cfg(test)]
mod tests {
    use super::super::dial::connect;
    use super::*;
    use std::net::TcpListener;

    async fn found(listen: &str, fronts: &EndpointPorts) -> Option<String> {
        let port = stead_test_needs::free_port();
        let at = SocketAddr::new(listen.parse().unwrap(), port);
        // `find` gets only the port number, as it would for another process.
        let listener = TcpListener::bind(at).unwrap();
        let found = find(port, fronts, connect).await;
        drop(listener);
        match found {
            Ok(Found::Answers(_, at)) => Some(at.ip().to_string()),
            Ok(Found::Waits(_) | Found::Elsewhere(_)) => panic!("{found:?}"),
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
                None
            }
        }
    }

    #[tokio::test]
    async fn an_application_is_found_at_each_name_of_this_machine() {
        let fronts = EndpointPorts::default();
        for (listen, found_at) in
            [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("0.0.0.0", "127.0.0.1"), ("::", "127.0.0.1")]
        {
            assert_eq!(found(listen, &fronts).await.as_deref(), Some(found_at), "{listen}");
        }
        // The only listener there belongs to this process, so it is not an application.
        assert_eq!(found("127.0.1.1", &fronts).await, None);
    }
}
