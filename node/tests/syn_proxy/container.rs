//! Ports that Docker publishes: the host only forwards them.

use super::*;
use common::{enter_fresh, link_named};
use rustix::thread::UnshareFlags;
use std::process::Child;
use stead_node::flood::sensors::Sensors;
use stead_proto::telemetry::KernelTcp;
use stead_test_attribute::needs;

/// The public port. The container listens on [`PORT`].
const PUBLISHED: u16 = 80;

/// The rules of Docker's nftables backend, with a client blocked as in `DOCKER-USER`. Nothing reaches the host itself.
const WITH_NFT: &str = "
table inet docker {
    chain published {
        iifname != docker0 meta nfproto ipv4 tcp dport 80 dnat ip to 172.17.0.2:8080
        iifname != docker0 meta nfproto ipv6 tcp dport 80 dnat ip6 to [fd17::2]:8080
    }
    chain prerouting { type nat hook prerouting priority -100; fib daddr type local jump published; }
    chain output { type nat hook output priority -100; fib daddr type local jump published; }
    chain input { type filter hook input priority 0; iif uplink tcp dport 80 drop; }
    chain forward {
        type filter hook forward priority 0; policy drop;
        ip saddr 10.77.0.3 drop
        ip6 saddr fd77::3 drop
        ct state established,related accept
        iifname docker0 accept
        oifname docker0 tcp dport 8080 accept
    }
}
";

/// The same as Docker makes it by default.
const WITH_IPTABLES: &str = "
rules() {
    $1 -t nat -N DOCKER
    $1 -t nat -A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
    $1 -t nat -A OUTPUT -m addrtype --dst-type LOCAL -j DOCKER
    $1 -t nat -A DOCKER ! -i docker0 -p tcp --dport 80 -j DNAT --to-destination $2:8080
    $1 -A INPUT -i uplink -p tcp --dport 80 -j DROP
    $1 -P FORWARD DROP
    $1 -N DOCKER-USER
    $1 -A DOCKER-USER -s $3 -j DROP
    $1 -A FORWARD -j DOCKER-USER
    $1 -A FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
    $1 -A FORWARD -i docker0 -j ACCEPT
    $1 -A FORWARD -o docker0 -p tcp --dport 8080 -j ACCEPT
}
rules iptables 172.17.0.2 10.77.0.3
rules ip6tables [fd17::2] fd77::3
";

/// The only process in the container's network namespace.
struct Container(Child);

