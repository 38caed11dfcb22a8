//! The firewall, the checks of system files and the access checks, on servers with a real sshd.
//!
//! Needs root.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use stead_lab::lab::host::{HostLab, access, break_in, firewall, ordinary};
use stead_test_attribute::needs;

fn lab() -> HostLab {
    HostLab::begin(env!("CARGO_BIN_EXE_stead_under_test"), "/".as_ref()).unwrap()
}

#[needs(root, "nft", "sshd", "pg_lsclusters")]
#[test]
fn a_break_in_fails_at_the_firewall_and_is_reported_without_one() {
    let mut lab = lab();
    let victim = break_in::enter(&mut lab).unwrap();
    println!("FIGURE notified after {:.2?}", break_in::stay(&mut lab, victim).unwrap());
}

#[needs(release_tier, root, "sshd", "systemd-analyze")]
#[test]
fn ordinary_changes_cause_no_alarm() {
    let mut lab = lab();
    for (name, script) in ordinary::WITHOUT_NETWORK {
        assert_eq!(ordinary::alarms(&mut lab, 0, script).unwrap(), [""; 0], "{name}");
    }
    ordinary::edit_a_unit(&mut lab, 0).unwrap();
    ordinary::announced_changes(&mut lab, 0).unwrap();
}

#[needs(root, "nft", "sshd")]
#[test]
fn no_rules_lock_the_operator_out_for_longer_than_their_trial() {
    let mut lab = HostLab::begin(env!("CARGO_BIN_EXE_stead_under_test"), "/".as_ref()).unwrap();
    assert_eq!(firewall::wrong_rules(&lab).unwrap(), [15, 5]);
    firewall::failed_trial(&lab).unwrap();
    firewall::abandoned_trial(&mut lab, Duration::from_secs(8)).unwrap();
    firewall::missing_nft(&mut lab).unwrap();
}

#[needs(root, "nft", "sshd")]
#[test]
fn the_firewall_outlasts_other_programs_and_its_agent_and_bans_only_attackers() {
    let mut lab = lab();
    firewall::suggested_rules(&lab).unwrap();
    let open = firewall::disturbances(&mut lab).unwrap();
    println!("FIGURE open for {open:.0?}");
    assert!(open.contains(&("the agent is killed", None)), "{open:?}");
    firewall::guessed_passwords(&mut lab).unwrap();
}

#[needs(release_tier, root, "nft", "sshd")]
#[test]
fn a_lockout_an_unnamed_port_and_an_sshd_that_admits_everybody_are_notified() {
    let mut lab = HostLab::begin_in_public(env!("CARGO_BIN_EXE_stead_under_test"), "/".as_ref()).unwrap();
    println!("FIGURE notified after {:.1?}", access::play(&mut lab).unwrap());
}
