//! A lab: one switch, some nodes and a visitor, each in its own namespace.
//!
//! Node `i` has `<subnet>.(10+i)` and the visitor `<subnet>.200`, in IPv4 and IPv6, on `eth0`. The machine's
//! own network is unreachable. In a *routed* lab, each host has its own subnet behind a router, with no layer
//! 2 connectivity between hosts.
//!
//! **Invariant.** Interface indices and MAC addresses are derived from the host, never looked up.

use super::error::LabError;
use super::namespace::Namespace;
pub use super::place::LabHost;
use super::ready;
use super::relay::Relay;
use super::route::{self, State, VethEnd};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::thread;

/// Small enough that every pair can be cut and setup takes less than a second.
pub const NODES_MAX: u8 = 32;
/// The prefix length of the lab's IPv4 subnet.
pub const PREFIX_IP4: u8 = 24;
/// The prefix length of the lab's IPv6 subnet.
pub const PREFIX_IP6: u8 = 64;

pub(crate) const BRIDGE: u32 = 2;
/// The index of `eth0` in the namespaces of nodes and visitor.
pub(crate) const UPLINK: u32 = 2;
/// The host parts of the two addresses in a routed subnet.
const ROUTER: u8 = 1;
const BEHIND_ROUTER: u8 = 2;

/// An address family. Every host has one address of each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Family {
    #[default]
    Ip4,
    Ip6,
}

/// A lab's size and addressing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topology {
    /// 1 to [`NODES_MAX`].
    pub nodes: u8,
    /// The IPv4 subnet, /24.
    pub subnet_ip4: Ipv4Addr,
    /// The IPv6 subnet, /64.
    pub subnet_ip6: Ipv6Addr,
    /// Whether each host has its own subnet, like rented servers. The host number then selects the subnet.
    pub routed: bool,
}

impl Topology {
    /// `nodes` nodes in 10.83.0.0/24 and fd83::/64.
    #[must_use]
    pub const fn of(nodes: u8) -> Self {
        Self {
            nodes,
            subnet_ip4: Ipv4Addr::new(10, 83, 0, 0),
            subnet_ip6: Ipv6Addr::new(0xfd83, 0, 0, 0, 0, 0, 0, 0),
            routed: false,
        }
    }

    /// Puts a router between all hosts.
    #[must_use]
    pub const fn routed(self) -> Self {
        Self { routed: true, ..self }
    }

    /// The IPv4 address for a host number.
    #[must_use]
    pub const fn ip4(&self, host: u8) -> Ipv4Addr {
        let [a, b, c, _] = self.subnet_ip4.octets();
        if self.routed { Ipv4Addr::new(a, b, host, BEHIND_ROUTER) } else { Ipv4Addr::new(a, b, c, host) }
    }

    /// The IPv6 address whose last group *reads* as this number: `::10` for 10.
    #[must_use]
    pub fn ip6(&self, host: u8) -> Ipv6Addr {
        let (hundreds, tens, ones) = (host / 100, host / 10 % 10, host % 10);
        let digits = (u128::from(hundreds) << 8) | (u128::from(tens) << 4) | u128::from(ones);
        let prefix = self.subnet_ip6.to_bits() >> (128 - PREFIX_IP6) << (128 - PREFIX_IP6);
        let rest = if self.routed { (digits << 64) | u128::from(BEHIND_ROUTER) } else { digits };
        Ipv6Addr::from_bits(prefix | rest)
    }

    /// The router's addresses in a host's subnet.
    fn routers(&self, place: LabHost) -> [(IpAddr, u8); 2] {
        let [a, b, c, _] = self.ip4(place.host()).octets();
        let ip6 = Ipv6Addr::from_bits(self.ip6(place.host()).to_bits() >> 64 << 64 | u128::from(ROUTER));
        [(Ipv4Addr::new(a, b, c, ROUTER).into(), PREFIX_IP4), (ip6.into(), PREFIX_IP6)]
    }

