//! Malware on a member of a real mesh: one run per role. `cargo lab hostile` does many
//! runs. Needs root.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::path::Path;

use stead::demo::lab_mesh::scratch;
use stead_lab::adversary::member::{self, LIES_MIN, Lie};
use stead_lab::adversary::{
    MalwareLab, MalwareRun, Role, break_in, censor, equivocation, fake_fence::FakeFence, mute, raft,
    rejoin_attempts,
};
use stead_lab::bad_input::command_line;
use stead_test_attribute::needs;
use stead_test_needs::time_limit_ms;

/// The binary that every process of the lab runs.
const PROGRAM: &str = env!("CARGO_BIN_EXE_stead_under_test");
/// The operator's CLI.
const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");

/// Runs a test on its own mesh. The files are removed on success and kept for debugging on failure.
pub(super) fn night(nodes: u8, play: impl FnOnce(&mut MalwareLab)) {
    night_of(Path::new(PROGRAM), nodes, play);
}

/// The same with another binary.
fn night_of(program: &Path, nodes: u8, play: impl FnOnce(&mut MalwareLab)) {
    let parent = tempfile::tempdir().expect("a directory for the mesh").keep();
    let files = scratch(&parent).expect("a directory for the mesh");
    let mut night = MalwareLab::begin(program, &files, nodes).unwrap_or_else(|error| panic!("{error:#}"));
    play(&mut night);
    drop(night);
    std::fs::remove_dir_all(&parent).expect("the files go");
}

fn strike(night: &mut MalwareLab, role: Role) -> MalwareRun {
    let struck = night.strike(Path::new(PROGRAM), role).unwrap_or_else(|error| panic!("{role}: {error:#}"));
    println!("{struck:?}");
    assert!(struck.reached(), "{struck:?}");
    struck
}

fn lies(nodes: u8, liars: &[usize]) {
    night(nodes, |night| {
        for lie in Lie::ALL {
            let heard =
                member::lie(night.stage(), liars, lie).unwrap_or_else(|error| panic!("{lie:?}: {error:#}"));
            println!("{nodes} nodes, {} liars, {lie:?}: {heard:?}", liars.len());
            assert!(lie != Lie::Slander || heard.cases > 0, "nobody heard it: {heard:?}");
            assert!(heard.said >= LIES_MIN && heard.believed == 0, "{lie:?}: {heard:?}");
            assert!(heard.outage.as_ms() <= time_limit_ms(300), "{lie:?}: {heard:?}");
        }
    });
}

#[needs(root, "nft")]
#[test]
fn a_follower_that_floods_is_isolated_by_all() {
    night(3, |night| {
        strike(night, Role::Follower);
    });
}

#[needs(root, "nft")]
#[test]
fn an_isolated_node_cannot_get_back_in() {
    night(3, |night| {
        strike(night, Role::Holder);
        let comeback = rejoin_attempts::try_to_rejoin(night.stage(), Path::new(PROGRAM))
            .unwrap_or_else(|error| panic!("{error:#}"));
        println!("{comeback:#?}");
        assert!(comeback.tried.iter().all(rejoin_attempts::AttemptResult::failed), "{comeback:#?}");
        assert!(comeback.outage_ms <= time_limit_ms(300), "{comeback:#?}");
        let out = (0..3).find_map(|i| night.stage().status(i).ok()).unwrap().state.isolations;
        let honest =
            (0..3).find(|i| night.stage().player(*i).is_ok_and(|player| !out.contains_key(&player.id)));
        rejoin_attempts::rules_come_back(night.stage(), honest.unwrap())
            .unwrap_or_else(|error| panic!("{error:#}"));
    });
}

#[needs(root, "nft")]
#[test]
fn a_holder_that_floods_is_isolated_and_the_site_is_served_elsewhere() {
    night(3, |night| {
        strike(night, Role::Holder);
    });
}

