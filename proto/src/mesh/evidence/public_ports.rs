//! Checks each endpoint's ports as a visitor would, and decides whether a failure is the holder's fault.
//!
//! | port | check |
//! |---|---|
//! | that of a service's HTTP health check, unless that is a job | the same request |
//! | 443 and 8443, if the endpoint has a `host` | a certificate that a browser accepts for that name |
//! | any other | the port accepts connections |
//!
//! After a failure, the other servers get the same check at their own addresses.
//!
//! **Invariant.** A failure counts only if this check has passed from this node before, the holder reports
//! healthy services, and another server passes now: an operator may restrict a page or port to the server
//! itself. A failure that persists under the next holder does not count against that one. A timeout can
//! therefore count too, while the holder's agent is reachable. A flood or a broken route then causes only one
//! move, and a hostile holder cannot keep the endpoint forever.

use super::check_timer::{CheckTimer, TIMES};
use crate::id::{Name, NodeId};
use crate::incident_text::IncidentText;
use crate::inventory::serves;
use crate::isolation::Probe;
use crate::limits::PATIENCE;
use crate::mesh::Mesh;
use crate::outside::{ExternalCheck, Front, Question};
use crate::plan::Epoch;
use crate::report::Report;
use crate::routing::{Progress, RoutingSeen};
use crate::rules::Rule;
use crate::service::{Check, Service};
use crate::site::{Driver, EndpointSpec, Site, TLS_PORTS};
use crate::text::bounded_text;
use crate::time::{Instant, Span};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::net::{IpAddr, SocketAddr};

const EVERY: Span = Span::from_ms(10_000);
/// A closed port, a timeout or a bad certificate for less than this is treated as a restart. Pages need no
/// such delay, because the holder's own health check is faster.
const NO_RESTART_AFTER: Span = Span::from_ms(30_000);

/// The slowest provider moves a floating IP within three minutes. A holder that takes longer is checked anyhow.
const ROUTED_WITHIN: Span = Span::from_ms(240_000);

/// How long another server's correct answer stays valid.
const RIGHT_FOR: Span = Span::from_ms(30_000);

/// One port of one endpoint.
pub(crate) type Port = (Name, u16);

/// The check results for each port.
#[derive(Debug, Default)]
pub(crate) struct PublicPorts(BTreeMap<Port, Seen>);

#[derive(Debug)]
struct Seen {
    timer: CheckTimer,
    at: SocketAddr,
    question: Question,
    /// The holder and epoch at the last result.
    by: Option<(NodeId, Epoch)>,
    /// The kind of the last failure. `shown` describes it, and `since` is when the failures began.
    wrong: Probe,
    shown: String,
    since: Option<Instant>,
    /// Whether this check has passed, both since it was defined and since a failure last outlasted a change
    /// of holder.
    known: bool,
    /// When another server last passed.
    right_elsewhere: Option<Instant>,
    /// The holder for which a provider is moving the address, and since when.
    moving_to: Option<(NodeId, Instant)>,
}

