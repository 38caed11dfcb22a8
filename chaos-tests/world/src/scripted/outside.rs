//! What the cores find outside the mesh: the ports of servers, providers, recipients and the DNS service.

use super::World;
use crate::fixtures::home;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use stead_proto::features::access::{AccessCheck, AccessResult, LoginResult};
use stead_proto::features::fence::FenceOrder;
use stead_proto::features::notify::Notification;
use stead_proto::features::pages::fetch::{Answer, Fetch};
use stead_proto::features::pages::problem::Problem;
use stead_proto::id::NodeId;
use stead_proto::outside::{ExternalCheck, ExternalCheckResult, Front, HostKey, Question, Ssh};
use stead_proto::time::Instant;

#[derive(Default)]
pub struct Outside {
    /// The new address of a moved server. An unknown host has its old one.
    pub moved_to: BTreeMap<NodeId, IpAddr>,
    /// The SSH host key that a server shows, if one answers there.
    pub host_keys: BTreeMap<NodeId, HostKey>,
    /// Nodes whose SSH port is closed.
    pub shut: BTreeSet<NodeId>,
    pub access: Access,
    /// What a server's application answers. A request to one without an entry never ends.
    pub pages: BTreeMap<NodeId, Result<Answer, Problem>>,
    /// Servers whose ports the others cannot reach.
    pub blocked: BTreeSet<NodeId>,
    /// Each request, with its sender.
    pub fetches: Vec<(NodeId, Fetch)>,
    /// The wrong answer that a holder gives visitors, by node and port.
    pub fronts: BTreeMap<(NodeId, u16), Front>,
    /// Whether the servers show the same at their own addresses.
    pub closed_to_others: bool,
    /// The number of external checks.
    pub looks: usize,
    /// The number of those that asked a server other than the holder, which only a suspicion causes.
    pub peer_looks: usize,
    /// Time and target of each SSH check.
    pub ssh_looks: Vec<(Instant, NodeId)>,
    pub notices_fail: bool,
    /// Time, sender, success and content of each notification.
    pub notices: Vec<(Instant, NodeId, bool, Notification)>,
    pub fenced: Vec<(NodeId, FenceOrder)>,
    /// Nodes whose fence command fails.
    pub fence_fails: BTreeSet<NodeId>,
    pub fence_hangs: BTreeSet<NodeId>,
    /// The value of the tiebreaker record.
    pub ballot: Option<String>,
    /// How often that has changed.
    pub swaps: usize,
    pub without_dns: BTreeSet<NodeId>,
}

/// What the servers' sshd and ports show to the access checks. A pair is the checking node and the checked one.
#[derive(Default)]
pub struct Access {
    pub failures: BTreeMap<(NodeId, NodeId), LoginResult>,
    pub filtered: BTreeSet<(NodeId, NodeId)>,
    pub logins: Vec<(Instant, (NodeId, NodeId))>,
}

impl Access {
    pub(super) fn answer(&mut self, now: Instant, from: NodeId, check: AccessCheck) -> AccessResult {
        match check {
            AccessCheck::Login { node, .. } => {
                self.logins.push((now, (from, node)));
                let result = self.failures.get(&(from, node)).copied().unwrap_or(LoginResult::Works);
                AccessResult::Login { node, result: Some(result) }
            }
            AccessCheck::Ports { node, mut ports, .. } => {
                ports.retain(|_| !self.filtered.contains(&(from, node)));
                AccessResult::Ports { node, open: ports }
            }
        }
    }
}

impl World {
    /// The result of an external check. Panics if the check is aimed at a wrong place.
    pub(super) fn look(&mut self, check: ExternalCheck) -> ExternalCheckResult {
        let outside = &mut self.outside;
        outside.looks += 1;
        match check {
            ExternalCheck::Ssh { node, at, .. } => {
                outside.ssh_looks.push((self.now, node));
                // A host that only stole the node's key has no SSH server.
                assert!(
                    outside.moved_to.contains_key(&node) || at.contains(&SocketAddr::new(home(node), 22))
                );
                let now_at = outside.moved_to.get(&node).copied().unwrap_or(home(node));
                let is_there = at.iter().any(|at| at.ip() == now_at);
                let key =
                    if is_there { outside.host_keys.get(&node).copied() } else { Some(HostKey([99; 32])) };
                let shown = if outside.shut.contains(&node) { Some(Ssh::Closed) } else { key.map(Ssh::Key) };
                let at = matches!(shown, Some(Ssh::Key(_))).then_some(now_at);
                ExternalCheckResult::Ssh { node, shown, at }
            }
            ExternalCheck::Peer { endpoint, node, at, .. } => {
                assert_eq!(at.ip(), home(node));
                outside.peer_looks += 1;
                let shown = outside.fronts.get(&(node, at.port())).filter(|_| outside.closed_to_others);
                let shown = shown.cloned().unwrap_or(Front::AsExpected);
                ExternalCheckResult::Peer { endpoint, port: at.port(), node, shown }
            }
            ExternalCheck::Front { endpoint, holder, at, question } => {
                let shown = outside.fronts.get(&(holder.0, at.port())).cloned().unwrap_or(Front::AsExpected);
                // A DNS endpoint is served at its holder's own address.
                let places = [[192, 0, 2, 10].into(), [192, 0, 2, 11].into(), home(holder.0)];
                let address = || self.state_at(self.log.len()).site.endpoints[&endpoint].address;
                assert!(places.contains(&at.ip()) || at.ip() == address());
                match question {
                    Question::Page { path, .. } => assert!(at.port() == 80 && path.starts_with('/')),
                    Question::Certificate { name } => assert!(at.port() == 443 && name == "www.example.org"),
                    Question::Open => {
                        let site = &self.state_at(self.log.len()).site;
                        assert!(
                            at.port() != 80 || site.services.values().any(|service| service.job.is_some())
                        );
                    }
                }
                ExternalCheckResult::Front { endpoint, port: at.port(), holder, shown }
            }
        }
    }
}
