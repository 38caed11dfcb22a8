//! The limit on raw-socket SYNs, which the kernel enforces without the agent.

use super::*;
use stead_node::flood::sensors::RawSynLimit;
use stead_proto::guard::{Prefix, Rate};
use stead_test_attribute::needs;

const RATE: Rate = Rate { per_second: 10, burst: 20 };

fn limit(spared: &[&str]) -> RawSynLimit {
    let prefix = |text: &&str| {
        let (address, bits) = text.split_once('/').unwrap();
        Prefix { address: address.parse().unwrap(), bits: bits.parse().unwrap() }
    };
    RawSynLimit { rate: RATE, spared: spared.iter().map(prefix).collect() }
}

/// Sends SYNs and returns their counts.
fn counts_for(sensors: &mut Sensors, send: impl FnOnce()) -> Egress {
    sensors.read();
    send();
    parts(&collect(sensors, |sum| parts(sum).0.syn.sum() >= N)).0
}

/// Sends SYNs and waits until each was dropped, or refused by the peer.
fn counted(sensors: &mut Sensors, send: impl FnOnce()) -> Egress {
    sensors.read();
    send();
    let counted = collect(sensors, |sum| {
        let (egress, ..) = parts(sum);
        egress.syn.sum() >= N && egress.rst_matched + egress.syn_cut >= N
    });
    let (egress, .., uplink) = parts(&counted);
    assert!(
        egress.segments.abs_diff(uplink.sent) <= BETWEEN_MAX,
        "dropped SYNs must not reach the uplink: {} segments, {} sent",
        egress.segments,
        uplink.sent
    );
    egress
}

