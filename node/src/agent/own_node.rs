//! This agent's node: its key, its place in the mesh, and its store.

use super::admin::recovery;
use super::assembly::begin_incarnation;
use super::error::AgentError;
use super::peers::rpc::PeerRaftClient;
use super::stored::machine::replace_boot;
use super::stored::overrides::Overrides;
use super::stored::replica::{StateElectors, StateReplica};
use crate::base::clock::MachineClock;
use crate::base::config::Config;
use crate::base::identity::Identity;
use crate::consensus::{Compaction, Consensus, Settings, Timing};
use crate::storage::{Create, SledStore, Store};
use crate::transport::Transport;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, NodeId, PublicKey};
use stead_proto::lease::{Boot, BootId};
use stead_proto::memory::Memory;
use stead_proto::seed::Seed;
use stead_proto::state::State;
use tokio::sync::watch;

pub(super) struct OwnNode {
    pub(super) id: NodeId,
    pub(super) cluster: ClusterId,
    pub(super) identity: Identity,
    /// The stable name of this agent's kernel objects.
    pub(super) instance: String,
    pub(super) genesis: Genesis,
    pub(super) genesis_bytes: Arc<[u8]>,
    /// The roster of its admission, if it is not in the genesis.
    pub(super) seed: Option<Seed>,
}

/// The replicated state, once the store is open.
pub(super) struct Replicated {
    pub(super) consensus: Arc<Consensus>,
    pub(super) joined: Arc<AtomicBool>,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) overrides: Overrides,
    /// The store's position before this start.
    pub(super) own: Memory,
    pub(super) boot: Boot,
    /// The boot in which the previous agent ran, if that is known.
    pub(super) boot_before: Option<BootId>,
}

impl OwnNode {
    pub(super) fn load(config: &Config) -> Result<Self, AgentError> {
        let identity = Identity::load(&config.key_file)?;
        let bytes = read(&config.genesis_file)?;
        let invalid = |source| AgentError::Genesis { path: config.genesis_file.clone(), source };
        let genesis = Genesis::decode(&bytes).map_err(invalid)?;
        let cluster = genesis.cluster().map_err(|error| invalid(error.into()))?;
        let (id, seed) = identify(config, &genesis, cluster, identity.public())?;
        let instance = format!("{:?}-{}", cluster, config.name).replace('…', "");
        Ok(Self { id, cluster, identity, instance, genesis, genesis_bytes: bytes.into(), seed })
    }

    /// The state before the log is read, with the members that this node knows of.
    pub(super) fn first_view(&self) -> Arc<State> {
        let overrides = Overrides { seed: self.seed.clone(), recovery: None };
        overrides.view(Arc::new(State::begin(self.cluster, &self.genesis)))
    }

    /// Opens the store, starts Raft on it, and counts this start.
    pub(super) async fn replicate(
        &self,
        config: &Config,
        transport: &Transport,
    ) -> Result<Replicated, AgentError> {
        let (replica, states) = StateReplica::new(State::begin(self.cluster, &self.genesis));
        let create = if config.create { Create::IfAbsent } else { Create::Never };
        let store = self.open_store(config, create).await?;
        let recovery = recovery::resume(store.as_ref(), config, self.cluster, self.id)?;
        let overrides = Overrides { seed: self.seed.clone(), recovery };
        let settings = Settings {
            dir: config.data_dir.clone(),
            cluster: self.cluster,
            me: self.id.0,
            create,
            timing: Timing { heartbeat: config.heartbeat, election_timeout: config.election_timeout },
            compaction: Compaction::default(),
            key: Arc::new(self.identity.clone().into_key()),
            electors: Arc::new(StateElectors { states: states.clone(), overrides: overrides.clone() }),
            clock: Arc::new(MachineClock),
        };
        let joined = Arc::new(AtomicBool::new(false));
        let raft_client = PeerRaftClient { carrier: Arc::new(transport.clone()), joined: joined.clone() };
        let opened = Consensus::open_on(store, settings, replica, raft_client).await;
        let consensus = Arc::new(opened.map_err(|error| AgentError::opening(config, error))?);
        consensus.set_admission_term(self.seed.as_ref().map_or(0, |seed| seed.term));
        let own = begin_incarnation(&consensus).await?;
        let boot = super::boot::read()?;
        let boot_before = replace_boot(&consensus, own.incarnation, boot.id).await?;
        if let Some(file) = &config.first_start {
            std::fs::remove_file(file).map_err(|source| AgentError::File { path: file.clone(), source })?;
        }
        if self.genesis.voters().contains(&self.id) {
            consensus.initialize(self.genesis.voters().into_iter().map(|id| id.0).collect()).await?;
        }
        Ok(Replicated { boot, boot_before, consensus, joined, states, overrides, own })
    }

    async fn open_store(&self, config: &Config, create: Create) -> Result<Arc<dyn Store>, AgentError> {
        let (dir, cluster, me) = (config.data_dir.clone(), self.cluster, self.id);
        let opened = tokio::task::spawn_blocking(move || SledStore::open(&dir, cluster, me.0, create)).await;
        let opened = opened.map_err(|_| AgentError::Ended("a disk operation"))?;
        Ok(Arc::new(opened.map_err(|error| AgentError::opening(config, error.into()))?))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, AgentError> {
    std::fs::read(path).map_err(|source| AgentError::File { path: path.into(), source })
}

/// This node's ID, and its admission roster if it is not in the genesis.
fn identify(
    config: &Config,
    genesis: &Genesis,
    cluster: ClusterId,
    key: PublicKey,
) -> Result<(NodeId, Option<Seed>), AgentError> {
    if let Some(member) =
        genesis.members.iter().find(|member| member.name == config.name && member.key == key)
    {
        return Ok((member.id, None));
    }
    let not_a_member = || AgentError::Stranger { name: config.name.clone() };
    let path = config.roster_file.as_ref().ok_or_else(not_a_member)?;
    let seed = Seed::decode(&read(path)?, cluster)
        .map_err(|source| AgentError::Seed { path: path.clone(), source })?;
    let me = seed.id_of(&config.name, &key).ok_or_else(not_a_member)?;
    Ok((me, Some(seed)))
}
