//! The operator's changes of the site.
//!
//! Every mesh begins with a shared address, because a genesis has the first mesh version. The operator adds the run's
//! [`super::features`] as soon as the version allows it, while the faults are already going on.

use super::features::has_domain;
use super::world::World;
use crate::mesh::fixtures::www;
use std::net::{IpAddr, Ipv4Addr};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::site::{EndpointSpec, Site};

/// The first mesh version with domains, forwarding and databases.
const HAS_ALL: MeshVersion = MeshVersion(7);
/// The possible shared addresses.
const ADDRESSES: [Ipv4Addr; 2] = [Ipv4Addr::new(192, 0, 2, 10), Ipv4Addr::new(192, 0, 2, 11)];

impl World {
    /// The command that adds the run's features, if the site lacks them and can have them.
    pub(super) fn add_features(&self) -> Option<Act> {
        if self.has_last_server
            && self.state.version == MeshVersion::NEWEST
            && !self.state.site.charter.last_server
        {
            let mut site = self.state.site.clone();
            site.charter.last_server = true;
            return Some(self.replace_site(site));
        }
        if self.state.version < HAS_ALL || self.features.are_in(&self.state.site) {
            return None;
        }
        let mut site = self.state.site.clone();
        self.features.add_to(&mut site, self.plan.lease_ms);
        Some(self.replace_site(site))
    }

    /// Changes lease and policy. Reassigns the two shared addresses, possibly from one endpoint to the other.
    pub(super) fn another_site(&mut self) -> Act {
        let (mut site, mut addresses) = (self.state.site.clone(), ADDRESSES);
        self.rng.shuffle(&mut addresses);
        let [address, other] = addresses.map(IpAddr::from);
        let lease_ms = self.rng.pick(&[self.plan.lease_ms, 3_000]);
        site.charter.demote_after_ms = self.rng.pick(&[600_000, 10_000]);
        site.charter.voters_min = self.rng.pick(&[3, 2]);
        if has_domain(&site) {
            site.endpoints.values_mut().for_each(|spec| spec.lease_ms = lease_ms);
        } else if let Some(spec) = site.endpoints.remove(&www()) {
            site.endpoints.clear();
            if self.rng.chance(300_000) {
                site.endpoints.insert(shop(), EndpointSpec { address: other, lease_ms, ..spec.clone() });
            }
            site.endpoints.insert(www(), EndpointSpec { address, lease_ms, ..spec });
        }
        self.replace_site(site)
    }

    pub(super) fn replace_site(&self, site: Site) -> Act {
        Act::Apply { base: self.state.site_version, site: Box::new(site), text: String::new() }
    }
}

/// The optional second endpoint.
pub(super) fn shop() -> Name {
    "shop".parse().expect("the name is valid")
}
