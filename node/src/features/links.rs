//! The channels between single features and the rest of the agent.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::admin::FallbackSeen;
use stead_proto::features::files::handover::Handover;
use stead_proto::features::firewall::bans::Bans;
use stead_proto::features::jobs::permits::Order;
use stead_proto::id::Name;
use tokio::sync::{mpsc, watch};

use super::backup::Catalog;
use super::certificates::Claims;
use super::database::Peers;
use crate::holding::TlsKeys;
use crate::host::inspection::Findings;
use crate::transport::bulk::{Asked, Call};

/// Its clones share the channels.
#[derive(Clone, Default)]
pub(crate) struct Links {
    // From the core's tasks to a feature.
    pub(crate) certificate_claims: Claims,
    pub(crate) database_peers: watch::Sender<Peers>,
    pub(crate) bans: watch::Sender<Bans>,
    pub(crate) jobs: watch::Sender<BTreeMap<Name, Order>>,
    pub(crate) handovers: watch::Sender<BTreeMap<Name, Handover>>,
    /// The endpoints that this server holds.
    pub(crate) held: watch::Sender<BTreeSet<Name>>,
    /// Whether the machine shuts down.
    pub(crate) is_shutting_down: watch::Sender<bool>,

    // From a feature to the error page, and to the answers for operators.
    pub(crate) tls_keys: TlsKeys,
    pub(crate) snapshots: Catalog,
    pub(crate) token_uses: super::certificates::TokenUses,
    pub(crate) findings: Findings,
    /// What this server tells its peers about its restrictions.
    pub(crate) restrictions: watch::Sender<Option<String>>,
    pub(crate) comparisons: super::release::Requests,
    /// One part of the status for each file that the site names and this server lacks.
    pub(crate) missing_files: watch::Sender<Vec<FallbackSeen>>,
}

/// How this server asks its peers for data.
pub(crate) struct Calls {
    pub(crate) dumps: Call,
    pub(crate) files: Call,
    pub(crate) release: Call,
}

/// The peers' requests for this server's data.
pub(crate) struct Reads {
    pub(crate) dumps: mpsc::Receiver<Asked>,
    pub(crate) files: mpsc::Receiver<Asked>,
    pub(crate) release: mpsc::Receiver<Asked>,
}
