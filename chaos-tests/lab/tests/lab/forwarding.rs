//! Forwarding, with real agents, forwarders and kernels. Starting a mesh is slow, so each test runs several steps.
#![allow(clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use stead_deploy::lab::{Family, LabHost, namespace::Namespace, process::Process};
use stead_lab::bad_input::command_line;
use stead_lab::flood::flooder::{Order, Way};
use stead_lab::lab::forwarding::browser::{Fallback, during};
use stead_lab::lab::forwarding::{FREE_PORTS, ForwardingLab, VISITOR};
use stead_proto::features::forwarding::{Admission, Forward, Route, Serve, Table};
use stead_proto::incident::IncidentKind;
use stead_proto::limits::LEASE_MAX;
use stead_proto::order::Act;
use stead_sim::rng::Rng;
use stead_test_attribute::needs;

const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
const PORT: u16 = FREE_PORTS[0];
const PROXY_PORT: u16 = 9_082;
const PER_VISITOR: u32 = 20;

/// The servers, the holder first.
type Servers = [usize; 3];
type Step = fn(&mut ForwardingLab, Servers) -> Result<()>;

fn play(serve: Serve, steps: &[Step]) {
    let forward = Forward {
        serve,
        proxy_protocol: [(FREE_PORTS[1], PROXY_PORT)].into(),
        visitor_connections_max: PER_VISITOR,
    };
    let mut lab = ForwardingLab::begin(Path::new(STEAD), Some(forward)).unwrap();
    for (number, step) in (1..).zip(steps) {
        let done = lab.until_settled().and_then(|servers| step(&mut lab, servers));
        done.unwrap_or_else(|error| panic!("step {number}: {error:?}"));
    }
    lab.end().unwrap();
}

#[needs(root, "named", "nft", "ip")]
#[test]
fn a_forwarded_connection_behaves_like_a_direct_one() {
    play(
        Serve::One,
        &[
            only_the_holder_serves,
            the_application_sees_the_visitor,
            proxy_protocol_names_the_visitor,
            half_close_and_resets_are_passed_on,
            a_visitor_has_a_limit,
            the_forwarder_is_confined,
            a_container_gets_forwarded_visitors,
            the_syn_proxy_covers_the_forwarder,
        ],
    );
}

#[needs(root, "named", "nft")]
#[test]
fn forwarding_follows_faults_and_never_reaches_a_server_without_the_lease() {
    play(
        Serve::One,
        &[
            a_flush_of_all_rules_cuts_no_connection,
            an_agent_restart_cuts_no_connection,
            a_restart_of_the_holders_agent_cuts_no_connection,
            a_taken_port_is_reported_and_retried,
            a_former_holder_gets_no_more_bytes,
            a_crashed_application_is_replaced_without_dns,
            an_isolated_server_cannot_forward,
        ],
    );
}

#[needs(root, "named", "nft")]
#[test]
fn all_servers_serve_and_a_drained_one_loses_no_request() {
    play(Serve::All, &[a_drained_server_finishes_and_forwards, a_broken_path_resets_a_download]);
}

/// Connects through `entry`. Returns the ends of the visitor and of the application.
fn pair(lab: &mut ForwardingLab, entry: usize, application: &TcpListener) -> Result<(TcpStream, TcpStream)> {
    let visitor = lab.connect(VISITOR, (lab.mesh.home(entry)?, PORT).into())?;
    let pair = (visitor, application.accept()?.0);
    exchange(&pair).map(|()| pair)
}

fn exchange((visitor, application): &(TcpStream, TcpStream)) -> Result<()> {
    for (mut from, mut to) in [(visitor, application), (application, visitor)] {
        from.write_all(b"x")?;
        to.read_exact(&mut [0])?;
    }
    Ok(())
}

fn rest(mut stream: &TcpStream) -> std::result::Result<Vec<u8>, ErrorKind> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).map(|_| bytes).map_err(|error| error.kind())
}

