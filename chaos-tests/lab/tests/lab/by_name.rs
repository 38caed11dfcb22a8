//! DNS endpoints, with real agents and a real name server.
#![allow(clippy::panic, reason = "a test fails by panicking")]

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use stead::demo::lab_mesh::{LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::bad_input::command_line;
use stead_lab::failover::NamedMesh;
use stead_lab::name_servers::Kind;
use stead_proto::routing::Progress;
use stead_test_attribute::needs;

const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
const PATIENCE: Duration = Duration::from_secs(20);

fn begin(nodes: u8) -> anyhow::Result<(NamedMesh, PathBuf)> {
    let directory = scratch(&std::env::temp_dir())?;
    let cast = LabMeshSpec {
        nodes,
        lease_ms: 350,
        program: STEAD.into(),
        directory: directory.clone(),
        gate: None,
        family: Family::Ip4,
        judges: true,
    };
    Ok((NamedMesh::begin(&cast, Kind::Bind, "")?, directory))
}

fn until_visit_is(mesh: &NamedMesh, node: usize, expected: &Result<String, ErrorKind>) -> anyhow::Result<()> {
    let end = Instant::now() + PATIENCE;
    loop {
        let visited = mesh.visit(node)?;
        if visited == *expected {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < end, "node {node} answers {visited:?} instead of {expected:?}");
    }
}

fn play() -> anyhow::Result<()> {
    let (mut mesh, directory) = begin(3)?;
    let holder = mesh.until_it_leads_to_the_holder()?;
    for node in 0..3 {
        let expected = if node == holder { Ok("200".into()) } else { Err(ErrorKind::ConnectionRefused) };
        // The endpoint has only just become a name. Each agent closes its port, and then installs the rule that refuses.
        until_visit_is(&mesh, node, &expected)?;
    }
    let took = mesh.lose_holder()?;
    println!("FIGURE the name follows {} ms after the death of the holder's host", took.as_millis());
    let next = mesh.until_it_leads_to_the_holder()?;
    mesh.stage().until("everybody says how it stands with the name", PATIENCE, |stage| {
        (0..3)
            .all(|node| {
                let said = stage.status(node).ok().and_then(|status| status.own.routing.into_iter().next());
                let said = said.map(|seen| (seen.epoch.is_some(), seen.progress));
                if node == next {
                    matches!(said, Some((true, Progress::Active { .. })))
                } else {
                    said == Some((false, Progress::Ready))
                }
            })
            .then_some(())
    })?;
    let mut ask = |arguments: &[&str]| command_line::start(mesh.stage(), STEAD, arguments)?.told();
    let site = ask(&["site", "show"])?.text;
    let file = directory.join("site.toml");
    std::fs::write(&file, site)?;
    for (arguments, wanted) in [
        (&["apply", &file.display().to_string(), "--check"][..], "the same as version"),
        (&["why", "www"], "New visitors reach"),
        (&["drill", "www"], "until new visitors reached the server"),
        (&["endpoints"], "www.example.org"),
        (&["endpoints", "--json"], "\"state\": \"active\""),
    ] {
        let told = ask(arguments)?;
        println!("$ stead {}\n{}", arguments.join(" "), told.text);
        assert!(
            told.code == Some(0) && told.text.contains(wanted),
            "{arguments:?}: {wanted:?} is not in {told:?}"
        );
    }
    (0..3).try_for_each(|node| mesh.stage().kill_site(node))?;
    let end = Instant::now() + PATIENCE;
    let holding_page = Ok("503".into());
    while !(0..3).any(|node| mesh.visit(node).is_ok_and(|visited| visited == holding_page)) {
        assert!(Instant::now() < end, "no server shows the holding page\n{}", mesh.stage().logs());
    }
    drop(mesh);
    Ok(std::fs::remove_dir_all(directory)?)
}

#[needs(root, "named", "nft")]
#[test]
fn a_name_follows_its_endpoint_and_the_other_servers_refuse_visitors() {
    play().unwrap_or_else(|error| panic!("{error:#}"));
}

fn play_with_tiebreaker() -> anyhow::Result<()> {
    let (mut mesh, directory) = begin(2)?;
    mesh.use_tiebreaker()?;
    let first = mesh.until_it_leads_to_the_holder()?;
    let (second, took) = (1 - first, mesh.lose_holder()?);
    println!("FIGURE with a tiebreaker, the name follows after {} ms", took.as_millis());
    mesh.until_the_tiebreaker_is_free()?;
    assert_eq!(mesh.until_it_leads_to_the_holder()?, second, "the site does not move back");
    until_visit_is(&mesh, first, &Err(ErrorKind::ConnectionRefused))?;
    assert_eq!(mesh.visit(second)?, Ok("200".into()));
    mesh.stage().lose_host(first)?;
    mesh.stage().until("the holder serves alone", PATIENCE, |stage| {
        let is_alone = stage.status(second).ok()?.peers.iter().all(|peer| peer.heard_ms_ago > Some(2_000));
        stage.holder().filter(|_| is_alone)
    })?;
    assert_eq!(mesh.visit(second)?, Ok("200".into()));
    let told = command_line::start(mesh.stage(), STEAD, &["status"])?.told()?;
    println!("$ stead status\n{}", told.text);
    assert!(told.text.contains("serves alone"), "{told:?}");
    drop(mesh);
    Ok(std::fs::remove_dir_all(directory)?)
}

#[needs(root, "named", "nft")]
#[test]
fn two_servers_with_a_tiebreaker_survive_the_loss_of_either() {
    play_with_tiebreaker().unwrap_or_else(|error| panic!("{error:#}"));
}
