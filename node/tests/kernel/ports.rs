//! The gate on ports of the host's own addresses, for endpoints that move by DNS.

use super::{Bench, EXACT, Gate, config, in_ms};
use crate::common::{HERE4, HERE6, PEER4, PEER6, bench};
use std::{
    collections::BTreeSet,
    io::{ErrorKind, Read as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::Command,
    time::{Duration, Instant as Stopwatch},
};
use stead_node::kernel::gate::PacketGate as _;
use stead_node::kernel::{gate::FallbackLevel, host_addresses::HostAddresses, reset_rule::ResetRule};
use stead_test_attribute::needs;
use stead_test_needs::time_limit;

/// A placeholder for the endpoint's address; no machine has it.
const NAME: &str = "100::7";
const SITE: u16 = 443;
const SSH: u16 = 22;
const OWN: [IpAddr; 2] = [IpAddr::V4(HERE4), IpAddr::V6(HERE6)];

struct Ports {
    gate: Gate,
    host_addresses: HostAddresses,
    name: IpAddr,
}

impl Ports {
    /// Closes the site's port, like an agent that does not hold the endpoint.
    fn guard(bench: &Bench, level: FallbackLevel) -> Self {
        let (mut gate, fallback_reasons) = Gate::open(&config(bench, level)).unwrap();
        assert_eq!((gate.level(), fallback_reasons), (level, vec![]));
        let (name, mut host_addresses) = (NAME.parse().unwrap(), gate.take_host_addresses().unwrap());
        gate.watch(name).unwrap();
        gate.bind(name, &[80, SITE]).unwrap();
        host_addresses.follow(&OWN.into(), &BTreeSet::new()).unwrap();
        Self { gate, host_addresses, name }
    }

    fn open(&mut self) {
        self.gate.set(self.name, in_ms(20_000)).unwrap();
    }
}

/// Connects from the peer.
fn visit(bench: &Bench, address: IpAddr, port: u16) -> Result<TcpStream, ErrorKind> {
    let to = SocketAddr::new(address, port);
    bench
        .at_peer(|| TcpStream::connect_timeout(&to, Duration::from_millis(300)).map_err(|error| error.kind()))
}

fn nft(script: &str) {
    let done = Command::new("nft").arg(script).status().unwrap();
    assert!(done.success(), "{script}");
}

fn listeners() -> Vec<TcpListener> {
    let at = |port| OWN.map(|address| TcpListener::bind((address, port)).unwrap());
    [SITE, SSH].into_iter().flat_map(at).collect()
}

#[needs(root, "ip", "nft")]
#[test]
fn a_closed_port_refuses_visitors_at_once_and_ssh_stays_open() {
    for level in EXACT {
        bench(move |bench| {
            let (mut ports, _listeners) = (Ports::guard(bench, level), listeners());
            ResetRule::of("test-mesh").ensure_installed().unwrap();
            for address in OWN {
                let begun = Stopwatch::now();
                let refused = visit(bench, address, SITE).map(drop);
                assert_eq!(refused, Err(ErrorKind::ConnectionRefused), "{level}: {address}");
                assert!(begun.elapsed() < time_limit(100), "{level}: {:?}", begun.elapsed());
                assert!(visit(bench, address, SSH).is_ok(), "{level}: {address} is not closed as a whole");
            }
            ports.open();
            for address in OWN {
                assert!(visit(bench, address, SITE).is_ok(), "{level}: {address} is open");
            }
            // Open connections are reset when the lease ends.
            let mut served = visit(bench, HERE4.into(), SITE).unwrap();
            ports.gate.close(ports.name).unwrap();
            let told = bench.at_peer(|| {
                use std::io::Write as _;
                served.write_all(b"GET").unwrap();
                served.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
                served.read(&mut [0]).map_err(|error| error.kind())
            });
            assert_eq!(told, Err(ErrorKind::ConnectionReset), "{level}");
        });
    }
}

#[needs(root, "ip", "nft")]
#[test]
fn a_closed_port_refuses_http3_at_once() {
    bench(|bench| {
        let _ports = Ports::guard(bench, FallbackLevel::Tcx);
        ResetRule::of("test-mesh").ensure_installed().unwrap();
        for (address, peer) in OWN.into_iter().zip([IpAddr::V4(PEER4), IpAddr::V6(PEER6)]) {
            let _server = UdpSocket::bind((address, SITE)).unwrap();
            let told = bench.at_peer(|| {
                let browser = UdpSocket::bind((peer, 0)).unwrap();
                browser.connect((address, SITE)).unwrap();
                browser.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
                browser.send(b"quic").unwrap();
                browser.recv(&mut [0]).map_err(|error| error.kind())
            });
            assert_eq!(told, Err(ErrorKind::ConnectionRefused), "{address}");
        }
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn a_port_closes_by_itself_and_the_other_servers_get_through() {
    bench(|bench| {
        let (mut ports, _listeners) = (Ports::guard(bench, FallbackLevel::Tcx), listeners());
        ResetRule::of("test-mesh").ensure_installed().unwrap();
        ports.gate.set(ports.name, in_ms(50)).unwrap();
        super::wait_until(in_ms(60));
        assert!(visit(bench, HERE6.into(), SITE).is_err(), "the lease is over");
        ports.host_addresses.follow(&OWN.into(), &[PEER4.into(), PEER6.into()].into()).unwrap();
        assert!(OWN.into_iter().all(|address| visit(bench, address, SITE).is_ok()), "peers get through");
        ports.host_addresses.follow(&OWN.into(), &BTreeSet::new()).unwrap();
        assert!(visit(bench, HERE4.into(), SITE).is_err(), "a former peer is refused");
        ports.gate.bind(ports.name, &[80]).unwrap();
        assert!(visit(bench, HERE4.into(), SITE).is_ok(), "the port has left the endpoint");
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn without_nft_a_closed_port_is_silent_and_closed_all_the_same() {
    bench(|bench| {
        let (_ports, _listeners) = (Ports::guard(bench, FallbackLevel::Tcx), listeners());
        for address in OWN {
            assert_eq!(visit(bench, address, SITE).map(drop), Err(ErrorKind::TimedOut), "{address}");
        }
        // Another firewall flushes all rules: the next check restores this one.
        let mut refusal = ResetRule::of("test-mesh");
        refusal.ensure_installed().unwrap();
        nft("flush ruleset");
        assert_eq!(visit(bench, HERE4.into(), SITE).map(drop), Err(ErrorKind::TimedOut));
        refusal.ensure_installed().unwrap();
        assert_eq!(visit(bench, HERE4.into(), SITE).map(drop), Err(ErrorKind::ConnectionRefused));
    });
}

#[needs(root, "ip", "nft")]
#[test]
fn visitors_of_a_container_are_refused_as_well_and_datagrams_get_no_answer() {
    bench(|bench| {
        let mut ports = Ports::guard(bench, FallbackLevel::Tcx);
        ResetRule::of("test-mesh").ensure_installed().unwrap();
        let _container = TcpListener::bind((HERE4, 8_080)).unwrap();
        nft(&format!(
            "add table ip nat; add chain ip nat in {{ type nat hook prerouting priority -100; }}; \
             add rule ip nat in tcp dport {SITE} dnat to {HERE4}:8080"
        ));
        assert_eq!(visit(bench, HERE4.into(), SITE).map(drop), Err(ErrorKind::ConnectionRefused));
        let (echo, mut bytes) = (UdpSocket::bind((HERE4, SITE)).unwrap(), [0; 8]);
        echo.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let ask = || {
            bench.at_peer(|| UdpSocket::bind((PEER4, 0)).unwrap().send_to(b"quic", (HERE4, SITE)).unwrap())
        };
        ask();
        assert!(echo.recv(&mut bytes).is_err(), "UDP (HTTP/3) is gated too");
        ports.open();
        ask();
        assert!(echo.recv(&mut bytes).is_ok());
        assert!(visit(bench, HERE4.into(), SITE).is_ok());
    });
}
