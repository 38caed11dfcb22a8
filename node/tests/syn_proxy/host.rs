//! Hosts that lack something, or have rules of their own.

use super::*;
use rustix::mount::{UnmountFlags, unmount};
use stead_node::flood::syn_limit::{limiter::SynLimit, rules::FallbackLevel};
use stead_proto::guard::GuardPolicy;
use stead_test_attribute::needs;

#[needs(root, "ip", "nft")]
#[test]
fn the_proxy_does_not_admit_clients_that_the_firewall_blocks() {
    site(|bench| {
        nft(FIREWALL);
        let mut syn_proxy = open();
        syn_proxy.enable(&endpoint()).unwrap();
        for (from, ipv6) in [("10.77.0.3:0", false), ("[fd77::3]:0", true)] {
            let from: SocketAddr = from.parse().unwrap();
            let error = bench.at_peer(|| {
                let socket = Socket::new(Domain::for_address(from), Type::STREAM, None).unwrap();
                socket.bind(&from.into()).unwrap();
                socket.connect_timeout(&vip(ipv6).into(), Duration::from_millis(1_500)).unwrap_err()
            });
            assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
            bench.at_peer(|| visit(vip(ipv6)).unwrap());
        }
        assert_eq!(counts().unwrap().syns, 2, "the proxy saw only allowed clients");
    });
}

/// The packets in a counter of the SYN proxy.
fn counted(name: &str) -> u64 {
    let listed = nft(&format!("list counter inet stead_shield {name}"));
    listed.split_whitespace().skip_while(|word| *word != "packets").nth(1).unwrap().parse().unwrap()
}

