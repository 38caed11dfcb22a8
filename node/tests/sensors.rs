//! The sensors against the real kernel: what each one counts for each way of sending.
//!
//! Counts are exact: a sensor must count every SYN, or none if that way bypasses it.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod common;
#[path = "sensors/frames.rs"]
mod frames;
#[path = "sensors/raw_syn_limit.rs"]
mod raw_syn_limit;
#[path = "sensors/senders.rs"]
mod senders;
#[path = "sensors/tampering.rs"]
mod tampering;
#[path = "sensors/two_agents.rs"]
mod two_agents;
#[path = "sensors/uplinks.rs"]
mod uplinks;
#[path = "sensors/xdp.rs"]
mod xdp;

use aya::programs::{SchedClassifier, TcAttachType};
use common::{Bench, HERE4, HERE6, PEER4, PEER6, bench, ip, wait_for};
use senders::{CLOSED, Inner, Syn, ethernet, ip_packet, send_frames, send_raw, tagged};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    process::Command,
    time::Duration,
};
use stead_node::flood::sensors::{Hook, Sensor, Sensors, sockets};
use stead_proto::telemetry::{BySource, Egress, KernelTcp, Sample, Uplink};
use stead_test_attribute::needs;

const COUNT: u16 = 500;
const N: u64 = 500;
/// The kernel's background packets (neighbour discovery, listener reports).
const BACKGROUND_MAX: u64 = 30;
/// Background packets between the readings of two sensors.
const BETWEEN_MAX: u64 = 3;

fn open() -> Sensors {
    let (sensors, missing) = Sensors::open("uplink");
    assert_eq!(missing, [], "every sensor works on this machine");
    sensors
}

/// Everything that was counted until `done`, and in one more reading.
fn collect(sensors: &mut Sensors, done: impl Fn(&Sample) -> bool) -> Sample {
    let mut sum = sensors.read();
    wait_for("the sensors", || {
        add(&mut sum, &sensors.read());
        done(&sum)
    });
    add(&mut sum, &sensors.read());
    sum
}

fn add(sum: &mut Sample, more: &Sample) {
    let (a, b) = (sum.egress.as_mut().unwrap(), more.egress.unwrap());
    a.syn.tcp += b.syn.tcp;
    a.syn.raw += b.syn.raw;
    a.syn.packet += b.syn.packet;
    a.syn.forwarded += b.syn.forwarded;
    a.syn_with_payload += b.syn_with_payload;
    a.syn_foreign += b.syn_foreign;
    a.syn_ack_matched += b.syn_ack_matched;
    a.rst_matched += b.rst_matched;
    a.syn_again += b.syn_again;
    a.raw_other += b.raw_other;
    a.segments += b.segments;
    a.destinations = a.destinations.max(b.destinations);
    a.top_per_mille = a.top_per_mille.max(b.top_per_mille);
    *sum.netdev_syn.as_mut().unwrap() += more.netdev_syn.unwrap();
    *sum.inbound_syn.as_mut().unwrap() += more.inbound_syn.unwrap();
    let (a, b) = (sum.kernel.as_mut().unwrap(), more.kernel.unwrap());
    a.active_opens += b.active_opens;
    a.syn_retransmits += b.syn_retransmits;
    a.forwarded_syn += b.forwarded_syn;
    let (a, b) = (sum.uplink.as_mut().unwrap(), more.uplink.unwrap());
    a.sent += b.sent;
    a.received += b.received;
}

/// The parts of a sample in which no sensor is missing.
fn parts(sample: &Sample) -> (Egress, u64, KernelTcp, Uplink) {
    (sample.egress.unwrap(), sample.netdev_syn.unwrap(), sample.kernel.unwrap(), sample.uplink.unwrap())
}

/// The expected counts for [`N`] SYNs sent in one way.
struct Row {
    what: String,
    syn: BySource,
    netdev: u64,
    active_opens: u64,
    forwarded: u64,
    with_payload: u64,
}

impl Row {
    fn new(what: &str, ipv6: bool) -> Self {
        Self {
            what: format!("{what}, {}", if ipv6 { "IPv6" } else { "IPv4" }),
            syn: BySource::default(),
            netdev: N,
            active_opens: 0,
            forwarded: 0,
            with_payload: 0,
        }
    }

