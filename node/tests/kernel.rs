//! The lease gate against the real kernel: two hosts on a wire, in namespaces of their own.
//!
//! Datagrams carry the time at which they were sent. "Nothing leaves after the expiry" is therefore exact:
//! no datagram that was sent at or after it may ever arrive, however the machine is loaded.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod common;
#[path = "kernel/frames.rs"]
mod frames;
#[path = "kernel/ports.rs"]
mod ports;

use common::{
    Bench, Datagram, HERE_MAC, HERE4, HERE6, PEER4, PEER6, Sender, Tap, VIP4, VIP6, bench, in_ms, ip,
    packet_socket, percentiles, wait_for, wait_until,
};
use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    time::{Duration, Instant as Stopwatch},
};
use stead_node::base::clock::now;
use stead_node::kernel::gate::{FallbackLevel, FallbackReason, Gate, GateConfig, GateError, PacketGate};
use stead_node::vip::Vip;
use stead_proto::time::{Instant, Span};
use stead_test_attribute::needs;

const BOTH: [IpAddr; 2] = [IpAddr::V4(VIP4), IpAddr::V6(VIP6)];
const EXACT: [FallbackLevel; 2] = [FallbackLevel::Tcx, FallbackLevel::Clsact];
const GATES: [FallbackLevel; 3] = [FallbackLevel::Tcx, FallbackLevel::Clsact, FallbackLevel::Nft];

fn config(bench: &Bench, wanted: FallbackLevel) -> GateConfig {
    GateConfig {
        uplink_ifindex: bench.uplink.ifindex,
        instance: "test-mesh".into(),
        addresses: BOTH.to_vec(),
        notes: None,
        wanted: Some(wanted),
    }
}

/// A gate at exactly this fallback level.
fn gate_on(bench: &Bench, level: FallbackLevel) -> Gate {
    let (gate, fallback_reasons) = Gate::open(&config(bench, level)).unwrap();
    assert_eq!((gate.level(), fallback_reasons), (level, vec![]));
    gate
}

fn signed_us(later: Instant, earlier: Instant) -> i64 {
    i64::try_from(later.as_ns()).unwrap() / 1_000 - i64::try_from(earlier.as_ns()).unwrap() / 1_000
}

/// The datagrams that the peer received. Call it after the sender has stopped.
fn heard(bench: &Bench, tap: &Tap) -> Vec<Datagram> {
    bench.mark_end();
    tap.datagrams()
}

fn late(heard: &[Datagram], expiry: Instant) -> Vec<i64> {
    let late = heard.iter().filter(|datagram| datagram.sent >= expiry);
    late.map(|datagram| signed_us(datagram.sent, expiry)).collect()
}