fn status(lab: &mut ForwardingLab) -> Result<String> {
    Ok(command_line::start(lab.stage(), STEAD, &["status", "--all"])?.told()?.text)
}

fn only_the_holder_serves(lab: &mut ForwardingLab, [holder, entry, other]: Servers) -> Result<()> {
    for (from, to) in [(VISITOR, holder), (VISITOR, entry), (holder, entry), (other, entry)] {
        assert_eq!(lab.served_by(from, to)?, holder, "from {from} to {to}");
    }
    lab.until("the connections are counted", |lab| {
        Ok(lab.activity(entry)?.sent == 3 && lab.activity(holder)?.received == 3)
    })?;
    assert_eq!(lab.activity(holder)?.sent, 0, "the holder's visitors need no forwarder");
    let status = status(lab)?;
    println!("$ stead status\n{status}");
    assert!(status.contains("FORWARDER") && !status.contains("cannot forward"), "{status}");
    Ok(())
}

fn the_application_sees_the_visitor(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let (application, place) = (lab.listen(holder, PORT)?, lab.stage().player(entry)?.place);
    for family in [Family::Ip4, Family::Ip6] {
        let to = (lab.stage().lab.address(family, place), PORT).into();
        let visitor = lab.connect(VISITOR, to)?;
        assert_eq!(application.accept()?.1.ip().to_canonical(), visitor.local_addr()?.ip());
    }
    Ok(())
}

fn proxy_protocol_names_the_visitor(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let application = lab.listen(holder, PROXY_PORT)?;
    let mut visitor = lab.connect(VISITOR, (lab.mesh.home(entry)?, FREE_PORTS[1]).into())?;
    visitor.write_all(b"hello")?;
    visitor.shutdown(Shutdown::Write)?;
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (visitor.local_addr()?, visitor.peer_addr()?) else {
        panic!("IPv4")
    };
    let (addresses, ports) =
        ([from, to].map(|at| at.ip().octets()), [from, to].map(|at| at.port().to_be_bytes()));
    let expected =
        [b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c", addresses.as_flattened(), ports.as_flattened(), b"hello"];
    assert_eq!(rest(&application.accept()?.0), Ok(expected.concat()));
    Ok(())
}

fn half_close_and_resets_are_passed_on(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let (application, mut rng) = (lab.listen(holder, PORT)?, Rng::new(1));
    let bytes: Vec<u8> = (0..500_000).flat_map(|_| rng.bits().to_le_bytes()).collect();
    for order in
        [|(visitor, application)| (visitor, application), |(visitor, application)| (application, visitor)]
    {
        let (first, second): (TcpStream, TcpStream) = order(pair(lab, entry, &application)?);
        for (mut from, to) in [(&first, &second), (&second, &first)] {
            std::thread::scope(|scope| {
                scope.spawn(|| from.write_all(&bytes).and_then(|()| from.shutdown(Shutdown::Write)).unwrap());
                assert!(rest(to).unwrap() == bytes);
            });
        }
        let (first, second) = order(pair(lab, entry, &application)?);
        socket2::Socket::from(first).set_linger(Some(Duration::ZERO))?;
        assert_eq!(rest(&second), Err(ErrorKind::ConnectionReset));
    }
    lab.until("nothing stays open", |lab| Ok(lab.activity(entry)?.open + lab.activity(holder)?.open == 0))
}

fn a_visitor_has_a_limit(lab: &mut ForwardingLab, [holder, entry, other]: Servers) -> Result<()> {
    let application = lab.listen(holder, PORT)?;
    let open = (0..PER_VISITOR).map(|_| pair(lab, other, &application)).collect::<Result<Vec<_>>>()?;
    assert!(lab.served_by(VISITOR, other).is_err());
    assert_eq!(lab.served_by(entry, other)?, holder, "another visitor");
    drop(open);
    lab.until("the visitor is served again", |lab| Ok(lab.served_by(VISITOR, other)? == holder))
}

fn the_forwarder_is_confined(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", lab.forwarder_pid(entry)?))?;
    for line in ["Uid:\t60832\t60832\t60832", "CapPrm:\t0000000000002000", "Seccomp:\t2", "Threads:\t1\n"] {
        assert!(status.contains(line), "{line}: {status}");
    }
    let _database = lab.listen(entry, 5_432)?;
    for to in [(lab.mesh.home(entry)?, 5_432), (lab.mesh.home(holder)?, 80)] {
        let connected = lab.host(entry)?.run(|| {
            rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(60_832)).unwrap();
            TcpStream::connect_timeout(&to.into(), Duration::from_millis(200))
        })?;
        assert!(connected.is_err(), "its user reached {to:?}");
    }
    Ok(())
}

