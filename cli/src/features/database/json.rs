//! The site's databases in `status`.

use crate::json::word_enums;
use serde::{Serialize, Serializer};
use stead_proto::features::database::Stage;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Database {
    /// Its name in site.toml.
    pub name: String,
    /// The port on 127.0.0.1 that leads to the primary.
    pub port: u16,
    pub state: DatabaseState,
    /// The name of its node.
    pub primary: Option<String>,
    /// The primary and the copies.
    pub servers: Vec<DatabaseServer>,
    /// What is wrong and what to do about it.
    pub problems: Vec<String>,
}

/// One database on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DatabaseServer {
    /// The node's name.
    pub node: String,
    /// `primary`, `switching`, `following`, `waiting`, `rewinding`, `copying`, `down`, or `unknown` without a recent report.
    #[serde(serialize_with = "word_of_stage")]
    pub state: Option<Stage>,
    /// Whether it is a copy with every acknowledged commit.
    pub synchronous: bool,
    /// While it is `copying`.
    pub copied_percent: Option<u8>,
    /// How much of the log a copy lacked in its last report, next to the primary's last.
    pub behind_bytes: Option<u64>,
    /// The same for MariaDB, which counts commits instead.
    pub behind_commits: Option<u64>,
}

word_enums! {
    /// Whether a database is served, and would survive the loss of its primary.
    pub enum DatabaseState {
        /// A copy could take over.
        Protected = "protected",
        Unprotected = "unprotected",
        Down = "down",
        /// It is not adopted yet.
        Pending = "pending",
    }
}

pub(super) fn stage_word(stage: Option<Stage>) -> &'static str {
    stage.map_or("unknown", Stage::as_str)
}

fn word_of_stage<S: Serializer>(stage: &Option<Stage>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(stage_word(*stage))
}