impl PublicPorts {
    /// Syncs the checks with the site. Only unchanged checks keep their results.
    pub(crate) fn follow(&mut self, site: &Site, first: CheckTimer) {
        let mut before = core::mem::take(&mut self.0);
        for (name, spec) in &site.endpoints {
            for port in &spec.ports {
                let (at, question) = (SocketAddr::new(spec.address, *port), question(site, spec, *port));
                let place = (name.clone(), *port);
                let kept = before.remove(&place).filter(|seen| seen.at == at && seen.question == question);
                let new = || Seen {
                    timer: first,
                    at,
                    question,
                    by: None,
                    wrong: Probe::Ports,
                    shown: String::new(),
                    since: None,
                    known: false,
                    right_elsewhere: None,
                    moving_to: None,
                };
                self.0.insert(place, kept.unwrap_or_else(new));
            }
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.0.values().map(|seen| seen.timer.due).min().unwrap_or(Instant::NEVER)
    }

    pub(crate) fn expedite(&mut self, now: Instant) {
        self.0.values_mut().for_each(|seen| seen.timer.expedite(now));
    }

    pub(crate) fn finds_anything(&self, now: Instant) -> bool {
        self.0.values().any(|seen| seen.counts(now))
    }
}

impl Seen {
    /// Whether the check fails at the holder while it passes on another server.
    fn counts(&self, now: Instant) -> bool {
        let differs = self.right_elsewhere.is_some_and(|at| now.since(at) < RIGHT_FOR);
        differs && self.timer.counts(now)
    }
}

/// The check for one port of an endpoint.
fn question(site: &Site, spec: &EndpointSpec, port: u16) -> Question {
    // No other server runs a job, so nothing could be compared with its page. The request would only add to the holder's own.
    let services = spec.services.iter().filter_map(|name| site.services.get(name));
    let services = services.filter(|service| service.job.is_none());
    let page = |service: &Service| match &service.check {
        Check::Http { port: checked, path, host, expect, tls: false, socket: None } if *checked == port => {
            Some(Question::Page { path: path.clone(), host: host.clone(), expect: *expect })
        }
        Check::Http { .. } | Check::Tcp { .. } | Check::Exec { .. } | Check::Socket { .. } => None,
    };
    let certificate = || {
        let name = spec.host.clone().filter(|_| TLS_PORTS.contains(&port))?;
        Some(Question::Certificate { name })
    };
    services.filter_map(page).next().or_else(certificate).unwrap_or(Question::Open)
}

impl Mesh {
    /// The due checks of endpoints that have a holder, plus checks of other servers for failing ports.
    pub(crate) fn due_port_checks(&mut self, now: Instant) -> Vec<ExternalCheck> {
        let public_ports = self.external_checks.public_ports.0.iter_mut();
        let due = public_ports.filter_map(|(place, seen)| {
            let due = seen.timer.take(now, EVERY);
            due.then(|| (place.0.clone(), seen.at, seen.question.clone(), seen.timer.wrong > 0))
        });
        let due: Vec<_> = due.collect();
        let mut checks = Vec::new();
        for (endpoint, at, question, is_wrong) in due {
            let Some(holder) = self.holder_by_report(now, &endpoint) else { continue };
            let Some(at) = self.public_address(&endpoint, holder.0, at) else { continue };
            if is_wrong {
                let others = self.other_servers(now, &endpoint, holder.0);
                checks.extend(others.into_iter().map(|(node, ip)| ExternalCheck::Peer {
                    endpoint: endpoint.clone(),
                    node,
                    at: SocketAddr::new(ip, at.port()),
                    question: question.clone(),
                }));
            }
            checks.push(ExternalCheck::Front { endpoint, holder, at, question });
        }
        checks
    }

    /// The servers to compare with: peers that report the endpoint's services as healthy, or else this node.
    fn other_servers(&self, now: Instant, endpoint: &Name, holder: NodeId) -> Vec<(NodeId, IpAddr)> {
        let Some(spec) = self.state.site.endpoints.get(endpoint) else { return Vec::new() };
        let home = |node: NodeId| {
            self.state.members.get(&node).filter(|member| member.role.serves())?;
            Some((node, self.context().peer_address(node)?))
        };
        let others = self.peers().filter(|node| *node != holder && self.reports_healthy(now, *node, spec));
        let others: Vec<_> = others.filter_map(home).collect();
        if others.is_empty() { home(self.me).into_iter().collect() } else { others }
    }

    /// The address that visitors use: the endpoint's, or the holder's if a name points there. A tunnel has none.
    fn public_address(&self, endpoint: &Name, holder: NodeId, at: SocketAddr) -> Option<SocketAddr> {
        let is_by_name = match &self.state.site.endpoints.get(endpoint)?.driver {
            Driver::Vip | Driver::Exec(_) => false,
            Driver::Tunnel(_) => return None,
            Driver::FloatingIp(floating) => {
                floating.dns.is_some()
                    && self.routing_of(endpoint, holder).is_some_and(|seen| seen.is_fallback)
            }
            Driver::Dns(_) => true,
        };
        Some(if is_by_name { SocketAddr::new(self.context().peer_address(holder)?, at.port()) } else { at })
    }

    fn routing_of(&self, endpoint: &Name, node: NodeId) -> Option<&RoutingSeen> {
        self.peer_table.last_report(node)?.routing.iter().find(|seen| seen.endpoint == *endpoint)
    }

    /// Whether a floating IP has yet to arrive at its holder, by that node's own report.
    fn is_being_routed(&self, endpoint: &Name, holder: NodeId) -> bool {
        let spec = self.state.site.endpoints.get(endpoint);
        let is_active = |seen: &RoutingSeen| matches!(seen.progress, Progress::Active { .. });
        spec.is_some_and(|spec| matches!(spec.driver, Driver::FloatingIp(_)))
            && !self.routing_of(endpoint, holder).is_some_and(is_active)
    }

    /// Records another server's result for the same port.
    pub(crate) fn saw_peer(&mut self, now: Instant, place: &Port, shown: &Front) {
        if let Some(seen) =
            self.external_checks.public_ports.0.get_mut(place).filter(|_| *shown == Front::AsExpected)
        {
            seen.right_elsewhere = Some(now);
        }
    }

