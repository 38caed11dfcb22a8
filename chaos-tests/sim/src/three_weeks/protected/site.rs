//! Two servers and a witness, with the site that `stead protect` writes for an application with PostgreSQL and uploads.

use crate::mesh::fixtures::{self, member, web, www};
use crate::mesh::swarm::Plan;
use crate::models::site::{database, domain};
use crate::rng::Rng;
use crate::three_weeks::cold::mirror::{MIRROR_EVERY_MS, uploads};
use crate::three_weeks::site as spread;
use stead_proto::features::backup::spec::{BackupSpec, Keep, Proof};
use stead_proto::features::database::spec::{Alone, DatabaseSpec};
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake, Mirror, Owners};
use stead_proto::features::forwarding::Forward;
use stead_proto::features::jobs::spec::{Job, JobTarget};
use stead_proto::features::notify::{Channel, Secret, Style};
use stead_proto::features::placement::spec::{Home, Patience, Placement};
use stead_proto::features::release::spec::ReleaseSpec;
use stead_proto::genesis::Genesis;
use stead_proto::id::NodeId;
use stead_proto::limits::BACKUP_KEEP_MS_MIN;
use stead_proto::roster::Role;
use stead_proto::service::{Check, Service};
use stead_proto::site::Site;
use stead_proto::site::tokens::Tokens;

pub(super) const HOME: NodeId = NodeId(1);
pub(super) const STANDBY: NodeId = NodeId(2);
pub(super) const WITNESS: NodeId = NodeId(3);
pub(super) const SERVERS: [NodeId; 2] = [HOME, STANDBY];
pub(super) const NODES: [NodeId; 3] = [HOME, STANDBY, WITNESS];
const LEASE_MS: u32 = 2_000;
/// The default is ten minutes, in which the cores would only wait.
const HOME_AFTER_MS: u32 = 30_000;
/// What the drill of `stead protect` leads to, for an application that starts in some seconds.
const PATIENCE_MS: u32 = 5_000;

pub(super) fn plan(rng: &mut Rng) -> Plan {
    let mut plan = Plan { nodes: WITNESS.0, lease_ms: LEASE_MS, ..spread::plan(rng) };
    plan.rates.truncate(NODES.len());
    plan
}

/// Its site is empty, because a new mesh has the first version.
pub(super) fn genesis(plan: &Plan) -> Genesis {
    let mut genesis = Genesis { site: Site::default(), ..fixtures::genesis(plan) };
    for witness in genesis.members.iter_mut().filter(|member| member.id == WITNESS) {
        witness.role = Role::Witness;
    }
    genesis
}

pub(super) fn site() -> Site {
    let job = Job { endpoint: www(), target: JobTarget::Unit("web.service".into()) };
    let service = Service { job: Some(job), ..Service::new(web(), Check::http(80, "/")) };
    let home = Home { server: member(HOME).name, after_ms: HOME_AFTER_MS };
    let placement =
        Placement { patience: Some(Patience::Ms(PATIENCE_MS)), starts_once: true, home: Some(home) };
    let mirror = FilesSpec {
        on: SERVERS.map(|node| member(node).name).into(),
        path: "/srv/web/uploads".into(),
        every_ms: MIRROR_EVERY_MS,
        kind: FilesKind::Mirror(Mirror { endpoint: www(), exclude: Vec::new(), owners: Owners::Names }),
        intake: Intake::default(),
        acknowledged: Vec::new(),
    };
    let webhook =
        Channel::Webhook { url: Secret::Here("https://ntfy.example.org/site".into()), style: Style::Ntfy };
    let release =
        ReleaseSpec { paths: ["/srv/web/code".into()].into(), rehearses: true, ..ReleaseSpec::default() };
    let mut site = Site {
        endpoints: [(www(), domain(LEASE_MS, Some(Forward::default())))].into(),
        placement: [(www(), placement)].into(),
        services: [(web(), service)].into(),
        certificates: [(web(), spread::certificate())].into(),
        databases: [(web(), DatabaseSpec { is_direct: true, ..database(&SERVERS, Alone::Write) })].into(),
        files: [(uploads(), mirror)].into(),
        backups: [(web(), backup())].into(),
        release: Some(release.into()),
        tokens: Some(Tokens { on: member(WITNESS).name, addresses: [].into() }.into()),
        notify: [(web(), webhook)].into(),
        ..Site::default()
    };
    site.charter.last_server = true;
    assert_eq!(site.check(), [], "the site is valid");
    site
}

fn backup() -> BackupSpec {
    let proof = Proof {
        on: vec![member(STANDBY).name],
        at_minute: 240,
        database: "postgres".into(),
        query: None,
        least: 1,
    };
    BackupSpec {
        of: web(),
        servers: [STANDBY, WITNESS].map(|node| member(node).name).into(),
        locations: Vec::new(),
        every_ms: 3_600_000,
        keep: Keep { within_ms: BACKUP_KEEP_MS_MIN, daily: 30, monthly: 12 },
        directory: "/var/backups/stead".into(),
        password_file: "/etc/stead/backup.password".into(),
        credentials_file: None,
        proof,
        point_in_time_ms: 0,
    }
}