    /// The address for a host number.
    #[must_use]
    pub fn address(&self, family: Family, host: u8) -> IpAddr {
        match family {
            Family::Ip4 => self.ip4(host).into(),
            Family::Ip6 => self.ip6(host).into(),
        }
    }

    fn places(&self) -> impl Iterator<Item = LabHost> + use<> {
        (0..self.nodes).map(LabHost::Node).chain([LabHost::Visitor])
    }
}

/// A running lab. Dropping it releases its namespaces; the kernel removes them once their processes have
/// exited.
#[derive(Debug)]
pub struct Lab {
    topology: Topology,
    switch: Namespace,
    nodes: Vec<Namespace>,
    visitor: Namespace,
    /// (sender, receiver).
    pub(crate) cuts: BTreeSet<(LabHost, LabHost)>,
    /// Whether the kernel has confirmed `cuts`.
    pub(crate) cuts_known: bool,
    /// The relays of hosts with an impaired link.
    pub(crate) impairment: BTreeMap<LabHost, Relay>,
}

impl Lab {
    /// Creates the namespaces, the switch and the links. All links are up on return; an error leaves nothing
    /// behind.
    pub fn start(topology: Topology) -> Result<Self, LabError> {
        if topology.nodes == 0 || topology.nodes > NODES_MAX {
            return Err(LabError::TooManyNodes { asked: topology.nodes, max: NODES_MAX });
        }
        let mut nodes = Vec::new();
        for _ in 0..topology.nodes {
            nodes.push(Namespace::create()?);
        }
        let (switch, visitor) = (Namespace::create()?, Namespace::create()?);
        let (cuts, impairment) = (BTreeSet::new(), BTreeMap::new());
        let lab = Self { topology, switch, nodes, visitor, cuts, cuts_known: true, impairment };
        lab.make_switch()?;
        if topology.routed {
            lab.make_router()?;
        }
        let (first, rest): (Vec<LabHost>, Vec<LabHost>) =
            topology.places().partition(|place| place.host() % 2 == 0);
        thread::scope(|scope| {
            let half = scope.spawn(|| lab.configure_all(&rest));
            lab.configure_all(&first).and(half.join().unwrap_or(Err(LabError::Panicked("set-up"))))
        })?;
        let ports: Vec<u32> = topology.places().map(LabHost::port).collect();
        route::wait_until_ready(&lab.switch, &ports)?;
        Ok(lab)
    }

    #[must_use]
    pub const fn topology(&self) -> Topology {
        self.topology
    }

    /// All nodes and the visitor.
    pub fn places(&self) -> impl Iterator<Item = LabHost> + use<> {
        self.topology.places()
    }

    pub fn namespace(&self, place: LabHost) -> Result<&Namespace, LabError> {
        match place {
            LabHost::Node(node) => self.nodes.get(usize::from(node)).ok_or(LabError::NoSuchPlace(place)),
            LabHost::Visitor => Ok(&self.visitor),
        }
    }

    /// The switch's namespace, for custom captures.
    #[must_use]
    pub const fn switch(&self) -> &Namespace {
        &self.switch
    }

    /// A host's initial IPv4 address.
    #[must_use]
    pub const fn ip4(&self, place: LabHost) -> Ipv4Addr {
        self.topology.ip4(place.host())
    }

    /// A host's initial IPv6 address.
    #[must_use]
    pub fn ip6(&self, place: LabHost) -> Ipv6Addr {
        self.topology.ip6(place.host())
    }

    /// A host's initial address.
    #[must_use]
    pub fn address(&self, family: Family, place: LabHost) -> IpAddr {
        self.topology.address(family, place.host())
    }

