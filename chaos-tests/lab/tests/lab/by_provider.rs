//! Floating IP endpoints, with real agents and a mock provider.
#![allow(clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead::site_file::SiteFile;
use stead_deploy::lab::{Family, LabHost};
use stead_lab::failover::{FloatingMesh, launch_with_spare_host};
use stead_lab::flood::all_joined;
use stead_lab::name_servers::{HOST, Kind, NameServer, access};
use stead_lab::providers::TOKEN;
use stead_node::dns::NameServers;
use stead_proto::order::Act;
use stead_proto::routing::Progress;
use stead_test_attribute::needs;

const PATIENCE: Duration = Duration::from_secs(20);
/// A holder checks the route every 20 s.
const CORRECTED_WITHIN: Duration = Duration::from_secs(30);

/// Waits until the name server returns exactly this address for the site's name. Returns the time taken.
fn until_named(stage: &LabMesh, authorities: &NameServers, address: IpAddr) -> anyhow::Result<Duration> {
    let (begun, wanted) = (Instant::now(), BTreeSet::from([address]));
    loop {
        let behind = stage.lab.namespace(LabHost::Visitor)?.run(|| authorities.behind(HOST, &wanted))?;
        let behind = behind.map_err(|why| anyhow!(why))?;
        if behind.is_empty() {
            return Ok(begun.elapsed());
        }
        ensure!(begun.elapsed() < CORRECTED_WITHIN, "{behind:?}, wanted {address}\n{}", stage.logs());
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The holder loses the other servers, but neither the provider nor the visitors. Its last request reaches the provider after that of
/// its successor.
fn partition_the_holder(mesh: &mut FloatingMesh) -> anyhow::Result<()> {
    let holder = mesh.until_routed(&[0, 1, 2], PATIENCE)?;
    let others: Vec<usize> = (0..3).filter(|i| *i != holder).collect();
    ensure!(mesh.answers(holder)?, "the holder answers");
    let place = |i: &usize| mesh.stage.player(*i).map(|player| player.place);
    let groups = (place(&holder)?, others.iter().map(place).collect::<anyhow::Result<Vec<_>>>()?);
    mesh.stage.lab.partition(&[&[groups.0], &groups.1])?;
    let next = mesh.until_routed(&others, PATIENCE)?;
    let (address, home) = (mesh.stage.address, mesh.home(holder)?);
    mesh.provider.with(|project| project.assign(address, home));
    let late = Instant::now();
    while mesh.provider.with(|project| project.routed_to(address)) == Some(home) {
        ensure!(
            late.elapsed() < CORRECTED_WITHIN,
            "the address stays with the former holder\n{}",
            mesh.stage.logs()
        );
        ensure!(!mesh.answers(holder)?, "two servers answer\n{}", mesh.stage.logs());
    }
    println!(
        "FIGURE a late request of the former holder is corrected after {} ms",
        late.elapsed().as_millis()
    );
    ensure!(mesh.until_routed(&[next], PATIENCE)? == next && mesh.answers(next)?);
    mesh.stage.lab.heal_all()?;
    mesh.stage.until("everybody takes part again", PATIENCE, all_joined)
}

fn raise() -> anyhow::Result<(LabMesh, PathBuf)> {
    let directory = scratch(&std::env::temp_dir())?;
    let cast = LabMeshSpec {
        nodes: 3,
        lease_ms: 350,
        program: env!("CARGO_BIN_EXE_stead_under_test").into(),
        directory: directory.clone(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    Ok((launch_with_spare_host(&cast, false)?, directory))
}

fn play() -> anyhow::Result<()> {
    let (stage, directory) = raise()?;
    let names = directory.join("names");
    std::fs::create_dir(&names)?;
    let name_server = stage.lab.address(stage.family, LabHost::Node(3));
    let _server =
        NameServer::primary(Kind::Bind, stage.lab.namespace(LabHost::Node(3))?, &names, &[name_server], "")?;
    let dns = access(name_server, &names)?;
    let authorities = stage.lab.namespace(LabHost::Visitor)?.run(|| NameServers::find(&dns))?;
    let authorities = authorities.map_err(|why| anyhow!(why))?;

    let mut mesh = FloatingMesh::begin(stage, &directory, Some(dns))?;
    let holder = mesh.until_routed(&[0, 1, 2], PATIENCE)?;
    until_named(&mesh.stage, &authorities, mesh.stage.address)?;
    let others: Vec<usize> = (0..3).filter(|i| *i != holder).collect();
    mesh.stage.lose_host(holder)?;
    let next = mesh.until_routed(&others, PATIENCE)?;
    // A delayed request from the previous holder.
    let (address, home) = (mesh.stage.address, mesh.home(holder)?);
    mesh.provider.with(|project| project.assign(address, home));
    ensure!(mesh.until_routed(&[next], CORRECTED_WITHIN)? == next);

    mesh.stage.return_host(holder)?;
    mesh.stage.until("everybody takes part again", PATIENCE, all_joined)?;
    partition_the_holder(&mut mesh)?;

    // The provider and the holder fail together.
    let next = mesh.until_routed(&[0, 1, 2], PATIENCE)?;
    mesh.provider.with(|project| project.unavailable = true);
    mesh.stage.lose_host(next)?;
    let last = mesh.stage.until_served()?;
    let took = until_named(&mesh.stage, &authorities, mesh.home(last)?)?;
    println!(
        "FIGURE the name points to the next server {} ms later if the provider is down, too",
        took.as_millis()
    );
    mesh.provider.with(|project| project.unavailable = false);
    until_named(&mesh.stage, &authorities, address)?;
    drop(mesh);
    Ok(std::fs::remove_dir_all(directory)?)
}

#[needs(root, "named", "nft", "ip")]
#[test]
fn a_provider_routes_the_address_to_the_holder_with_dns_as_fallback() {
    play().unwrap_or_else(|error| panic!("{error:#}"));
}

fn fence() -> anyhow::Result<()> {
    let (stage, directory) = raise()?;
    let mut mesh = FloatingMesh::begin(stage, &directory, None)?;
    let (token, url) = (directory.join("fence.token"), mesh.provider.url());
    std::fs::write(&token, TOKEN)?;
    let text = format!(
        "[fence]\nuntil = '2999-01-01'\nby = ['c']\npower_off = {{ service = 'hetzner', server = '{url}', token_file = {token:?} }}"
    );
    let file = SiteFile::parse("site.toml", &text).map_err(|problems| anyhow!("{problems:?}"))?;
    mesh.stage.change_site(|site| site.fence = file.site.fence)?;
    let node = mesh.stage.player(1)?.id;
    mesh.stage.order(2, Act::Isolate { node, reason: "a test".into() })?;
    let fenced = mesh
        .stage
        .until("b is fenced", PATIENCE, |stage| stage.status(2).ok()?.state.fences.remove(&node)?.outcome)?;
    assert_eq!((fenced.failed, mesh.provider.with(|project| project.fenced.off.clone())), (None, [1].into()));
    drop(mesh);
    Ok(std::fs::remove_dir_all(directory)?)
}

#[needs(root, "nft", "ip")]
#[test]
fn the_provider_powers_an_isolated_server_off() {
    fence().unwrap_or_else(|error| panic!("{error:#}"));
}

fn until_reported(mesh: &mut FloatingMesh, node: usize, is_it: fn(&Progress) -> bool) -> anyhow::Result<()> {
    mesh.stage.until("the node reports its check", PATIENCE, |stage| {
        stage.status(node).ok()?.own.routing.iter().any(|seen| is_it(&seen.progress)).then_some(())
    })
}

fn replace_the_token() -> anyhow::Result<()> {
    let (stage, directory) = raise()?;
    let mut mesh = FloatingMesh::begin(stage, &directory, None)?;
    let holder = mesh.until_routed(&[0, 1, 2], PATIENCE)?;
    let standby = (holder + 1) % 3;
    let is_active = |progress: &Progress| matches!(progress, Progress::Active { .. });
    until_reported(&mut mesh, holder, is_active)?;
    until_reported(&mut mesh, standby, |progress| *progress == Progress::Ready)?;

    std::fs::write(directory.join("token"), "revoked")?;
    until_reported(&mut mesh, standby, |progress| matches!(progress, Progress::Unable(_)))?;
    until_reported(&mut mesh, holder, |progress| matches!(progress, Progress::Blocked(_)))?;
    std::fs::write(directory.join("token"), TOKEN)?;
    until_reported(&mut mesh, standby, |progress| *progress == Progress::Ready)?;
    until_reported(&mut mesh, holder, is_active)?;
    ensure!(mesh.answers(holder)?, "the site has moved\n{}", mesh.stage.logs());
    drop(mesh);
    Ok(std::fs::remove_dir_all(directory)?)
}

#[needs(root, "nft", "ip")]
#[test]
fn a_replaced_token_is_read_at_once_and_a_refused_one_moves_nothing() {
    replace_the_token().unwrap_or_else(|error| panic!("{error:#}"));
}
