//! Keeps every other web server as closed as the first one.
//!
//! The operator has locked one server down, with whatever tools he likes. `stead protect` gives a second server the same site, accounts and
//! passwords. Without the same locks, that server would be the way around them.
//!
//! | what restricts | how it is found | decisions |
//! |---|---|---|
//! | a firewall on the server | packets are sent at a twin of its network | [`ports`] |
//! | the provider's firewall | a third server connects | [`outside`] |
//! | sshd | sshd is asked, for each user and address | [`sshd`] |
//! | an account, its keys and its password | their files are read | [`accounts`] |
//!
//! **Invariant.** A peer can only close: nothing that it sends makes a server more open than its own settings, or runs as a command. Nor can
//! it take the [`Operator`]'s way in.
//!
//! These types are JSON: on disk, between the servers, and in offsite backups. So their fields keep their names, and new ones have defaults.

pub mod accounts;
pub mod keys;
pub mod outside;
pub mod ports;
mod service;
pub mod sources;
pub mod sshd;
#[cfg(test)]
mod tests;

use crate::id::{NodeId, PublicKey};
use crate::state::State;
use accounts::{Accounts, Edit, Revocation};
use alloc::{boxed::Box, collections::BTreeSet, string::String, vec::Vec};
use core::net::IpAddr;
use outside::Knock;
use ports::{PortRule, Service};
use serde::{Deserialize, Serialize};
use sshd::Logins;

/// The first line of a site file has these words if that command has written it.
const PROTECT: &str = "`stead protect`";
const ACCOUNT_BYTES_MAX: usize = 32;

/// What the first server refuses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Restrictions {
    pub ports: Vec<PortRule>,
    /// What had a listener at the last measurement.
    pub listening: BTreeSet<Service>,
    pub ssh_port: u16,
    /// Why the last measurement of the ports has failed.
    pub problem: Option<String>,
    pub logins: Option<Logins>,
}

/// Where a restriction was measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// On the first server, before it had an agent.
    #[default]
    Provisional,
    Server(PublicKey),
    /// On a server that is gone.
    Earlier,
}

/// How the operator logs in to this server. No restriction of another server ends that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    pub user: String,
    pub credential: Credential,
    /// That of his login first, then those from which he has used the mesh.
    pub addresses: Vec<IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// With its fingerprint.
    Key(String),
    /// One of the account's keys; the journal does not say which.
    SomeKey,
    Password,
}

/// What a server tells its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Published {
    pub restrictions: Restrictions,
    /// Only the first server has them, and only once it has measured itself.
    pub accounts: Option<Accounts>,
    pub revocations: Vec<Revocation>,
    /// Only a server that does not serve the site has them.
    pub knocks: Vec<Knock>,
}

/// Work that needs more rights than the agent has, or a server without an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Answer with this server's [`Restrictions`]. Changes nothing.
    Read,
    /// Close this server like the one that has `restrictions`. The answer is a list of sentences for the operator.
    Adopt {
        restrictions: Box<Restrictions>,
        /// The address of that server, if it lives.
        first: Option<IpAddr>,
    },
    /// Answer with a [`ports::Measurement`] of the TCP listeners, and of these.
    Measure {
        ssh_port: u16,
        also: BTreeSet<Service>,
    },
    WriteSshdSettings(String),
    EditAccounts(Vec<Edit>),
    LoadPortsAtBoot,
}

impl Restrictions {
    /// For a server that takes the place of the one that has these.
    #[must_use]
    pub fn inherited(mut self) -> Self {
        for rule in &mut self.ports {
            rule.origin = Origin::Earlier;
        }
        if let Some(logins) = &mut self.logins {
            logins.origin = Origin::Earlier;
        }
        self.listening.clear();
        self
    }
}

impl Origin {
    /// Whether it is another server than the one with the key `own`, which can then not measure it anew.
    #[must_use]
    pub fn is_other_than(self, own: PublicKey) -> bool {
        match self {
            Self::Provisional => false,
            Self::Server(key) => key != own,
            Self::Earlier => true,
        }
    }
}

/// The server whose restrictions count: the site's home. `None` for a site that was written by hand, whose servers the operator has set up himself.
#[must_use]
pub fn first_server(state: &State) -> Option<NodeId> {
    let heading = state.site_history.last()?.text.lines().next()?;
    if !heading.contains(PROTECT) || state.site.endpoints.is_empty() {
        return None;
    }
    let home = state.site.endpoints.keys().find_map(|endpoint| state.home_of(endpoint));
    home.or_else(|| state.members.keys().copied().find(|node| state.is_server(*node)))
}

/// Whether the name of a user or a group is safe in sshd's settings and as an argument.
#[must_use]
pub fn is_plain_name(name: &str) -> bool {
    (1..=ACCOUNT_BYTES_MAX).contains(&name.len())
        && !name.starts_with('-')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}
