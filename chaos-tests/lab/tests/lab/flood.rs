//! Floods in the lab, with real agents. Each test runs once what `cargo lab flood`
//! and `cargo lab profiles` run many times. Needs root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::path::{Path, PathBuf};

use stead::demo::lab_mesh::scratch;
use stead_lab::flood::flooder::Way;
use stead_lab::flood::{AgentFault, FloodLab, FloodRun, Scenario, Served, play_honest, play_inbound};
use stead_sim::traffic::profile::PROFILES;
use stead_test_attribute::needs;
use stead_test_needs::time_limit_ms;

/// Allows for other load on the machine; the benchmark is stricter.
const THROTTLED_MS_MAX: u64 = time_limit_ms(1_000);

struct Night {
    scene: Option<FloodLab>,
    files: PathBuf,
}

impl Night {
    fn begin() -> Self {
        let parent = tempfile::tempdir().expect("a directory for the mesh").keep();
        let files = scratch(&parent).expect("a directory for the mesh");
        let scene = FloodLab::begin(Path::new(env!("CARGO_BIN_EXE_stead_under_test")), &files);
        Self { scene: Some(scene.expect("the mesh comes up")), files: parent }
    }

    fn scene(&mut self) -> &mut FloodLab {
        self.scene.as_mut().expect("it has not ended")
    }

    /// Removes the files. After a failure they stay, for debugging.
    fn end(mut self) {
        drop(self.scene.take());
        std::fs::remove_dir_all(&self.files).expect("the files go");
    }
}

fn flood(scene: &mut FloodLab, node: usize, way: Way) -> FloodRun {
    let scenario = Scenario { way, per_s: Some(1_000) };
    let play = scene.play(node, scenario).unwrap_or_else(|error| panic!("{scenario}: {error:#}"));
    println!("{scenario}: {play:?}");
    let verdict = play.verdict.expect("it is throttled");
    assert!(verdict.took().as_ms() <= THROTTLED_MS_MAX, "{scenario}: {}", verdict.took());
    assert!(play.shown.is_some(), "{scenario}: every peer knows of it");
    assert!(play.opened.is_some(), "{scenario}: there is an incident");
    assert_eq!(play.failed, 0, "{scenario}: of {} requests", play.asked);
    play
}

#[needs(root, "nft")]
#[test]
fn a_flood_from_any_socket_is_throttled_reported_to_peers_and_recorded() {
    let mut night = Night::begin();
    let nodes = night.scene().nodes().unwrap();
    let ways = [Way::Raw, Way::Tcp, Way::Bypass];
    let plays: Vec<FloodRun> =
        nodes.into_iter().zip(ways).map(|(node, way)| flood(night.scene(), node, way)).collect();
    for mut play in plays {
        night.scene().settle(&mut play).unwrap_or_else(|error| panic!("{error:#}"));
        let ((sent, left), all) = (play.told.expect("the incident was closed"), play.verdict.unwrap().all);
        assert!(sent.abs_diff(play.sent.syns) <= play.sent.syns / 5, "{sent} of {:?}", play.sent);
        assert!(left.abs_diff(all) <= 100 && left > 0, "{left} of {all} left");
    }
    night.end();
}

fn strike(name: &str) {
    let mut night = Night::begin();
    let misfortune = AgentFault::all().find(|misfortune| misfortune.to_string() == name).unwrap();
    let struck = misfortune.play(night.scene()).unwrap_or_else(|error| panic!("{misfortune}: {error:#}"));
    println!("{struck:?}");
    assert!(struck.reached, "{struck:?}");
    night.end();
}

#[needs(root, "nft")]
#[test]
fn only_the_limit_leaves_a_host_whose_agent_is_gone_and_its_site_goes_on() {
    strike("killed-answered-other");
}

#[needs(root, "nft")]
#[test]
fn an_agent_that_restarts_in_the_middle_of_a_flood_goes_on_limiting_and_loses_no_count() {
    strike("restarted-silent-holder");
}

#[needs(root, "nft")]
#[test]
fn a_flooded_endpoint_serves_stays_where_it_is_and_nobody_is_accused() {
    let mut night = Night::begin();
    let run = play_inbound(night.scene(), Served::ByStead, 3_000).unwrap();
    println!("{run:?}");
    assert!(run.reached, "{run:?}");
    night.end();
}

#[needs(root, "nft")]
#[test]
fn the_busiest_honest_traffic_is_not_confirmed_as_a_flood() {
    let mut night = Night::begin();
    let busy = ["crawler", "database outage", "uptime monitor"];
    let number = |name: &&str| PROFILES.iter().position(|profile| profile.name == *name).unwrap();
    let profiles: Vec<usize> = busy.iter().map(number).collect();
    for run in play_honest(night.scene(), &profiles, 7, 1).unwrap() {
        println!("{run:?}");
        assert!(!run.convicted && run.opened.begun > 0, "{run:?}");
    }
    night.end();
}
