//! The replicated state: roster, site, plans and incidents, the same on every node at the same index.
//!
//! **Invariant.** A pure function of genesis and the log: integers, ordered maps, no clock. Each applied
//! entry folds into [`State::digest`], so that two nodes can tell by 32 bytes whether they agree.

mod addresses;
mod apply;
pub mod command;
mod drills;
pub mod evidence;
pub mod genesis;
mod host_keys;
pub mod incident;
mod incident_kinds;
mod incident_table;
pub mod incident_text;
mod invitations;
mod isolations;
mod last_server;
mod members;
pub mod memory;
mod needed_files;
mod operators;
pub mod order;
mod orders;
mod plans;
mod probation;
mod quarantines;
pub mod readiness;
pub mod reason;
mod recover;
pub mod recovery;
pub mod roster;
pub mod seed;
pub mod ticket;
mod tokens;
mod version;
mod voters;

pub use invitations::Invitation;
pub use isolations::{Authority, Isolation};
pub use quarantines::{QUARANTINE_SINCE, Quarantine};

use crate::codec::versions::{MeshVersion, is_default};
use crate::config::Config;
use crate::features::absence::{Absence, Answered};
use crate::features::backup::BackupRequest;
use crate::features::configuration::Rollout;
use crate::features::database::{LateCopies, Record};
use crate::features::fence::Fencing;
use crate::features::files::brake::FilesRequest;
use crate::features::firewall::FirewallTrial;
use crate::features::integrity::comparison::Baselines;
use crate::features::notify::Marks;
use crate::features::placement::Moves;
use crate::features::rebuild::Rebuild;
use crate::features::release::Releases;
use crate::genesis::Genesis;
use crate::id::{ClusterId, Name, NodeId, PublicKey};
use crate::incident::Incidents;
use crate::outside::HostKey;
use crate::plan::Plan;
use crate::recovery::Recovered;
use crate::roster::{Member, Operator, Standing};
use crate::site::{EndpointSpec, Site};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// Everything that the mesh agrees on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// The index of the last applied entry.
    pub applied: u64,
    /// A running hash over all applied entries.
    pub digest: [u8; 32],
    pub members: BTreeMap<NodeId, Member>,
    /// The index of the last change of members or their roles, or of the end of a quarantine.
    pub roster_index: u64,
    /// The isolated members, which no node counts, answers or trusts.
    pub isolations: BTreeMap<NodeId, Isolation>,
    /// The fencing progress of isolated members.
    pub fences: BTreeMap<NodeId, Fencing>,
    /// How many nodes were fenced under the current fence policy.
    pub fences_spent: u8,
    /// The highest node ID ever used. New IDs must be higher.
    pub node_id_max: NodeId,
    /// The keys of removed nodes, newest last. They are never admitted again.
    pub former_keys: Vec<PublicKey>,
    pub operators: BTreeMap<PublicKey, Operator>,
    /// The operator keys that are tickets.
    pub invitations: BTreeMap<PublicKey, Invitation>,
    /// The current voters.
    pub config: Config,
    /// The current site.
    pub site: Site,
    /// Its version: 1 in genesis, +1 with each change.
    pub site_version: u64,
    /// Recent versions, oldest first, including the current one.
    pub site_history: Vec<Arc<SiteVersion>>,
    /// The SSH host keys of the nodes, as their peers first saw them or an operator accepted them.
    pub host_keys: BTreeMap<NodeId, HostKey>,
    /// The plan of each endpoint that has one.
    pub plans: BTreeMap<Name, Plan>,
    pub incidents: Incidents,
    /// Delivered notifications, by recipient and incident.
    pub told: Marks,
    /// The most recent recoveries from a lost majority.
    pub recoveries: Vec<Recovered>,
    /// The mesh version: the format that every member can read, and that is therefore written.
    #[serde(default, skip_serializing_if = "is_default")]
    pub version: MeshVersion,
    /// The record of each database that has been adopted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub databases: BTreeMap<Name, Record>,
    /// The last request for each backup.
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: BTreeMap<Name, BackupRequest>,
    /// See [`State::firewall_trial`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub trial: Option<(u64, FirewallTrial)>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub baselines: Baselines,
    #[serde(default, skip_serializing_if = "is_default")]
    pub absence: Option<Absence>,
    /// The most recent rebuilds, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub rebuilds: Vec<Rebuild>,
    /// See [`State::rollout`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub rollouts: BTreeMap<Name, Rollout>,
    /// The last request for each directory and SQLite database.
    #[serde(default, skip_serializing_if = "is_default")]
    pub files: BTreeMap<Name, FilesRequest>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub releases: Releases,
    /// See [`State::is_quarantined`]. An isolation replaces a quarantine.
    #[serde(default, skip_serializing_if = "is_default")]
    pub quarantines: BTreeMap<NodeId, Quarantine>,
    /// By endpoint: the log index of the last move that its holder may not call off.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forced_moves: BTreeMap<Name, u64>,
    /// By endpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moves: BTreeMap<Name, Moves>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub answered: Answered,
    /// By database.
    #[serde(default, skip_serializing_if = "is_default")]
    pub late_copies: BTreeMap<Name, LateCopies>,
}

