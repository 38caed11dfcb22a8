//! Reports: a node's own state and its observations of its peers, signed and chained.
//!
//! Every node sends its report to all peers twice a second and at once on a change, so every node has the
//! whole reachability matrix. Reports enter the Raft log only as evidence inside a command.
//!
//! **Invariant.** (incarnation, sequence) of one key never repeats; `previous` is the hash of the statement
//! before it in the same incarnation.

pub mod history;
pub mod inspection;
pub mod outside;
mod progress;
pub mod routing;
pub mod upkeep;
mod verified;

pub use progress::Progress;
pub use verified::VerifiedReport;

use crate::codec::versions::is_default;
use crate::config::Confirmation;
use crate::features::access::AccessSeen;
use crate::features::backup::BackupSeen;
use crate::features::certificates::seen::{CertificateClaim, CertificateSeen};
use crate::features::configuration::ConfigurationSeen;
use crate::features::database::{DatabaseSeen, DatabasesSeen};
use crate::features::fence::Fenced;
use crate::features::files::FilesSeen;
use crate::features::firewall::FirewallSeen;
use crate::features::forwarding::ForwarderSeen;
use crate::features::integrity::baseline::IntegritySeen;
use crate::features::pages::PagesSeen;
use crate::flood::monitor::TrafficSeen;
use crate::id::{Name, NodeId};
use crate::isolation::Place;
use crate::limits::{PATIENCE, REPORT_FRAME_BYTES_MAX, RESTART_MS_MAX};
use crate::outside::{HostKey, HostKeyCheck, Ssh};
use crate::plan::Epoch;
use crate::routing::RoutingSeen;
use crate::sign::{Signed, Statement};
use crate::site::{EndpointSpec, Site};
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};
use core::{fmt, net::IpAddr};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use upkeep::UpkeepSeen;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The author, whose key must sign the report.
    pub from: NodeId,
    /// How often this node has started; durable before the first report.
    pub incarnation: u64,
    /// Counts up within the incarnation.
    pub sequence: u64,
    /// SHA-256 of the previous statement; zero in the first one.
    pub previous: [u8; 32],
    /// The wall clock: for display, never for decisions.
    pub unix_ms: u64,
    /// The configuration of the lease protocol that it has applied.
    pub config: ConfigSeen,
    pub log: LogSeen,
    pub services: Vec<(Name, ServiceSeen)>,
    /// Its side of each endpoint's lease.
    pub leases: Vec<LeaseSeen>,
    /// The peers that it heard recently.
    pub reach: Vec<(NodeId, Reach)>,
    /// The nodes that it has isolated.
    pub isolated: Vec<NodeId>,
    /// Results of its fence attempts that are not yet in the log.
    pub fenced: Vec<Fenced>,
    /// How its kernel enforces the lease.
    pub gate: GateSeen,
    /// The reasons why it is unhealthy.
    pub unwell: Vec<NodeFault>,
    pub traffic: TrafficSeen,
    /// The routing state of each endpoint that uses a DNS service or a provider.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routing: Vec<RoutingSeen>,
    /// Its forwarder, if an endpoint needs one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forwarder: Option<ForwarderSeen>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificates: Vec<CertificateSeen>,
    /// One of its certificates in full. They take turns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificate_claim: Option<Box<CertificateClaim>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub databases: Option<Arc<DatabasesSeen>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub backups: BTreeMap<Name, BackupSeen>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub files: BTreeMap<Name, FilesSeen>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub firewall: Option<Box<FirewallSeen>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub integrity: Option<Box<IntegritySeen>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub access: Option<Box<AccessSeen>>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub upkeep: Option<Box<UpkeepSeen>>,
    /// By endpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pages: BTreeMap<Name, PagesSeen>,
    /// The endpoints of which it runs no job.
    #[serde(default, skip_serializing_if = "is_default")]
    pub idle: BTreeSet<Name>,
    /// For the answers to its later rollback checks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub progress: Option<Signed<Progress>>,
    /// Only the token server's: its routing of each endpoint, with the holder that it is for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub routes: Vec<(Option<NodeId>, RoutingSeen)>,
    /// The endpoints whose jobs are frozen here when the lease ends.
    #[serde(default, skip_serializing_if = "is_default")]
    pub freezes: BTreeSet<Name>,
    /// A field of a simulated later release.
    #[cfg(feature = "next")]
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub next: String,
}

