//! What a feature's part in the core may read of the mesh.

use super::peer_addresses::PeerAddresses;
use super::peer_table::PeerTable;
use crate::id::{NodeId, PublicKey};
use crate::roster::Contact;
use crate::state::State;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};

#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) me: NodeId,
    pub(crate) state: &'a State,
    pub(crate) peer_table: &'a PeerTable,
    /// The members that this node has not isolated.
    pub(super) trusted: &'a [NodeId],
    pub(super) addresses: &'a PeerAddresses,
}

impl Context<'_> {
    /// The others that this node trusts.
    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.trusted.iter().copied().filter(|node| *node != self.me)
    }

    /// The non-loopback addresses of a server: those in the roster, and the one that it last reported from.
    pub(crate) fn host_addresses(&self, node: NodeId, port: u16) -> Vec<SocketAddr> {
        let member = self.state.members.get(&node);
        let host_addresses = member.into_iter().flat_map(|member| &member.addresses);
        let host_addresses =
            host_addresses.map(|home| home.ip().to_canonical()).chain(self.addresses.of(node));
        let mut host_addresses: Vec<SocketAddr> = host_addresses
            .filter(|home| !home.is_loopback())
            .map(|home| SocketAddr::new(home, port))
            .collect();
        host_addresses.sort_unstable();
        host_addresses.dedup();
        host_addresses
    }

    /// The address that a server connects from, or else its roster address.
    pub(crate) fn peer_address(&self, node: NodeId) -> Option<IpAddr> {
        let home = self.state.members.get(&node)?.addresses.first().map(|home| home.ip().to_canonical());
        self.addresses.of(node).or(home)
    }

    /// How a peer's forwarder or relay is reached.
    pub(crate) fn companion_of(&self, node: NodeId, key: PublicKey, port: u16) -> Option<Contact> {
        Some(Contact { key, at: SocketAddr::new(self.peer_address(node)?, port) })
    }
}
