//! A server moves to a new address, and an unknown host gets its old one.

use std::net::{IpAddr, SocketAddr};

use stead_proto::incident::IncidentKind;
use stead_test_needs::is_long_run;

use crate::external_checks::{demoted, known, state, told};
use crate::world::home;

const NEW: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 7));

#[test]
fn the_roster_follows_a_moved_server_and_ignores_the_host_at_its_old_address() {
    let (mut world, holder) = known(3);
    world.outside.moved_to.insert(holder, NEW);
    world.net.elsewhere.insert(holder, NEW);
    // Two peers must confirm, and they check in turns.
    world.run_ms(400_000);
    assert_eq!(state(&world).members[&holder].addresses, [SocketAddr::new(NEW, 7832)]);
    for _ in 0..60 {
        world.run_ms(10_000);
        assert!(!demoted(&world, holder));
        assert_eq!(told(&world, &IncidentKind::HostKey(holder)), None);
    }
}

#[test]
fn a_stolen_key_moves_no_server() {
    let (mut world, holder) = known(3);
    world.net.elsewhere.insert(holder, NEW);
    world.run_ms(400_000);
    assert_eq!(state(&world).members[&holder].addresses, [SocketAddr::new(home(holder), 7832)]);
    assert!(!demoted(&world, holder));
}

#[test]
fn an_ssh_server_is_checked_once_in_three_minutes_by_all_peers_together() {
    let (mut world, holder) = known(5);
    world.outside.ssh_looks.clear();
    let minutes = if is_long_run() { 60 } else { 12 };
    world.run_ms(minutes * 60_000);
    let looks: Vec<_> = world.outside.ssh_looks.iter().filter(|(_, node)| *node == holder).collect();
    let closest = looks.windows(2).map(|pair| pair[1].0.since(pair[0].0).as_ms()).min().unwrap();
    assert!(closest >= 180_000, "{closest} ms");
    let count = u64::try_from(looks.len()).unwrap();
    assert!((minutes / 4..=minutes / 3).contains(&count), "{count} looks in {minutes} minutes");
}