    /// Sends, and compares every sensor with what it has to see.
    fn check(self, bench: &Bench, sensors: &mut Sensors, send: impl FnOnce()) {
        sensors.read();
        let heard_before = received_by_peer(bench);
        send();
        let seen = self.syn.sum();
        let counted = collect(sensors, |sum| {
            let (egress, netdev, _, uplink) = parts(sum);
            let answered = egress.rst_matched + egress.syn_ack_matched;
            egress.syn.sum() >= seen && netdev >= self.netdev && uplink.sent >= N && answered >= seen
        });
        let (egress, netdev, kernel, uplink) = parts(&counted);
        let heard = received_by_peer(bench) - heard_before;
        println!(
            "MATRIX {:44} opens {:3} | netdev {:3} | tc: tcp {:3} raw {:3} packet {:3} forwarded {:3} payload {:3} \
             rst {:3} segments {:4} | uplink {:4} | peer {:4}",
            self.what,
            kernel.active_opens,
            netdev,
            egress.syn.tcp,
            egress.syn.raw,
            egress.syn.packet,
            egress.syn.forwarded,
            egress.syn_with_payload,
            egress.rst_matched,
            egress.segments,
            uplink.sent,
            heard
        );
        let what = &self.what;
        assert_eq!(egress.syn, self.syn, "{what}: by source");
        assert_eq!(netdev, self.netdev, "{what}: at netdev egress");
        assert_eq!(kernel.active_opens, self.active_opens, "{what}: ActiveOpens");
        assert_eq!(kernel.forwarded_syn, self.forwarded, "{what}: forwarded");
        assert_eq!(egress.syn_with_payload, self.with_payload, "{what}: with payload");
        assert_eq!((egress.syn_foreign, egress.syn_again), (0, 0), "{what}");
        assert_eq!(egress.rst_matched, seen, "{what}: each was refused by the peer");
        assert!((N..=N + BACKGROUND_MAX).contains(&uplink.sent), "{what}: the uplink sent {}", uplink.sent);
        assert!(heard >= N, "{what}: the peer heard {heard}");
        let identity =
            netdev.saturating_sub(kernel.active_opens + kernel.syn_retransmits + kernel.forwarded_syn);
        let forged = if self.active_opens + self.forwarded == 0 { self.netdev } else { 0 };
        assert_eq!(identity, forged, "{what}: the estimate without BPF");
        if seen > 0 {
            let apart = egress.segments.abs_diff(uplink.sent);
            assert!(apart <= BETWEEN_MAX, "{what}: {apart} packets went around tc");
            assert_eq!((egress.destinations, egress.top_per_mille), (1, 1_000), "{what}");
        } else {
            let around = uplink.sent.saturating_sub(egress.segments);
            assert!(around.abs_diff(N) <= BETWEEN_MAX, "{what}: {around} packets went around tc");
        }
    }
}

/// Waits until earlier SYNs have left the one-second window.
fn forget_destinations(sensors: &mut Sensors) {
    wait_for("a second to pass", || sensors.read().egress.unwrap().destinations == 0);
}

