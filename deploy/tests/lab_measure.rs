//! Tests on a real kernel that the tap identifies senders and the visitor measures outages correctly.
#![allow(missing_docs, clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
mod common;

use common::{eventually, in_lab, passes, site, udp};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use std::{fs, thread};
use stead_deploy::lab::outage::{is_good, outages, silences};
use stead_deploy::lab::overlap::{Entitled, overlap};
use stead_deploy::lab::tap::{Answer, Capture, RECORDS_MAX, Tap};
use stead_deploy::lab::visitor::{Outcome, Route, Visit, Visitor};
use stead_deploy::lab::{Lab, LabHost, Topology, now};
use stead_proto::time::{Instant, Span};
use stead_test_attribute::needs;

const TOLERANCE_MS: u64 = 20;

/// Sends from the shared address on node 1, then node 0, then node 1 again.
fn take_turns(lab: &Lab, vip: IpAddr, visitor: IpAddr) -> Capture {
    let tap = Tap::start(lab, &[vip], RECORDS_MAX).unwrap();
    let began = now();
    let asking = udp(lab, LabHost::Visitor, visitor);
    lab.add_address(LabHost::Node(1), vip).unwrap();
    let holder = udp(lab, LabHost::Node(1), vip);
    assert!(passes(&asking, &holder) && passes(&holder, &asking));
    lab.add_address(LabHost::Node(0), vip).unwrap();
    let intruder = udp(lab, LabHost::Node(0), vip);
    assert!(passes(&intruder, &asking) && passes(&holder, &asking));
    let capture = tap.stop().unwrap();
    let ended = now();
    assert!(
        capture.records.iter().all(|record| began < record.at && record.at < ended),
        "timestamps use the lab's clock"
    );
    capture
}

#[needs(namespaces)]
#[test]
fn the_tap_proves_who_answered_over_ip4_and_the_oracle_names_the_late_frame() {
    in_lab(|| {
        let lab = Lab::start(Topology::of(2)).unwrap();
        let vip: IpAddr = "10.83.0.100".parse().unwrap();
        let capture = take_turns(&lab, vip, lab.ip4(LabHost::Visitor).into());
        let of = |node| {
            capture.records.iter().filter(move |record| record.node == node).map(|record| record.answer)
        };
        let arp_reply = |answer| matches!(answer, Answer::Arp { reply: true, .. });
        let udp = |answer| matches!(answer, Answer::Ip { protocol: 17, ports: Some((7_000, 7_000)), .. });
        assert!(of(1).any(arp_reply) && of(1).any(udp) && of(0).any(udp), "{capture:?}");
        assert!(!of(0).any(arp_reply), "node 0 received no ARP request");
        let report = overlap(&capture, Entitled::ByAnnouncement);
        println!("{report}");
        let history = &report.addresses[&vip];
        assert_eq!(capture.lost, 0);
        assert_eq!(history.holds.iter().map(|hold| hold.node).collect::<Vec<_>>(), [1, 0]);
        assert!(history.violations.iter().any(|v| v.frame.node == 1 && udp(v.frame.answer)), "{report}");
    });
}

#[needs(namespaces)]
#[test]
fn the_tap_proves_who_answered_over_ip6() {
    in_lab(|| {
        let lab = Lab::start(Topology::of(2)).unwrap();
        let vip: IpAddr = "fd83::100".parse().unwrap();
        let capture = take_turns(&lab, vip, lab.ip6(LabHost::Visitor).into());
        let of = |node| {
            capture.records.iter().filter(move |record| record.node == node).map(|record| record.answer)
        };
        let advert = |answer| matches!(answer, Answer::NeighbourAdvert { .. });
        let udp = |answer| matches!(answer, Answer::Ip { protocol: 17, .. });
        assert!(of(1).any(advert) && of(1).any(udp) && of(0).any(udp), "{capture:?}");
        assert!(!overlap(&capture, Entitled::ByAnnouncement).is_clean());
    });
}

#[needs(namespaces)]
#[test]
fn a_full_tap_counts_what_it_lost_and_then_proves_nothing() {
    in_lab(|| {
        let lab = Lab::start(Topology::of(1)).unwrap();
        let own: IpAddr = lab.ip4(LabHost::Node(0)).into();
        let tap = Tap::start(&lab, &[own], 1).unwrap();
        let node = udp(&lab, LabHost::Node(0), own);
        let visitor = udp(&lab, LabHost::Visitor, lab.ip4(LabHost::Visitor).into());
        assert!(passes(&node, &visitor) && passes(&node, &visitor));
        let capture = tap.stop().unwrap();
        assert!(capture.records.len() == 1 && capture.lost > 0, "{capture:?}");
        assert!(!overlap(&capture, Entitled::ByAnnouncement).is_clean());
    });
}

