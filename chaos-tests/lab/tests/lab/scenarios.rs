//! Each failover scenario, with real agents: the site is served again in time, and never by two nodes.
//!
//! Needs root. `cargo lab failover` runs them many times and prints distributions.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::PathBuf;
use std::time::Duration;

use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_deploy::lab::overlap::Report;
use stead_lab::failover::{FailoverLab, Scenario, give_boot_id};
use stead_node::vip::{announce::Announcer, rtnl::Rtnl};
use stead_proto::site::lease_mode::LeaseMode;
use stead_proto::time::Span;
use stead_test_attribute::needs;

/// Allows for builds and other tests on the same machine; the benchmark is stricter.
const OUTAGE_MAX: Span = Span::from_ms(4_000);
/// How long two servers may take to enter two-voter mode.
const SETTLED_WITHIN: Duration = Duration::from_secs(60);
const SERVED_WITHIN: Duration = Duration::from_secs(10);
/// `eth0` of every node.
const UPLINK: u32 = 2;

/// A mesh for one test. The files are removed on success and kept for debugging on failure.
fn rehearsal(nodes: u8, gate: Option<&str>, family: Family) -> (FailoverLab, PathBuf) {
    let parent = tempfile::tempdir().expect("a directory for the mesh").keep();
    let directory = scratch(&parent).expect("a directory for the mesh");
    let program = env!("CARGO_BIN_EXE_stead_under_test").into();
    let cast = LabMeshSpec {
        nodes,
        lease_ms: 350,
        program,
        directory,
        gate: gate.map(Into::into),
        family,
        judges: true,
    };
    (FailoverLab::begin(&cast).expect("the mesh comes up"), parent)
}

/// Adds and announces the endpoint's address on a node that is not the holder, as an operator's mistake or a
/// copied image would. Then waits long enough for visitors to switch to it.
fn impostor(rehearsal: &mut FailoverLab) -> Report {
    let stage = rehearsal.stage();
    let holder = stage.until_served().unwrap();
    let other = (0..stage.players.len()).find(|i| *i != holder).unwrap();
    let (place, address) = (stage.player(other).unwrap().place, stage.address);
    stage.lab.add_address(place, address).unwrap();
    let announce = || {
        let link = Rtnl::open().unwrap().link(UPLINK).unwrap();
        let announcer = Announcer::open(&link).unwrap();
        // A closed gate drops the announcement, and the socket may return an error. Both are fine here.
        (0..10).map(|_| announcer.announce(address)).filter(Result::is_ok).count()
    };
    let sent = stage.lab.namespace(place).unwrap().run(announce).unwrap();
    println!("node {other} has {address}, too; {sent} of 10 announcements left its socket");
    rehearsal.watch_for(Span::from_ms(1_000)).unwrap();
    rehearsal.verdict().unwrap()
}

#[needs(root)]
#[test]
fn whatever_happens_the_site_is_served_again_and_never_by_two() {
    play_all(Family::Ip4);
}

/// The nodes connect over IPv6, too.
#[needs(release_tier, root)]
#[test]
fn the_same_holds_over_ipv6() {
    play_all(Family::Ip6);
}

fn play_all(family: Family) {
    let (mut rehearsal, files) = rehearsal(3, None, family);
    for scenario in Scenario::ALL {
        let run = rehearsal.play(scenario).unwrap_or_else(|error| panic!("{}: {error:#}", scenario.name()));
        println!("{:<26} {}, {} while it came back", scenario.name(), run.outage, run.aftershock);
        let longest = run.outage.max(run.aftershock);
        assert!(longest <= OUTAGE_MAX, "{}: visitors waited {longest}", scenario.name());
    }
    let report = rehearsal.verdict().expect("the tap saw everything");
    assert!(report.is_clean() && !report.addresses.is_empty(), "{report}");
    drop(rehearsal);
    std::fs::remove_dir_all(files).expect("the files go");
}

#[needs(root)]
#[test]
fn a_lease_follows_the_network_and_only_a_voter_that_may_have_promised_is_silent() {
    let (mut rehearsal, files) = rehearsal(3, None, Family::Ip4);
    let stage = rehearsal.stage();
    stage
        .change_site(|site| site.endpoints.values_mut().for_each(|spec| spec.lease_mode = LeaseMode::Auto))
        .unwrap();
    let voter = (stage.until_served().unwrap() + 1) % 3;
    stage.kill_agent(voter).unwrap();
    give_boot_id(stage, voter, env!("CARGO_BIN_EXE_stead_under_test").as_ref(), 1).unwrap();
    stage.start_agent(voter).unwrap();
    assert_eq!(
        stage.until("it answers", SERVED_WITHIN, |stage| stage.status(voter).ok()).unwrap().votes_in_ms,
        0
    );
    let is_own =
        |stage: &mut LabMesh| stage.status(voter).ok()?.endpoints.first()?.lease_ms.filter(|ms| *ms != 350);
    stage.until("it asks for a length of its own", SETTLED_WITHIN, is_own).unwrap();

    stage.kill_agent(voter).unwrap();
    std::fs::remove_file(stage.player(voter).unwrap().directory().join("run/lease")).unwrap();
    stage.start_agent(voter).unwrap();
    assert!(
        stage.until("it answers", SERVED_WITHIN, |stage| stage.status(voter).ok()).unwrap().votes_in_ms > 0
    );
    rehearsal.until_healthy().unwrap();
    rehearsal.play(Scenario::AgentStopped).unwrap();
    let report = rehearsal.verdict().expect("the tap saw everything");
    assert!(report.is_clean() && !report.addresses.is_empty(), "{report}");
    drop(rehearsal);
    std::fs::remove_dir_all(files).expect("the files go");
}

/// In two-voter mode, the node that may not hold alone can still serve.
#[needs(root)]
#[test]
fn of_two_servers_the_other_one_serves_what_the_holder_cannot() {
    let (mut rehearsal, files) = rehearsal(2, None, Family::Ip4);
    let stage = rehearsal.stage();
    let alone = |stage: &mut LabMesh| {
        let holder = stage.holder()?;
        let pair = stage.status(holder).ok()?.state.config.pair;
        (pair == Some(stage.player(holder).ok()?.id)).then_some(holder)
    };
    let holder = stage.until("the holder may go on alone", SETTLED_WITHIN, alone).unwrap();
    stage.kill_site(holder).unwrap();
    let other = |stage: &mut LabMesh| stage.holder().filter(|serves| *serves != holder);
    stage.until("the other one serves", SERVED_WITHIN, other).unwrap();
    let report = rehearsal.verdict().expect("the tap saw everything");
    assert!(report.is_clean() && !report.addresses.is_empty(), "{report}");
    drop(rehearsal);
    std::fs::remove_dir_all(files).expect("the files go");
}

/// Without the kernel gate a duplicate address answers. This proves that the oracle can fail.
#[needs(root)]
#[test]
fn an_impostor_without_a_gate_is_seen() {
    let (mut rehearsal, files) = rehearsal(3, Some("lifetime"), Family::Ip4);
    let report = impostor(&mut rehearsal);
    println!("{report}");
    assert!(!report.is_clean());
    drop(rehearsal);
    std::fs::remove_dir_all(files).expect("the files go");
}

#[needs(root)]
#[test]
fn an_impostor_behind_the_gate_is_silent() {
    let (mut rehearsal, files) = rehearsal(3, None, Family::Ip4);
    let report = impostor(&mut rehearsal);
    assert!(report.is_clean() && !report.addresses.is_empty(), "{report}");
    drop(rehearsal);
    std::fs::remove_dir_all(files).expect("the files go");
}
