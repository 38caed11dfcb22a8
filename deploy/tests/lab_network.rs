//! Tests the lab's network: connectivity, directed cuts, and changes of links and addresses.
#![allow(missing_docs, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
mod common;

use common::{in_lab, passes, udp};
use std::net::{IpAddr, UdpSocket};
use std::time::Instant;
use stead_deploy::lab::{Lab, LabError, LabHost, Topology};
use stead_test_attribute::needs;
use stead_test_needs::time_limit;

const A: LabHost = LabHost::Node(0);
const B: LabHost = LabHost::Node(1);
const C: LabHost = LabHost::Node(2);

fn sockets4(lab: &Lab) -> Vec<(LabHost, UdpSocket)> {
    lab.places().map(|place| (place, udp(lab, place, lab.ip4(place).into()))).collect()
}

/// The directed pairs between which a datagram passes.
fn open_pairs(sockets: &[(LabHost, UdpSocket)]) -> Vec<(LabHost, LabHost)> {
    let pairs = sockets.iter().flat_map(|from| sockets.iter().map(move |to| (from, to)));
    let others = pairs.filter(|(from, to)| from.0 != to.0);
    others.filter(|(from, to)| passes(&from.1, &to.1)).map(|(from, to)| (from.0, to.0)).collect()
}

#[needs(namespaces)]
#[test]
fn all_places_reach_one_another_in_both_families_and_set_up_is_quick() {
    in_lab(|| {
        let start = || {
            let began = Instant::now();
            (Lab::start(Topology::of(3)).unwrap(), began.elapsed())
        };
        let mut starts: Vec<_> = (0..3).map(|_| start()).collect();
        let took: Vec<u128> = starts.iter().map(|(_, took)| took.as_millis()).collect();
        println!("set-up of 3 nodes, visitor and switch: {took:?} ms");
        assert!(took.iter().min().is_some_and(|ms| *ms < time_limit(300).as_millis()), "{took:?}");
        let (lab, _) = starts.pop().unwrap();
        assert_eq!(open_pairs(&sockets4(&lab)).len(), 12);
        let sockets6: Vec<_> =
            lab.places().map(|place| (place, udp(&lab, place, lab.ip6(place).into()))).collect();
        assert_eq!(open_pairs(&sockets6).len(), 12);
    });
}

#[needs(namespaces)]
#[test]
fn hosts_of_a_routed_lab_communicate_only_through_the_router() {
    in_lab(|| {
        let lab = Lab::start(Topology::of(3).routed()).unwrap();
        assert_eq!(lab.ip4(LabHost::Node(1)).to_string(), "10.83.11.2");
        assert_eq!(lab.ip6(LabHost::Node(1)).to_string(), "fd83:0:0:11::2");
        for address in [|lab: &Lab, place| lab.ip4(place).into(), |lab: &Lab, place| lab.ip6(place).into()] {
            let sockets: Vec<_> =
                lab.places().map(|place| (place, udp(&lab, place, address(&lab, place)))).collect();
            assert_eq!(open_pairs(&sockets).len(), 4 * 3, "{sockets:?}");
        }
        let neighbours = || std::fs::read_to_string("/proc/thread-self/net/arp").unwrap();
        let known = lab.namespace(LabHost::Node(0)).unwrap().run(neighbours).unwrap();
        assert!(known.contains("10.83.10.1 ") && known.lines().count() == 2, "only the router:\n{known}");
        lab.link_down(LabHost::Node(1)).unwrap();
        lab.link_up(LabHost::Node(1)).unwrap();
        let sockets: Vec<_> =
            lab.places().map(|place| (place, udp(&lab, place, lab.ip4(place).into()))).collect();
        common::eventually("the link is up again", 10, || open_pairs(&sockets).len() == 4 * 3);
    });
}

