//! Connections survive turning the SYN proxy on and off, and the agent's exit.

use super::*;
use stead_test_attribute::needs;

/// All other tables, and the sysctls that a SYN proxy setup might change.
fn others_rules() -> String {
    let rules = rules_of_all();
    let tables = rules.split_inclusive("\n}\n").filter(|table| !table.contains("stead_shield"));
    let settings = [
        "netfilter/nf_conntrack_tcp_loose",
        "netfilter/nf_conntrack_max",
        "ipv4/tcp_syncookies",
        "ipv4/tcp_timestamps",
    ];
    let settings = settings.map(|name| fs::read_to_string(format!("/proc/sys/net/{name}")).unwrap());
    tables.map(str::to_owned).chain(settings).collect()
}

/// Turns the proxy on and off twice, with connections of every kind open.
fn assert_no_disruption(bench: &Bench, what: &str, flooded: bool) {
    let mut syn_proxy = open();
    let foreign = others_rules();
    let visitors = [false, true].map(|ipv6| Visitors::start(bench, ipv6));
    let while_served = |wait| meanwhile(&visitors, wait);
    let come = || [false, true].map(|ipv6| (Download::start(bench, ipv6), Idler::start(bench, ipv6)));
    let flood = flooded.then(|| Flood::start(bench, false, PORT));
    while_served(Duration::from_millis(500));

    let mut stay: Vec<_> = come().into();
    syn_proxy.enable(&endpoint()).unwrap();
    assert!(syn_proxy.is_raised());
    while_served(GRACE);
    // These connections have been idle since before the proxy started, so conntrack has never seen them.
    stay.iter_mut().for_each(|(_, idler)| idler.echo().unwrap());
    stay.extend(come());
    while_served(Duration::from_millis(500));
    drop(flood);
    syn_proxy.disable().unwrap();
    stay.extend(come());
    while_served(Duration::from_millis(500));
    syn_proxy.enable(&endpoint()).unwrap();
    stay.extend(come());
    while_served(Duration::from_millis(500));
    syn_proxy.disable().unwrap();
    while_served(GRACE);
    let results = visitors.map(Visitors::stop);
    // Three rounds of a download and an idler per family: two proxied, and one that cannot be told from them.
    tend_until(&mut syn_proxy, State::Draining { connections: 12 });
    let received: Vec<_> = stay.iter().map(|(download, _)| download.received()).collect();
    wait_for("the downloads to go on", || {
        stay.iter().zip(&received).all(|((download, _), then)| download.received() > *then)
    });
    for (download, mut idler) in stay {
        idler.echo().unwrap();
        let bytes = download.stop().unwrap();
        assert!(bytes > 100_000, "{bytes}");
    }
    tend_until(&mut syn_proxy, State::Lowered);
    for (family, results) in ["IPv4", "IPv6"].iter().zip(&results) {
        println!("ACROSS {what}, {family}: {}", results.report());
        assert_eq!(results.failures, [""; 0]);
    }
    assert_eq!(others_rules(), foreign);
    assert!(!rules_of_all().contains("stead_shield"), "nothing is left behind");
}

#[needs(release_tier, root, "ip", "nft")]
#[test]
fn toggling_the_proxy_fails_no_request_or_download() {
    site(|bench| assert_no_disruption(bench, "no firewall, no flood", false));
    site_alone(|bench| assert_no_disruption(bench, "no firewall, flood", true));
}

#[needs(release_tier, root, "ip", "nft")]
#[test]
fn toggling_the_proxy_disrupts_nothing_behind_a_strict_firewall() {
    let strict = |loose: &'static str, flooded| {
        move |bench: &Bench| {
            nft(FIREWALL);
            sysctl("netfilter/nf_conntrack_tcp_loose", loose);
            assert_no_disruption(bench, &format!("strict firewall, loose={loose}"), flooded);
        }
    };
    site_alone(strict("1", true));
    site(strict("0", false));
}

