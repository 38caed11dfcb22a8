//! The mesh of every run: three servers and a witness at four providers, with the site that docs/away.md recommends.

use crate::lease_search::host::draw_rate;
use crate::mesh::fixtures::{self, member, web, www};
use crate::mesh::swarm::{LinkQuality, Plan};
use crate::models::site::{HOST, database, dns, domain};
use crate::releases::Releases;
use crate::rng::Rng;
use std::sync::Arc;
use std::time::Duration;
use stead_proto::features::certificates::spec::{CertificateSpec, LETS_ENCRYPT};
use stead_proto::features::configuration::spec::{ConfigurationSpec, File, Origin, Tree};
use stead_proto::features::database::spec::Alone;
use stead_proto::features::fence::spec::FencePolicy;
use stead_proto::features::forwarding::Forward;
use stead_proto::features::rebuild::spec::{Account, RebuildPolicy, ServerSource, ServerTemplate};
use stead_proto::genesis::Genesis;
use stead_proto::id::{Name, NodeId};
use stead_proto::roster::Role;
use stead_proto::service::{Check, Restart, RestartHow, Service};
use stead_proto::site::Site;

/// Those of the nodes, in their order.
pub(super) const PROVIDERS: [&str; 4] = ["hetzner", "digitalocean", "vultr", "another"];
pub(super) const SERVERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
pub(super) const WITNESS: NodeId = NodeId(4);
pub(super) const REBUILD_AFTER_MS: u32 = 300_000;

/// The agents' default timing, on links between data centres.
pub(super) fn plan(rng: &mut Rng) -> Plan {
    let delay_ms = rng.between(2, 15);
    Plan {
        nodes: WITNESS.0,
        heartbeat: Duration::from_millis(250),
        election_timeout: Duration::from_secs(1),
        snapshot_entries: 0,
        lease_ms: 1_000,
        fair: LinkQuality { delay_ms, jitter_ms: delay_ms, loss_ppm: 100, twice_ppm: 0 },
        faults: Vec::new(),
        calm_ms: 0,
        orders_ms: 0,
        sync_ms: rng.between(0, 10),
        rates: (0..WITNESS.0).map(|_| draw_rate(rng, false)).collect(),
        releases: Releases::NEWEST,
    }
}

/// Its site is empty, because a new mesh has the first version.
pub(super) fn genesis(plan: &Plan) -> Genesis {
    let mut genesis = Genesis { site: Site::default(), ..fixtures::genesis(plan) };
    genesis
        .members
        .iter_mut()
        .filter(|member| member.id == WITNESS)
        .for_each(|witness| witness.role = Role::Witness);
    genesis
}

/// Service, certificate, database and configuration files all have the name `web`.
pub(super) fn site(plan: &Plan, files: Arc<Tree>) -> Site {
    let endpoint = domain(plan.lease_ms, Some(Forward::default()));
    let database = database(&SERVERS, Alone::Write);
    let origin = Origin { directory: "web".into(), git: None };
    let fence = FencePolicy {
        command: vec!["/usr/local/bin/fence".into()],
        nodes_max: 1,
        until_unix_ms: 1,
        steps: Vec::new(),
        by: Vec::new(),
    };
    let mut site = Site {
        endpoints: [(www(), endpoint)].into(),
        services: [(web(), service())].into(),
        certificates: [(web(), certificate())].into(),
        databases: [(web(), database)].into(),
        configuration: [(web(), ConfigurationSpec { origin, path: None, reload: None, tree: files })].into(),
        fence: Some(fence),
        rebuild: Some(rebuild().into()),
        ..Site::default()
    };
    site.charter.demote_after_ms = 60_000;
    site
}

pub(super) fn certificate() -> CertificateSpec {
    CertificateSpec {
        certbot: None,
        names: [HOST.into()].into(),
        dns: dns(),
        ca: LETS_ENCRYPT.into(),
        ca_root_file: None,
        directory: None,
        group: None,
        reload: None,
    }
}

pub(super) fn service() -> Service {
    let restart = Restart::new(RestartHow::Unit("web.service".into()));
    Service { restart: Some(restart), ..Service::new(web(), Check::http(80, "/")) }
}

pub(super) fn files(content: &str) -> Arc<Tree> {
    Tree::of([("web.conf".into(), File { is_executable: false, bytes: content.into() })].into()).into()
}

/// Each server is replaced at its own provider.
fn rebuild() -> RebuildPolicy {
    let source = |service: &str| {
        let account = Account {
            service: service.into(),
            token_file: format!("/etc/stead/{service}.token"),
            server: None,
        };
        let [region, size, image] = ["near", "small", "debian-12"].map(Into::into);
        ServerSource::Provider(ServerTemplate { account, region, size, image, ssh_keys: Vec::new() })
    };
    let [first, ..] = PROVIDERS;
    RebuildPolicy {
        by: name_of(WITNESS),
        after_ms: REBUILD_AFTER_MS,
        servers_max: 6,
        source: source(first),
        sources: SERVERS.map(name_of).into_iter().zip(PROVIDERS.map(source)).collect(),
        package: None,
        setup: String::new(),
        secrets: Some("/etc/stead/for-new-servers".into()),
    }
}

fn name_of(node: NodeId) -> Name {
    member(node).name
}