/// The rules are those with which Docker publishes a port.
fn a_container_gets_forwarded_visitors(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let container = Namespace::create()?;
    let inside = Process::start(&container, &["sleep", "600"], &[], &lab.directory.join("container.log"))?;
    let pid = inside.pid();
    lab.shell(holder, &format!(
        "ip link add docker0 up type veth peer eth0 netns {pid}; ip addr add 172.17.0.1/16 dev docker0
         echo 1 > /proc/sys/net/ipv4/ip_forward
         nsenter -n -t {pid} sh -ec 'ip link set eth0 up; ip addr add 172.17.0.2/16 dev eth0; ip route add default via 172.17.0.1'"
    ))?;
    for (server, hook) in [(holder, "prerouting"), (holder, "output"), (entry, "prerouting")] {
        let rule = format!("fib daddr type local tcp dport {PORT} dnat to 172.17.0.2:8080");
        lab.shell(
            server,
            &format!(
                "nft 'table ip docker {{ chain {hook} {{ type nat hook {hook} priority -100; {rule}; }}; }}'"
            ),
        )?;
    }
    let application = container.run(|| TcpListener::bind("0.0.0.0:8080"))??;
    socket2::SockRef::from(&application).set_read_timeout(Some(stead_lab::lab::forwarding::TIMEOUT))?;
    for through in [entry, holder] {
        let (visitor, served) = pair(lab, through, &application)?;
        assert_eq!(served.peer_addr()?.ip(), visitor.local_addr()?.ip());
    }
    // As Tailscale sets it.
    lab.shell(holder, "echo 1 > /proc/sys/net/ipv4/conf/all/src_valid_mark")?;
    pair(lab, entry, &application)?;

    // With Docker's proxy on the port, a visitor of the holder gets no forwarder. After a move, he waits for the rest of a long
    // reply, and that waits for his acknowledgement.
    let _proxy = lab.listen(holder, PORT)?;
    let (visitor, mut served) = pair(lab, holder, &application)?;
    lab.move_to(entry)?;
    served.write_all(b"the first part")?;
    assert_eq!(rest(&visitor), Err(ErrorKind::ConnectionReset), "after a move");
    Ok(())
}

/// As `systemctl reload nftables` does it.
fn a_flush_of_all_rules_cuts_no_connection(
    lab: &mut ForwardingLab,
    [holder, entry, _]: Servers,
) -> Result<()> {
    let application = lab.listen(holder, PORT)?;
    let open = pair(lab, entry, &application)?;
    for _ in 0..10 {
        for server in [holder, entry] {
            lab.shell(server, "nft flush ruleset")?;
            exchange(&open)?;
            pair(lab, entry, &application)?;
        }
    }
    lab.until("the agents have restored their tables", |lab| {
        let tables = lab.shell(holder, "nft list tables")? + &lab.shell(entry, "nft list tables")?;
        Ok(["stead_forward", "stead_refusal"].iter().all(|name| tables.matches(name).count() == 2))
    })
}