#[needs(root, "ip")]
#[test]
fn nothing_leaves_after_the_expiry_while_the_owner_does_nothing() {
    for level in EXACT {
        bench(move |bench| {
            bench.hold_addresses();
            let mut gate = gate_on(bench, level);
            let tap = bench.tap();
            let (mut last_sent_us, mut last_read_us) = (vec![], vec![]);
            for round in 0..20 {
                let address = BOTH[round % 2];
                let (expiry, heard) = std::thread::scope(|scope| {
                    let ear = scope.spawn(|| tap.datagrams());
                    let sender = Sender::start(address, Duration::from_micros(5));
                    let expiry = in_ms(50);
                    gate.set(address, expiry).unwrap();
                    wait_until(expiry.after(Span::from_ms(30)));
                    sender.stop();
                    bench.mark_end();
                    (expiry, ear.join().unwrap())
                });
                assert!(heard.len() > 100, "{} datagrams were let out before the expiry", heard.len());
                assert_eq!(late(&heard, expiry), Vec::<i64>::new(), "sent after the expiry, and heard");
                let last = heard.last().unwrap();
                last_sent_us.push(signed_us(last.sent, expiry));
                last_read_us.push(signed_us(heard.iter().map(|d| d.read).max().unwrap(), expiry));
            }
            println!(
                "FIGURE {level}: last datagram handed to the kernel, µs after expiry: {}",
                percentiles(last_sent_us)
            );
            println!(
                "FIGURE {level}: last datagram read at the peer, µs after expiry: {}",
                percentiles(last_read_us)
            );
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn a_closed_gate_stops_arp_icmp_tcp_and_nd_and_nothing_else() {
    for level in GATES {
        bench(move |bench| {
            bench.hold_addresses();
            let mut gate = gate_on(bench, level);
            let own = [IpAddr::V4(HERE4), IpAddr::V6(HERE6)];
            for (address, own) in BOTH.into_iter().zip(own) {
                assert!(!resolves(bench, address), "{level}: {address} is closed from the start");
                assert!(!echoes(bench, address) && !connects(bench, address), "{level}: closed {address}");
                gate.set(address, in_ms(20_000)).unwrap();
                wait_for("the gate to open", || resolves(bench, address));
                assert!(echoes(bench, address) && connects(bench, address), "{level}: open {address}");
                gate.close(address).unwrap();
                // The peer knows the hardware address now, so this is about IP alone.
                assert!(
                    !echoes(bench, address) && !connects(bench, address),
                    "{level}: closed again {address}"
                );
                assert!(!resolves(bench, address), "{level}: {address} is closed again");
                assert!(
                    resolves(bench, own) && echoes(bench, own) && connects(bench, own),
                    "{level}: {own} must not be gated"
                );
            }
            gate.forget(VIP4.into()).unwrap();
            assert!(connects(bench, VIP4.into()), "{level}: a forgotten address is not gated");
            assert!(matches!(gate.set(VIP4.into(), in_ms(1)), Err(GateError::NotWatched(_))));
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn an_established_connection_stands_still_after_the_expiry_and_goes_on_when_reopened() {
    for level in GATES {
        bench(move |bench| {
            bench.hold_addresses();
            let mut gate = gate_on(bench, level);
            gate.set(VIP4.into(), in_ms(20_000)).unwrap();
            wait_for("the gate to open", || resolves(bench, VIP4.into()));
            let listener = TcpListener::bind((VIP4, 0)).unwrap();
            let to = listener.local_addr().unwrap();
            let mut far = bench.at_peer(|| TcpStream::connect(to).unwrap());
            let (mut near, _) = listener.accept().unwrap();
            near.write_all(b"1").unwrap();
            assert_eq!(read_one(&mut far, Duration::from_secs(2)), Some(b'1'));
            gate.close(VIP4.into()).unwrap();
            near.write_all(b"2").unwrap();
            assert_eq!(read_one(&mut far, Duration::from_millis(300)), None);
            gate.set(VIP4.into(), in_ms(20_000)).unwrap();
            assert_eq!(read_one(&mut far, Duration::from_secs(5)), Some(b'2'));
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn renewals_keep_the_traffic_going_without_a_lost_datagram() {
    for (level, lease_ms, beat_ms) in
        [(FallbackLevel::Tcx, 500, 3), (FallbackLevel::Clsact, 500, 3), (FallbackLevel::Nft, 500, 25)]
    {
        bench(move |bench| {
            bench.hold_addresses();
            let mut gate = gate_on(bench, level);
            gate.set(VIP4.into(), in_ms(20_000)).unwrap();
            wait_for("the gate to open", || resolves(bench, VIP4.into()));
            let tap = bench.tap();
            let sender = Sender::start(VIP4.into(), Duration::from_micros(200));
            let mut cost_ns = vec![];
            let end = in_ms(1_000);
            while now() < end {
                let start = Stopwatch::now();
                gate.set(VIP4.into(), in_ms(lease_ms)).unwrap();
                cost_ns.push(i64::try_from(start.elapsed().as_nanos()).unwrap());
                std::thread::sleep(Duration::from_millis(beat_ms));
            }
            gate.set(VIP4.into(), in_ms(20_000)).unwrap();
            let sent = sender.stop();
            let numbers: Vec<u64> = heard(bench, &tap).iter().map(|datagram| datagram.number).collect();
            assert_eq!(numbers, (0..sent).collect::<Vec<_>>(), "{level}: every datagram arrived, in order");
            println!(
                "FIGURE {level}: set() of a busy address, ns: {} ({sent} datagrams, 0 lost)",
                percentiles(cost_ns)
            );
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn when_close_returns_nothing_more_is_let_out() {
    for level in GATES {
        bench(move |bench| {
            bench.hold_addresses();
            let mut gate = gate_on(bench, level);
            let tap = bench.tap();
            let mut took_us = vec![];
            for round in 0..10 {
                let address = BOTH[round % 2];
                gate.set(address, in_ms(20_000)).unwrap();
                wait_for("the gate to open", || resolves(bench, address));
                tap.drain();
                let sender = Sender::start(address, Duration::from_micros(5));
                tap.find(Duration::from_secs(5), |frame| common::datagram(frame).is_some()).expect("traffic");
                let start = now();
                gate.close(address).unwrap();
                let closed = now();
                took_us.push(signed_us(closed, start));
                wait_until(closed.after(Span::from_ms(20)));
                sender.stop();
                let heard = heard(bench, &tap);
                assert_eq!(
                    late(&heard, closed),
                    Vec::<i64>::new(),
                    "{level}: sent after close() had returned, and heard"
                );
            }
            println!("FIGURE {level}: close() takes, µs: {}", percentiles(took_us));
        });
    }
}

#[needs(root, "ip")]
#[test]
fn a_late_expiry_is_taken_back_by_an_earlier_one() {
    bench(|bench| {
        bench.hold_addresses();
        let mut gate = gate_on(bench, FallbackLevel::Tcx);
        let tap = bench.tap();
        let sender = Sender::start(VIP4.into(), Duration::from_micros(50));
        gate.set(VIP4.into(), in_ms(20_000)).unwrap();
        let expiry = in_ms(30);
        gate.set(VIP4.into(), expiry).unwrap();
        wait_until(expiry.after(Span::from_ms(30)));
        sender.stop();
        let heard = heard(bench, &tap);
        assert!(!heard.is_empty());
        assert_eq!(late(&heard, expiry), Vec::<i64>::new());
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn the_nft_gate_closes_within_its_slack() {
    bench(|bench| {
        bench.hold_addresses();
        let mut gate = gate_on(bench, FallbackLevel::Nft);
        let tap = bench.tap();
        let mut over_us = vec![];
        for round in 0..10 {
            let address = BOTH[round % 2];
            tap.drain();
            let sender = Sender::start(address, Duration::from_micros(50));
            let expiry = in_ms(300);
            gate.set(address, expiry).unwrap();
            wait_until(expiry.after(Span::from_ms(200)));
            sender.stop();
            let heard = heard(bench, &tap);
            let last = heard.iter().map(|datagram| datagram.sent).max().expect("some were let out");
            over_us.push(signed_us(last, expiry));
        }
        println!(
            "FIGURE nft: last datagram handed to the kernel, µs after expiry: {}",
            percentiles(over_us.clone())
        );
        let slack_us = i64::try_from(FallbackLevel::Nft.slack_ms()).unwrap() * 1_000;
        assert!(over_us.iter().all(|us| *us <= slack_us), "{over_us:?}");
    });
}

#[needs(root, "ip")]
#[test]
fn the_lifetime_gate_closes_by_itself() {
    bench(|bench| {
        let mut gate = gate_on(bench, FallbackLevel::Lifetime);
        let mut vip = Vip::open().unwrap();
        let expiry = in_ms(1_000);
        gate.watch(VIP4.into()).unwrap();
        gate.set(VIP4.into(), expiry).unwrap();
        vip.claim(VIP4.into(), bench.uplink.ifindex, now(), expiry).unwrap();
        let tap = bench.tap();
        let sender = Sender::start(VIP4.into(), Duration::from_micros(200));
        // It is over when the bound socket can send no more.
        let mut last = None;
        while let Some((_, frame)) =
            tap.find(Duration::from_millis(400), |frame| common::datagram(frame).is_some())
        {
            last = common::datagram(&frame);
            assert!(now() < expiry.after(Span::from_ms(10_000)), "it never stopped");
        }
        sender.stop();
        let over_us = signed_us(last.expect("traffic").1, expiry);
        println!("FIGURE lifetime: last datagram handed to the kernel, µs after expiry: {over_us}");
        // No upper bound: the kernel promises none (see `FallbackLevel::slack_ms`), only that it ends.
        assert!(over_us > 0, "the address has to last as long as the lease");

        vip.claim(VIP4.into(), bench.uplink.ifindex, now(), in_ms(20_000)).unwrap();
        assert!(connects(bench, VIP4.into()));
        gate.close(VIP4.into()).unwrap();
        assert!(!resolves(bench, VIP4.into()));
        gate.close(VIP4.into()).unwrap();
    });
}

/// The agent process of [`the_gate_outlives_its_agent`]: opens the gate, prints the expiry, and idles.
fn be_the_agent(ifindex: u32, level: &str) -> ! {
    let level = *FallbackLevel::ALL.iter().find(|known| known.to_string() == level).unwrap();
    let config = GateConfig {
        uplink_ifindex: ifindex,
        instance: "test-mesh".into(),
        addresses: BOTH.to_vec(),
        notes: None,
        wanted: Some(level),
    };
    let (mut gate, _) = Gate::open(&config).unwrap();
    let expiry = in_ms(800);
    gate.set(VIP4.into(), expiry).unwrap();
    println!("\nREADY {}", expiry.as_ns());
    loop {
        std::thread::park();
    }
}

fn spawn_agent(bench: &Bench, level: FallbackLevel) -> (Child, Instant) {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--nocapture", "the_gate_outlives_its_agent"])
        .env("STEAD_TEST_AGENT", format!("{}:{level}", bench.uplink.ifindex))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let ready = lines.map_while(Result::ok).find_map(|line| line.strip_prefix("READY ").map(str::to_owned));
    let expiry = Instant::from_ns(ready.expect("the agent opened its gate").parse().unwrap());
    (child, expiry)
}

#[needs(root, "ip", "nft")]
#[test]
fn the_gate_outlives_its_agent() {
    if let Ok(role) = std::env::var("STEAD_TEST_AGENT") {
        let (ifindex, level) = role.split_once(':').unwrap();
        be_the_agent(ifindex.parse().unwrap(), level);
    }
    for (level, signal) in [
        (FallbackLevel::Tcx, "KILL"),
        (FallbackLevel::Clsact, "KILL"),
        (FallbackLevel::Nft, "KILL"),
        (FallbackLevel::Tcx, "STOP"),
    ] {
        bench(move |bench| {
            bench.hold_addresses();
            let (mut agent, expiry) = spawn_agent(bench, level);
            let tap = bench.tap();
            wait_for("the gate to open", || resolves(bench, VIP4.into()));
            let sender = Sender::start(VIP4.into(), Duration::from_micros(20));
            let kill =
                Command::new("sh").args(["-c", &format!("kill -{signal} {}", agent.id())]).status().unwrap();
            assert!(kill.success());
            let gone = now();
            wait_until(expiry.after(Span::from_ms(200)));
            sender.stop();
            let heard = heard(bench, &tap);
            agent.kill().unwrap();
            agent.wait().unwrap();
            assert!(heard.iter().any(|datagram| datagram.sent > gone), "it stays open until the expiry");
            let allowed =
                if level == FallbackLevel::Nft { Span::from_ms(level.slack_ms()) } else { Span::ZERO };
            assert_eq!(late(&heard, expiry.after(allowed)), Vec::<i64>::new(), "{level} after SIG{signal}");
            let last = heard.iter().map(|datagram| datagram.sent).max().unwrap();
            println!(
                "FIGURE {level}, agent SIG{signal}: last datagram {} µs after expiry",
                signed_us(last, expiry)
            );
            assert!(!resolves(bench, VIP4.into()), "the gate stays closed");
        });
    }
}

#[needs(root, "ip")]
#[test]
fn a_restarted_agent_finds_an_unexpired_lease_open_and_traffic_never_stops() {
    for level in EXACT {
        bench(move |bench| {
            bench.hold_addresses();
            let expiry = in_ms(20_000);
            let mut earlier = gate_on(bench, level);
            earlier.set(VIP4.into(), expiry).unwrap();
            drop(earlier);
            assert!(resolves(bench, VIP4.into()));
            let tap = bench.tap();
            let open = Sender::start(VIP4.into(), Duration::from_micros(20));
            for _ in 0..5 {
                let gate = gate_on(bench, level);
                assert_eq!(
                    gate.expiries(),
                    [(VIP4.into(), Some(expiry)), (VIP6.into(), Some(Instant::ZERO))]
                );
            }
            let sent = open.stop();
            let numbers: Vec<u64> = heard(bench, &tap).iter().map(|datagram| datagram.number).collect();
            assert_eq!(numbers, (0..sent).collect::<Vec<_>>(), "{level}");
        });
    }
}

/// The pins of the first gate are out of reach: another BPF file system hides them.
#[needs(root, "ip")]
#[test]
fn an_orphaned_gate_is_overruled() {
    bench(|bench| {
        bench.hold_addresses();
        let directory = tempfile::tempdir().unwrap();
        let config =
            GateConfig { notes: Some(directory.path().join("gate")), ..config(bench, FallbackLevel::Tcx) };
        let open = || Gate::open(&config).unwrap().0;
        let mut earlier = open();
        earlier.set(VIP4.into(), in_ms(10)).unwrap();
        drop(earlier);
        let mounted = Command::new("mount").args(["-t", "bpf", "bpf", "/sys/fs/bpf"]).status().unwrap();
        assert!(mounted.success());
        drop(open());
        let mut gate = open();
        assert!(!resolves(bench, VIP4.into()));
        gate.set(VIP4.into(), in_ms(20_000)).unwrap();
        assert!(resolves(bench, VIP4.into()) && connects(bench, VIP4.into()));
        gate.close(VIP4.into()).unwrap();
        assert!(!resolves(bench, VIP4.into()));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_closed_address_stays_closed_across_restarts_and_level_changes() {
    bench(|bench| {
        bench.hold_addresses();
        drop(gate_on(bench, FallbackLevel::Tcx));
        let tap = bench.tap();
        let closed = Sender::start(VIP6.into(), Duration::from_micros(20));
        for level in [
            FallbackLevel::Tcx,
            FallbackLevel::Clsact,
            FallbackLevel::Clsact,
            FallbackLevel::Nft,
            FallbackLevel::Nft,
            FallbackLevel::Clsact,
            FallbackLevel::Tcx,
            FallbackLevel::Nft,
            FallbackLevel::Tcx,
        ] {
            drop(gate_on(bench, level));
        }
        assert!(closed.stop() > 1_000);
        assert_eq!(heard(bench, &tap).len(), 0);
        // No earlier level remains that would keep it closed.
        let mut gate = gate_on(bench, FallbackLevel::Tcx);
        gate.set(VIP6.into(), in_ms(20_000)).unwrap();
        assert!(connects(bench, VIP6.into()));
    });
}

#[needs(root, "ip")]
#[test]
fn an_uplink_that_vanished_and_came_back_is_gated_again() {
    bench(|bench| {
        drop(gate_on(bench, FallbackLevel::Tcx));
        let index = bench.uplink.ifindex;
        ip("link del uplink");
        assert!(matches!(Gate::open(&config(bench, FallbackLevel::Tcx)), Err(GateError::Uplink { .. })));
        ip(&format!("link add uplink index {index} address 02:00:00:00:00:01 type veth peer name far"));
        ip("link set uplink up");
        ip("link set far up");
        bench.hold_addresses();
        ip(&format!("route add {PEER4} dev uplink"));
        ip(&format!("neigh replace {PEER4} lladdr 02:00:00:00:00:02 dev uplink"));
        let tap = Tap(packet_socket(&common::link_named("far"), 3));
        let mut gate = gate_on(bench, FallbackLevel::Tcx);
        let expiry = in_ms(50);
        gate.set(VIP4.into(), expiry).unwrap();
        let sender = Sender::start(VIP4.into(), Duration::from_micros(50));
        wait_until(expiry.after(Span::from_ms(50)));
        sender.stop();
        ip(&format!("addr add {HERE4}/32 dev uplink"));
        let heard = heard(bench, &tap);
        assert!(heard.len() > 10);
        assert_eq!(late(&heard, expiry), Vec::<i64>::new());
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn uninstalling_leaves_nothing_behind() {
    for level in GATES {
        bench(move |bench| {
            bench.hold_addresses();
            drop(gate_on(bench, level));
            assert!(!connects(bench, VIP4.into()));
            Gate::uninstall("test-mesh").unwrap();
            assert!(connects(bench, VIP4.into()) && connects(bench, VIP6.into()), "{level}");
            let left = std::fs::read_dir("/sys/fs/bpf/stead").map_or(0, |entries| entries.count());
            assert_eq!(left, 0, "{level}");
            if level == FallbackLevel::Nft {
                let tables = Command::new("nft").args(["list", "tables"]).output().unwrap();
                assert_eq!(String::from_utf8_lossy(&tables.stdout), "", "{level}");
            }
            let filters =
                Command::new("tc").args(["filter", "show", "dev", "uplink", "egress"]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&filters.stdout), "", "{level}");
            Gate::uninstall("test-mesh").unwrap();
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn unavailable_levels_are_reported_with_reason_and_cost() {
    bench(|bench| {
        use rustix::mount::{MountFlags, mount, mount_bind};
        // No BPF file system, and no place to mount one.
        mount("none", "/sys/fs", "tmpfs", MountFlags::empty(), None).unwrap();
        let wanted = GateConfig { wanted: None, ..config(bench, FallbackLevel::Tcx) };
        let (gate, fallback_reasons) = Gate::open(&wanted).unwrap();
        assert_eq!(gate.level(), FallbackLevel::Nft);
        assert_eq!(levels(&fallback_reasons), [FallbackLevel::Clsact], "a shared cause is reported once");
        assert!(fallback_reasons[0].to_string().contains("/sys/fs/bpf"), "{}", fallback_reasons[0]);
        // No nft either.
        for path in ["/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"] {
            if std::path::Path::new(path).exists() {
                mount_bind("/dev/null", path).unwrap();
            }
        }
        let (gate, fallback_reasons) = Gate::open(&wanted).unwrap();
        assert_eq!(gate.level(), FallbackLevel::Lifetime);
        assert_eq!(levels(&fallback_reasons), [FallbackLevel::Clsact, FallbackLevel::Nft]);
        assert!(fallback_reasons[1].to_string().contains("nft"), "{}", fallback_reasons[1]);
        for fallback_reason in fallback_reasons {
            println!("SHORTFALL {fallback_reason}");
        }
    });
}

#[needs(root, "ip")]
#[test]
fn a_full_gate_rejects_more_addresses() {
    bench(|bench| {
        let mut gate = gate_on(bench, FallbackLevel::Tcx);
        let nth = |n: u8| IpAddr::V4(Ipv4Addr::new(10, 78, 0, n));
        for n in 2..64 {
            gate.watch(nth(n)).unwrap();
            gate.watch(nth(n)).unwrap();
        }
        assert!(matches!(gate.watch(nth(99)), Err(GateError::Full)));
        gate.forget(nth(5)).unwrap();
        gate.watch(nth(99)).unwrap();
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn bpf_is_not_used_if_its_pins_would_vanish_with_the_agent() {
    bench(|bench| {
        // Like a unit with a private mount namespace, on a host without a mounted BPF file system.
        rustix::mount::unmount("/sys/fs/bpf", rustix::mount::UnmountFlags::empty()).unwrap();
        let (gate, fallback_reasons) = Gate::open(&config(bench, FallbackLevel::Tcx)).unwrap();
        assert_eq!(
            (gate.level(), levels(&fallback_reasons)),
            (FallbackLevel::Nft, vec![FallbackLevel::Clsact])
        );
        assert!(fallback_reasons[0].to_string().contains("would end with it"), "{}", fallback_reasons[0]);
    });
}

#[needs(root, "ip")]
#[test]
fn without_privileges_the_bpf_levels_are_unavailable() {
    bench(|bench| {
        use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities};
        let none = CapabilitySet::empty();
        set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
            .unwrap();
        // A child of uid 0 would get its capabilities back.
        rustix::thread::set_no_new_privs(true).unwrap();
        let (gate, fallback_reasons) = Gate::open(&config(bench, FallbackLevel::Tcx)).unwrap();
        assert!(gate.level() > FallbackLevel::Clsact);
        // Both levels are reported once if they fail alike, but which map fails first is random.
        assert!(levels(&fallback_reasons).contains(&FallbackLevel::Clsact));
    });
}

#[needs("clang-14")]
#[test]
fn the_committed_objects_are_what_their_sources_compile_to() {
    for object in ["src/kernel/bpf/gate.bpf.o", "src/flood/sensors/bpf/sensor.bpf.o"] {
        let committed = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(object);
        let build = committed.with_file_name("build");
        let rebuilt = tempfile::NamedTempFile::new().unwrap();
        let status = Command::new(&build).arg(rebuilt.path()).status().unwrap();
        assert!(status.success(), "{} failed", build.display());
        let same = std::fs::read(rebuilt.path()).unwrap() == std::fs::read(&committed).unwrap();
        assert!(same, "{object} is stale: run {} and commit the result", build.display());
    }
}

fn levels(fallback_reasons: &[FallbackReason]) -> Vec<FallbackLevel> {
    fallback_reasons.iter().map(|fallback_reason| fallback_reason.level).collect()
}

/// Whether the peer gets an answer to an ARP request or a solicitation for `address`.
fn resolves(bench: &Bench, address: IpAddr) -> bool {
    use stead_node::vip::probe::{Probe, probe};
    bench.at_peer(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let wire = common::link_named("wire");
        let found = runtime.block_on(probe(&wire, address, Duration::from_millis(100))).unwrap();
        found == Probe::TakenBy(HERE_MAC)
    })
}

/// Whether the peer, which knows the hardware address, gets an echo from `address`.
fn echoes(bench: &Bench, address: IpAddr) -> bool {
    use socket2::{Domain, Protocol, Socket, Type};
    bench.at_peer(|| {
        ip(&format!("neigh replace {address} lladdr 02:00:00:00:00:01 dev wire nud permanent"));
        let (domain, protocol, request, reply, offset) = match address {
            IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, [8, 0, 0xf7, 0xff, 0, 0, 0, 0], 0, 20),
            IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, [128, 0, 0, 0, 0, 0, 0, 0], 129, 0),
        };
        let mut socket = Socket::new(domain, Type::RAW, Some(protocol)).unwrap();
        socket.connect(&std::net::SocketAddr::new(address, 0).into()).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        socket.send(&request).unwrap();
        let mut answer = [0; 256];
        let echoed = socket.read(&mut answer).is_ok_and(|_| answer[offset] == reply);
        ip(&format!("neigh del {address} dev wire"));
        echoed
    })
}

/// Whether the peer, which knows the hardware address, can open a TCP connection to `address`.
fn connects(bench: &Bench, address: IpAddr) -> bool {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let to = listener.local_addr().unwrap();
    bench.at_peer(|| {
        ip(&format!("neigh replace {address} lladdr 02:00:00:00:00:01 dev wire nud permanent"));
        let connected = TcpStream::connect_timeout(&to, Duration::from_millis(200)).is_ok();
        ip(&format!("neigh del {address} dev wire"));
        connected
    })
}

fn read_one(stream: &mut TcpStream, wait: Duration) -> Option<u8> {
    stream.set_read_timeout(Some(wait)).unwrap();
    let mut byte = [0];
    stream.read_exact(&mut byte).ok().map(|()| byte[0])
}