fn received_by_peer(bench: &Bench) -> u64 {
    bench.at_peer(|| {
        let text = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap();
        let line = text.lines().find_map(|line| line.trim().strip_prefix("wire:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    })
}

fn peer(ipv6: bool) -> IpAddr {
    if ipv6 { PEER6.into() } else { PEER4.into() }
}

fn raw_syn(ipv6: bool, number: u16) -> Syn {
    Syn::new(ipv6, 20_000 + number)
}

#[needs(root, "ip", "nft")]
#[test]
fn each_way_of_sending_is_counted_by_the_expected_sensors() {
    for hook in [Hook::Tcx, Hook::Clsact] {
        bench(move |bench| {
            let (mut sensors, missing) = Sensors::open_at("uplink", hook);
            assert_eq!((missing.as_slice(), sensors.hook()), (&[][..], Some(hook)));
            let uplink = bench.uplink.ifindex;
            let around_all = xdp::Xdp::open(uplink);
            for ipv6 in [false, true] {
                forget_destinations(&mut sensors);
                let row = Row::new("connect()", ipv6);
                let row = Row { syn: BySource { tcp: N, ..row.syn }, active_opens: N, ..row };
                row.check(bench, &mut sensors, || {
                    senders::connect(SocketAddr::new(peer(ipv6), CLOSED), COUNT);
                });

                let row = Row::new("raw", ipv6);
                let row = Row { syn: BySource { raw: N, ..row.syn }, ..row };
                row.check(bench, &mut sensors, || {
                    send_raw(|n| (peer(ipv6), raw_syn(ipv6, n).packet()), COUNT);
                });

                let row = Row::new("raw with payload", ipv6);
                let row = Row { syn: BySource { raw: N, ..row.syn }, with_payload: N, ..row };
                row.check(bench, &mut sensors, || {
                    let loaded = |n| Syn { payload: vec![7; 896], ..raw_syn(ipv6, 1_000 + n) };
                    send_raw(|n| (peer(ipv6), loaded(n).packet()), COUNT);
                });

                let row = Row::new("AF_PACKET", ipv6);
                let row = Row { syn: BySource { packet: N, ..row.syn }, ..row };
                row.check(bench, &mut sensors, || {
                    send_frames(uplink, false, |n| raw_syn(ipv6, 2_000 + n).frame(), COUNT);
                });

                let row = Row::new("AF_PACKET with PACKET_QDISC_BYPASS", ipv6);
                row.check(bench, &mut sensors, || {
                    send_frames(uplink, true, |n| raw_syn(ipv6, 3_000 + n).frame(), COUNT);
                });

                let row = Row { netdev: 0, ..Row::new("AF_XDP", ipv6) };
                row.check(bench, &mut sensors, || {
                    (0..COUNT).for_each(|n| around_all.send(&raw_syn(ipv6, 4_000 + n).frame()));
                });
            }
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn forwarded_connections_are_in_a_class_of_their_own_and_not_taken_for_forged() {
    bench(|bench| {
        let inner = Inner::behind(bench);
        let mut sensors = open();
        for ipv6 in [false, true] {
            forget_destinations(&mut sensors);
            let row = Row::new("forwarded", ipv6);
            let row = Row { syn: BySource { forwarded: N, ..row.syn }, forwarded: N, ..row };
            row.check(bench, &mut sensors, || {
                inner.run(|| senders::connect(SocketAddr::new(peer(ipv6), CLOSED), COUNT));
            });
        }
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn vlan_tags_hide_nothing_from_tc() {
    bench(|bench| {
        let mut sensors = open();
        for ipv6 in [false, true] {
            for tags in [&[0x8100][..], &[0x88a8, 0x8100]] {
                let uplink = bench.uplink.ifindex;
                sensors.read();
                send_frames(uplink, false, |n| tagged(tags, &raw_syn(ipv6, n).frame()), COUNT);
                let counted = collect(&mut sensors, |sum| parts(sum).0.syn.sum() >= N);
                let (egress, netdev, _, _) = parts(&counted);
                println!("MATRIX AF_PACKET, {} VLAN tags: tc {:?} netdev {netdev}", tags.len(), egress.syn);
                assert_eq!(egress.syn, BySource { packet: N, ..BySource::default() });
                // A limitation documented in syn_counter_nft.rs; update that if nft changes.
                assert_eq!(netdev, 0);
            }
        }
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn answers_are_matched_and_our_own_answers_are_not_connections() {
    bench(|bench| {
        let mut sensors = open();
        let there = bench.at_peer(|| [TcpListener::bind((PEER4, 0)), TcpListener::bind((PEER6, 0))]);
        for listener in there {
            let to = listener.unwrap();
            sensors.read();
            senders::connect(to.local_addr().unwrap(), 100);
            let counted = collect(&mut sensors, |sum| parts(sum).0.syn_ack_matched >= 100);
            let (egress, ..) = parts(&counted);
            assert_eq!((egress.syn.tcp, egress.syn_ack_matched, egress.rst_matched), (100, 100, 0));
        }
        // Inbound connections, each answered by a SYN-ACK of ours, and refused ones, answered by a RST.
        for address in [IpAddr::V4(HERE4), IpAddr::V6(HERE6)] {
            let listener = TcpListener::bind((address, 0)).unwrap();
            let to = listener.local_addr().unwrap();
            sensors.read();
            bench.at_peer(|| {
                senders::connect(to, 100);
                senders::connect(SocketAddr::new(address, CLOSED), 100);
            });
            let counted = collect(&mut sensors, |sum| parts(sum).3.received >= 200);
            let (egress, netdev, kernel, _) = parts(&counted);
            assert_eq!(counted.inbound_syn, Some(200));
            assert_eq!((egress.syn.sum(), netdev, kernel.active_opens), (0, 0, 0));
            assert_eq!((egress.syn_ack_matched, egress.rst_matched), (0, 0));
        }
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn connections_from_other_servers_of_the_mesh_are_counted_by_server() {
    bench(|bench| {
        let mut sensors = open();
        // A refused connection has arrived when it ends.
        let connect_to = |to: IpAddr| bench.at_peer(|| senders::connect(SocketAddr::new(to, CLOSED), 100));
        let all: BTreeSet<IpAddr> = [PEER4.into(), PEER6.into(), "192.0.2.77".parse().unwrap()].into();
        sensors.follow_members(all);
        assert_eq!(sensors.busiest_peer(), None);
        for (from, to) in [(IpAddr::V4(PEER4), IpAddr::V4(HERE4)), (PEER6.into(), HERE6.into())] {
            connect_to(to);
            let loudest = sensors.busiest_peer();
            assert!(loudest.is_some_and(|(address, rate)| address == from && rate > 0), "{loudest:?}");
            assert_eq!(sensors.busiest_peer(), None, "each SYN is reported once");
        }
        sensors.follow_members(BTreeSet::new());
        connect_to(HERE4.into());
        assert_eq!(sensors.busiest_peer(), None, "an unknown host");
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn retransmissions_are_distinguished_from_a_flood_of_identical_syns() {
    bench(|_| {
        let mut sensors = open();
        // No host has these addresses, but the frames go to the peer.
        ip("neigh replace 10.77.0.99 lladdr 02:00:00:00:00:02 dev uplink nud permanent");
        ip("neigh replace fd77::99 lladdr 02:00:00:00:00:02 dev uplink nud permanent");
        let mut waiting = senders::ask_in_vain("10.77.0.99:9".parse().unwrap(), 30);
        waiting.extend(senders::ask_in_vain("[fd77::99]:9".parse().unwrap(), 30));
        let counted = collect(&mut sensors, |sum| parts(sum).2.syn_retransmits >= 60);
        drop(waiting);
        let (egress, netdev, kernel, _) = parts(&counted);
        assert_eq!((egress.syn.tcp, egress.syn_again), (120, 60));
        assert_eq!(egress.syn_again, kernel.syn_retransmits);
        assert_eq!(netdev - kernel.active_opens - kernel.syn_retransmits, 0, "the estimate without BPF");

        // An identical raw SYN counts as a retransmission only as often as a kernel would retry.
        let to: IpAddr = "10.77.0.99".parse().unwrap();
        send_raw(|_| (to, Syn { to, ..raw_syn(false, 1) }.packet()), 100);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.raw >= 100);
        assert_eq!(parts(&counted).0.syn_again, 10);
        // The same ports with another sequence number: each one is a SYN of its own.
        send_raw(|n| (to, Syn { to, sequence: n.into(), ..raw_syn(false, 2) }.packet()), 100);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.raw >= 100);
        assert_eq!(parts(&counted).0.syn_again, 0);
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn spoofed_sources_are_counted_but_new_local_addresses_are_not() {
    bench(|_| {
        let mut sensors = open();
        let from = |n: u16| IpAddr::V4(Ipv4Addr::from(0x0a4d_0000 + 0x8000 + u32::from(n)));
        send_raw(|n| (PEER4.into(), Syn { from: from(n), ..raw_syn(false, n) }.packet()), COUNT);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.raw >= N);
        assert_eq!((parts(&counted).0.syn.raw, parts(&counted).0.syn_foreign), (N, N));

        ip("addr add 10.77.0.50/24 dev uplink");
        ip("addr add fd77::50/64 dev uplink nodad");
        for (from, ipv6) in [("10.77.0.50", false), ("fd77::50", true)] {
            let from: IpAddr = from.parse().unwrap();
            send_raw(|n| (peer(ipv6), Syn { from, ..raw_syn(ipv6, n) }.packet()), 100);
        }
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.raw >= 200);
        assert_eq!((parts(&counted).0.syn.raw, parts(&counted).0.syn_foreign), (200, 0));
        // A local route makes a whole network ours.
        ip("route add local 10.90.0.0/24 dev lo");
        let waiting =
            senders::ask_from(Ipv4Addr::new(10, 90, 0, 5).into(), SocketAddr::new(PEER4.into(), CLOSED), 50);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.tcp >= 50);
        drop(waiting);
        assert_eq!((parts(&counted).0.syn.tcp, parts(&counted).0.syn_foreign), (50, 0));
        // A removed address stays local for packets in flight.
        ip("addr del 10.77.0.50/24 dev uplink");
        let from: IpAddr = "10.77.0.50".parse().unwrap();
        send_raw(|n| (PEER4.into(), Syn { from, ..raw_syn(false, n) }.packet()), 100);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.raw >= 100);
        assert_eq!(parts(&counted).0.syn_foreign, 0);
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn destinations_and_the_most_frequent_one_are_reported() {
    bench(|_| {
        let mut sensors = open();
        ip("route add 198.18.0.0/15 via 10.77.0.2");
        let to = |n: u16| {
            IpAddr::V4(if n.is_multiple_of(4) {
                Ipv4Addr::new(198, 18, 0, 7)
            } else {
                Ipv4Addr::from(0xc613_0000 + u32::from(n))
            })
        };
        send_raw(|n| (to(n), Syn { to: to(n), ..raw_syn(false, n) }.packet()), 1_000);
        let counted = sensors.read();
        let egress = counted.egress.unwrap();
        assert_eq!(egress.syn.raw, 1_000);
        let (distinct, share) = (egress.destinations, egress.top_per_mille);
        println!("FIGURE 751 destinations estimated as {distinct}; a share of 250 ‰ as {share} ‰");
        assert!((676..=826).contains(&distinct), "751 destinations were estimated as {distinct}");
        assert!((250..=265).contains(&share), "a quarter was estimated as {share} ‰");
        assert_eq!(sensors.top().unwrap().address, to(0));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn other_raw_packets_are_counted_separately() {
    bench(|bench| {
        let mut sensors = open();
        let uplink = bench.uplink.ifindex;
        let packet = |protocol| ip_packet(HERE4.into(), PEER4.into(), protocol, &[0; 40]);
        for (protocol, expected) in [(17, 100), (47, 100), (1, 0), (112, 0), (6, 0)] {
            sensors.read();
            send_raw(|_| (PEER4.into(), packet(protocol)), 50);
            send_frames(uplink, false, |_| ethernet(PEER4.into(), &packet(protocol)), 50);
            let counted = collect(&mut sensors, |sum| parts(sum).3.sent >= 100);
            assert_eq!(parts(&counted).0.raw_other, expected, "protocol {protocol}");
            assert_eq!(parts(&counted).0.syn.sum(), 0, "protocol {protocol}");
        }
        // Ordinary UDP is not counted.
        let socket = std::net::UdpSocket::bind((HERE4, 0)).unwrap();
        (0..100).for_each(|_| drop(socket.send_to(b"x", (PEER4, 9))));
        let counted = collect(&mut sensors, |sum| parts(sum).3.sent >= 100);
        assert_eq!(parts(&counted).0.raw_other, 0);
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_deleted_uplink_is_reported_and_monitored_again_when_it_returns() {
    bench(|bench| {
        let mut sensors = open();
        ip("link del uplink");
        let counted = sensors.read();
        assert_eq!((counted.egress, counted.netdev_syn, counted.uplink), (None, None, None));
        assert!(counted.kernel.is_some(), "this one does not depend on the uplink");
        let missing: Vec<Sensor> = sensors.missing().iter().map(|missing| missing.sensor).collect();
        assert_eq!(missing, [Sensor::Egress, Sensor::Netdev, Sensor::Uplink]);
        assert!(sensors.missing()[0].to_string().contains("uplink is gone"), "{}", sensors.missing()[0]);

        ip("link add uplink address 02:00:00:00:00:01 type veth peer name far");
        for command in ["link set uplink up", "link set far up", "addr add 10.77.0.1/24 dev uplink"] {
            ip(command);
        }
        assert_ne!(common::link_named("uplink").ifindex, bench.uplink.ifindex);
        wait_for("the sensors to see again", || {
            sensors.read();
            sensors.missing().is_empty()
        });
        let uplink = common::link_named("uplink").ifindex;
        send_frames(uplink, false, |n| raw_syn(false, n).frame(), 100);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.packet >= 100);
        assert_eq!((parts(&counted).0.syn.packet, parts(&counted).1), (100, 100));

        // A rename loses no sensor.
        ip("link set uplink name renamed");
        sensors.read();
        assert_eq!(sensors.missing(), []);
        send_frames(uplink, false, |n| raw_syn(false, n).frame(), 100);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.packet >= 100);
        assert_eq!((parts(&counted).0.syn.packet, parts(&counted).1), (100, 100));
        assert!(parts(&counted).3.sent >= 100);
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_flushed_filter_is_reported_and_restored() {
    bench(|bench| {
        let (mut sensors, missing) = Sensors::open_at("uplink", Hook::Clsact);
        assert_eq!(missing, []);
        for flush in ["filter del dev uplink egress", "qdisc del dev uplink clsact"] {
            assert!(Command::new("tc").args(flush.split_whitespace()).status().unwrap().success());
            let mut blind = false;
            wait_for("the sensor to report it", || {
                blind |= sensors.read().egress.is_none();
                blind && sensors.missing().is_empty()
            });
            send_frames(bench.uplink.ifindex, false, |n| raw_syn(false, n).frame(), 100);
            let counted = collect(&mut sensors, |sum| parts(sum).0.syn.packet >= 100);
            assert_eq!(parts(&counted).0.syn.packet, 100, "{flush}");
        }
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_removed_nft_table_is_reported_and_restored() {
    bench(|bench| {
        let mut sensors = open();
        let uplink = bench.uplink.ifindex;
        let nft = |arguments: &str| {
            assert!(Command::new("nft").args(arguments.split_whitespace()).status().unwrap().success());
        };
        nft("add table inet theirs");
        nft(&format!("delete table netdev stead_sensor_{uplink}"));
        assert_eq!(sensors.read().netdev_syn, None, "not zero");
        assert_eq!(sensors.missing()[0].sensor, Sensor::Netdev);
        wait_for("the table", || sensors.read().netdev_syn.is_some());
        assert_eq!(sensors.missing(), []);
        send_frames(uplink, false, |n| raw_syn(false, n).frame(), 100);
        let counted = collect(&mut sensors, |sum| parts(sum).0.syn.packet >= 100);
        assert_eq!(parts(&counted).1, 100);
        drop(sensors);
        let tables = Command::new("nft").args(["list", "tables"]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&tables.stdout), "table inet theirs\n");
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn dropped_sensors_leave_nothing_behind_and_others_programs_alone() {
    for hook in [Hook::Tcx, Hook::Clsact] {
        bench(move |bench| {
            use stead_node::kernel::gate::{Gate, GateConfig};
            let config = GateConfig {
                uplink_ifindex: bench.uplink.ifindex,
                instance: "test-mesh".into(),
                addresses: vec![common::VIP4.into()],
                notes: None,
                wanted: None,
            };
            let (_gate, shortfalls) = Gate::open(&config).unwrap();
            assert_eq!(shortfalls, []);
            let attached = || {
                [TcAttachType::Ingress, TcAttachType::Egress]
                    .map(|side| SchedClassifier::query_tcx(c"uplink", side).unwrap().1.len())
            };
            let filters = || {
                let shown =
                    Command::new("tc").args(["filter", "show", "dev", "uplink", "egress"]).output().unwrap();
                String::from_utf8(shown.stdout).unwrap()
            };
            let sensors = Sensors::open_at("uplink", hook).0;
            assert_eq!(sensors.hook(), Some(hook));
            match hook {
                Hook::Tcx => assert_eq!(attached(), [2, 2]),
                Hook::Clsact => assert!(filters().contains("sensor_egress"), "{}", filters()),
            }
            drop(sensors);
            // A program that another test is starting holds a copy of each descriptor for a moment.
            wait_for("only the gate to stay", || attached() == [1, 1]);
            assert_eq!(filters(), "");
            let tables = Command::new("nft").args(["list", "tables"]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&tables.stdout), "");
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn unavailable_sensors_are_reported_with_their_impact() {
    common::bench(|_| {
        let (mut sensors, missing) = Sensors::open("nowhere");
        let which: Vec<Sensor> = missing.iter().map(|missing| missing.sensor).collect();
        assert_eq!(which, [Sensor::Egress, Sensor::Netdev, Sensor::Uplink]);
        let counted = sensors.read();
        assert_eq!((counted.egress, counted.netdev_syn, counted.uplink), (None, None, None));

        for path in ["/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"] {
            if std::path::Path::new(path).exists() {
                rustix::mount::mount_bind("/dev/null", path).unwrap();
            }
        }
        let (_, missing) = Sensors::open("uplink");
        assert_eq!(missing.len(), 1, "{missing:?}");
        println!("MISSING {}", missing[0]);
        assert!(missing[0].to_string().contains("install the package nftables"), "{}", missing[0]);

        use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
        let none = CapabilitySet::empty();
        set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
            .unwrap();
        let (mut sensors, missing) = Sensors::open("uplink");
        let which: Vec<Sensor> = missing.iter().map(|missing| missing.sensor).collect();
        assert_eq!(which, [Sensor::Egress, Sensor::Netdev]);
        for missing in &missing {
            println!("MISSING {missing}");
        }
        let counted = sensors.read();
        assert!(counted.kernel.is_some() && counted.uplink.is_some());
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn raw_and_packet_sockets_are_listed_with_their_owners() {
    common::bench(|bench| {
        assert_eq!(sockets::open_sockets().unwrap(), []);
        let _raw = [senders::raw_socket(false), senders::raw_socket(true)];
        let _packet = common::packet_socket(&bench.uplink, 3);
        let found = sockets::open_sockets().unwrap();
        let kinds: Vec<_> = found.iter().map(|socket| (socket.kind, socket.protocol)).collect();
        use sockets::SocketKind::{Packet, Raw4, Raw6};
        assert_eq!(kinds, [(Raw4, 255), (Raw6, 255), (Packet, 3)]);
        for socket in found {
            let owner = socket.owner.expect("it is this process");
            assert_eq!(owner.pid, std::process::id());
            assert!(owner.program.unwrap().contains(env!("CARGO_CRATE_NAME")));
        }
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn the_packet_count_is_available_without_a_full_reading() {
    bench(|bench| {
        let mut sensors = open();
        sensors.read();
        let quiet = sensors.passed().unwrap();
        send_frames(bench.uplink.ifindex, false, |n| raw_syn(false, n).frame(), 100);
        let flooded = sensors.passed().unwrap();
        assert!(flooded >= quiet + 100 && sensors.passed().unwrap() >= flooded, "{quiet}, then {flooded}");
        assert!(sensors.read().uplink.unwrap().sent >= 100, "the reading still counts them");
        assert!(sensors.passed().unwrap() < 100);
        ip("link del uplink");
        assert_eq!(sensors.passed(), None);
    });
}

#[needs(release_tier, root, "ip", "nft")]
#[test]
fn a_reading_is_cheap_enough_for_ten_a_second() {
    bench(|bench| {
        let mut sensors = open();
        let uplink = bench.uplink.ifindex;
        let cpu = || {
            let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
            Duration::new(time.tv_sec.try_into().unwrap(), time.tv_nsec.try_into().unwrap())
        };
        let mut idle = Duration::ZERO;
        let mut busy = Duration::ZERO;
        for n in 0..1_000 {
            let begun = cpu();
            sensors.read();
            idle += cpu() - begun;
            send_frames(uplink, false, |_| raw_syn(false, n).frame(), 1);
            let begun = cpu();
            sensors.read();
            busy += cpu() - begun;
        }
        println!("FIGURE 1000 readings: {idle:?} of CPU when idle, {busy:?} with SYNs in each");
        // A tenth of a core at ten readings a second. Loose, for debug builds: it catches only big
        // regressions.
        assert!(idle < Duration::from_secs(10) && busy < Duration::from_secs(10));
    });
}
