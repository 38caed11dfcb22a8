//! Server state shared by the fake providers. A server's ID is its index.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Power and firewalls of all servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fenced {
    /// The servers without power.
    pub off: BTreeSet<usize>,
    /// Each server with each of its firewalls.
    pub firewalls: BTreeSet<(usize, u64)>,
}

impl Fenced {
    pub(super) fn firewalls_of(&self, server: usize) -> impl Iterator<Item = u64> {
        self.firewalls.iter().filter(move |(of, _)| *of == server).map(|(_, firewall)| *firewall)
    }

    pub(super) fn replace_firewalls(&mut self, server: usize, firewall: u64) {
        self.firewalls.retain(|(of, _)| *of != server);
        self.firewalls.insert((server, firewall));
    }

    /// The provider's word for the state of a server.
    pub(super) fn power(&self, server: usize, on: &'static str, off: &'static str) -> &'static str {
        if self.off.contains(&server) { off } else { on }
    }
}

/// The servers that were created through the API, and those that the provider has locked.
#[derive(Clone, Debug, Default)]
pub struct Rentals {
    /// The name and the user data of each.
    pub created: BTreeMap<usize, (String, String)>,
    pub locked: BTreeSet<usize>,
}

impl Rentals {
    /// The address of a created server.
    #[must_use]
    pub fn address(server: usize) -> IpAddr {
        [203, 0, 113, u8::try_from(server).expect("a test creates few servers")].into()
    }

    /// Adds a server to `addresses`, and returns its ID.
    pub(super) fn create(
        &mut self,
        addresses: &mut Vec<IpAddr>,
        name: Option<&str>,
        user_data: Option<&str>,
    ) -> usize {
        let server = addresses.len();
        addresses.push(Self::address(server));
        self.created.insert(server, (name.unwrap_or_default().into(), user_data.unwrap_or_default().into()));
        server
    }

    pub(super) fn name(&self, server: usize) -> &str {
        self.created.get(&server).map_or("older", |(name, _)| name)
    }
}

/// Servers and one floating IP.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    /// Public addresses.
    pub servers: Vec<IpAddr>,
    /// The floating IP.
    pub floating: String,
    /// The server that has the floating IP.
    pub holder: Option<usize>,
    pub fenced: Fenced,
}

impl Fleet {
    /// The server to which the floating IP is routed.
    #[must_use]
    pub fn routed_to(&self) -> Option<IpAddr> {
        Some(self.servers[self.holder?])
    }

    pub(super) fn with_address(&self, address: &str) -> Option<usize> {
        self.servers.iter().position(|server| server.to_string() == address)
    }
}

/// The number in an id such as `7` or `i-7`.
pub(super) fn id<T: std::str::FromStr>(text: &str) -> T {
    text.rsplit('-').next().and_then(|number| number.parse().ok()).expect("this fake issued the ID")
}