impl Container {
    /// Serves the site in a container that has no SYN cookies, behind a bridge.
    fn start() -> Self {
        let host = rustix::thread::gettid().as_raw_nonzero();
        let inside = std::thread::spawn(move || {
            enter_fresh(UnshareFlags::NEWNET);
            sysctl("ipv4/tcp_syncookies", "0");
            // It forgets half-open connections after a second.
            sysctl("ipv4/tcp_synack_retries", "0");
            sysctl("ipv6/conf/default/accept_dad", "0");
            sysctl("ipv6/ip_nonlocal_bind", "1");
            ip(&format!("link add eth0 up type veth peer name veth0 netns {host}"));
            ip("addr add 172.17.0.2/16 dev eth0");
            ip("addr add fd17::2/64 dev eth0");
            ip("route add default via 172.17.0.1");
            ip("-6 route add default via fd17::1");
            for at in ["172.17.0.2", "fd17::2"] {
                visitors::serve_at((at.parse::<IpAddr>().unwrap(), PORT).into());
            }
            Self(Command::new("sleep").arg("300").spawn().unwrap())
        });
        let container = inside.join().unwrap();
        ip("link add docker0 up type bridge");
        ip("link set veth0 master docker0 up");
        ip("addr add 172.17.0.1/16 dev docker0");
        ip("addr add fd17::1/64 dev docker0 nodad");
        sysctl("ipv4/ip_forward", "1");
        sysctl("ipv6/conf/all/forwarding", "1");
        wait_for("the bridge", || link_named("docker0").running);
        container
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn public(ipv6: bool) -> SocketAddr {
    SocketAddr::new(vip(ipv6).ip(), PUBLISHED)
}

fn published() -> Vec<(IpAddr, Vec<u16>)> {
    [false, true].map(|ipv6| (public(ipv6).ip(), vec![PUBLISHED])).into()
}

fn connect(bench: &Bench, from: &str, ipv6: bool) -> std::io::Result<TcpStream> {
    let from = SocketAddr::new(from.parse().unwrap(), 0);
    bench.at_peer(|| {
        let socket = Socket::new(Domain::for_address(from), Type::STREAM, None)?;
        socket.bind(&from.into())?;
        socket.connect_timeout(&public(ipv6).into(), Duration::from_millis(500))?;
        socket.set_read_timeout(Some(Duration::from_secs(8)))?;
        Ok(socket.into())
    })
}

fn echo(mut stream: &TcpStream, bytes: &[u8]) {
    let mut heard = vec![0; bytes.len()];
    stream.write_all(bytes).and_then(|()| stream.read_exact(&mut heard)).unwrap();
    assert!(heard == bytes);
}

fn echoing(bench: &Bench, ipv6: bool) -> TcpStream {
    let mut stream = connect(bench, if ipv6 { "fd77::2" } else { "10.77.0.2" }, ipv6).unwrap();
    stream.write_all(b"echo\n").unwrap();
    echo(&stream, b"hello");
    stream
}

/// Reads the sensors until their sums satisfy `is_enough`.
fn count_until(sensors: &mut Sensors, what: &str, is_enough: impl Fn(&KernelTcp) -> bool) {
    let mut sum = KernelTcp::default();
    wait_for(what, || {
        let kernel = sensors.read().kernel.unwrap();
        sum.queue_full_drops += kernel.queue_full_drops;
        sum.cookies_sent += kernel.cookies_sent;
        is_enough(&sum)
    });
}

fn assert_protected(bench: &Bench) {
    let (mut syn_proxy, (mut sensors, _)) = (open(), Sensors::open("uplink"));
    for ipv6 in [false, true] {
        wait_for("the container to answer", || bench.at_peer(|| visit(public(ipv6)).is_ok()));
    }
    let mut open: Vec<TcpStream> = [false, true].map(|ipv6| echoing(bench, ipv6)).into();
    let flood = Flood::start(bench, false, PUBLISHED);
    count_until(&mut sensors, "the container's drops to be counted", |sum| sum.queue_full_drops > 1_000);

    syn_proxy.enable(&published()).unwrap();
    let tracked = tracked_of_flood().len();
    count_until(&mut sensors, "the proxy's cookies to be counted", |sum| sum.cookies_sent > 1_000);
    wait_for("the container to answer again", || bench.at_peer(|| visit(public(false)).is_ok()));
    for (blocked, ipv6) in [("10.77.0.3", false), ("fd77::3", true)] {
        assert!(connect(bench, blocked, ipv6).is_err(), "{blocked} passed the firewall");
        open.extend((0..50).map(|_| echoing(bench, ipv6)));
    }
    assert!(tracked_of_flood().len() <= tracked, "the flood fills the connection table");
    assert_eq!(syn_proxy.maintain().unwrap(), State::Raised);
    flood.stop();

    syn_proxy.disable().unwrap();
    tend_until(&mut syn_proxy, State::Lowered);
    assert!(!rules_of_all().contains("stead_shield"));
    open.iter().for_each(|stream| echo(stream, &[7; 20_000]));
}

#[needs(root, "ip", "nft")]
#[test]
fn a_port_that_nftables_rules_publish_is_protected() {
    site_alone(|bench| {
        let _container = Container::start();
        nft(WITH_NFT);
        assert_protected(bench);
    });
}

#[needs(root, "iptables", "ip", "nft")]
#[test]
fn a_port_that_iptables_rules_publish_is_protected() {
    site_alone(|bench| {
        let _container = Container::start();
        assert!(Command::new("sh").args(["-efc", WITH_IPTABLES]).status().unwrap().success());
        assert_protected(bench);
    });
}

#[needs(release_tier, root, "ip", "nft")]
#[test]
fn a_handshake_with_a_container_survives_any_change_of_the_proxy() {
    for loose in ["1", "0"] {
        site(move |bench| {
            let _container = Container::start();
            nft(WITH_NFT);
            sysctl("netfilter/nf_conntrack_tcp_loose", loose);
            let mut syn_proxy = open();
            let across = |change: &mut dyn FnMut()| transitions::connect_across(bench, public(false), change);
            transitions::is_answered(&across(&mut || syn_proxy.enable(&published()).unwrap()));
            transitions::is_answered(&across(&mut || {}));
            transitions::is_answered(&across(&mut || syn_proxy.disable().unwrap()));
            assert_eq!(counts().unwrap().syns, 2);
        });
    }
}
