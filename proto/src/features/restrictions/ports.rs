//! Who may connect to each port, and which of the first server's changes the others follow.
//!
//! A closed port is either a restriction or an outage. A standby that copied every rule would go down with the first server, when a
//! mistake or an intruder shuts the visitors out there. So [`Restrictions::follow`] holds two kinds of change back, and says so.

use super::outside::Outside;
pub use super::service::{Position, Service};
use super::sources::{Family, Range, Sources};
use super::{Origin, Restrictions};
use crate::site::Site;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use serde::{Deserialize, Serialize};

const RULES_MAX: usize = 128;
/// Another port of the site may be that of a store, which the operator has good reason to close.
const WEB: [Service; 2] = [Service::Tcp(80), Service::Tcp(443)];

/// Whose connections reach a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// By the interface of the default route.
    pub sources: Sources,
    /// By other interfaces, such as that of a VPN, if they differ.
    pub by_interface: BTreeMap<String, Sources>,
    /// It is measured only for SSH.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<RateLimit>,
}

/// How many connections one address may open in a row, as with `ufw limit`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    pub burst: u8,
    /// Those that it does not apply to.
    pub exempt: Sources,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRule {
    pub service: Service,
    pub admission: Admission,
    pub origin: Origin,
    /// Whether the operator was logged in when it stopped being public.
    pub is_by_operator: bool,
}

/// A service that nothing answers has no entry: a stopped container takes its firewall rules along.
pub type Measurement = Vec<(Service, Admission)>;

/// Who was there when a measurement changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author {
    Operator,
    Unknown,
}

/// One port of the table that a server loads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enforced {
    pub service: Service,
    pub admission: Admission,
    pub scope: Scope,
    /// Whether it is closed only because its sources are unknown.
    pub is_in_doubt: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    AllConnections,
    /// On the first server. Its rules for a container do not see what the forwarder takes in the container's place.
    Forwarded,
}

impl Admission {
    #[must_use]
    pub fn everybody() -> Self {
        Self { sources: Sources::everybody(), ..Self::default() }
    }

    #[must_use]
    pub fn is_public(&self) -> bool {
        self.sources.is_public_in(Family::Ipv4)
    }

    #[must_use]
    pub fn is_nobody(&self) -> bool {
        self.sources.is_nobody() && self.by_interface.values().all(Sources::is_nobody)
    }

    fn is_everybody(&self) -> bool {
        let admits_all = self.sources.is_everybody() && self.by_interface.values().all(Sources::is_everybody);
        admits_all && self.rate_limit.is_none()
    }

    /// Whether it lacks a kind of restriction that `other` has.
    fn is_more_open_than(&self, other: &Self) -> bool {
        self.is_public() && (!other.is_public() || (self.rate_limit.is_none() && other.rate_limit.is_some()))
    }
}

impl Restrictions {
    #[must_use]
    pub fn rule(&self, service: Service) -> Option<&PortRule> {
        self.ports.iter().find(|rule| rule.service == service)
    }

    /// Records what this server has measured of itself.
    ///
    /// The successor of a lost server is fresh, and open to everybody. So it keeps what it has inherited for a port, until it restricts that itself.
    pub fn take_measurement(&mut self, measurement: Measurement, origin: Origin, author: Author) {
        self.problem = None;
        self.listening = measurement.iter().map(|(service, _)| *service).collect();
        for (service, admission) in measurement {
            let known = self.rule(service);
            let restricted = known.filter(|rule| !rule.admission.is_public());
            let inherited = known.filter(|rule| ![origin, Origin::Provisional].contains(&rule.origin));
            if inherited.is_some_and(|rule| admission.is_more_open_than(&rule.admission)) {
                continue;
            }
            let is_by_operator =
                author == Author::Operator || restricted.is_some_and(|rule| rule.is_by_operator);
            let is_by_operator = is_by_operator && !admission.is_public();
            self.set_rule(PortRule { service, admission, origin, is_by_operator });
        }
    }

