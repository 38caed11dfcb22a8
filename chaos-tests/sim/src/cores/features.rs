//! What the site of a run has: a shared address or a domain, with or without forwarding, with or without a database.

use crate::mesh::fixtures::{web, www};
use crate::models::site::{database, domain};
use crate::rng::Rng;
use stead_proto::features::database::spec::Alone;
use stead_proto::features::forwarding::{Forward, Serve};
use stead_proto::id::NodeId;
use stead_proto::site::Site;

/// The first has the data.
pub(super) const DATABASE_SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// What the operator adds to the first site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    pub entrance: Entrance,
    /// What a primary without copies does, if there is a database.
    pub database: Option<Alone>,
}

/// How visitors find the site.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Entrance {
    #[default]
    SharedAddress,
    /// A domain that lists only the holder.
    Domain,
    /// A domain that lists all servers, which forward visitors.
    Forwarded(Serve),
}

impl Features {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let entrance = match rng.below(8) {
            0 => Entrance::Domain,
            1 | 2 => Entrance::Forwarded(Serve::One),
            3 => Entrance::Forwarded(Serve::All),
            _ => Entrance::SharedAddress,
        };
        Self {
            entrance,
            database: rng.pick(&[
                None,
                None,
                None,
                Some(Alone::Write),
                Some(Alone::Write),
                Some(Alone::Wait),
            ]),
        }
    }

    pub(super) fn add_to(self, site: &mut Site, lease_ms: u32) {
        let forward = match self.entrance {
            Entrance::SharedAddress | Entrance::Domain => None,
            Entrance::Forwarded(serve) => Some(Forward { serve, ..Forward::default() }),
        };
        if self.entrance != Entrance::SharedAddress {
            site.endpoints = [(www(), domain(lease_ms, forward))].into();
        }
        site.databases.extend(self.database.map(|alone| (web(), database(&DATABASE_SERVERS, alone))));
        assert_eq!(site.check(), [], "the site is valid");
    }

    pub(super) fn are_in(self, site: &Site) -> bool {
        (self.entrance == Entrance::SharedAddress || has_domain(site))
            && (self.database.is_none() || !site.databases.is_empty())
    }
}

pub(super) fn has_domain(site: &Site) -> bool {
    site.endpoints.values().any(|spec| spec.domain().is_some())
}
