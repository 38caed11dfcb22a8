//! The token server: the only server with the tokens of DNS services and providers (rule P17).
//!
//! It routes visitors and answers certificate challenges for the others, so a break-in on a web server finds no token.

use super::Site;
use crate::id::{Name, NodeId};
use crate::limits::{ADDRESSES_MAX, NODES_MAX};
use crate::plan::Epoch;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// The label before a name that a CA looks up (RFC 8555 §8.4).
pub const CHALLENGE_LABEL: &str = "_acme-challenge";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tokens {
    pub on: Name,
    /// Where visitors reach a server, if not at its addresses in the roster.
    pub addresses: BTreeMap<Name, BTreeSet<IpAddr>>,
}

/// Where the token server sends the visitors of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    pub holder: NodeId,
    /// That under which it was first seen to hold the endpoint.
    pub epoch: Epoch,
    /// The servers that can forward to it.
    pub listed: BTreeSet<NodeId>,
}

/// What a server needs the token of a certificate for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenUse {
    /// The secret of this node's ACME account.
    Account(NodeId),
    /// Publishes or deletes the TXT record `value` at `host`.
    Challenge { host: String, value: String, is_wanted: bool },
}

impl Site {
    /// The backups whose proof has `server` run a dump that another server has made.
    pub fn dumps_run_on<'s>(&'s self, server: &'s Name) -> impl Iterator<Item = &'s Name> {
        let is_directory = |of| self.files.get(of).is_some_and(|spec| !spec.is_sqlite());
        self.backups
            .iter()
            .filter(move |(_, spec)| spec.proof.on.contains(server) && !is_directory(&spec.of))
            .map(|(name, _)| name)
    }
}

impl Tokens {
    pub(super) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        let on = &self.on;
        if site.charter.tiebreaker.is_some() {
            report_error(
                "tokens.on".into(),
                "a tiebreaker needs the token on both servers; remove one of the two".into(),
            );
        }
        if self.addresses.len() > NODES_MAX
            || self.addresses.values().any(|all| !(1..=ADDRESSES_MAX).contains(&all.len()))
        {
            report_error(
                "tokens.addresses".into(),
                format!("write 1 to {ADDRESSES_MAX} addresses for each server"),
            );
        }
        for backup in site.dumps_run_on(on) {
            report_error(
                format!("backup.{backup}.to"),
                format!(
                    "{on} has the tokens, so it must not run a dump; add another server, which proves the backup"
                ),
            );
        }
    }
}
