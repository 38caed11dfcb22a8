//! Finds the servers that serve a site before stead does: those to which its name points, or that have its address.

use super::first_site::Serving;
use super::server::Server;
use crate::{preflight, progress};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use stead_proto::id::Name;
use stead_proto::site::Site;

pub(super) async fn find(site: &Site, file: &Path, servers: &[Server]) -> Serving {
    let (site, file) = (site.clone(), file.to_owned());
    let looking = tokio::task::spawn_blocking(move || {
        let endpoints = site.endpoints.iter();
        BTreeMap::from_iter(
            endpoints.map(|(name, spec)| (name.clone(), preflight::visited_addresses(spec, &file))),
        )
    });
    let visited = progress::during("looking for the server that serves the site", looking).await;
    let visited = visited.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    let with_any_of = |addresses: &BTreeSet<IpAddr>| -> BTreeSet<Name> {
        let candidates = servers.iter().filter(|server| server.target.role.serves());
        let found = candidates.filter(|server| addresses_of(server).any(|own| addresses.contains(&own)));
        found.map(|server| server.target.name.clone()).collect()
    };
    visited.into_iter().map(|(name, addresses)| (name, with_any_of(&addresses))).collect()
}

/// Behind NAT, a server's public address is on none of its interfaces.
fn addresses_of(server: &Server) -> impl Iterator<Item = IpAddr> {
    let dialled = server.target.resolved.or(server.target.address.parse::<SocketAddr>().ok());
    let configured = server.survey.fact("addresses").split_whitespace().filter_map(|text| text.parse().ok());
    configured.chain(dialled.map(|at| at.ip()))
}
