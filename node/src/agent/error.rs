//! The reasons why an agent fails to start, or exits.

use std::path::PathBuf;
use std::{fmt, io};

use stead_proto::codec::versions::MeshVersion;
use stead_proto::genesis::GenesisError;
use stead_proto::id::Name;
use stead_proto::seed::SeedError;

use super::records_file::RecordsError;
use crate::base::config::Config;
use crate::base::identity::IdentityError;
use crate::consensus::ConsensusError;
use crate::storage::StoreError;
use crate::transport::TransportError;

#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    #[error("cannot start threads: {0}")]
    Threads(#[source] io::Error),
    #[error("{path}: {}", crate::base::disk::explain(source))]
    File { path: PathBuf, source: io::Error },
    #[error("{path}: invalid genesis file: {source}. Copy it again from where `stead init` wrote it")]
    Genesis { path: PathBuf, source: GenesisError },
    /// Unreadable local metadata.
    #[error(
        "this version of stead cannot read {key:?} in the store ({source}): start the version that wrote it"
    )]
    Fact { key: String, source: stead_proto::codec::CodecError },
    /// This node is not a member of the mesh.
    #[error(
        "no node {name} with this key is in the genesis or the roster: check `name` in agent.toml, and \
         that key, genesis and roster belong together. A node that was admitted later needs `roster = \
         \"roster.bin\"`, the file that `stead admit {name}=ADDRESS --out DIR` wrote"
    )]
    Stranger { name: Name },
    /// The roster file from the admission is invalid.
    #[error("{path}: not the roster of this mesh: {source}. Copy it again from where `stead admit` wrote it")]
    Seed { path: PathBuf, source: SeedError },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Transport(#[from] TransportError),
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    #[error(transparent)]
    Records(#[from] RecordsError),
    /// This node can no longer use its store.
    #[error(
        "{source}. To have the data copied from the other servers, move {data} away, and start the agent once \
         with --create; with the systemd unit, `touch /etc/stead/first-start && systemctl start stead`", data = data_dir.display()
    )]
    Store { source: StoreError, data_dir: PathBuf },
    /// Not a failure: this server was restored from an old image, and rejoins at the next start.
    #[error(
        "this server was restored from an old image, or its disk lost data. Start the agent again (a \
         service manager does this automatically): it copies the missing data from the other servers"
    )]
    Rejoins,
    /// Not a failure: a restart opens the gate on the new interface.
    #[error(
        "the uplink {uplink} has appeared: start the agent again (a service manager does this \
         automatically); its leases are kept"
    )]
    UplinkAppeared { uplink: String },
    /// An admin's recovery removed this node.
    #[error(
        "{by} removed this node in a recovery after most of the mesh was lost, and the mesh continued \
         with {heir}: this node must not vote or serve again. {rejoin_steps}"
    )]
    GivenUp {
        /// The admin's name.
        by: String,
        /// The recovery node's name.
        heir: String,
        rejoin_steps: RejoinSteps,
    },
    /// Not a failure: at its next start this node applies the recovery, or learns that it was removed.
    #[error(
        "an admin is recovering this mesh: start the agent again to continue (a service manager does \
         this automatically)"
    )]
    Recovers,
    /// The mesh version is too new for this release.
    #[error(
        "the mesh uses version {mesh}, but this release supports at most {known}: install the release \
         that ran here before, or a later one"
    )]
    Outgrown { mesh: MeshVersion, known: MeshVersion },
    /// An essential thread or task ended.
    #[error("{0} ended unexpectedly: check the log, then start the agent again")]
    Ended(&'static str),
}

/// Instructions for adding a removed server again, as a new node with its old name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejoinSteps {
    name: Name,
    data_dir: PathBuf,
}

impl RejoinSteps {
    pub(super) fn of(config: &Config) -> Self {
        Self { name: config.name.clone(), data_dir: config.data_dir.clone() }
    }
}

impl fmt::Display for RejoinSteps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, data) = (&self.name, self.data_dir.display());
        write!(
            f,
            "To add this machine again as a new node: on your own machine, run `stead remove {name}`, \
             then `stead admit {name}=ADDRESS --out DIR`. On this machine, move {data} away, replace \
             agent.toml and the key with the files in DIR, and start the agent once with --create"
        )
    }
}

impl AgentError {
    /// Wraps an error from opening consensus, adding the remedy if the store is lost.
    pub(super) fn opening(config: &Config, error: ConsensusError) -> Self {
        if let ConsensusError::Store(source) = error {
            if source.is_end_of_identity() {
                return Self::Store { source, data_dir: config.data_dir.clone() };
            }
            return ConsensusError::Store(source).into();
        }
        error.into()
    }
}