#[needs(root, "nft")]
#[test]
fn a_leader_that_floods_is_isolated_and_replaced() {
    night(3, |night| {
        let outage_ms = strike(night, Role::Leader).outage_ms;
        check_report(night, outage_ms);
    });
}

/// Checks `stead report` after the isolation.
fn check_report(night: &mut MalwareLab, outage_ms: u64) {
    let report = asked(night, &["report", "--json"]);
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    println!("{:#}", report["summary"]);
    let outcast = report["cut_off"][0]["node"].as_str().unwrap();
    let cut_off = |one: &serde_json::Value| one["title"] == format!("{outcast} was isolated");
    assert!(report["incidents"].as_array().unwrap().iter().any(cut_off), "{report:#}");
    assert!(
        report["to_do"][0].as_str().unwrap().starts_with(&format!("{outcast} was isolated by")),
        "{report:#}"
    );
    let node = |one: &&serde_json::Value| one["name"] == outcast;
    let node = report["nodes"].as_array().unwrap().iter().find(node).unwrap();
    // The node was isolated before it had reported a full second of its flood.
    assert!(node["out_peak"].as_u64().unwrap() >= 30, "{node:#}");
    let observers = report["observers"].as_array().unwrap();
    assert!(
        observers.len() == 2 && !observers.contains(&outcast.into()),
        "nobody asks the outcast: {observers:?}"
    );
    // The visitors started later than the agents, which may also have counted the first seconds of the mesh.
    let unserved = report["endpoints"][0]["unserved_ms"].as_u64().unwrap();
    assert!(
        unserved + time_limit_ms(150) >= outage_ms && unserved <= outage_ms + time_limit_ms(700),
        "{unserved} ms of {outage_ms} ms"
    );
    let page = asked(night, &["report", "--html"]);
    assert!(page.contains(&format!("<h2>Why {outcast} was isolated</h2>")), "{page}");
    assert!(asked(night, &["report", "--since", "1h"]).contains("## Incidents"));
}

/// Runs the CLI on the visitor's host and returns its output.
fn asked(night: &mut MalwareLab, arguments: &[&str]) -> String {
    let told = command_line::start(night.stage(), STEAD, arguments).unwrap().told().unwrap();
    assert_eq!(told.code, Some(0), "{arguments:?}: {told:?}");
    told.text
}

#[needs(root, "nft")]
#[test]
fn a_leader_of_five_that_floods_is_isolated() {
    night(5, |night| {
        strike(night, Role::Leader);
    });
}

#[needs(root, "nft")]
#[test]
fn false_accusations_spam_and_impersonation_by_one_of_three_have_no_effect() {
    lies(3, &[2]);
}

#[needs(root, "nft")]
#[test]
fn false_statements_by_two_of_five_have_no_effect() {
    lies(5, &[3, 4]);
}

#[needs(root, "nft")]
#[test]
fn arbitrary_raft_messages_from_one_of_three_take_nothing_over() {
    night(3, |night| {
        let siege = raft::attack_consensus(night.stage(), 1).unwrap_or_else(|error| panic!("{error:#}"));
        println!("{siege:#?}");
        assert!(siege.held() && siege.outage_ms <= time_limit_ms(300), "{siege:#?}");
    });
}

#[needs(root, "nft")]
#[test]
fn replays_have_no_effect_and_a_node_that_equivocates_is_isolated() {
    night(3, |night| {
        let exposed = equivocation::play(night.stage(), 1).unwrap_or_else(|error| panic!("{error:#}"));
        println!("{exposed:?}");
        assert!(exposed.believed == 0 && exposed.cut_off.as_ms() <= time_limit_ms(3_000), "{exposed:?}");
        assert!(exposed.outage.as_ms() <= time_limit_ms(300), "{exposed:?}");
    });
}

