//! Which node has the tokens, and what it does with them for the others (rule P17).

use super::State;
use crate::id::{Name, NodeId};
use crate::site::tokens::{CHALLENGE_LABEL, TokenUse};
use alloc::{collections::BTreeSet, format};
use core::net::IpAddr;

/// A SHA-256 in Base64.
const CHALLENGE_DIGITS: usize = 43;

impl State {
    /// `None` if each server has the tokens, or the named one is no member.
    #[must_use]
    pub fn token_server(&self) -> Option<NodeId> {
        Some(self.member_named(self.site.tokens.as_ref()?.on.as_str())?.id)
    }

    /// Whether `node` has the tokens of endpoints and certificates.
    #[must_use]
    pub fn has_tokens(&self, node: NodeId) -> bool {
        if self.site.tokens.is_some() { self.token_server() == Some(node) } else { self.is_server(node) }
    }

    /// The only addresses that the token server writes for a node. Its own reports have no say.
    #[must_use]
    pub fn signed_addresses(&self, node: NodeId) -> BTreeSet<IpAddr> {
        let Some(member) = self.members.get(&node) else { return BTreeSet::new() };
        let signed = self.site.tokens.as_ref().and_then(|tokens| tokens.addresses.get(&member.name));
        signed.cloned().unwrap_or_else(|| member.addresses.iter().map(|at| at.ip().to_canonical()).collect())
    }

    /// Whether the token server does this for `peer`. A server may have the account of an isolated one, to revoke its certificate.
    #[must_use]
    pub fn permits_token_use(&self, peer: NodeId, certificate: &Name, wanted: &TokenUse) -> bool {
        let is_trusted = self.is_server(peer) && !self.is_isolated(peer) && !self.is_quarantined(peer);
        let Some(spec) = self.site.certificates.get(certificate).filter(|_| is_trusted) else { return false };
        match wanted {
            TokenUse::Account(node) => {
                *node == peer
                    || self.is_isolated(*node)
                    || *node <= self.node_id_max && !self.members.contains_key(node)
            }
            TokenUse::Challenge { host, value, .. } => {
                spec.names
                    .iter()
                    .any(|name| *host == format!("{CHALLENGE_LABEL}.{}", name.trim_start_matches("*.")))
                    && value.len() == CHALLENGE_DIGITS
                    && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            }
        }
    }
}
