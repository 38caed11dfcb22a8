//! What a server learns from its peers in one round, and what it then says about the ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use stead_proto::admin::{Answer, Request};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::integrity::baseline::IntegritySeen;
use stead_proto::features::restrictions::outside::{Knock, Outside, Reply, Verdict};
use stead_proto::features::restrictions::ports::{Position, Service};
use stead_proto::features::restrictions::{Published, first_server};
use stead_proto::id::NodeId;
use stead_proto::report::inspection::Gap;
use stead_proto::state::State;

use super::store::Lasting;
use crate::features::Context;
use crate::transport::Transport;

/// The first version whose servers answer [`Request::Restrictions`].
const SINCE: MeshVersion = MeshVersion(22);

#[derive(Debug)]
pub(super) struct Round {
    pub(super) state: Arc<State>,
    pub(super) me: NodeId,
    pub(super) first: NodeId,
    pub(super) is_holder: bool,
    /// Whether the slower checks run too.
    pub(super) is_thorough: bool,
    /// Of those that have answered.
    pub(super) peers: BTreeMap<NodeId, Published>,
    /// The peers that may be under an intruder's control.
    pub(super) suspects: BTreeSet<NodeId>,
    pub(super) peer_addresses: BTreeSet<IpAddr>,
    /// From where operators have used the mesh lately.
    pub(super) operator_addresses: BTreeSet<IpAddr>,
}

impl Round {
    /// `None` if the site has no first server. Only a thorough round asks the peers.
    pub(super) async fn begin(context: &Context, transport: &Transport, is_thorough: bool) -> Option<Self> {
        let (state, me) = (context.state(), context.me);
        let first = first_server(&state)?;
        let others = Vec::from_iter(state.trusted().filter(|node| *node != me));
        let of_members =
            state.trusted().filter_map(|node| state.members.get(&node)).flat_map(|member| &member.addresses);
        let mut peer_addresses = BTreeSet::from_iter(of_members.map(|at| at.ip().to_canonical()));
        peer_addresses.extend(others.iter().flat_map(|node| state.signed_addresses(*node)));
        peer_addresses.extend(
            others.iter().flat_map(|node| transport.seen_at(*node)).map(|address| address.to_canonical()),
        );
        let of_operators = transport.operators_at();
        let mut round = Self {
            me,
            first,
            is_holder: state.release_reference() == Some(me),
            is_thorough,
            peers: BTreeMap::new(),
            suspects: state.quarantined(),
            operator_addresses: of_operators.iter().map(IpAddr::to_canonical).collect(),
            peer_addresses,
            state: state.clone(),
        };
        if !is_thorough || state.version < SINCE {
            return Some(round);
        }
        // Without the reports, no peer is known to be harmless.
        let Some(status) = context.status().await else { return Some(round) };
        for report in status.fresh_reports() {
            if state.integrity_in(report).is_some_and(IntegritySeen::grants_access) {
                round.suspects.insert(report.from);
            }
        }
        for node in others {
            if let Answer::Restrictions(text) = (context.ask)(node, Request::Restrictions).await
                && let Ok(published) = serde_json::from_str(&text)
            {
                round.peers.insert(node, published);
            }
        }
        Some(round)
    }

    pub(super) fn position(&self) -> Position<'_> {
        let key = |node| self.state.members.get(&node).map(|member| member.key);
        Position {
            site: &self.state.site,
            own: key(self.me),
            first: key(self.first),
            is_holder: self.is_holder,
        }
    }

    /// What the first server says, once it has measured itself, and unless it is suspect.
    pub(super) fn trusted_first(&self) -> Option<&Published> {
        self.peers
            .get(&self.first)
            .filter(|published| published.accounts.is_some() && !self.suspects.contains(&self.first))
    }

    /// On a standby: takes what the first server refuses. Returns how the two still differ; `None` if that is unknown.
    pub(super) fn follow_first(&self, lasting: &mut Lasting) -> Option<Vec<Gap>> {
        let first = &self.trusted_first()?.restrictions;
        let (site, own_name, first_name) =
            (&self.state.site, self.state.name_of(self.me), self.state.name_of(self.first));
        lasting.restrictions.ssh_port = first.ssh_port;
        if first.logins.is_some() {
            lasting.restrictions.logins.clone_from(&first.logins);
        }
        let held_back = lasting.restrictions.follow(first, self.position());
        self.judge_from_outside(&mut lasting.outside);

        let naming = |service: Service| {
            format!(
                "name who may connect in [firewall] of site.toml, as in \"{} from 192.0.2.0/24\"",
                service.word()
            )
        };
        let mut gaps = Vec::new();
        for service in held_back {
            gaps.push(Gap::MoreOpen(format!(
                "{first_name} now shuts visitors out of {service}, but {own_name} does not: that may be a mistake, or an intruder. Open it again, remove it from the endpoint's ports, or {}.",
                naming(service)
            )));
        }
        let is_undecided = |service: &Service| !service.has_named_sources(site);
        for service in lasting.outside.services_with(Verdict::LeftOpen).filter(is_undecided) {
            gaps.push(Gap::MoreOpen(format!(
                "From outside, {service} answers on {own_name}, but not on {first_name}. If a firewall of the provider filters it, give {own_name} the same, or {}.",
                naming(service)
            )));
        }
        for service in lasting.outside.services_with(Verdict::Filtered).filter(is_undecided) {
            let text = format!(
                "Something outside {first_name} filters {service}, and stead cannot see for whom. So {own_name} admits only you and the servers. Give it the same firewall at the provider, or {}.",
                naming(service)
            );
            gaps.push(if service.is_of(site) { Gap::RefusesVisitors(text) } else { Gap::MoreClosed(text) });
        }
        let needed = site.public_ports().into_iter().map(Service::Tcp).chain([Service::Ssh]);
        for service in needed.filter(is_undecided) {
            if let Some(why) = &first.problem {
                gaps.push(Gap::Unchecked(format!(
                    "stead cannot measure who reaches {service} of {first_name}: {why}. Repair that, or {}.",
                    naming(service)
                )));
            } else if lasting.restrictions.rule(service).is_none()
                && service != Service::Ssh
                && self.is_holder
            {
                gaps.push(Gap::Unchecked(format!(
                    "stead has not measured who reaches {service} of {first_name}, because nothing listens there now. Move the site to {first_name} once."
                )));
            }
        }
        Some(gaps)
    }

    /// The third server with the lowest number decides, so that two cannot undo each other's verdict.
    fn judge_from_outside(&self, outside: &mut Outside) {
        let third = self
            .peers
            .iter()
            .find(|(node, _)| !self.state.is_server(**node) && !self.suspects.contains(node));
        let Some((_, Published { knocks, .. })) = third else { return };
        for of_first in knocks.iter().filter(|knock| knock.node == self.first) {
            let is_own = |knock: &&Knock| {
                (knock.node, knock.service, knock.family) == (self.me, of_first.service, of_first.family)
            };
            let own = knocks.iter().find(is_own).map(|knock| knock.reply);
            if of_first.reply == Reply::Accepted || self.admits_third_servers(of_first.service) {
                outside.judge(*of_first, own, self.position());
            }
        }
    }

    /// If not, the first server's own rules explain its silence.
    fn admits_third_servers(&self, service: Service) -> bool {
        let Some(rule) = self.trusted_first().and_then(|first| first.restrictions.rule(service)) else {
            return false;
        };
        let third = self.state.trusted().filter(|node| !self.state.is_server(*node));
        third
            .flat_map(|node| self.state.signed_addresses(node))
            .all(|address| rule.admission.sources.contains(address))
    }
}