#[needs(root, "ip", "nft")]
#[test]
fn a_killed_agents_proxy_is_turned_off_by_the_next_agent() {
    site(|bench| {
        let before = Download::start(bench, false);
        let mut syn_proxy = open();
        syn_proxy.enable(&endpoint()).unwrap();
        let [a, b] = [false, true].map(|ipv6| Download::start(bench, ipv6));
        std::mem::forget(syn_proxy);

        let (mut syn_proxy, warnings) = SynProxy::open("uplink");
        assert_eq!(warnings, [ProxyWarning::Abandoned { guarded: 2 }]);
        assert!(matches!(syn_proxy.state(), State::Draining { .. }));
        tend_until(&mut syn_proxy, State::Draining { connections: 3 });
        let syns = counts().unwrap().syns;
        for ipv6 in [false, true] {
            bench.at_peer(|| visit(vip(ipv6)).unwrap());
        }
        assert_eq!(counts().unwrap().syns, syns, "SYNs go to the listener");
        let all = [before, a, b];
        std::thread::sleep(GRACE);
        let then = all.each_ref().map(Download::received);
        wait_for("the downloads to go on", || all.iter().zip(then).all(|(one, then)| one.received() > then));
        assert_eq!(syn_proxy.maintain().unwrap(), State::Draining { connections: 3 });
        for download in all {
            download.stop().unwrap();
        }
        tend_until(&mut syn_proxy, State::Lowered);
        assert!(!rules_of_all().contains("stead_shield"));
        assert_eq!(syn_proxy.close().unwrap(), State::Lowered);
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_closed_proxy_keeps_draining_and_the_next_agent_removes_it() {
    site(|bench| {
        let mut syn_proxy = open();
        syn_proxy.enable(&endpoint()).unwrap();
        let download = Download::start(bench, false);
        assert_eq!(syn_proxy.close().unwrap(), State::Draining { connections: 1 });
        let (mut syn_proxy, _) = SynProxy::open("uplink");
        let then = download.received();
        wait_for("the download to go on", || download.received() > then);
        download.stop().unwrap();
        tend_until(&mut syn_proxy, State::Lowered);
        assert!(!rules_of_all().contains("stead_shield"));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn enabling_checks_the_port_count_and_is_idempotent() {
    site(|_| {
        let mut syn_proxy = open();
        assert!(matches!(syn_proxy.enable(&[]), Err(SynProxyError::Nothing)));
        assert!(matches!(syn_proxy.enable(&[(VIP4.into(), vec![])]), Err(SynProxyError::Nothing)));
        let many = [(VIP4.into(), (1..=65).collect())];
        assert!(matches!(syn_proxy.enable(&many), Err(SynProxyError::TooMany(65))));
        syn_proxy.disable().unwrap();
        assert_eq!(syn_proxy.state(), State::Lowered);

        syn_proxy.enable(&endpoint()).unwrap();
        let rules = rules_of_all();
        let twice: Vec<_> = endpoint().into_iter().chain(endpoint()).collect();
        syn_proxy.enable(&twice).unwrap();
        let without_time = |text: &str| {
            text.lines().filter(|line| !line.contains("expires")).map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(without_time(&rules_of_all()), without_time(&rules));
        syn_proxy.enable(&[(VIP4.into(), vec![PORT, 9])]).unwrap();
        let rules = rules_of_all();
        assert!(rules.contains("10.77.0.100 . 9") && !rules.contains("fd77::100 . 8080"), "{rules}");
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn enabling_is_quick_with_thousands_of_connections() {
    site(|bench| {
        let idlers: Vec<_> = (0..2_000).map(|number| Idler::start(bench, number % 2 == 0)).collect();
        let mut syn_proxy = open();
        let start = Instant::now();
        syn_proxy.enable(&endpoint()).unwrap();
        let raised = start.elapsed();
        for mut idler in idlers {
            idler.echo().unwrap();
        }
        let start = Instant::now();
        let full: Vec<Queue> = queues(&[PORT]).unwrap();
        println!("FIGURE raised around 2000 connections in {raised:?}; queues read in {:?}", start.elapsed());
        assert_eq!(full, [Queue { port: PORT, used: 0, max: u32::try_from(BACKLOG).unwrap() }; 2]);
    });
}

/// Connects while the peer's ACKs are dropped, runs `change`, then stops dropping them.
pub(super) fn connect_across(bench: &Bench, to: SocketAddr, change: impl FnOnce()) -> TcpStream {
    bench.at_peer(|| {
        nft("table inet lossy { chain out { type filter hook output priority 0; tcp flags & (syn | ack) == ack drop; }; }")
    });
    let mut stream = bench.at_peer(|| TcpStream::connect(to).unwrap());
    stream.set_read_timeout(Some(Duration::from_secs(8))).unwrap();
    stream.write_all(b"echo\nhello").unwrap();
    change();
    bench.at_peer(|| nft("delete table inet lossy"));
    stream
}

pub(super) fn is_answered(mut stream: &TcpStream) {
    let mut heard = [0; 5];
    stream.read_exact(&mut heard).unwrap();
    assert_eq!(&heard, b"hello");
}

/// The window shifts of both sides, as the listener's connection knows them.
fn scales_of(stream: &TcpStream) -> String {
    let port = stream.local_addr().unwrap().port();
    let output =
        Command::new("ss").args(["-tinH", &format!("sport = :{PORT} and dport = :{port}")]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.split_whitespace().find(|word| word.starts_with("wscale:")).unwrap_or("none").to_owned()
}

#[needs(root, "ip", "nft")]
#[test]
fn a_handshake_survives_any_change_of_the_proxy() {
    site(|bench| {
        // Every handshake holds a cookie, as in a flood.
        sysctl("ipv4/tcp_syncookies", "2");
        for ipv6 in [false, true] {
            let mut syn_proxy = open();
            let native = connect_across(bench, vip(ipv6), || {});
            is_answered(&native);
            let usual = scales_of(&native);
            assert_ne!(usual, "none");

            let refused = counts().unwrap().refused;
            let raising = connect_across(bench, vip(ipv6), || syn_proxy.enable(&endpoint()).unwrap());
            is_answered(&raising);
            assert_eq!(scales_of(&raising), usual, "the kernel's cookie came to the listener");
            assert_eq!(counts().unwrap().refused, refused);

            syn_proxy.disable().unwrap();
            // Not proxied, but only the kernel knows that, so draining waits for it.
            tend_until(&mut syn_proxy, State::Draining { connections: 1 });
            drop((native, raising));
            tend_until(&mut syn_proxy, State::Lowered);
        }

        // With the proxy, an ACK that was lost is made up for by a probe. Not for IPv6: see rules.rs.
        let mut syn_proxy = open();
        let native = connect_across(bench, vip(false), || {});
        is_answered(&native);
        let usual = scales_of(&native);
        syn_proxy.enable(&endpoint()).unwrap();
        let raised = connect_across(bench, vip(false), || {});
        is_answered(&raised);
        assert_eq!(scales_of(&raised), usual);
        let lowering = connect_across(bench, vip(false), || syn_proxy.disable().unwrap());
        is_answered(&lowering);
        assert_eq!(scales_of(&lowering), usual, "the proxy's cookie came to the proxy");
        tend_until(&mut syn_proxy, State::Draining { connections: 2 });
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_dial_that_was_lost_is_tried_again() {
    site(|bench| {
        let mut syn_proxy = open();
        syn_proxy.enable(&endpoint()).unwrap();
        for ipv6 in [false, true] {
            nft(
                "table inet lossy { chain in { type filter hook input priority 0; iif lo tcp flags syn drop; }; }",
            );
            let mut stream = bench.at_peer(|| TcpStream::connect(vip(ipv6)).unwrap());
            stream.set_read_timeout(Some(Duration::from_secs(8))).unwrap();
            stream.write_all(b"echo\nhello").unwrap();
            let dialled = || {
                let table = fs::read_to_string("/proc/thread-self/net/nf_conntrack").unwrap();
                table.lines().any(|line| line.contains("SYN_SENT"))
            };
            wait_for("a dial", dialled);
            nft("delete table inet lossy");
            is_answered(&stream);
        }
    });
}