fn visiting(lab: &Lab) -> Visitor {
    let visitor =
        Visitor::start(lab, Route::to(SocketAddr::new(lab.ip4(LabHost::Node(0)).into(), 80))).unwrap();
    eventually("some good visits", 5, || {
        visitor.so_far().visits.iter().filter(|visit| is_good(visit)).count() > 20
    });
    visitor
}

/// Waits until a new request succeeds.
fn served_again(visitor: &Visitor) {
    let since = now();
    eventually("served again", 5, || {
        visitor.so_far().visits.iter().any(|visit| visit.due > since && is_good(visit))
    });
}

/// A fault begins at some moment within the call that makes it, and ends within the call that heals it. Either call may take long.
struct Fault {
    begun_at: Instant,
    shortest: Span,
    longest: Span,
}

fn fault_of_300_ms<T>(subject: &mut T, make: impl Fn(&mut T), heal: impl Fn(&mut T)) -> Fault {
    let begun_at = now();
    make(subject);
    let made_at = now();
    thread::sleep(Duration::from_millis(300));
    let shortest = now().since(made_at);
    heal(subject);
    Fault { begun_at, shortest, longest: now().since(begun_at) }
}

/// The tolerance grows by the visitor's own scheduling delay on a busy machine.
fn assert_alike(what: &str, measured: Span, fault: &Fault, visits: &[Visit]) {
    let late = visits.iter().map(|visit| visit.late).max().unwrap();
    let Fault { shortest, longest, .. } = fault;
    let figures = format!("{what}: measured {measured}, fault {shortest} to {longest}, at most {late} late");
    println!("{figures}");
    let tolerance_ms = TOLERANCE_MS + late.as_ms();
    assert!(measured.as_ms() + tolerance_ms >= shortest.as_ms(), "{figures}");
    assert!(measured.as_ms() <= longest.as_ms() + tolerance_ms, "{figures}");
}

#[needs(namespaces)]
#[test]
fn an_outage_of_300_ms_is_measured_within_20_ms() {
    in_lab(|| {
        let directory = tempfile::tempdir().unwrap();
        let mut lab = Lab::start(Topology::of(1)).unwrap();
        let mut site = site(&lab, 0, &directory);
        let visitor = visiting(&lab);

        let cut = fault_of_300_ms(
            &mut lab,
            |lab| lab.partition(&[&[LabHost::Visitor], &[LabHost::Node(0)]]).unwrap(),
            |lab| lab.heal_all().unwrap(),
        );
        served_again(&visitor);
        let visits = visitor.so_far().visits;
        let [outage] = outages(&visits)[..] else { panic!("{:?}", outages(&visits)) };
        assert_alike("cut cable, as an outage", outage.length().unwrap(), &cut, &visits);

        let stop = fault_of_300_ms(&mut site, |site| site.stop().unwrap(), |site| site.cont().unwrap());
        served_again(&visitor);
        let visit_log = visitor.stop().unwrap();
        let paused: Vec<_> = silences(&visit_log.visits, Span::from_ms(100))
            .into_iter()
            .filter(|gap| gap.until.is_some_and(|until| until > stop.begun_at))
            .collect();
        let [silence] = paused[..] else { panic!("{paused:?}") };
        assert_alike("stopped server, as a silence", silence.length().unwrap(), &stop, &visit_log.visits);

        let good = Outcome::Ok { status: 200, served_by: Some("web-0".into()) };
        assert!(visit_log.visits.iter().any(|visit| visit.outcome == good));
        let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        println!("processor time of test and visitor: {} ms", cpu.tv_sec * 1_000 + cpu.tv_nsec / 1_000_000);
        assert_eq!(visit_log.lost, 0);
    });
}

#[needs(namespaces)]
#[test]
fn a_killed_site_refuses_and_a_hung_one_times_out() {
    in_lab(|| {
        let directory = tempfile::tempdir().unwrap();
        let lab = Lab::start(Topology::of(1)).unwrap();
        let mut site = site(&lab, 0, &directory);
        let visitor = visiting(&lab);
        let saw = |outcome: &Outcome| visitor.so_far().visits.iter().any(|visit| visit.outcome == *outcome);
        assert!(!saw(&Outcome::Timeout) && !saw(&Outcome::Refused));
        fs::write(directory.path().join("hang-0"), "").unwrap();
        eventually("a timeout", 5, || saw(&Outcome::Timeout));
        fs::remove_file(directory.path().join("hang-0")).unwrap();
        served_again(&visitor);
        site.kill_9().unwrap();
        eventually("a refusal", 5, || saw(&Outcome::Refused));
    });
}
