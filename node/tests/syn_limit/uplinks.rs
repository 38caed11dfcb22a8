//! The SYN limit on bridged, renamed and recreated uplinks.

use super::{PACE, Peer, Reaped, SECONDS, TRICKLE_MAX, Way, flood, on_a_wire, open, sh};
use std::{
    process::Command,
    time::{Duration, Instant},
};
use stead_node::flood::syn_limit::{
    limiter::{Found, SynLimit},
    rules::FallbackLevel,
};
use stead_proto::guard::GuardPolicy;
use stead_test_attribute::needs;

const ALL: u64 = (PACE * SECONDS) as u64;

fn index_of(name: &str) -> u32 {
    sh(&format!("ip -o link show {name}")).split(':').next().unwrap().parse().unwrap()
}

/// A bridge forwards nothing before the kernel has noticed its ports.
fn wait_until_up(name: &str) {
    let end = Instant::now() + Duration::from_secs(5);
    while !sh(&format!("ip -o link show {name}")).contains("state UP") {
        assert!(Instant::now() < end, "{name} does not come up");
    }
}

/// Recreates the veth pair, which gets a new index.
fn recreate(name: &str, peer: &Peer) {
    sh(&format!(
        "ip link add {name} address 02:00:00:00:00:01 type veth peer name dn0 address 02:00:00:00:00:02 netns {}",
        peer.0.0.id()
    ));
    sh(&format!("ip addr add 10.78.0.1/24 dev {name} && ip link set {name} up"));
    sh(&format!("ip neigh replace 10.78.0.2 lladdr 02:00:00:00:00:02 dev {name}"));
    peer.sh("ip addr add 10.78.0.2/24 dev dn0");
    peer.sh("ip link set dn0 up");
    super::listen_for_syns(peer);
}

fn assert_limited(peer: &Peer, index: u32, way: Way, when: &str) {
    let passed = peer.count(|| flood(way, index));
    assert!((1..=TRICKLE_MAX).contains(&passed), "{when}, {way:?}: {passed} passed");
}

#[needs(namespaces, "ip", "nft")]
#[test]
fn a_bridge_is_limited_and_the_guests_behind_its_other_ports_are_not() {
    on_a_wire(|peer, _| {
        for line in [
            "ip link set up0 down && ip addr flush dev up0",
            "ip link add br0 address 02:00:00:00:00:01 type bridge",
            "ip link set up0 master br0 && ip link set up0 up && ip link set br0 up",
            "ip addr add 10.78.0.1/24 dev br0",
            "ip neigh replace 10.78.0.2 lladdr 02:00:00:00:00:02 dev br0",
        ] {
            sh(line);
        }
        let guest = Reaped(Command::new("unshare").args(["-n", "sleep", "60"]).spawn().unwrap());
        let guest = super::Peer::entered(guest);
        sh(&format!("ip link add door type veth peer name in0 netns {}", guest.0.0.id()));
        sh("ip link set door master br0 && ip link set door up");
        guest.sh("ip addr add 10.78.0.9/24 dev in0");
        guest.sh("ip link set in0 up");
        guest.sh("ip neigh replace 10.78.0.2 lladdr 02:00:00:00:00:02 dev in0");

        ["up0", "door", "br0"].into_iter().for_each(wait_until_up);

        let index = index_of("br0");
        let policy = GuardPolicy { licence_ms: 30_000, ..GuardPolicy::default() };
        let (mut syn_limit, fallback_reasons) = SynLimit::open("br0", index, policy).unwrap();
        assert_eq!((syn_limit.level(), fallback_reasons), (FallbackLevel::NetdevEgress, vec![]));
        syn_limit.lift().unwrap();
        let licensed = peer.count(|| flood(Way::Raw, index));
        assert!(licensed >= ALL * 9 / 10, "{licensed} passed unthrottled");
        assert_eq!(syn_limit.counters().unwrap().licensed, licensed, "each is counted once");
        syn_limit.throttle().unwrap();
        for way in [Way::Connect, Way::Bypass] {
            assert_limited(peer, index, way, "from the bridge");
        }
        let before = syn_limit.counters().unwrap();
        let inside = super::inside(&guest, || index_of("in0"));
        let passed = peer.count(|| super::inside(&guest, || flood(Way::Raw, inside)));
        assert!(passed >= ALL * 9 / 10, "{passed} of a guest passed");
        assert_eq!(syn_limit.counters().unwrap(), before, "a guest is not this host");
        syn_limit.close().unwrap();
    });
}

#[needs(namespaces, "ip", "nft")]
#[test]
fn the_limit_follows_a_renamed_or_recreated_uplink() {
    on_a_wire(|peer, index| {
        let mut syn_limit = open(index, GuardPolicy::default());
        syn_limit.throttle().unwrap();
        sh("ip link set up0 name up1");
        assert_eq!(syn_limit.verify().unwrap(), Found::Intact, "a rename is not tampering");
        assert_limited(peer, index, Way::Raw, "renamed");
        // A new interface with the old name is not the uplink.
        sh("ip link add up0 type veth peer name elsewhere");
        assert_eq!(syn_limit.verify().unwrap(), Found::Intact);
        assert!(!sh(&format!("nft list table netdev stead_guard_{index}")).contains("up0"));

        // Like a driver reload: same name, new index.
        sh("ip link del up1");
        assert_eq!(syn_limit.verify().unwrap(), Found::Intact, "without an uplink there is nothing to limit");
        recreate("up1", peer);
        let anew = index_of("up1");
        assert_ne!(anew, index);
        assert_eq!(syn_limit.verify().unwrap(), Found::Intact);
        assert!(syn_limit.is_throttled(), "a throttle goes with the uplink");
        assert_limited(peer, anew, Way::Raw, "recreated");
        syn_limit.lift().unwrap();
        let passed = peer.count(|| flood(Way::Raw, anew));
        assert!(passed >= ALL * 9 / 10, "{passed} passed unthrottled on the new uplink");
        assert_eq!(syn_limit.verify().unwrap(), Found::Intact);
        syn_limit.close().unwrap();
        assert_eq!(sh("nft list tables").trim(), "", "no table of the earlier uplink is left");
    });
}

#[needs(namespaces, "ip", "nft")]
#[test]
fn a_deleted_uplinks_limit_does_not_apply_to_its_replacement() {
    on_a_wire(|peer, index| {
        sh("nft add table netdev stead_guard_mine && nft add table netdev theirs");
        // The agent dies and leaves the limit; then the uplink is deleted.
        drop(open(index, GuardPolicy::default()));
        sh("ip link del up0");
        recreate("up0", peer);
        let anew = index_of("up0");
        assert_ne!(anew, index);
        let mut syn_limit = open(anew, GuardPolicy { licence_ms: 30_000, ..GuardPolicy::default() });
        syn_limit.lift().unwrap();
        let passed = peer.count(|| flood(Way::Raw, anew));
        assert!(passed >= ALL * 9 / 10, "{passed} passed unthrottled");
        assert_eq!(syn_limit.verify().unwrap(), Found::Intact);
        syn_limit.close().unwrap();
        let left = sh("nft list tables");
        assert_eq!(left, "table netdev stead_guard_mine\ntable netdev theirs\n", "only other tables remain");
    });
}