fn the_syn_proxy_covers_the_forwarder(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let place = lab.stage().player(entry)?.place;
    let (from, to) =
        (lab.stage().lab.ip4(LabHost::Visitor), SocketAddrV4::new(lab.stage().lab.ip4(place), 80));
    let argv =
        Order { way: Way::Spoofed, from, to, per_s: Some(5_000), lasts_ms: 30_000 }.argv(Path::new(STEAD));
    // An "unreachable" from the router would end the half-open connections.
    let route = format!("route add 198.18.0.0/15 via {from}");
    assert!(lab.stage().lab.switch().run(|| Command::new("ip").args(route.split(' ')).status())??.success());
    lab.shell(VISITOR, "echo 0 > /proc/sys/net/ipv4/ip_forward")?;
    let _flood = Process::start(&lab.host(VISITOR)?, &argv, &[], &lab.directory.join("flood.log"))?;
    lab.until("the flood is seen", |lab| Ok(lab.stage().status(entry)?.own.traffic.attack.is_some()))?;
    assert_eq!(lab.served_by(VISITOR, entry)?, holder, "with SYN cookies");
    // The proxy starts only when SYNs are dropped.
    lab.shell(entry, "echo 0 > /proc/sys/net/ipv4/tcp_syncookies")?;
    lab.until("the SYN proxy is up", |lab| Ok(lab.stage().status(entry)?.own.traffic.inbound.shielded))?;
    lab.shell(entry, "echo 1 > /proc/sys/net/ipv4/tcp_syncookies")?;
    for _ in 0..20 {
        assert_eq!(lab.served_by(VISITOR, entry)?, holder);
    }
    Ok(())
}

fn a_former_holder_gets_no_more_bytes(lab: &mut ForwardingLab, [holder, entry, next]: Servers) -> Result<()> {
    let application = lab.listen(holder, PORT)?;
    // As HAProxy sets it to bind an address that is not local.
    socket2::SockRef::from(&*application).set_ip_transparent_v4(true)?;
    let (forwarded, direct) = (pair(lab, entry, &application)?, pair(lab, holder, &application)?);
    let waiting = [pair(lab, entry, &application)?, pair(lab, holder, &application)?];
    // A hung agent cannot tell its forwarder anything.
    let agent = Pid::from_raw(lab.stage().agent(holder)?.pid().try_into()?).unwrap();
    kill_process(agent, Signal::STOP)?;
    lab.until("another server answers at the old address", |lab| {
        Ok([entry, next].contains(&lab.served_by(VISITOR, holder)?))
    })?;
    for (mut visitor, mut served) in [forwarded, direct] {
        visitor.write_all(b"POST")?;
        assert_eq!(rest(&visitor), Err(ErrorKind::ConnectionReset));
        served.set_nonblocking(true)?;
        assert!(served.read(&mut [0]).is_err());
    }
    for (mut visitor, mut served) in waiting {
        served.write_all(b"x")?;
        visitor.read_exact(&mut [0]).expect("the reply to a request from before the move");
    }
    kill_process(agent, Signal::CONT)?;
    lab.until("it knows that it lost the lease", |lab| {
        Ok(lab.stage().holder().is_some_and(|now| now != holder))
    })
}

fn a_crashed_application_is_replaced_without_dns(lab: &mut ForwardingLab, servers: Servers) -> Result<()> {
    let [holder, entry, _] = servers;
    lab.stage().kill_site(holder)?;
    assert!(lab.served_by(VISITOR, holder)? != holder && lab.served_by(VISITOR, entry)? != holder);
    servers.iter().try_for_each(|server| lab.stage().kill_site(*server))?;
    for server in servers {
        lab.until("it shows the holding page", |lab| Ok(lab.mesh.visit(server)? == Ok("503".into())))?;
    }
    servers.iter().try_for_each(|server| lab.stage().start_site(*server))?;
    let [holder, ..] = lab.until_settled()?;
    lab.until("the holding page is gone", |lab| Ok(lab.served_by(VISITOR, holder)? == holder))
}

