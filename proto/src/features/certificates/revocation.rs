//! The certificates that a server knows of, and which of them it must revoke.
//!
//! **Invariant.** A certificate is revoked only if every node that proved to have its key is isolated. A node
//! cannot displace its earlier certificates by reporting more.

use super::renewal::DAY_S;
use crate::id::NodeId;
use crate::limits::CERTIFICATES_PER_PEER_MAX;
use alloc::vec::Vec;

/// How long an expired certificate is kept, in case the clock is ahead.
const KEPT_S: u64 = 2 * DAY_S;

/// A certificate whose key a node has proved to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owned {
    pub node: NodeId,
    pub serial: Vec<u8>,
    pub expires_s: u64,
    /// The certificate in DER.
    pub leaf: Vec<u8>,
    /// Stays set when the node is removed from the roster.
    pub is_isolated: bool,
}

/// The known certificates of all servers, this one included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Register(Vec<Owned>);

impl Register {
    pub fn iter(&self) -> impl Iterator<Item = &Owned> {
        self.0.iter()
    }

    /// Whether the certificate is new, and there is room for it.
    #[must_use]
    pub fn accepts(&self, node: NodeId, leaf: &[u8]) -> bool {
        let of_node = || self.iter().filter(|known| known.node == node);
        of_node().count() < CERTIFICATES_PER_PEER_MAX && of_node().all(|known| known.leaf != leaf)
    }

    pub fn add(&mut self, owned: Owned) {
        if self.accepts(owned.node, &owned.leaf) {
            self.0.push(owned);
        }
    }

    pub fn isolate(&mut self, node: NodeId) {
        self.0.iter_mut().filter(|known| known.node == node).for_each(|known| known.is_isolated = true);
    }

    /// Drops expired certificates, and those of nodes that were removed without an isolation.
    pub fn prune(&mut self, now_s: u64, is_removed: impl Fn(NodeId) -> bool) {
        self.0.retain(|known| {
            now_s < known.expires_s.saturating_add(KEPT_S) && (known.is_isolated || !is_removed(known.node))
        });
    }

    /// The certificates to revoke. One that an operator copied to several servers is left out, because the
    /// site still depends on it.
    pub fn due(&self) -> impl Iterator<Item = &Owned> {
        self.iter().filter(|one| self.iter().all(|other| other.serial != one.serial || other.is_isolated))
    }

    pub fn forget(&mut self, owned: &Owned) {
        self.0.retain(|known| known != owned);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    /// Pairs of node and serial number. Node 2 is isolated.
    fn register(all: impl IntoIterator<Item = (u64, u8)>) -> Register {
        let mut register = Register::default();
        for (node, serial) in all {
            let (node, leaf) = (NodeId(node), vec![serial]);
            register.add(Owned { node, serial: vec![serial], expires_s: DAY_S, leaf, is_isolated: false });
        }
        register.isolate(NodeId(2));
        register
    }

    fn due(register: &Register) -> Vec<u8> {
        register.due().map(|owned| owned.serial[0]).collect()
    }

    #[test]
    fn only_certificates_that_no_trusted_node_has_are_revoked() {
        assert_eq!(due(&register([(1, 10), (2, 20), (2, 20), (2, 21), (2, 30), (3, 30)])), [20, 21]);
    }

    #[test]
    fn a_node_cannot_displace_its_certificate() {
        let due = due(&register((0..200).map(|serial| (2, serial))));
        assert_eq!((due[0], due.len()), (0, CERTIFICATES_PER_PEER_MAX));
    }

    #[test]
    fn a_revocation_stays_due_after_the_removal_until_the_certificate_has_expired() {
        let mut register = register([(1, 10), (2, 20)]);
        register.prune(2 * DAY_S, |_| true);
        assert_eq!((due(&register), register.iter().count()), (vec![20], 1));
        register.prune(3 * DAY_S, |_| false);
        assert_eq!(register, Register::default());
    }
}