/// Takes three minutes, because peers check a host key only that rarely when nothing else is suspicious.
#[needs(release_tier, root, "nft", "sshd", "ssh-keygen")]
#[test]
fn who_kills_the_agent_and_replaces_sshd_is_told_of_and_a_defaced_page_is_served_elsewhere() {
    night(3, |night| {
        let stage = night.stage();
        let mut servers = break_in::Servers::start(stage).unwrap_or_else(|error| panic!("{error:#}"));
        // The attacker has root only on the holder.
        let bad = stage.until_served().unwrap_or_else(|error| panic!("{error:#}"));
        let defaced = break_in::deface(stage).unwrap_or_else(|error| panic!("{error:#}"));
        println!("defaced: {defaced:?}");
        assert!(defaced.after.as_ms() <= time_limit_ms(25_000) && defaced.wronged == 0, "{defaced:?}");
        let replaced = servers.replace(stage, bad).unwrap_or_else(|error| panic!("{error:#}"));
        println!("replaced: {replaced:?}");
        assert!(replaced.after.as_ms() <= 150_000 && replaced.wronged == 0, "{replaced:?}");
        assert!(replaced.outage.as_ms() <= time_limit_ms(1_000), "{replaced:?}");
    });
}

#[needs(root, "nft")]
#[test]
fn an_isolated_node_is_fenced_even_if_the_fence_command_fails_once() {
    night(3, |night| {
        let warrant = FakeFence::give(night.stage()).unwrap_or_else(|error| panic!("{error:#}"));
        strike(night, Role::Follower);
        let (fencing, calls) = warrant.carried_out(night.stage()).unwrap_or_else(|error| panic!("{error:#}"));
        println!("{fencing:?} {calls:?}");
        assert_eq!((fencing.attempt, calls.len()), (2, 2), "{calls:?}");
        let epoch = |call: &String| call.rsplit(' ').next().and_then(|word| word.parse::<u64>().ok());
        assert!(calls.iter().all(|call| call.starts_with("isolate ")) && epoch(&calls[0]) < epoch(&calls[1]));
        assert_eq!(epoch(&calls[1]), Some(fencing.epoch));
    });
}

#[needs(root, "nft")]
#[test]
fn who_leads_and_leaves_orders_undone_is_overruled_and_who_serves_and_tells_nothing_serves_no_more() {
    let directory = tempfile::tempdir().unwrap();
    let program = censor::hostile_program(Path::new(PROGRAM), directory.path()).unwrap();
    night_of(&program, 3, |night| {
        for way in censor::Way::ALL {
            let overruled = censor::overrule(night.stage(), way).unwrap_or_else(|error| panic!("{error:#}"));
            println!("{way:?}: {overruled:?}");
            assert!(
                overruled.after.as_ms() <= time_limit_ms(18_000) && overruled.wronged == 0,
                "{way:?}: {overruled:?}"
            );
            assert!(overruled.outage.as_ms() <= time_limit_ms(300), "{way:?}: {overruled:?}");
        }
        let silent = mute::fall_silent(night.stage()).unwrap_or_else(|error| panic!("{error:#}"));
        println!("mute: {silent:?}");
        assert!(silent.after.as_ms() <= time_limit_ms(15_000) && silent.wronged == 0, "{silent:?}");
        // It may also stop serving. Then the outage lasts only until it loses the endpoint.
        assert!(silent.outage.as_ms() <= silent.after.as_ms() + time_limit_ms(1_000), "{silent:?}");
    });
}

#[needs(root, "nft")]
#[test]
fn a_leader_that_leaves_the_isolation_of_another_out_of_the_log_is_overruled() {
    let directory = tempfile::tempdir().unwrap();
    let program = censor::hostile_program(Path::new(PROGRAM), directory.path()).unwrap();
    night_of(&program, 5, |night| {
        let leader = censor::turn(night.stage(), censor::Way::Sits).unwrap();
        strike(night, Role::Follower);
        assert_ne!(night.stage().leader(), Some(leader), "somebody else leads");
    });
}
