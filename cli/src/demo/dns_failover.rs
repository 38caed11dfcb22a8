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

pub(super) fn play(cast: &LabMeshSpec, timeline: &mut Timeline) -> anyhow::Result<()> {
    timeline.print(&format!(
        "starting {SERVERS} servers at {SERVERS} simulated providers, and a name server for {HOST} with \
         a TTL of {TTL_S} s"
    ));
    let (mut stage, authorities) = raise(cast)?;
    let lost = fault(Scene::RentedServerLost, &mut stage, &authorities, timeline, LabMesh::lose_host)?;
    stage.return_host(lost)?;
    timeline.print("the failed server comes back");
    fault(Scene::ProviderLost, &mut stage, &authorities, timeline, |stage, i| stage.cut_off(i, true))
        .map(drop)
}

fn raise(cast: &LabMeshSpec) -> anyhow::Result<(LabMesh, NameServers)> {
    let cast = LabMeshSpec { nodes: SERVERS, directory: cast.directory.join("rented"), ..cast.clone() };
    std::fs::create_dir(&cast.directory)?;
    let mut stage = LabMesh::launch_in(Topology::of(SERVERS + 1).routed(), &cast)?;
    let (place, key) = (LabHost::Node(SERVERS), cast.directory.join("dns.key"));
    let at = stage.lab.ip4(place);
    name_server::start(stage.lab.namespace(place)?, at, SECRET)?;
    std::fs::write(&key, format!("hmac-sha256:{KEY_NAME}:{}", Base64::encode_string(SECRET)))?;
    let (token_file, server) = (key.display().to_string(), Some(at.to_string()));
    let records = Dns { service: "rfc2136".into(), zone: ZONE.into(), ttl_s: TTL_S, token_file, server };
    let authorities = stage.lab.namespace(LabHost::Visitor)?.run(|| NameServers::find(&records))?;
    stage.change_site(|site| {
        for spec in site.endpoints.values_mut() {
            (spec.host, spec.address, spec.driver) =
                (Some(HOST.into()), dns::placeholder_address(HOST), Driver::Dns(records.clone()));
        }
    })?;
    Ok((stage, authorities.map_err(|why| anyhow!(why))?))
}

/// Injects a fault into the server that the name points to. Returns that server once the site responds again.
fn fault(
    scene: Scene,
    stage: &mut LabMesh,
    authorities: &NameServers,
    timeline: &mut Timeline,
    inject: fn(&mut LabMesh, usize) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    stage.until("every server has joined", TIMEOUT, all_joined)?;
    timeline.announce(scene)?;
    let mut cache = None;
    let from =
        stage.until("the visitor gets responses", TIMEOUT, |stage| visit(stage, authorities, &mut cache))?;
    let (begin, old) = (now(), cache.map(|(address, _)| address));
    inject(stage, from)?;
    let (new, _) = stage.until("the DNS record is updated", TIMEOUT, |stage| {
        resolve(stage, authorities).filter(|(address, _)| Some(*address) != old)
    })?;
    timeline.print(&format!(
        "  ├ after {} ms the name points to {new}; the visitor's resolver still has the old address",
        now().since(begin).as_ms()
    ));
    let to = stage
        .until("the visitor gets responses again", TIMEOUT, |stage| visit(stage, authorities, &mut cache))?;
    let (who, to) = (stage.player(from)?.name.to_string(), stage.player(to)?.name.to_string());
    timeline.played(SceneResult {
        scene,
        from: who.clone(),
        who,
        to,
        outage: Some(now().since(begin)),
        goal: scene.goal(),
    });
    Ok(from)
}

/// The resolved address and its cache expiry.
fn resolve(stage: &LabMesh, authorities: &NameServers) -> Option<(IpAddr, Instant)> {
    let records = stage.lab.namespace(LabHost::Visitor).ok()?.run(|| authorities.look(HOST)).ok()?.ok()??;
    Some((*records.addresses.first()?, now().after(Span::from_ms(1_000 * u64::from(records.ttl_s)))))
}

/// Requests the page by name; returns the server that delivered it.
fn visit(stage: &LabMesh, authorities: &NameServers, cache: &mut Option<(IpAddr, Instant)>) -> Option<usize> {
    *cache = cache.filter(|(_, until)| now() < *until).or_else(|| resolve(stage, authorities));
    let (address, _) = (*cache)?;
    let connect = || TcpStream::connect_timeout(&SocketAddr::new(address, SITE_PORT), ANSWER_WITHIN);
    let mut stream = stage.lab.namespace(LabHost::Visitor).ok()?.run(connect).ok()?.ok()?;
    stream.set_read_timeout(Some(ANSWER_WITHIN)).ok()?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
    let mut status = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut status).ok().filter(|()| status.ends_with(b"200"))?;
    stage.players.iter().position(|player| stage.lab.address(stage.family, player.place) == address)
}