/// Which voter configuration a node has applied, and since when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigSeen {
    /// The log index of the configuration.
    pub index: u64,
    /// The time since the node applied it.
    pub age_ms: u64,
    /// Every lease that this node held alone, in two-voter mode, has expired.
    pub pair_left: bool,
}

/// A node's position in the replicated log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSeen {
    /// The term of its durable vote.
    pub term: u64,
    pub voted_for: NodeId,
    /// The last entry that it holds durably: (term, index).
    pub durable: (u64, u64),
    /// The last entry that it has applied.
    pub applied: u64,
    /// The state's digest after that entry.
    pub digest: [u8; 32],
    /// The leader that it follows.
    pub leader: Option<NodeId>,
}

/// The health of a service on its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceSeen {
    /// Too few health checks so far.
    Unknown,
    Healthy,
    /// Failing, and being restarted.
    Ailing(String),
    /// Failing.
    Down(String),
}

/// One node's side of one endpoint's lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseSeen {
    pub endpoint: Name,
    /// The highest epoch that this node knows of.
    pub highest: Epoch,
    /// The recipient and the epoch of its current promise.
    pub promised: Option<(NodeId, Epoch)>,
    /// The epoch of the lease that it holds.
    pub holding: Option<Epoch>,
    /// Whether it leaves the endpoint to other nodes because it is demoted.
    pub yields: bool,
}

/// One edge of the reachability matrix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// The time since the peer was last heard, or since the agent started if it never was.
    pub heard_ms_ago: u32,
    /// The round-trip time; zero if unknown.
    pub rtt_us: u32,
    /// The last report received from the peer.
    pub head: Option<Head>,
    /// The result of the last SSH check, if it is recent.
    pub ssh: Option<Ssh>,
    /// The source address of the peer's connections.
    #[serde(default, skip_serializing_if = "is_default")]
    pub at: Option<IpAddr>,
    /// The time and the address of the last SSH check.
    #[serde(default, skip_serializing_if = "is_default")]
    pub looked: Option<HostKeyCheck>,
    /// The address of a second machine that recently used the peer's key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copy: Option<IpAddr>,
}

impl Reach {
    /// The host key from the last SSH check, if it is recent.
    #[must_use]
    pub const fn host_key(&self) -> Option<HostKey> {
        match self.ssh {
            Some(Ssh::Key(key)) => Some(key),
            Some(Ssh::Closed) | None => None,
        }
    }
}

/// The position and the hash of a report. A different report at the same position proves equivocation (rule
/// P4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Its position in its author's chain.
    pub at: Place,
    /// Its [`link`].
    pub link: [u8; 32],
}

/// How a node's kernel ends a lease.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GateSeen {
    /// The name of the fallback level in use.
    pub rung: String,
    /// How long the gate may stay open after the lease has expired.
    pub slack_ms: u32,
    /// The features that this node lacks, with their consequences.
    pub shortfalls: Vec<String>,
}

/// A reason why a node reports itself as unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NodeFault {
    /// The disk of the data directory is full, so the node accepts no writes.
    DiskFull,
    /// The store fails for another reason.
    StoreFailed,
    /// The agent was stopped or starved for longer than a heartbeat.
    Stalled,
    /// The interface that should carry an endpoint is missing or down.
    UplinkMissing,
    /// Another host answers for an endpoint's address.
    AddressTaken,
    /// An isolated node is connected, or its key is accepted.
    OutcastLetIn,
}