#[needs(root, "ip", "nft")]
#[test]
fn raw_syns_are_limited_by_the_kernel_alone() {
    for hook in [Hook::Tcx, Hook::Clsact] {
        bench(move |bench| {
            let (mut sensors, missing) = Sensors::open_at("uplink", hook);
            assert_eq!((missing.as_slice(), sensors.hook()), (&[][..], Some(hook)));
            for ipv6 in [false, true] {
                for frames in [false, true] {
                    // Rewriting the limit does not refill the burst.
                    wait_for("the burst to refill", {
                        let free =
                            stead_node::base::clock::now().after(stead_proto::time::Span::from_ms(2_100));
                        move || stead_node::base::clock::now() >= free
                    });
                    sensors.limit_raw_syns(limit(&[]));
                    let begun = stead_node::base::clock::now();
                    let egress = counted(&mut sensors, || {
                        if frames {
                            let frame = |n| raw_syn(ipv6, n).frame();
                            send_frames(bench.uplink.ifindex, false, frame, COUNT);
                        } else {
                            send_raw(|n| (peer(ipv6), raw_syn(ipv6, n).packet()), COUNT);
                        }
                    });
                    let seconds = stead_node::base::clock::now().since(begun).as_ms() / 1_000 + 1;
                    let most = u64::from(RATE.burst) + seconds * u64::from(RATE.per_second);
                    let left = N - egress.syn_cut;
                    assert_eq!(egress.syn.forged(), N, "each is counted, ipv6 {ipv6}, frames {frames}");
                    assert_eq!(egress.rst_matched, left, "exactly the SYNs that were not dropped arrive");
                    assert!(
                        (u64::from(RATE.burst)..=most).contains(&left),
                        "{left} of {N} left in {seconds} s, ipv6 {ipv6}, frames {frames}"
                    );
                }
            }
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn ordinary_and_exempt_syns_pass() {
    bench(|bench| {
        let mut sensors = open();
        sensors.limit_raw_syns(limit(&["10.77.0.0/24", "fd77::2/128"]));
        for ipv6 in [false, true] {
            let egress = counted(&mut sensors, || {
                senders::connect(SocketAddr::new(peer(ipv6), CLOSED), COUNT);
            });
            assert_eq!((egress.syn.tcp, egress.syn_cut), (N, 0), "a TCP socket");
            let raw_syn = |n| (peer(ipv6), raw_syn(ipv6, n).packet());
            let egress = counted(&mut sensors, || send_raw(raw_syn, COUNT));
            assert_eq!((egress.syn.raw, egress.syn_cut), (N, 0), "to a destination that the site allows");
        }
        let inner = Inner::behind(bench);
        let egress = counted(&mut sensors, || {
            inner.run(|| senders::connect(SocketAddr::new(peer(false), CLOSED), COUNT));
        });
        assert_eq!((egress.syn.forwarded, egress.syn_cut), (N, 0), "of a container");

        // Removing one exemption limits that destination again, but not the other.
        sensors.limit_raw_syns(limit(&["fd77::2/128"]));
        let raw = |ipv6| move |n| (peer(ipv6), raw_syn(ipv6, 3_000 + n).packet());
        assert!(counted(&mut sensors, || send_raw(raw(false), COUNT)).syn_cut > N / 2);
        assert_eq!(counted(&mut sensors, || send_raw(raw(true), COUNT)).syn_cut, 0);
    });
}

/// Finds the limit's BPF map, as malware with root could. `slack` distinguishes it from those of other tests.
fn limit_of(slack: u64) -> aya::maps::Array<aya::maps::MapData, [u64; 2]> {
    let maps = aya::maps::loaded_maps().filter_map(Result::ok);
    let named = maps.filter(|map| map.name_as_str() == Some("sensor_limit"));
    named
        .filter_map(|map| aya::maps::MapData::from_id(map.id()).ok())
        .filter_map(|map| aya::maps::Map::Array(map).try_into().ok())
        .find(|map: &aya::maps::Array<_, [u64; 2]>| map.get(&0, 0).is_ok_and(|[_, is]| is == slack))
        .expect("it is in the kernel")
}

#[needs(root, "ip", "nft")]
#[test]
fn a_cleared_limit_is_reported_and_restored() {
    bench(|_| {
        let mut sensors = open();
        let rate = Rate { per_second: 10, burst: 23 };
        sensors.limit_raw_syns(RawSynLimit { rate, spared: vec![] });
        limit_of(2_300_000_000).set(0, &[0, 0], 0).unwrap();
        wait_for("the sensor to report it", || {
            sensors.read();
            sensors.missing().iter().any(|lacking| lacking.why.contains("limit on raw-socket SYNs"))
        });
        let raw = |n| (peer(false), raw_syn(false, n).packet());
        assert!(counted(&mut sensors, || send_raw(raw, COUNT)).syn_cut > N / 2, "the limit is restored");
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_killed_agents_limit_stays_until_the_next_agent_takes_over() {
    goes_on(|killed, pinned| {
        // A killed process closes everything and removes nothing.
        let stash = pinned.with_file_name("stash");
        std::fs::rename(pinned, &stash).unwrap();
        drop(killed);
        std::fs::rename(&stash, pinned).unwrap();
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn the_limit_also_survives_a_clean_exit() {
    goes_on(|ended, _| ended.leave());
}

fn goes_on(end: impl FnOnce(Sensors, &std::path::Path) + Send + 'static) {
    let pin = std::path::Path::new("/sys/fs/bpf/stead/here-sensor");
    let attached = || SchedClassifier::query_tcx(c"uplink", TcAttachType::Egress).unwrap().1.len();
    bench(move |bench| {
        let pinned = pin.join(bench.uplink.ifindex.to_string()).join("sensor_egress");
        let mut first = open();
        first.limit_raw_syns(limit(&[]));
        first.pin("here");
        // As if an earlier one had been killed on an interface that is gone.
        let gone = pin.join("4000000");
        std::fs::create_dir(&gone).unwrap();
        end(first, &pinned);

        let before = received_by_peer(bench);
        send_raw(|n| (peer(false), raw_syn(false, n).packet()), COUNT);
        let heard = received_by_peer(bench) - before;
        assert!((1..N / 2).contains(&heard), "{heard} of {N} left with no agent running");

        let mut successor = open();
        successor.limit_raw_syns(limit(&[]));
        successor.pin("here");
        wait_for("the predecessor's program to go", || attached() == 1);
        assert!(!gone.exists(), "what is left on other interfaces goes, too");
        let egress = counted(&mut successor, || {
            send_raw(|n| (peer(false), raw_syn(false, 1_000 + n).packet()), COUNT);
        });
        assert_eq!((egress.syn.raw, egress.rst_matched), (N, N - egress.syn_cut), "counted once");

        drop(successor);
        wait_for("the successor's program to go", || attached() == 0);
        assert!(!pin.exists(), "nothing is left behind");
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_virtual_machine_on_a_bridge_is_no_raw_socket() {
    bench(|_| {
        let guest = senders::tap_device("guest");
        for command in [
            "link add br0 type bridge",
            "link set guest master br0",
            "link set uplink master br0",
            "link set guest up",
            "link set br0 up",
        ] {
            ip(command);
        }
        let mut sensors = open();
        sensors.limit_raw_syns(limit(&[]));
        sensors.read();
        wait_for("the bridge to forward", || {
            let frame = Syn { from: Ipv4Addr::new(10, 77, 0, 9).into(), ..raw_syn(false, 0) }.frame();
            std::io::Write::write_all(&mut &guest, &frame).unwrap();
            sensors.read().egress.unwrap().syn.sum() > 0
        });
        let egress = counts_for(&mut sensors, || {
            for n in 0..COUNT {
                let syn = Syn { from: Ipv4Addr::new(10, 77, 0, 9).into(), ..raw_syn(false, n) };
                std::io::Write::write_all(&mut &guest, &syn.frame()).unwrap();
            }
        });
        assert_eq!((egress.syn, egress.syn_cut), (BySource { forwarded: N, ..BySource::default() }, 0));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_header_torn_into_fragments_hides_no_syn() {
    bench(|_| {
        let mut sensors = open();
        sensors.limit_raw_syns(limit(&[]));
        sensors.read();
        // A first fragment with only eight bytes of the SYN, as `nmap -f` sends.
        let first = |n| {
            let mut packet = raw_syn(false, n).packet();
            packet.truncate(28);
            packet[2..4].copy_from_slice(&28_u16.to_be_bytes());
            packet[6] = 0x20;
            (peer(false), packet)
        };
        let egress = counts_for(&mut sensors, || send_raw(first, COUNT));
        assert_eq!((egress.syn.raw, egress.raw_other), (N, 0));
        assert!(egress.syn_cut > N / 2, "{} of {N} were dropped", egress.syn_cut);
    });
}
