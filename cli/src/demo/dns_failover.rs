//! The DNS failover scenes: three rented servers in three networks, a domain, and a visitor with a caching
//! resolver.
//!
//! **Invariant.** The resolver queries just before each fault, so the outage is the worst case for the TTL.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::anyhow;
use base64ct::{Base64, Encoding as _};
use stead_deploy::lab::{LabHost, Topology, now};
use stead_node::dns::NameServers;
use stead_proto::dns::{self, Dns};
use stead_proto::features::forwarding::Forward;
use stead_proto::site::Driver;
use stead_proto::time::{Instant, Span};

use super::lab_mesh::{LabMesh, LabMeshSpec, SITE_PORT};
use super::name_server::{self, KEY_NAME, TTL_S};
use super::scenes::{Scene, SceneResult, all_joined};
use super::timeline::Timeline;

const SERVERS: u8 = 3;
const ZONE: &str = "example.org";
const HOST: &str = "www.example.org";
const SECRET: &[u8] = b"only the lab of this demo uses it";
const TIMEOUT: Duration = Duration::from_secs(30);
const ANSWER_WITHIN: Duration = Duration::from_millis(200);

pub(super) fn play(spec: &LabMeshSpec, timeline: &mut Timeline) -> anyhow::Result<()> {
    timeline.print(&format!(
        "starting {SERVERS} servers at {SERVERS} simulated providers, and a name server for {HOST} with \
         a TTL of {TTL_S} s"
    ));
    let (mut mesh, name_servers) = launch(spec)?;
    let lost = fault(Scene::RentedServerLost, &mut mesh, &name_servers, timeline, LabMesh::lose_host)?;
    mesh.return_host(lost)?;
    timeline.print("the failed server comes back");
    let lost = fault(Scene::ProviderLost, &mut mesh, &name_servers, timeline, |mesh, place| {
        mesh.set_partitioned(place, true)
    })?;
    mesh.set_partitioned(lost, false)?;
    timeline.print("the provider comes back, and the operator turns forwarding on");
    forwarded_crash(&mut mesh, &name_servers, timeline)
}

/// Kills the holder's application, while the visitor keeps using the holder's address.
fn forwarded_crash(
    mesh: &mut LabMesh,
    name_servers: &NameServers,
    timeline: &mut Timeline,
) -> anyhow::Result<()> {
    mesh.until("every server has joined", TIMEOUT, all_joined)?;
    mesh.change_site(|site| {
        site.endpoints.values_mut().for_each(|spec| spec.forward = Some(Forward::default()))
    })?;
    let (holder, problem) = mesh.until("the forwarders are connected", TIMEOUT, |mesh| {
        let holder = mesh.holder()?;
        let seen = mesh.status(holder).ok()?.own.forwarder?;
        let is_connected = seen.activity.connected.len() + 1 == mesh.players.len();
        (is_connected || seen.problem.is_some()).then_some((holder, seen.problem))
    })?;
    if let Some(why) = problem {
        timeline.print(&format!("note: skipping the forwarding scene: {why}"));
        return Ok(());
    }
    let scene = Scene::ForwardedApplicationDies;
    timeline.announce(scene)?;
    let mut cache = Some((mesh.lab.address(mesh.family, mesh.player(holder)?.place), Instant::NEVER));
    let begin = now();
    mesh.kill_site(holder)?;
    let to = mesh
        .until("the visitor gets responses again", TIMEOUT, |mesh| visit(mesh, name_servers, &mut cache))?;
    let result = result(scene, mesh, [holder, to], begin)?;
    timeline.print("  ├ the visitor keeps the old address, and that server forwards the connection");
    timeline.played(result);
    Ok(())
}