impl NodeFault {
    /// Whether the node accepts no writes in this state.
    #[must_use]
    pub const fn stores_nothing(self) -> bool {
        matches!(self, Self::DiskFull | Self::StoreFailed)
    }

    /// These texts are metric labels, and a mesh of version 1 stores them, so they never change.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::DiskFull => "disk full: no writes until there is room",
            Self::StoreFailed => "the store fails: see the log",
            Self::Stalled => "was stopped or starved for a while",
            Self::UplinkMissing => "the uplink is missing or down",
            Self::AddressTaken => "another host answers for an endpoint's address",
            Self::OutcastLetIn => "a node that was cut off is let in all the same: see the log",
        }
    }
}

impl fmt::Display for NodeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            // The first wording.
            _ if f.alternate() => self.as_str(),
            Self::Stalled => "the agent was paused, or got no CPU time",
            Self::OutcastLetIn => "cannot block an isolated server: see the log",
            Self::DiskFull | Self::StoreFailed | Self::UplinkMissing | Self::AddressTaken => self.as_str(),
        })
    }
}

impl Report {
    /// Makes the report fit its frame when nearly everything fails at once. No takeover depends on what is left out.
    pub fn shorten(&mut self) {
        const REASON_BYTES_MAX: usize = 100;
        (self.certificates, self.certificate_claim) = (Vec::new(), None);
        (self.backups, self.files, self.pages, self.idle) = Default::default();
        (self.firewall, self.access, self.upkeep) = (None, None, None);
        for seen in self.integrity.iter_mut() {
            seen.updates.clear();
            seen.changes.truncate(1);
        }
        for seen in self.databases.iter_mut().map(Arc::make_mut) {
            seen.relay_problem = None;
            seen.copies.values_mut().for_each(|copy| copy.problem = None);
        }
        for (_, seen) in &mut self.services {
            if let ServiceSeen::Ailing(why) | ServiceSeen::Down(why) = seen {
                why.truncate(why.floor_char_boundary(REASON_BYTES_MAX));
            }
        }
    }

    #[must_use]
    pub fn lease(&self, endpoint: &Name) -> Option<&LeaseSeen> {
        self.leases.iter().find(|lease| lease.endpoint == *endpoint)
    }

    /// Whether it holds the lease of this endpoint.
    #[must_use]
    pub fn holds(&self, endpoint: &Name) -> bool {
        self.leases.iter().any(|lease| lease.endpoint == *endpoint && lease.holding.is_some())
    }

    /// Whether it holds any lease.
    #[must_use]
    pub fn holds_any(&self) -> bool {
        self.leases.iter().any(|lease| lease.holding.is_some())
    }

    /// Whether it has not heard from `node` for longer than a restart of the agent takes.
    pub(crate) fn has_lost(&self, node: NodeId) -> bool {
        self.reach_of(node).is_some_and(|reach| reach.heard_ms_ago >= RESTART_MS_MAX)
    }

    /// Whether it holds the endpoint, and its visitors get the site there. What was not checked yet does not count as working.
    #[must_use]
    pub fn serves_visitors(&self, site: &Site, endpoint: &Name) -> bool {
        let works =
            |seen: &PagesSeen| seen.pages.iter().all(|page| page.fetches > 0 && page.problem.is_none());
        self.holds(endpoint)
            && site.endpoints.get(endpoint).is_some_and(|spec| serves(self, spec))
            && self.pages.get(endpoint).is_none_or(works)
    }

    /// Whether it should take the endpoint last, because its pages fail or are not the site's.
    #[must_use]
    pub fn has_bad_pages(&self, endpoint: &Name) -> bool {
        self.pages.get(endpoint).is_some_and(|seen| seen.obstacle().is_some())
    }

    #[must_use]
    pub fn database(&self, name: &Name) -> Option<&DatabaseSeen> {
        self.databases.as_ref()?.copies.get(name)
    }