#[needs(namespaces)]
#[test]
fn a_cut_stops_one_direction_between_two_places_and_nothing_else() {
    in_lab(|| {
        let mut lab = Lab::start(Topology::of(3)).unwrap();
        let sockets = sockets4(&lab);
        let all = open_pairs(&sockets);
        assert_eq!(all.len(), 12);
        let without = |cuts: &[(LabHost, LabHost)]| -> Vec<(LabHost, LabHost)> {
            all.iter().filter(|pair| !cuts.contains(pair)).copied().collect()
        };
        lab.cut(A, B).unwrap();
        assert_eq!(open_pairs(&sockets), without(&[(A, B)]));
        lab.cut(LabHost::Visitor, B).unwrap();
        assert_eq!(open_pairs(&sockets), without(&[(A, B), (LabHost::Visitor, B)]));
        lab.heal(A, B).unwrap();
        assert_eq!(open_pairs(&sockets), without(&[(LabHost::Visitor, B)]));
        lab.heal_all().unwrap();
        assert_eq!(open_pairs(&sockets), all);
    });
}

#[needs(namespaces)]
#[test]
fn a_partition_and_a_lost_host_are_cuts_both_ways() {
    in_lab(|| {
        let mut lab = Lab::start(Topology::of(3)).unwrap();
        let sockets = sockets4(&lab);
        let all = open_pairs(&sockets);
        assert_eq!(all.len(), 12);
        lab.partition(&[&[A], &[B, C]]).unwrap();
        let open = open_pairs(&sockets);
        let crossing = |pair: &&(LabHost, LabHost)| [(A, B), (B, A), (A, C), (C, A)].contains(pair);
        assert_eq!((open.len(), open.iter().filter(crossing).count()), (8, 0), "{open:?}");
        lab.heal_all().unwrap();
        lab.isolate(A).unwrap();
        let open = open_pairs(&sockets);
        assert_eq!((open.len(), open.iter().filter(|(from, to)| *from == A || *to == A).count()), (6, 0));
        lab.heal_all().unwrap();
        assert_eq!(open_pairs(&sockets), all);
    });
}

#[needs(namespaces)]
#[test]
fn a_pulled_cable_comes_back_with_the_addresses_it_had() {
    in_lab(|| {
        let lab = Lab::start(Topology::of(2)).unwrap();
        let (a, b) = (udp(&lab, A, lab.ip6(A).into()), udp(&lab, B, lab.ip6(B).into()));
        assert!(passes(&a, &b) && passes(&b, &a));
        lab.link_down(A).unwrap();
        assert!(!passes(&a, &b) && !passes(&b, &a));
        lab.link_up(A).unwrap();
        common::eventually("the link is up again", 3, || passes(&a, &b) && passes(&b, &a));
        assert_eq!(lab.addresses(A).unwrap(), [IpAddr::V4(lab.ip4(A)), IpAddr::V6(lab.ip6(A))]);
    });
}

#[needs(namespaces)]
#[test]
fn addresses_are_replaced_added_and_deleted() {
    in_lab(|| {
        let lab = Lab::start(Topology::of(2)).unwrap();
        let new: [IpAddr; 2] = ["10.83.0.77".parse().unwrap(), "fd83::77".parse().unwrap()];
        for ip in new {
            lab.set_address(A, ip).unwrap();
            lab.set_address(A, ip).unwrap();
            let own = if ip.is_ipv4() { lab.ip4(B).into() } else { lab.ip6(B).into() };
            assert!(passes(&udp(&lab, A, ip), &udp(&lab, B, own)), "{ip}");
        }
        assert_eq!(lab.addresses(A).unwrap(), new);
        let vip = "10.83.0.100".parse().unwrap();
        lab.add_address(A, vip).unwrap();
        assert!(lab.delete_address(A, vip).unwrap());
        assert!(!lab.delete_address(A, vip).unwrap());
        assert_eq!(lab.addresses(A).unwrap(), new);
    });
}

#[needs(namespaces)]
#[test]
fn a_place_that_is_not_there_is_refused() {
    in_lab(|| {
        let mut lab = Lab::start(Topology::of(1)).unwrap();
        assert!(matches!(lab.cut(A, B), Err(LabError::NoSuchPlace(_))));
        assert!(lab.cuts().is_empty());
        assert!(matches!(Lab::start(Topology::of(0)), Err(LabError::TooManyNodes { .. })));
    });
}
