//! What a server reports about its databases.

use super::record::{Change, Position, Record, Request};
use crate::codec::versions::is_default;
use crate::id::{Name, NodeId, PublicKey};
use crate::roster::Contact;
use crate::text::bounded_text;
use alloc::{collections::BTreeMap, format, string::String, sync::Arc};
use serde::{Deserialize, Serialize};

/// One server's relay, and its copies of the databases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabasesSeen {
    pub relay_key: PublicKey,
    /// UDP.
    pub relay_port: u16,
    /// Why the application on this server cannot reach a primary.
    pub relay_problem: Option<String>,
    pub verifier: Verifier,
    pub copies: BTreeMap<Name, DatabaseSeen>,
}

/// What checks the password of a server's role. It does not allow a login.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    /// The stored key and the server key of RFC 5802.
    pub scram: [[u8; 32]; 2],
    /// For `mysql_native_password`.
    pub native: [u8; 20],
}

/// One database on one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSeen {
    /// That of the record that the server acts on.
    pub revision: u64,
    pub stage: Stage,
    /// What a primary has flushed, or a copy has replayed. `None` if unknown, or if the data is not this database's.
    pub position: Option<Position>,
    /// From a copy: the last epoch whose primary it has followed, or was. It also tells of data that waits to be set aside.
    pub followed: u64,
    /// From the primary: what all synchronous copies have replayed.
    pub confirmed: Position,
    pub request: Option<Request>,
    pub problem: Option<Problem>,
    /// Copies need that of their primary: its version, and for PostgreSQL its architecture and C library.
    pub platform: String,
    /// The directory of data that this server has set aside for a new copy, until somebody deletes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set_aside: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// The server does not run or answer, or it has no part in this database.
    #[default]
    Down,
    /// Read-only, and without the primary's log.
    Waiting,
    /// Receives the primary's log.
    Following,
    Rewinding,
    Copying {
        percent: u8,
    },
    /// Writable, but not yet or no longer open to both the application and the copies.
    Switching,
    Primary,
}

/// Something that stead cannot mend, or has failed to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The data directory holds something that must not be overwritten unasked.
    OtherData,
    PromotedByHand,
    /// The primary's data is missing, or older than it was.
    DataLost,
    /// The database to adopt does not run as a primary.
    NothingToAdopt,
    TooFewVoters,
    /// The primary's platform is this one.
    Platform(String),
    /// A setting breaks a guarantee.
    Setting(String),
    Failed(String),
}

/// What a server has where a database would be, before the site names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// `None` if the data directory is missing or empty, and 0 if it holds no database.
    pub bytes: Option<u64>,
    /// On its disk.
    pub free_bytes: u64,
    /// PostgreSQL does not copy their rows.
    pub has_unlogged_tables: bool,
}

/// Another server, as the keepers and the relay need it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    pub contact: Option<Contact>,
    /// `None` without a recent report.
    pub seen: Option<Arc<DatabasesSeen>>,
}

impl DatabasesSeen {
    /// Whether anything has changed besides positions, which change all the time.
    #[must_use]
    pub fn is_news(&self, before: Option<&Self>) -> bool {
        let Some(Self { relay_key, relay_port, relay_problem, verifier, copies }) = before else {
            return true;
        };
        let is_same = |((name, copy), (old_name, old)): ((&Name, &DatabaseSeen), (&Name, &DatabaseSeen))| {
            name == old_name
                && *old == DatabaseSeen { position: old.position, confirmed: old.confirmed, ..copy.clone() }
        };
        (relay_key, relay_port, relay_problem, verifier)
            != (&self.relay_key, &self.relay_port, &self.relay_problem, &self.verifier)
            || copies.len() != self.copies.len()
            || !self.copies.iter().zip(copies).all(is_same)
    }
}

impl DatabaseSeen {
    /// The report of a server that cannot find its database. If it is the primary, a copy should take over.
    #[must_use]
    pub fn not_found(me: NodeId, record: Option<&Record>, why: &str) -> Self {
        let revision = record.map_or(0, |record| record.revision);
        let hands_over = record.is_some_and(|record| record.primary == me && !record.synced.is_empty());
        Self {
            revision,
            request: hands_over.then_some(Request { revision, nonce: 0, change: Change::HandOver }),
            problem: Some(Problem::Failed(bounded_text(why))),
            ..Self::default()
        }
    }

    /// Whether this copy says that it could be promoted now. Being synchronous in `record` is not enough for that.
    #[must_use]
    pub fn can_take_over(&self, record: &Record) -> bool {
        self.request
            .as_ref()
            .is_some_and(|request| request.revision >= record.epoch && request.change == Change::Promote)
    }

    pub(crate) fn offers_takeover(&self, record: &Record) -> bool {
        self.request
            .as_ref()
            .is_some_and(|request| request.revision == record.revision && request.change == Change::Promote)
    }
}

impl Stage {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Waiting => "waiting",
            Self::Following => "following",
            Self::Rewinding => "rewinding",
            Self::Copying { .. } => "copying",
            Self::Switching => "switching",
            Self::Primary => "primary",
        }
    }
}

impl Problem {
    /// What is wrong and what to do, as a sentence.
    #[must_use]
    pub fn advice(&self, database: &Name, node: &str) -> String {
        let replace =
            format!("`stead database replace {database} --on {node}` sets it aside, and makes a new copy");
        match self {
            Self::OtherData => {
                format!("{node} has other data where its copy of {database} belongs. {replace}")
            }
            Self::PromotedByHand => {
                format!(
                    "the copy of {database} on {node} was promoted by hand or written to, and is no longer used. {replace}"
                )
            }
            Self::DataLost => format!(
                "the data of {database} on {node} is missing, or older than it was. Put it back, or choose a primary with \
                 `stead database promote {database} --on SERVER --accept-loss`"
            ),
            Self::NothingToAdopt => format!(
                "{node} runs no writable server for {database}. Start it, or name the server with the data first in `on`"
            ),
            Self::TooFewVoters => {
                format!("{database} is not adopted, because its failover needs three voters. Add a witness")
            }
            Self::Platform(primary) => {
                format!(
                    "{node} cannot hold a copy of {database}: it needs {primary}, like the primary. Install that there, or name the new image in [release] and run `stead sync`"
                )
            }
            Self::Setting(what) => format!("{database} on {node} is unsafe: {what}"),
            Self::Failed(why) => format!("{database} on {node}: {why}"),
        }
    }
}