/// One version of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteVersion {
    pub version: u64,
    /// The operator who signed it.
    pub by: String,
    /// By that operator's clock.
    pub unix_ms: u64,
    /// The original text of the site file.
    pub text: String,
    pub site: Site,
}

impl State {
    /// The state before the first entry.
    #[must_use]
    pub fn begin(cluster: ClusterId, genesis: &Genesis) -> Self {
        let first = SiteVersion {
            version: 1,
            by: "genesis".into(),
            unix_ms: 0,
            text: String::new(),
            site: genesis.site.clone(),
        };
        Self {
            cluster,
            applied: 0,
            digest: cluster.0,
            members: genesis.members.iter().map(|member| (member.id, member.clone())).collect(),
            roster_index: 0,
            isolations: BTreeMap::new(),
            fences: BTreeMap::new(),
            fences_spent: 0,
            node_id_max: genesis.members.iter().map(|member| member.id).max().unwrap_or_default(),
            former_keys: Vec::new(),
            operators: genesis.operators.clone(),
            invitations: BTreeMap::new(),
            config: Config::founding(0, genesis.voters()),
            site: genesis.site.clone(),
            site_version: 1,
            site_history: alloc::vec![Arc::new(first)],
            host_keys: BTreeMap::new(),
            plans: BTreeMap::new(),
            incidents: Incidents::default(),
            told: genesis.site.notify.keys().map(|name| (name.clone(), BTreeMap::new())).collect(),
            recoveries: Vec::new(),
            version: MeshVersion::default(),
            databases: BTreeMap::new(),
            backups: BTreeMap::new(),
            trial: None,
            baselines: Baselines::default(),
            absence: None,
            rebuilds: Vec::new(),
            rollouts: BTreeMap::new(),
            files: BTreeMap::new(),
            releases: Releases::default(),
            quarantines: BTreeMap::new(),
            forced_moves: BTreeMap::new(),
            moves: BTreeMap::new(),
            answered: Answered::default(),
            late_copies: BTreeMap::new(),
        }
    }

    /// Whether `node` is a member and no witness.
    #[must_use]
    pub fn is_server(&self, node: NodeId) -> bool {
        self.members.get(&node).is_some_and(|member| member.role.serves())
    }

    /// The nodes that are eligible to hold an endpoint.
    #[must_use]
    pub fn candidates(&self) -> BTreeSet<NodeId> {
        self.members
            .values()
            .filter(|member| {
                member.role.serves() && member.standing == Standing::Active && !self.is_isolated(member.id)
            })
            .map(|member| member.id)
            .collect()
    }

    /// A node's name, or its ID if it is not in the roster.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.member_or_replaced(node)
            .map_or_else(|| alloc::format!("{node}"), |member| member.name.as_str().into())
    }

    #[must_use]
    pub fn member_named(&self, name: &str) -> Option<&Member> {
        self.members.values().find(|member| member.name.as_str() == name)
    }

    /// An endpoint's specification and its plan.
    #[must_use]
    pub fn endpoint(&self, name: &Name) -> Option<(&EndpointSpec, Option<&Plan>)> {
        Some((self.site.endpoints.get(name)?, self.plans.get(name)))
    }
}

// The paths of earlier releases.
#[doc(hidden)]
pub use crate::earlier_paths::{notify, upkeep};