fn an_agent_restart_cuts_no_connection(lab: &mut ForwardingLab, [holder, entry, _]: Servers) -> Result<()> {
    let (application, before) = (lab.listen(holder, PORT)?, lab.forwarder_pid(entry)?);
    let open = pair(lab, entry, &application)?;
    let _forwarder = lab.stage().stop_agent_alone(entry)?;
    exchange(&open)?;
    assert_eq!(lab.served_by(VISITOR, entry)?, holder, "without an agent");
    let upgraded = lab.directory.join("stead");
    lab.shell(entry, &format!("cp {STEAD} {}", upgraded.display()))?;
    lab.stage().replace_program(entry, &upgraded)?;
    lab.stage().start_agent(entry)?;
    lab.until("the new agent has adopted the forwarder", |lab| Ok(lab.activity(entry)?.open == 1))?;
    exchange(&open)?;
    drop(open);
    lab.until("the idle forwarder is upgraded", |lab| Ok(lab.activity(entry)?.sent == 0))?;
    assert_ne!(lab.forwarder_pid(entry)?, before);
    lab.until("it forwards again", |lab| Ok(lab.served_by(VISITOR, entry)? == holder))
}

fn a_restart_of_the_holders_agent_cuts_no_connection(
    lab: &mut ForwardingLab,
    servers: Servers,
) -> Result<()> {
    let [holder, entry, _] = servers;
    let application = lab.listen(holder, PORT)?;
    let open = [pair(lab, entry, &application)?, pair(lab, holder, &application)?];
    let (listed, mut forwarder) = (lab.mesh.resolve()?, None);
    let seen = during(lab, [(Fallback::Never, holder), (Fallback::Never, entry)], |lab| {
        forwarder = Some(lab.stage().restart_agent(holder)?);
        let end = Instant::now() + Duration::from_nanos(LEASE_MAX.as_ns());
        lab.until("the prolonged lease is over", |lab| {
            open.iter().try_for_each(exchange).expect("an open connection");
            assert_eq!(lab.mesh.resolve()?, listed);
            Ok(Instant::now() > end)
        })
    })?;
    assert_eq!(seen.map(|seen| seen.failed), [0, 0], "{seen:?}");
    assert_eq!(lab.until_settled()?, servers);
    drop(forwarder);
    lab.until("a new forwarder runs", |lab| Ok(lab.activity(holder)?.received == 0))
}

fn a_taken_port_is_reported_and_retried(
    lab: &mut ForwardingLab,
    [holder, other, entry]: Servers,
) -> Result<()> {
    let application = lab.listen(holder, PORT)?;
    let (visitor, _served) = pair(lab, entry, &application)?;
    lab.stage().kill_agent(entry)?;
    assert_eq!(rest(&visitor), Err(ErrorKind::ConnectionReset), "the forwarder was killed");
    let mut taken = None;
    lab.until("the port is free", |lab| {
        Ok(taken.replace(lab.host(entry)?.run(|| UdpSocket::bind("[::]:7833"))??).is_none())
    })?;
    lab.stage().start_agent(entry)?;
    lab.until("status names the port", |lab| Ok(status(lab)?.contains("cannot listen on UDP port 7833")))?;
    let kind = IncidentKind::ForwardingFailed(lab.stage().player(entry)?.id);
    lab.until("it is an incident", |lab| {
        Ok(lab.stage().status(holder)?.state.incidents.open(&kind).is_some())
    })?;
    lab.until_listed(&[holder, other])?;
    assert_eq!(lab.mesh.visit(entry)?, Err(ErrorKind::ConnectionRefused));
    Ok(())
}

fn an_isolated_server_cannot_forward(lab: &mut ForwardingLab, [holder, entry, other]: Servers) -> Result<()> {
    let application = lab.listen(holder, PORT)?;
    let (_visitor, served) = pair(lab, entry, &application)?;
    // Like a hostile one, its forwarder goes on.
    let _forwarder = lab.stage().stop_agent_alone(entry)?;
    a_hostile_forwarder_reaches_only_the_site(lab, holder, entry)?;
    let node = lab.stage().player(entry)?.id;
    lab.until("it is isolated", |lab| {
        lab.order(Act::Isolate { node, reason: "test".into() }).map(|()| true)
    })?;
    assert_eq!(rest(&served), Err(ErrorKind::ConnectionReset));
    assert!(lab.mesh.visit(entry)?.is_err());
    lab.until_listed(&[holder, other])
}