    /// Takes the first server's rules. Returns the ports of the site for which it has not.
    pub fn follow(&mut self, first: &Self, position: Position<'_>) -> BTreeSet<Service> {
        let site = position.site;
        let admits_nobody =
            |port: &u16| first.rule(Service::Tcp(*port)).is_some_and(|rule| rule.admission.is_nobody());
        let is_site_closed = site.public_ports().iter().all(admits_nobody);
        let mut held_back = BTreeSet::new();
        for rule in &first.ports {
            let before = self.rule(rule.service).map(|known| &known.admission);
            let is_page_closed = WEB.contains(&rule.service) && rule.admission.is_nobody();
            let is_outage = if is_site_closed || is_page_closed {
                before.map_or(position.is_holder, |before| !before.is_nobody())
            } else {
                let has_become_private =
                    before.is_some_and(Admission::is_public) && !rule.admission.is_public();
                has_become_private && !rule.is_by_operator && !rule.service.has_named_sources(site)
            };
            if is_outage && rule.service.is_of(site) {
                held_back.insert(rule.service);
            } else {
                self.set_rule(rule.clone());
            }
        }
        held_back
    }

    /// What a server has to refuse.
    #[must_use]
    pub fn enforced(&self, outside: &Outside, position: Position<'_>) -> Vec<Enforced> {
        let mut all = Vec::new();
        for rule in &self.ports {
            let service = rule.service;
            let has_named_sources = service.has_named_sources(position.site);
            // Nobody can change a rule at an origin that is gone, so site.toml replaces it.
            if has_named_sources && position.first.map(Origin::Server) != Some(rule.origin) {
                continue;
            }
            let mut admission = rule.admission.clone();
            let mut is_in_doubt = rule.origin == Origin::Provisional && admission.is_nobody();
            if !has_named_sources {
                for family in outside.filtered_families(service) {
                    admission.sources.remove_family(family);
                    is_in_doubt = true;
                }
            }
            let is_own = position.own.map(Origin::Server) == Some(rule.origin);
            if admission.is_everybody() || (is_own && !service.is_of(position.site)) {
                continue;
            }
            let scope = if is_own { Scope::Forwarded } else { Scope::AllConnections };
            all.push(Enforced { service, admission, scope, is_in_doubt });
        }
        all
    }

    /// The same, with the ports closed that the provider filters. A successor has no other way to learn of those.
    #[must_use]
    pub fn with_filtered_ports_closed(mut self, outside: &Outside) -> Self {
        for rule in &mut self.ports {
            for family in outside.filtered_families(rule.service) {
                rule.admission.sources.remove_family(family);
            }
        }
        self
    }

    /// The same for a server without an agent, which has no `[firewall]`: a public port gets the sources that the site names for it.
    #[must_use]
    pub fn with_firewall_of(mut self, site: &Site) -> Self {
        let Some(firewall) = &site.firewall else { return self };
        let mut services = BTreeSet::from_iter(self.ports.iter().map(|rule| rule.service));
        services.extend(site.public_ports().into_iter().map(Service::Tcp).chain([Service::Ssh]));
        for service in services.into_iter().filter(|service| service.has_named_sources(site)) {
            let is_private = |rule: &PortRule| !rule.admission.is_public() && !rule.admission.is_nobody();
            if self.rule(service).is_some_and(is_private) {
                continue;
            }
            let named = firewall.sources(service.ports(site.ssh_port())).flatten();
            let sources = named.map(|prefix| Range::network(prefix.address, prefix.bits)).collect();
            let admission = Admission { sources, ..Admission::default() };
            self.set_rule(PortRule { service, admission, origin: Origin::Earlier, is_by_operator: true });
        }
        self
    }

    /// If the list is full, a rule for a port that nothing listens on any more makes room.
    pub fn set_rule(&mut self, rule: PortRule) {
        self.ports.retain(|known| known.service != rule.service);
        if self.ports.len() >= RULES_MAX {
            let unused = self.ports.iter().rposition(|known| !self.listening.contains(&known.service));
            let Some(unused) = unused else { return };
            self.ports.remove(unused);
        }
        self.ports.push(rule);
        self.ports.sort_by_key(|rule| rule.service);
    }
}
