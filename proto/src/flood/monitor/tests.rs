//! Tests of the flood monitor over whole floods.

use super::*;
use crate::telemetry::{BySource, Egress, KernelTcp, Uplink};
use alloc::vec;

const TICK: Span = Span::from_ms(100);

fn calm() -> Sample {
    Sample {
        elapsed: TICK,
        egress: Some(Egress::default()),
        netdev_syn: Some(0),
        inbound_syn: Some(0),
        kernel: Some(KernelTcp::default()),
        uplink: Some(Uplink::default()),
    }
}

fn sends(syn: BySource) -> Sample {
    let kernel = Some(KernelTcp { active_opens: syn.tcp, ..KernelTcp::default() });
    let egress = Some(Egress { syn, ..Egress::default() });
    Sample { egress, netdev_syn: Some(syn.sum()), kernel, ..calm() }
}

fn raw(count: u64) -> Sample {
    sends(BySource { raw: count, ..BySource::default() })
}

fn limited() -> FloodMonitor {
    FloodMonitor::new(Resumed { limited: true, ..Resumed::default() })
}

fn run(monitor: &mut FloodMonitor, ticks: u64, sample: &Sample, cut: u64) -> FloodActions {
    let watched = MonitorInput {
        sample: sample.clone(),
        cut: Some(cut),
        top: Some(("192.0.2.1".parse().unwrap(), 990)),
        integrity: Some(Integrity::Ours),
        ..MonitorInput::default()
    };
    let actions = (0..ticks).map(|tick| monitor.tick(Instant::ZERO, 1_000 + tick * 100, &watched)).last();
    actions.expect("at least one tick")
}

#[test]
fn a_raw_flood_is_throttled_and_reported_in_its_first_tick() {
    let mut monitor = limited();
    assert!(!run(&mut monitor, 10, &calm(), 0).throttle);
    let actions = run(&mut monitor, 1, &raw(100), 0);
    assert_eq!((actions.throttle, actions.urgent, actions.search), (true, true, true));
    let seen = monitor.seen();
    assert_eq!((seen.posture, seen.out.forged, seen.out.cut), (ThrottleState::Throttled, 100, 0));
    let flood = seen.flood.as_ref().unwrap();
    assert_eq!((flood.worst, flood.sent, flood.escaped), (Level::Convict, 100, 100));
    assert_eq!(flood.targets, vec!["192.0.2.1".parse::<IpAddr>().unwrap()]);
    // An unchanged tick is not urgent.
    assert!(!run(&mut monitor, 1, &raw(100), 0).urgent);
}

#[test]
fn syns_dropped_at_tc_count_as_sent_but_not_as_escaped() {
    let mut monitor = limited();
    let mut flooded = raw(100);
    flooded.egress.as_mut().unwrap().syn_cut = 90;
    run(&mut monitor, 1, &flooded, 0);
    let flood = monitor.flood().unwrap();
    assert_eq!((flood.worst, flood.sent, flood.escaped), (Level::Convict, 100, 10));
    assert_eq!(monitor.seen().out.cut, 90);
}

#[test]
fn a_record_includes_the_second_before_detection() {
    let mut monitor = limited();
    // A flood from TCP sockets takes a few ticks to detect. Until then, its SYNs leave the host.
    let one = sends(BySource { tcp: 20, ..BySource::default() });
    let ticks = (1..20).find(|_| run(&mut monitor, 1, &one, 0).throttle).expect("the flood is detected");
    assert!((2..=10).contains(&ticks), "{ticks} ticks: this test is about those before the last one");
    let flood = monitor.flood().unwrap();
    assert_eq!((flood.sent, flood.escaped), (20 * ticks, 20 * ticks));
}

#[test]
fn a_flood_that_only_the_limit_still_sees_goes_on() {
    let mut monitor = limited();
    run(&mut monitor, 1, &raw(100), 0);
    // For ten minutes the detectors see nothing, because the limit drops every SYN first.
    assert!(run(&mut monitor, 6_000, &calm(), 100).throttle);
    let flood = monitor.flood().unwrap();
    assert_eq!((flood.sent, flood.escaped, flood.ended_unix_ms), (600_100, 100, None));
    // The flood ends, and is reported for one more minute.
    assert!(!run(&mut monitor, 101, &calm(), 0).throttle);
    assert!(monitor.flood().is_some_and(|flood| flood.ended_unix_ms.is_some()));
    run(&mut monitor, 601, &calm(), 0);
    assert_eq!(monitor.flood(), None);
}