/// Root on `entry` tells its forwarder to forward a database's port too.
fn a_hostile_forwarder_reaches_only_the_site(
    lab: &mut ForwardingLab,
    holder: usize,
    entry: usize,
) -> Result<()> {
    let (database, target) = (lab.listen(holder, 5_432)?, lab.stage().player(holder)?.id);
    let route = Route {
        weights: [(target, 100)].into(),
        admission: Admission::Open,
        proxy_port: Some(5_432),
        visitor_connections_max: PER_VISITOR,
    };
    let table = Table {
        peers: [(target, None)].into(),
        routes: [(80, route.clone()), (5_432, route)].into(),
        local: Vec::new(),
    };
    let (frame, mut control) = (stead_proto::codec::encode(&table, 1_000)?, lab.forwarder_control(entry)?);
    control.write_all(&[&u16::try_from(frame.len())?.to_be_bytes(), frame.as_slice()].concat())?;
    control.shutdown(Shutdown::Write)?;
    control.read_to_end(&mut Vec::new())?;
    lab.shell(entry, "nft 'table ip hostile { chain in { type filter hook prerouting priority -150; tcp dport 5432 tproxy to 127.0.0.1:7833; }; }'")?;
    let attack = lab.connect(VISITOR, (lab.mesh.home(entry)?, 5_432).into())?;
    // These follow it on the same link.
    for _ in 0..5 {
        assert_eq!(lab.served_by(VISITOR, entry)?, holder);
    }
    assert!(attack.take_error()?.is_none(), "the hostile forwarder still tries");
    database.set_nonblocking(true)?;
    assert!(database.accept().is_err());
    Ok(())
}

fn a_drained_server_finishes_and_forwards(lab: &mut ForwardingLab, servers: Servers) -> Result<()> {
    let [holder, one, other] = servers;
    for server in servers {
        lab.until("it serves its own visitors", |lab| Ok(lab.served_by(VISITOR, server)? == server))?;
    }
    let application = lab.listen(holder, PORT)?;
    let open = pair(lab, holder, &application)?;
    let seen = during(lab, [(Fallback::Never, holder)], |lab| {
        lab.set_drained(holder, true)?;
        lab.until_listed(&[one, other])?;
        lab.until("its visitors are spread over the others", |lab| {
            let by = (0..20).map(|_| lab.served_by(VISITOR, holder)).collect::<Result<Vec<_>>>()?;
            Ok(servers.map(|server| by.contains(&server)) == [false, true, true])
        })?;
        lab.stage().kill_site(holder)?;
        lab.stage().start_site(holder)?;
        exchange(&open)?;
        lab.set_drained(holder, false)?;
        lab.until("it serves again", |lab| Ok(lab.served_by(VISITOR, holder)? == holder))
    })?;
    assert_eq!(seen.map(|seen| seen.failed), [0], "{seen:?}");
    Ok(())
}

fn a_broken_path_resets_a_download(lab: &mut ForwardingLab, [server, entry, _]: Servers) -> Result<()> {
    let application = lab.listen(server, PORT)?;
    let (visitor, mut served) = pair(lab, entry, &application)?;
    lab.shell(entry, "nft 'table inet cut { chain in { type filter hook input priority 0; iif eth0 udp dport 7833 drop; }; }'")?;
    served.write_all(b"the end of the file")?;
    drop(served);
    assert_eq!(rest(&visitor), Err(ErrorKind::ConnectionReset));
    lab.until("status names the port", |lab| Ok(status(lab)?.contains("Open UDP port 7833")))
}