    #[must_use]
    pub fn configuration(&self, name: &Name) -> Option<&ConfigurationSeen> {
        self.upkeep.as_ref()?.configuration.get(name)
    }

    /// Why it has called off the move that the log entry `order` asks for, if it has. For the server that the order
    /// names: why that lacks the last changes, if it may.
    #[must_use]
    pub fn called_off(&self, endpoint: &Name, order: u64) -> Option<&str> {
        let last = self.upkeep.as_ref()?.called_off.get(endpoint)?;
        (last.order == order).then_some(&last.why)
    }

    /// See [`upkeep::UpkeepSeen::full_ms`].
    #[must_use]
    pub fn full_ms(&self) -> Option<u32> {
        self.upkeep.as_ref()?.full_ms
    }

    /// Why it is unhealthy. The disk of the site's data counts like the agent's own.
    #[must_use]
    pub fn faults(&self) -> Vec<NodeFault> {
        let mut faults = self.unwell.clone();
        if self.full_ms().is_some() && !faults.contains(&NodeFault::DiskFull) {
            faults.push(NodeFault::DiskFull);
        }
        faults
    }

    /// See [`upkeep::UpkeepSeen::login_unix_ms`].
    #[must_use]
    pub fn login_unix_ms(&self) -> Option<u64> {
        self.upkeep.as_ref()?.login_unix_ms
    }

    /// Whether the node can append nothing to its log, and so learns of no change.
    #[must_use]
    pub fn stores_nothing(&self) -> bool {
        self.unwell.iter().any(|fault| fault.stores_nothing())
    }

    /// What is wrong with a database or the relay on this server, whose name is `node`, and what to do.
    #[must_use]
    pub fn database_problems(&self, name: &Name, node: &str) -> Vec<String> {
        let of_copy = self
            .database(name)
            .and_then(|seen| seen.problem.as_ref())
            .map(|problem| problem.advice(name, node));
        let of_relay = self.databases.as_ref().and_then(|seen| seen.relay_problem.as_ref());
        of_copy.into_iter().chain(of_relay.map(|why| alloc::format!("{node} {why}"))).collect()
    }

    #[must_use]
    pub fn reach_of(&self, node: NodeId) -> Option<&Reach> {
        self.reach.iter().find(|(peer, _)| *peer == node).map(|(_, reach)| reach)
    }

    /// Whether its author had heard from `node` within [`PATIENCE`].
    #[must_use]
    pub fn hears(&self, node: NodeId) -> bool {
        self.reach_of(node).is_some_and(|reach| u64::from(reach.heard_ms_ago) < PATIENCE.as_ms())
    }

    /// Its position in its author's chain.
    #[must_use]
    pub const fn place(&self) -> Place {
        Place { incarnation: self.incarnation, sequence: self.sequence }
    }

    /// Its confirmation for a change of voters.
    #[must_use]
    pub const fn confirmation(&self) -> Confirmation {
        let ConfigSeen { index, age_ms, pair_left } = self.config;
        Confirmation { node: self.from, config_index: index, age_ms, pair_left }
    }
}

impl Statement for Report {
    const CONTEXT: &'static str = "stead report v1";
    const BYTES_MAX: usize = REPORT_FRAME_BYTES_MAX - 256;
}

/// Whether a report shows all services of an endpoint as healthy.
#[must_use]
pub fn serves(report: &Report, spec: &EndpointSpec) -> bool {
    spec.services.iter().all(|wanted| {
        report.services.iter().any(|(name, seen)| name == wanted && *seen == ServiceSeen::Healthy)
    })
}

/// The hash by which the next report refers to this one.
#[must_use]
pub fn link(signed: &Signed<Report>) -> [u8; 32] {
    Sha256::digest(signed.bytes()).into()
}

// The paths of earlier releases.
#[doc(hidden)]
pub use crate::features::{absence::forecast, certificates::seen as certificates};
