//! Tests that link impairment matches its settings and can be removed completely.
#![allow(missing_docs, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
mod common;

use common::{in_lab, passes, site, udp};
use std::net::{SocketAddr, UdpSocket};
use std::thread;
use std::time::{Duration, Instant};
use stead_deploy::lab::impairment::Impairment;
use stead_deploy::lab::outage::is_good;
use stead_deploy::lab::visitor::{Route, Visitor};
use stead_deploy::lab::{Lab, LabHost, Topology};
use stead_test_attribute::needs;
use stead_test_needs::time_limit;

const A: LabHost = LabHost::Node(0);
const B: LabHost = LabHost::Node(1);

/// A random source that is good enough for a test (Knuth's MMIX generator, upper bits).
fn seeded_random() -> impl FnMut() -> u64 + Send + 'static {
    let mut state = 7_u64;
    move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state >> 20
    }
}

/// Sends `count` numbered datagrams, which must fit the receive buffer, and returns them in arrival order.
fn arrivals(from: &UdpSocket, to: &UdpSocket, count: u32) -> Vec<u32> {
    for number in 0..count {
        from.send_to(&number.to_ne_bytes(), to.local_addr().unwrap()).unwrap();
        thread::sleep(Duration::from_micros(100)); // space the datagrams out for jitter to reorder
    }
    let mut buffer = [0; 4];
    std::iter::from_fn(|| to.recv(&mut buffer).is_ok().then(|| u32::from_ne_bytes(buffer))).collect()
}

#[needs(namespaces)]
#[test]
fn datagrams_are_delayed_lost_duplicated_and_reordered_only_while_impaired() {
    in_lab(|| {
        let mut lab = Lab::start(Topology::of(2)).unwrap();
        let (a, b) = (udp(&lab, A, lab.ip4(A).into()), udp(&lab, B, lab.ip4(B).into()));
        let in_order: Vec<u32> = (0..200).collect();
        assert!(passes(&a, &b));
        assert_eq!(arrivals(&a, &b, 200), in_order);

        let delay = Duration::from_millis(30);
        lab.set_impairment(A, Impairment { delay, ..Impairment::default() }, seeded_random()).unwrap();
        assert!(passes(&a, &b), "neighbour discovery works through the relay");
        let sent = Instant::now();
        assert!(passes(&a, &b) && passes(&b, &a));
        let took = sent.elapsed();
        println!("round trip with 30 ms each way: {took:?}");
        assert!((delay * 2..delay * 2 + time_limit(30)).contains(&took), "{took:?}");

        let jitter = Duration::from_millis(5);
        let bad = Impairment { delay: Duration::ZERO, jitter, lost_ppm: 200_000, doubled_ppm: 100_000 };
        lab.set_impairment(A, bad, seeded_random()).unwrap();
        let mut came = arrivals(&a, &b, 200);
        let overtaken = came.windows(2).filter(|pair| pair[0] > pair[1]).count();
        let all = came.len();
        came.sort_unstable();
        came.dedup();
        println!("{} of 200 lost, {} duplicated, {overtaken} reordered", 200 - came.len(), all - came.len());
        assert!((130..190).contains(&came.len()) && all > came.len() + 3 && overtaken > 20);

        lab.clear_impairment(A).unwrap();
        assert!(passes(&a, &b) && passes(&b, &a));
        assert_eq!(arrivals(&a, &b, 200), in_order);
    });
}

#[needs(namespaces)]
#[test]
fn an_impaired_link_carries_whole_pages_and_can_still_be_cut() {
    in_lab(|| {
        let mut lab = Lab::start(Topology::of(1)).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let _site = site(&lab, 0, &directory);
        let delay = Duration::from_millis(5);
        lab.set_impairment(A, Impairment { delay, ..Impairment::default() }, seeded_random()).unwrap();
        let visitor = Visitor::start(&lab, Route::to(SocketAddr::new(lab.ip4(A).into(), 80))).unwrap();
        common::eventually("requests succeed", 5, || {
            visitor.so_far().visits.iter().filter(|v| is_good(v)).count() > 50
        });
        let visits = visitor.so_far().visits;
        // Two round trips: the handshake and the request.
        let quickest = visits.iter().filter(|v| is_good(v)).map(|v| v.latency).min().unwrap();
        assert!(quickest.as_ms() >= 20, "{quickest}");
        lab.isolate(A).unwrap();
        common::eventually("requests fail after the cut", 5, || {
            visitor.so_far().visits.iter().rev().take(10).all(|visit| !is_good(visit))
        });
    });
}