#[test]
fn an_agent_that_starts_in_the_middle_of_a_flood_goes_on_where_the_last_one_ended() {
    let mut first = limited();
    run(&mut first, 1, &raw(100), 0);
    let resumed = Resumed { limited: true, throttled: true, flood: first.flood().cloned() };
    let mut second = FloodMonitor::new(resumed);
    assert!(run(&mut second, 1, &calm(), 50).throttle);
    assert_eq!(second.flood().unwrap().sent, 150);
    assert!(run(&mut second, 1_000, &calm(), 50).throttle, "the flood was confirmed before the restart");
}

#[test]
fn a_new_flood_within_the_minute_has_a_record_of_its_own() {
    let mut monitor = limited();
    run(&mut monitor, 1, &raw(100), 0);
    run(&mut monitor, 320, &calm(), 0);
    assert!(monitor.flood().is_some_and(|flood| flood.ended_unix_ms.is_some()));
    run(&mut monitor, 1, &raw(30), 0);
    assert_eq!(monitor.flood().map(|flood| (flood.sent, flood.ended_unix_ms)), Some((30, None)));
}

#[test]
fn a_victim_is_not_throttled_and_uses_the_syn_proxy_only_without_cookies() {
    for (cookies, drops) in [(1_000, 0), (0, 1_000)] {
        let mut monitor = limited();
        let kernel = KernelTcp {
            queue_full_cookies: cookies,
            cookies_sent: cookies,
            queue_full_drops: drops,
            ..KernelTcp::default()
        };
        let flooded = Sample { kernel: Some(kernel), inbound_syn: Some(1_010), ..calm() };
        let actions = run(&mut monitor, 1, &flooded, 0);
        assert_eq!((actions.throttle, actions.syn_proxy, actions.urgent), (false, drops > 0, true));
        let attack = monitor.seen().attack.unwrap();
        assert_eq!(
            (attack.received, attack.queue_full, monitor.seen().flood.is_none()),
            (1_010, 1_000, true)
        );
        assert_eq!(
            run(&mut monitor, 50, &calm(), 0).syn_proxy,
            drops > 0,
            "the proxy stays on during the flood"
        );
        assert!(!run(&mut monitor, 70, &calm(), 0).syn_proxy);
        assert!(monitor.seen().attack.is_some_and(|attack| attack.ended_unix_ms.is_some()));
    }
}

#[test]
fn a_flood_is_reported_even_without_a_limit_and_as_throttled_once_there_is_one() {
    let mut monitor = FloodMonitor::new(Resumed::default());
    let watched = MonitorInput { sample: raw(100), ..MonitorInput::default() };
    let actions = monitor.tick(Instant::ZERO, 1_000, &watched);
    assert_eq!((actions.throttle, monitor.seen().posture), (true, ThrottleState::Unlimited));
    assert!(monitor.flood().is_some());
    run(&mut monitor, 1, &raw(100), 0);
    assert_eq!(monitor.seen().posture, ThrottleState::Throttled);
}

#[test]
fn only_a_detector_that_had_input_can_lose_it() {
    let mut monitor = limited();
    let without = Sample { egress: None, ..calm() };
    run(&mut monitor, 1, &without, 0);
    assert_eq!(monitor.seen().blinded, []);
    run(&mut monitor, 1, &calm(), 0);
    run(&mut monitor, 1, &without, 0);
    assert!(monitor.seen().blinded.contains(&Detector::Provenance));
}

#[test]
fn senders_are_deduplicated_and_truncated_at_a_char_boundary() {
    let mut monitor = limited();
    monitor.record_senders(&["nobody floods yet".into()]);
    run(&mut monitor, 1, &raw(100), 0);
    let long = "é".repeat(60);
    monitor.record_senders(&[long.clone(), long, "gcc.sh[7]".into()]);
    let senders = &monitor.flood().unwrap().senders;
    assert_eq!(senders.len(), 2);
    assert!(senders[0].len() <= SENDER_BYTES_MAX && senders[1] == "gcc.sh[7]");
}
