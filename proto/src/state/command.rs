//! Commands: what goes into the replicated log, and what applying one came to.
//!
//! **Invariant.** Authority is in the entry, not in the leader: what adds trust carries an operator's
//! signature, what the mesh does on its own carries the signed reports that justify it, and
//! [`crate::state::State::apply`] checks both on every node.

use crate::codec::{
    self, CodecError,
    versions::{MeshVersion, is_default},
};
use crate::config::Change;
use crate::id::{Name, NodeId, PublicKey};
use crate::incident::Matter;
use crate::isolation::Certificate;
use crate::limits::COMMAND_FRAME_BYTES_MAX;
use crate::notify::Delivery;
use crate::order::Order;
use crate::outside::HostKey;
use crate::plan::Seat;
use crate::readiness::Readiness;
pub use crate::reason::Refusal;
use crate::remark::{Cause, Remark};
use crate::report::Report;
use crate::sentences::stored;
use crate::sign::Signed;
use alloc::{string::String, vec::Vec};
use core::net::IpAddr;
use serde::{Deserialize, Serialize};

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// An operator's order.
    Order(Signed<Order>),
    /// Who may hold an endpoint from now on, in which order.
    Plan {
        /// Which endpoint.
        endpoint: Name,
        /// The index of the plan that it replaces; 0 if there is none. Refused if that is no longer so.
        parent: u64,
        /// The new order.
        seats: Vec<Seat>,
        /// Why that is allowed.
        ground: Ground,
        /// When, by the leader's wall clock, in milliseconds since 1970.
        unix_ms: u64,
        /// What a next release may add.
        #[cfg(feature = "next")]
        #[serde(default, skip_serializing_if = "String::is_empty")]
        next: String,
    },
    /// A change of the voters that the charter permits.
    Voters {
        /// Which one.
        change: Change,
        /// The signed reports that allow it.
        reports: Vec<Signed<Report>>,
        /// Why, for people, in a mesh of version 1.
        reason: String,
        /// When, in milliseconds since 1970.
        unix_ms: u64,
        /// Why, from version 2 on.
        #[serde(default, skip_serializing_if = "is_default")]
        cause: Option<Cause>,
    },
    /// A line for an incident.
    Note {
        /// What it is about.
        matter: Matter,
        /// What happened, in a mesh of version 1.
        text: String,
        /// Whether the matter is closed with it.
        closes: bool,
        /// When, in milliseconds since 1970.
        unix_ms: u64,
        /// What happened, from version 2 on.
        #[serde(default, skip_serializing_if = "is_default")]
        remark: Option<Remark>,
    },
    /// Nothing: proves that its proposer can commit.
    Probe,
    /// What the nodes have done already: one of them is cut off. Its certificate is the authority.
    Isolate {
        /// The testimonies of enough of its peers.
        certificate: Certificate,
        /// When it was proposed, in milliseconds since 1970.
        unix_ms: u64,
    },
    /// Have a node that is cut off fenced, by whoever's turn it is.
    Fence {
        /// Which node.
        node: NodeId,
        /// Signed reports of most voters: that they have cut it off, and their clocks.
        reports: Vec<Signed<Report>>,
        /// When it was proposed, in milliseconds since 1970.
        unix_ms: u64,
    },
    /// What came of that.
    Fenced {
        /// Which node.
        node: NodeId,
        /// The signed report of whose turn it was.
        report: Signed<Report>,
        /// When it was proposed, in milliseconds since 1970.
        unix_ms: u64,
    },
    /// The probation of a node is over.
    EndProbation {
        /// Which node.
        node: NodeId,
        /// Signed reports of most voters, whose clocks say so and who hear it.
        reports: Vec<Signed<Report>>,
        /// When it was proposed, in milliseconds since 1970.
        unix_ms: u64,
    },
    /// The first host key of a node's SSH server that its peers see.
    HostKey {
        /// Which node.
        node: NodeId,
        /// Its key.
        key: HostKey,
        /// Their signed reports, which show it.
        reports: Vec<Signed<Report>>,
    },
    /// What a node has told somebody.
    Delivered(Signed<Delivery>),
    /// The time of a ticket is over.
    Lapse {
        /// Its key.
        ticket: PublicKey,
        /// Signed reports of most voters, whose clocks say so.
        reports: Vec<Signed<Report>>,
    },
    /// Write what all members read from now on: the word of each of them.
    Raise(Vec<Signed<Readiness>>),
    /// Where a server is now, which is not where the roster has it.
    Address {
        /// Which node.
        node: NodeId,
        /// Its address.
        address: IpAddr,
        /// Signed reports of its peers, which see it there.
        reports: Vec<Signed<Report>>,
    },
}

/// Why a plan may replace its parent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ground {
    /// There was none.
    First,
    /// The same node stays first; only successors, lease or epochs change.
    Refresh,
    /// The parent's holder was succeeded already: a majority of the voters signed that their promise runs
    /// to this node under a later epoch of the parent.
    Witnessed {
        /// Those reports.
        reports: Vec<Signed<Report>>,
        /// What led to it, for people, in a mesh of version 1.
        because: String,
        /// What led to it, from version 2 on.
        #[serde(default, skip_serializing_if = "is_default")]
        cause: Option<Cause>,
    },
}

/// What applying a command came to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Done.
    Done,
    /// Done, and a new version of the site.
    Site(u64),
    /// Nothing changed, and why.
    Refused(Refusal),
}

impl Command {
    /// A line for an incident of a mesh of `version`; without a remark it only closes the matter.
    #[must_use]
    pub fn note(
        version: MeshVersion,
        matter: Matter,
        remark: Option<Remark>,
        closes: bool,
        unix_ms: u64,
    ) -> Self {
        let (text, remark) = remark.map_or_else(Default::default, |remark| stored(version, remark));
        Self::Note { matter, text, closes, unix_ms, remark }
    }

    /// Its bytes for the log of a mesh of `version`; only what raises the version is newer.
    ///
    /// # Errors
    /// [`CodecError`] if it is too long, or needs a later version.
    pub fn encode_for(&self, version: MeshVersion) -> Result<Vec<u8>, CodecError> {
        let version = if matches!(self, Self::Raise(_)) { MeshVersion::NEWEST } else { version };
        codec::encode_for(version.0, self, COMMAND_FRAME_BYTES_MAX)
    }
}