#[needs(root, "ip", "nft")]
#[test]
fn ipv6_is_left_alone_where_the_kernels_proxy_would_drop_it() {
    site_alone(|bench| {
        let mut syn_proxy = open();
        syn_proxy.enable(&endpoint()).unwrap();
        let flood = Flood::through(Card::IsPlain, bench, true, PORT);
        wait_for("the flood to arrive", || counted("asked6") >= 100);
        nft("add table ip6 mute");
        if counted("answered6") > 0 {
            // This kernel's proxy answers, so it must stay on. A rule then simulates a kernel that does not.
            assert_eq!(syn_proxy.maintain().unwrap(), State::Raised);
            bench.at_peer(|| visit(vip(true)).unwrap());
            nft(
                "table ip6 mute { chain output { type filter hook output priority 0; tcp flags syn drop; }; }",
            );
            nft("reset counters table inet stead_shield");
        }
        let visitors = Visitors::start(bench, false);
        let mut report = None;
        wait_for("the proxy to report an error", || {
            report = syn_proxy.maintain().err();
            report.is_some()
        });
        assert!(matches!(report, Some(SynProxyError::Mute { family: "IPv6" })), "{report:?}");
        nft("delete table ip6 mute");
        bench.at_peer(|| visit(vip(true)).unwrap());
        assert!(syn_proxy.is_raised(), "it stays on for IPv4");
        meanwhile(std::slice::from_ref(&visitors), Duration::from_millis(500));
        drop(flood);
        assert_eq!(visitors.stop().failures, [""; 0]);
        assert_eq!(syn_proxy.maintain().unwrap(), State::Raised);
        let only6 = [(VIP6.into(), vec![PORT])];
        assert!(matches!(syn_proxy.enable(&only6), Err(SynProxyError::Mute { family: "IPv6" })));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_proxy_that_blocks_all_visitors_is_turned_off() {
    site_alone(|bench| {
        // Before the input hook: the proxy never sees an ACK.
        nft("table inet strict {
            chain prerouting {
                type filter hook prerouting priority -150;
                iif uplink tcp flags & (syn | ack) == ack ct state new drop
            }
        }");
        let mut syn_proxy = open();
        let _visitor = Idler::start(bench, false);
        syn_proxy.enable(&endpoint()).unwrap();
        let flood = Flood::start(bench, false, PORT);
        let (start, mut report) = (Instant::now(), None);
        while report.is_none() && start.elapsed() < Duration::from_secs(10) {
            report = syn_proxy.maintain().err();
            std::thread::sleep(Duration::from_millis(50));
        }
        std::assert_matches!(report, Some(SynProxyError::Starved));
        println!("FIGURE a proxy without ACKs was turned off after {:?}", start.elapsed());
        bench.at_peer(|| visit(vip(false)).unwrap());
        drop(flood);
        assert!(!syn_proxy.is_raised());
        assert!(matches!(syn_proxy.enable(&endpoint()), Err(SynProxyError::Starved)));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn cookies_are_enabled_and_restored_unless_changed_meanwhile() {
    site(|_| {
        for (found, changed_to, left) in [("0", None, 0), ("0", Some("2"), 2), ("1", None, 1), ("2", None, 2)]
        {
            sysctl("ipv4/tcp_syncookies", found);
            let (syn_proxy, warnings) = SynProxy::open("uplink");
            let switched_on = ProxyWarning::Cookies(CookieWarning::SwitchedOn);
            assert_eq!(warnings.contains(&switched_on), found == "0");
            assert_eq!(cookies::read().unwrap(), found.parse::<u8>().unwrap().max(1));
            if let Some(value) = changed_to {
                sysctl("ipv4/tcp_syncookies", value);
            }
            syn_proxy.close().unwrap();
            assert_eq!(cookies::read().unwrap(), left);
        }
        forbid_cookies();
        let (syn_proxy, warnings) = SynProxy::open("uplink");
        let Some(ProxyWarning::Cookies(warning @ CookieWarning::Off { .. })) = warnings.first() else {
            panic!("{warnings:?}")
        };
        println!("WARNING {warning}");
        syn_proxy.close().unwrap();
    });
}

/// As in a container: cookies are off and the setting is read-only.
fn forbid_cookies() {
    sysctl("ipv4/tcp_syncookies", "0");
    mount_bind("/proc/sys/net", "/proc/sys/net").unwrap();
    mount_remount("/proc/sys/net", MountFlags::BIND | MountFlags::RDONLY, "").unwrap();
}

#[needs(release_tier, root, "ip", "nft")]
#[test]
fn without_cookies_the_proxy_restores_service() {
    site_alone(|bench| {
        forbid_cookies();
        let (mut syn_proxy, _) = SynProxy::open("uplink");
        for ipv6 in [false, true] {
            let flood = Flood::start(bench, ipv6, PORT);
            let lost = visited(bench, ipv6);
            syn_proxy.enable(&endpoint()).unwrap();
            let start = Instant::now();
            let visitors = Visitors::start(bench, ipv6);
            while visitors.served() < 1_000 {
                assert!(start.elapsed() < Duration::from_secs(60), "{} served", visitors.served());
                std::thread::sleep(Duration::from_millis(10));
            }
            println!(
                "FIGURE without cookies, {}: {} before, 1000 served {:?} after raising",
                if ipv6 { "IPv6" } else { "IPv4" },
                lost.report(),
                start.elapsed()
            );
            println!("FIGURE meanwhile {}", visitors.stop().report());
            flood.stop();
            syn_proxy.disable().unwrap();
            tend_until(&mut syn_proxy, State::Lowered);
        }
    });
}

/// Puts a script in nft's place, in this test's mount namespace. Returns that place.
fn replace_nft(script: &str) -> &'static str {
    let places = ["/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"];
    let nft = places.into_iter().find(|path| fs::exists(path).unwrap()).expect("nftables is installed");
    let directory = tempfile::tempdir().unwrap();
    let fake = directory.path().join("nft");
    write_program(&fake, format!("#!/bin/sh\n{script}\n").as_bytes()).unwrap();
    mount_bind(&fake, nft).unwrap();
    nft
}

#[needs(release_tier, root, "ip", "nft")]
#[test]
fn without_synproxy_cookies_are_used_with_a_warning() {
    site_alone(|bench| {
        sysctl("ipv4/tcp_syncookies", "0");
        replace_nft("echo 'Error: Could not process rule: No such file or directory' >&2; exit 1");
        let (mut syn_proxy, warnings) = SynProxy::open("uplink");
        let [ProxyWarning::Cookies(CookieWarning::SwitchedOn), warning @ ProxyWarning::NoProxy { .. }] =
            &warnings[..]
        else {
            panic!("{warnings:?}")
        };
        println!("WARNING {warning}");
        let error = syn_proxy.enable(&endpoint()).unwrap_err();
        assert!(matches!(error, SynProxyError::NoProxy(_)), "{error}");
        assert_eq!((syn_proxy.state(), syn_proxy.maintain().unwrap()), (State::Lowered, State::Lowered));
        let flood = Flood::start(bench, false, PORT);
        let visitors = Visitors::start(bench, false);
        meanwhile(std::slice::from_ref(&visitors), Duration::from_secs(1));
        drop(flood);
        assert_eq!(visitors.stop().failures, [""; 0]);
        syn_proxy.close().unwrap();
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_hung_nft_does_not_hang_the_proxy() {
    site(|_| {
        let mut syn_proxy = open();
        replace_nft("exec sleep 60");
        let start = Instant::now();
        assert!(syn_proxy.enable(&endpoint()).is_err());
        let took = start.elapsed();
        println!("FIGURE a hanging nft cost {took:?}");
        assert!(took < Duration::from_secs(12), "{took:?}");
        assert_eq!(syn_proxy.state(), State::Lowered);
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn an_nft_that_is_too_slow_at_the_start_costs_neither_the_proxy_nor_the_limit() {
    site(|bench| {
        let place = replace_nft("exec sleep 60");
        let (mut syn_proxy, mut warnings) = SynProxy::open("uplink");
        let (mut syn_limit, _) =
            SynLimit::open("uplink", bench.uplink.ifindex, GuardPolicy::default()).unwrap();
        let lacks_proxy = |warning: &ProxyWarning| matches!(warning, ProxyWarning::NoProxy { .. });
        let warning = warnings.iter().find(|warning| lacks_proxy(warning)).unwrap().to_string();
        assert!(warning.contains("keeps trying"), "{warning}");
        assert_eq!(syn_limit.level(), FallbackLevel::None);

        unmount(place, UnmountFlags::DETACH).unwrap();
        syn_proxy.repeat_timed_out_probe(&mut warnings);
        syn_limit.verify().unwrap();
        assert!(!warnings.iter().any(lacks_proxy), "{warnings:?}");
        assert_eq!((syn_limit.level(), syn_limit.fallback_reasons()), (FallbackLevel::NetdevEgress, &[][..]));
    });
}
