//! All that decides whose connections reach this server: its interfaces, its listeners and its firewall rules.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde::Deserialize;
use stead_proto::features::restrictions::sources::{Family, Range};

use super::ruleset::Ruleset;
use super::{Error, run};
use crate::features::firewall::rules::LOCAL_BRIDGES;
use crate::host::inspection::listeners;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Network {
    pub(super) interfaces: Vec<Interface>,
    /// The interface of the default route.
    pub(super) uplink: String,
    pub(super) ruleset: Ruleset,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interface {
    pub(super) name: String,
    /// Each with the length of its network.
    pub(super) addresses: Vec<(IpAddr, u8)>,
}

/// The sockets of other programs that other hosts may reach.
#[derive(Clone, Debug, Default)]
pub(super) struct Sockets {
    pub(super) tcp: BTreeSet<SocketAddr>,
    pub(super) udp: BTreeSet<SocketAddr>,
}

/// As `ip -json address` prints it.
#[derive(Deserialize)]
struct ListedInterface {
    ifname: String,
    #[serde(default)]
    addr_info: Vec<ListedAddress>,
}

#[derive(Deserialize)]
struct ListedAddress {
    local: IpAddr,
    prefixlen: u8,
    scope: String,
}

#[derive(Deserialize)]
struct ListedRoute {
    dev: Option<String>,
    #[serde(default)]
    nexthops: Vec<Self>,
}

impl Network {
    /// Blocks.
    pub(super) fn read() -> Result<Self, Error> {
        Ok(Self { interfaces: interfaces()?, uplink: uplink()?, ruleset: Ruleset::read()? })
    }

    /// Those by which other hosts arrive, the uplink first.
    pub(super) fn entrances(&self) -> impl Iterator<Item = &Interface> {
        let is_uplink = |interface: &&Interface| interface.name == self.uplink;
        let others = self.interfaces.iter().filter(move |interface| {
            let is_bridge = |pattern: &&str| interface.name.starts_with(pattern.trim_end_matches('*'));
            !is_uplink(interface) && !interface.addresses.is_empty() && !LOCAL_BRIDGES.iter().any(is_bridge)
        });
        self.interfaces.iter().filter(is_uplink).chain(others)
    }

    /// Whether the kernel takes a packet from there for forged.
    pub(super) fn is_own_or_broadcast(&self, address: IpAddr) -> bool {
        let mut all = self.interfaces.iter().flat_map(|interface| &interface.addresses);
        all.any(|(own, bits)| {
            let network = Range::network(*own, *bits);
            let is_broadcast =
                own.is_ipv4() && *bits < 31 && [network.first, network.last].contains(&address);
            *own == address || is_broadcast
        })
    }
}

impl Interface {
    pub(super) fn addresses_in(&self, family: Family) -> impl Iterator<Item = IpAddr> {
        self.addresses
            .iter()
            .map(|(address, _)| *address)
            .filter(move |address| Family::of(*address) == family)
    }
}

impl Sockets {
    /// Blocks while it reads every process's descriptors.
    pub(super) fn read() -> Self {
        let mut sockets = Self::default();
        // stead's error page says nothing about the application's rules.
        for listener in
            listeners().into_iter().filter(|listener| listener.command().split(' ').next() != Some("stead"))
        {
            let of_protocol = if listener.is_udp { &mut sockets.udp } else { &mut sockets.tcp };
            of_protocol.insert(SocketAddr::new(listener.at.ip().to_canonical(), listener.at.port()));
        }
        sockets
    }
}

/// Without loopback, and without the ports of bridges, which come and go with their containers. Blocks.
pub(super) fn interfaces() -> Result<Vec<Interface>, Error> {
    let listed: Vec<ListedInterface> = listing(&["-json", "address"])?;
    let mut interfaces = Vec::new();
    for ListedInterface { ifname, addr_info } in listed {
        let usable = addr_info.into_iter().filter(|address| address.scope == "global");
        let addresses = Vec::from_iter(usable.map(|address| (address.local, address.prefixlen)));
        let is_port = ifname.starts_with("veth") && addresses.is_empty();
        if ifname != "lo" && !is_port {
            interfaces.push(Interface { name: ifname, addresses });
        }
    }
    Ok(interfaces)
}

/// Blocks.
pub(super) fn uplink() -> Result<String, Error> {
    for family in ["-4", "-6"] {
        let routes: Vec<ListedRoute> = listing(&["-json", family, "route", "show", "default"])?;
        let device =
            |route: ListedRoute| route.dev.or_else(|| route.nexthops.into_iter().find_map(|hop| hop.dev));
        if let Some(device) = routes.into_iter().find_map(device) {
            return Ok(device);
        }
    }
    Err(Error::NoUplink)
}

fn listing<T: serde::de::DeserializeOwned>(arguments: &[&str]) -> Result<T, Error> {
    serde_json::from_str(&run("ip", arguments, "")?)
        .map_err(|source| Error::Json { what: "the output of ip", source })
}