    fn make_switch(&self) -> Result<(), LabError> {
        let mut changes = vec![route::add_bridge(BRIDGE, "switch"), route::no_automatic_addresses(BRIDGE)];
        for place in self.topology.places() {
            let (index, name) = (place.port(), format!("port{}", place.host()));
            let port = VethEnd { index, name: &name };
            let uplink = VethEnd { index: UPLINK, name: "eth0" };
            changes.push(route::add_veth(port, BRIDGE, uplink, place.mac(), self.namespace(place)?));
            changes.push(route::no_automatic_addresses(index));
            changes.push(route::add_filter_hooks(index));
            changes.push(route::set_state(index, State::Up));
        }
        changes.push(route::set_state(BRIDGE, State::Up));
        changes.push(route::set_state(route::LOOPBACK, State::Up));
        route::apply(&self.switch, changes)
    }

    /// Turns the switch into a router and isolates its ports from each other.
    fn make_router(&self) -> Result<(), LabError> {
        // IPv6 neighbour discovery needs a link-local address.
        let link_local = (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, ROUTER.into()).into(), PREFIX_IP6);
        let routers = self.topology.places().flat_map(|place| self.topology.routers(place));
        let routers: Vec<(IpAddr, u8)> = routers.chain([link_local]).collect();
        let ports = self.topology.places().map(|place| route::isolate_port(place.port()));
        let addresses = routers.iter().map(|(router, prefix)| route::add_address(BRIDGE, *router, *prefix));
        route::apply(&self.switch, ports.chain(addresses).collect())?;
        let settings = [
            ("ipv4/conf/all/send_redirects", "0"),
            ("ipv4/conf/switch/send_redirects", "0"),
            ("ipv4/ip_forward", "1"),
            ("ipv6/conf/all/forwarding", "1"),
        ];
        let set = || {
            settings
                .iter()
                .try_for_each(|(name, value)| std::fs::write(format!("/proc/sys/net/{name}"), value))
        };
        self.switch.run(set)?.map_err(LabError::system("enable forwarding on the switch"))?;
        ready::until_solicitable(
            &self.switch,
            &routers.into_iter().map(|(router, _)| router).collect::<Vec<_>>(),
        )
    }

    fn configure_all(&self, places: &[LabHost]) -> Result<(), LabError> {
        places.iter().try_for_each(|place| self.configure(*place))
    }

    /// Addresses are usable immediately: there is no duplicate detection, and the link-local address is
    /// static.
    fn configure(&self, place: LabHost) -> Result<(), LabError> {
        let link_local = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, u16::from(place.host()));
        let mut changes = vec![
            route::set_state(route::LOOPBACK, State::Up),
            route::no_automatic_addresses(UPLINK),
            route::set_state(UPLINK, State::Up),
            route::add_address(UPLINK, IpAddr::V6(link_local), PREFIX_IP6),
            route::add_address(UPLINK, IpAddr::V4(self.ip4(place)), PREFIX_IP4),
            route::add_address(UPLINK, IpAddr::V6(self.ip6(place)), PREFIX_IP6),
        ];
        if self.topology.routed {
            let routers = self.topology.routers(place);
            changes.extend(routers.map(|(router, _)| route::add_default_route(UPLINK, router)));
        }
        let namespace = self.namespace(place)?;
        route::apply(namespace, changes)?;
        route::wait_until_ready(namespace, &[UPLINK])?;
        ready::until_solicitable(namespace, &[IpAddr::V6(link_local), IpAddr::V6(self.ip6(place))])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_read_alike_in_both_families() {
        let topology = Topology::of(3);
        assert_eq!(topology.ip4(12).to_string(), "10.83.0.12");
        assert_eq!(topology.ip6(12).to_string(), "fd83::12");
        assert_eq!(topology.ip6(200).to_string(), "fd83::200");
    }

    #[test]
    fn every_place_has_a_mac_address_and_a_port_of_its_own() {
        let places: Vec<LabHost> = Topology::of(NODES_MAX).places().collect();
        let macs: BTreeSet<[u8; 6]> = places.iter().map(|place| place.mac()).collect();
        let ports: BTreeSet<u32> = places.iter().map(|place| place.port()).collect();
        assert_eq!((macs.len(), ports.len()), (33, 33));
    }
}