fn launch(spec: &LabMeshSpec) -> anyhow::Result<(LabMesh, NameServers)> {
    let spec = LabMeshSpec { nodes: SERVERS, directory: spec.directory.join("rented"), ..spec.clone() };
    std::fs::create_dir(&spec.directory)?;
    let mut mesh = LabMesh::launch_in(Topology::of(SERVERS + 1).routed(), &spec)?;
    let (place, key) = (LabHost::Node(SERVERS), spec.directory.join("dns.key"));
    let at = mesh.lab.ip4(place);
    name_server::start(mesh.lab.namespace(place)?, at, SECRET)?;
    std::fs::write(&key, format!("hmac-sha256:{KEY_NAME}:{}", Base64::encode_string(SECRET)))?;
    let (token_file, server) = (key.display().to_string(), Some(at.to_string()));
    let records = Dns { service: "rfc2136".into(), zone: ZONE.into(), ttl_s: TTL_S, token_file, server };
    let name_servers = mesh.lab.namespace(LabHost::Visitor)?.run(|| NameServers::find(&records))?;
    mesh.change_site(|site| {
        for endpoint in site.endpoints.values_mut() {
            (endpoint.host, endpoint.address, endpoint.driver) =
                (Some(HOST.into()), dns::placeholder_address(HOST), Driver::Dns(records.clone()));
        }
    })?;
    Ok((mesh, name_servers.map_err(|why| anyhow!(why))?))
}

/// Injects a fault into the server that the name points to. Returns that server once the site responds again.
fn fault(
    scene: Scene,
    mesh: &mut LabMesh,
    name_servers: &NameServers,
    timeline: &mut Timeline,
    inject: fn(&mut LabMesh, usize) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    mesh.until("every server has joined", TIMEOUT, all_joined)?;
    timeline.announce(scene)?;
    let mut cache = None;
    let from =
        mesh.until("the visitor gets responses", TIMEOUT, |mesh| visit(mesh, name_servers, &mut cache))?;
    let (begin, old) = (now(), cache.map(|(address, _)| address));
    inject(mesh, from)?;
    let (new, _) = mesh.until("the DNS record is updated", TIMEOUT, |mesh| {
        resolve(mesh, name_servers).filter(|(address, _)| Some(*address) != old)
    })?;
    timeline.print(&format!(
        "  ├ after {} ms the name points to {new}; the visitor's resolver still has the old address",
        now().since(begin).as_ms()
    ));
    let to = mesh
        .until("the visitor gets responses again", TIMEOUT, |mesh| visit(mesh, name_servers, &mut cache))?;
    timeline.played(result(scene, mesh, [from, to], begin)?);
    Ok(from)
}

/// The result of an outage that ends now.
fn result(
    scene: Scene,
    mesh: &LabMesh,
    [from, to]: [usize; 2],
    begin: Instant,
) -> anyhow::Result<SceneResult> {
    let (who, to) = (mesh.player(from)?.name.to_string(), mesh.player(to)?.name.to_string());
    Ok(SceneResult {
        scene,
        from: who.clone(),
        who,
        to,
        outage: Some(now().since(begin)),
        goal: scene.goal(),
    })
}

/// The resolved address and its cache expiry.
fn resolve(mesh: &LabMesh, name_servers: &NameServers) -> Option<(IpAddr, Instant)> {
    let records =
        mesh.lab.namespace(LabHost::Visitor).ok()?.run(|| name_servers.query_records(HOST)).ok()?.ok()??;
    Some((*records.addresses.first()?, now().after(Span::from_ms(1_000 * u64::from(records.ttl_s)))))
}

/// Requests the page by name; returns the server that delivered it.
fn visit(mesh: &LabMesh, name_servers: &NameServers, cache: &mut Option<(IpAddr, Instant)>) -> Option<usize> {
    *cache = cache.filter(|(_, until)| now() < *until).or_else(|| resolve(mesh, name_servers));
    let (address, _) = (*cache)?;
    let connect = || TcpStream::connect_timeout(&SocketAddr::new(address, SITE_PORT), ANSWER_WITHIN);
    let mut stream = mesh.lab.namespace(LabHost::Visitor).ok()?.run(connect).ok()?.ok()?;
    stream.set_read_timeout(Some(ANSWER_WITHIN)).ok()?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    let mut page = String::new();
    stream.read_to_string(&mut page).ok()?;
    mesh.players.iter().position(|player| page.contains(&format!("X-Served-By: {}\r\n", player.name)))
}