    /// Records the holder's result. Returns whether a failure counts from this result on.
    pub(crate) fn saw_holder(
        &mut self,
        now: Instant,
        place: Port,
        holder: (NodeId, Epoch),
        shown: &Front,
    ) -> bool {
        let calls_it_healthy = self.serves_healthily(now, &place.0, holder);
        let hears = self.hears(now, holder.0);
        let is_being_routed = self.is_being_routed(&place.0, holder.0);
        let Some(seen) = self.external_checks.public_ports.0.get_mut(&place) else { return false };
        let right = *shown == Front::AsExpected;
        seen.known |= right;
        if seen.by != Some(holder) {
            seen.known &= seen.timer.wrong < TIMES || right;
            (seen.timer.wrong, seen.since) = (0, None);
        }
        let wrong = match (shown, &seen.question) {
            (Front::Other(_), Question::Certificate { .. }) => Some(Probe::Certificate),
            (Front::Other(_), Question::Page { .. } | Question::Open) => Some(Probe::Content),
            (Front::Closed, _) => Some(Probe::Ports),
            (Front::Nothing, _) if hears => Some(Probe::Ports),
            (Front::AsExpected | Front::Nothing, _) => None,
        };
        // Only a check that passes ends the move, so a holder cannot begin one again and again.
        seen.moving_to.take_if(|(node, _)| right || *node != holder.0);
        let is_excused = is_being_routed && {
            let (_, since) = seen.moving_to.get_or_insert((holder.0, now));
            now.since(*since) < ROUTED_WITHIN
        };
        let wrong = wrong.filter(|_| calls_it_healthy && seen.known && !is_excused);
        seen.by = Some(holder);
        seen.since = wrong.and(seen.since.or(Some(now)));
        if let Some(wrong) = wrong {
            seen.wrong = wrong;
            seen.shown = match shown {
                Front::Other(what) => bounded_text(what),
                Front::Closed => "it is closed".into(),
                Front::AsExpected | Front::Nothing => "no answer".into(),
            };
        }
        seen.timer.saw(now, wrong.is_some(), EVERY)
    }

    /// The distinct kinds of failure that count against `node`.
    pub(crate) fn port_failures(&self, now: Instant, node: NodeId) -> impl Iterator<Item = Probe> {
        let shows_wrong = |((name, _), seen): &(&Port, &Seen)| {
            let by = seen.by.filter(|(holder, _)| *holder == node);
            let lasts = seen.since.is_some_and(|since| now.since(since) >= NO_RESTART_AFTER);
            (lasts || seen.wrong == Probe::Content)
                && seen.counts(now)
                && by.is_some_and(|by| self.serves_healthily(now, name, by))
        };
        let wrong: BTreeSet<Probe> = self
            .external_checks
            .public_ports
            .0
            .iter()
            .filter(shows_wrong)
            .map(|(_, seen)| seen.wrong)
            .collect();
        wrong.into_iter()
    }

    /// Incident lines that describe the failing ports of `node`.
    pub(crate) fn shown_wrong(&self, node: NodeId) -> impl Iterator<Item = IncidentText> {
        let public_ports = self.external_checks.public_ports.0.iter();
        let of_node = move |seen: &Seen| seen.by.is_some_and(|(holder, _)| holder == node);
        let wrong = public_ports.filter(move |(_, seen)| seen.timer.wrong >= TIMES && of_node(seen));
        wrong.map(|((endpoint, port), seen)| {
            let (endpoint, shown) = (endpoint.clone(), seen.shown.clone());
            IncidentText::ShownWrong { endpoint, port: *port, shown }
        })
    }

    /// The peer that reports holding `endpoint`.
    fn holder_by_report(&self, now: Instant, endpoint: &Name) -> Option<(NodeId, Epoch)> {
        self.peers().find_map(|peer| Some((peer, self.claim_of(now, peer)?.lease(endpoint)?.holding?)))
    }

    /// Whether a node reports that it holds `endpoint` under this epoch, with healthy services.
    fn serves_healthily(&self, now: Instant, endpoint: &Name, (node, epoch): (NodeId, Epoch)) -> bool {
        let Some(spec) = self.state.site.endpoints.get(endpoint) else { return false };
        self.claim_of(now, node).is_some_and(|report| {
            serves(report, spec) && report.lease(endpoint).is_some_and(|lease| lease.holding == Some(epoch))
        })
    }

    /// The last report of a node that is still heard. A server that boots answers with errors, and its last report is from before that.
    /// One that holds a lease is heard, even if it withholds its reports.
    fn claim_of(&self, now: Instant, node: NodeId) -> Option<&Report> {
        let is_heard = self.joining.heard_joined(node).is_some_and(|at| now.since(at) < PATIENCE);
        self.peer_table.last_report(node).filter(|_| is_heard || !Rule::FreshHolder.holds())
    }
}
