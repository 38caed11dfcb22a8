//! The sections of a site for which there are models.

use crate::mesh::fixtures::{member, web, www};
use stead_proto::dns::{self, Dns, TTL_S_DEFAULT};
use stead_proto::features::database::spec::{Alone, DatabaseSpec, Installation};
use stead_proto::features::forwarding::Forward;
use stead_proto::id::NodeId;
use stead_proto::site::{Driver, EndpointSpec, HoldingText};

pub(crate) const HOST: &str = "www.example.org";

pub(crate) fn dns() -> Dns {
    Dns {
        service: "cloudflare".into(),
        zone: "example.org".into(),
        ttl_s: TTL_S_DEFAULT,
        token_file: "/etc/stead/dns.token".into(),
        server: None,
    }
}

/// An endpoint that visitors find by the name [`HOST`].
pub(crate) fn domain(lease_ms: u32, forward: Option<Forward>) -> EndpointSpec {
    EndpointSpec {
        address: dns::placeholder_address(HOST),
        ports: vec![443],
        host: Some(HOST.into()),
        services: [web()].into(),
        driver: Driver::Dns(dns()),
        lease_ms,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward,
        aliases: Vec::new(),
        lease_mode: Default::default(),
    }
}

/// PostgreSQL, whose primary follows the endpoint. The first server has the data.
pub(crate) fn database(servers: &[NodeId], alone: Alone) -> DatabaseSpec {
    DatabaseSpec {
        on: servers.iter().map(|node| member(*node).name).collect(),
        installation: Installation::Unit("postgresql@15-main.service".into()),
        port: 6_432,
        alone,
        patience_ms: 2_000,
        endpoint: Some(www()),
        is_direct: false,
        waits_for_primary: false,
    }
}
