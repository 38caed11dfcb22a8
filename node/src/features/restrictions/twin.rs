//! Measures whose connections reach each port, on a twin of this server's network.
//!
//! Another server can only show whether it is admitted itself, and it may be on the operator's list. Reading the rules instead would take a
//! second implementation of netfilter. So a throwaway network namespace gets the same interfaces, addresses, rules and listening sockets. Its
//! interfaces are TUN devices, by which packets can arrive from any address. The kernel then shows which of them pass.
//!
//! **Invariant.** No packet leaves the twin, and nothing changes in the server's own network.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use stead_proto::features::restrictions::ports::{Admission, Measurement, RateLimit, Service};
use stead_proto::features::restrictions::sources::{Family, Range, Sources, classes, mentions};

use super::network::{Interface, Network, Sockets};
use super::packet::{Probe, Protocol, passed_probe};
use super::ruleset::Rates;
use super::{Error, run};
use crate::base::sys;

/// No packet from these arrives at any server.
const IMPOSSIBLE: &str =
    "0.0.0.0/8 127.0.0.0/8 224.0.0.0/3 ::/3 4000::/2 8000::-fbff:ffff:ffff:ffff:ffff:ffff:ffff:ffff fe00::/7";
const CLASSES_MAX: usize = 40_000;
const ENTRANCES_MAX: usize = 5;
const TARGETS_MAX: usize = 4;
/// The queue of a TUN device holds 500 answers.
const PROBES_AT_ONCE: usize = 100;
/// The kernel handles a packet while it is written, unless it is busy. A refusal has no answer to wait for.
const ANSWERS_WITHIN: Duration = Duration::from_millis(20);
/// A port from here on is that of a passing program, unless the site names it.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
const SERVICES_MAX: usize = 64;
/// A limit that admits so many logins in a row hinders nobody who guesses passwords.
const BURST_PROBES: usize = 32;
/// Further classes of addresses count as limited, if one of these is.
const BURSTS_MAX: usize = 100;

struct Twin<'a> {
    network: &'a Network,
    sockets: &'a Sockets,
    classes: Vec<Range>,
    /// For each class; `None` if no packet can come from it.
    samples: Vec<Option<IpAddr>>,
    devices: BTreeMap<&'a str, File>,
    receivers: Vec<UdpSocket>,
    /// They only have to exist.
    _listeners: Vec<Socket>,
    next_number: u32,
}

/// SSH, what `also` names, and every other TCP port that has a listener.
pub(super) fn services(sockets: &Sockets, ssh_port: u16, also: &BTreeSet<Service>) -> Vec<Service> {
    let ports = BTreeSet::from_iter(sockets.tcp.iter().map(SocketAddr::port));
    let others =
        ports.into_iter().filter(|port| *port != ssh_port && *port < EPHEMERAL_PORT_MIN).map(Service::Tcp);
    let others = others.filter(|service| !also.contains(service));
    [Service::Ssh].into_iter().chain(also.iter().copied()).chain(others).take(SERVICES_MAX).collect()
}

/// Blocks.
pub(super) fn measure(
    network: &Network,
    sockets: &Sockets,
    ssh_port: u16,
    services: &[Service],
) -> Result<Measurement, Error> {
    let mut measurement = on_twin(network, sockets, Rates::Raised, |twin| {
        let mut measurement = Measurement::new();
        for service in services {
            let (protocol, port) = protocol_and_port(*service, ssh_port);
            let admission = twin.admission(protocol, port)?;
            if !admission.is_nobody() || sockets_on(sockets, protocol, port).next().is_some() {
                measurement.push((*service, admission));
            }
        }
        Ok(measurement)
    })?;
    if let Some((_, ssh)) = measurement.iter_mut().find(|(service, _)| *service == Service::Ssh)
        && !network.ruleset.is_empty()
    {
        ssh.rate_limit =
            on_twin(network, sockets, Rates::Kept, |twin| twin.rate_limit(ssh_port, &ssh.sources))?;
    }
    Ok(measurement)
}

fn on_twin<T: Send>(
    network: &Network,
    sockets: &Sockets,
    rates: Rates,
    work: impl FnOnce(&mut Twin<'_>) -> Result<T, Error> + Send,
) -> Result<T, Error> {
    let work = || {
        sys::enter_new_network().map_err(Error::of("make a network namespace"))?;
        work(&mut Twin::build(network, sockets, rates)?)
    };
    // The namespace is that of the thread, and ends with it.
    std::thread::scope(|scope| {
        scope.spawn(work).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Those that have a listener.
pub(super) fn listening(sockets: &Sockets, ssh_port: u16, services: &[Service]) -> Vec<Service> {
    let has_listener = |service: &Service| {
        let (protocol, port) = protocol_and_port(*service, ssh_port);
        sockets_on(sockets, protocol, port).next().is_some()
    };
    services.iter().copied().filter(has_listener).collect()
}

impl<'a> Twin<'a> {
    /// In the network namespace of this thread, which must be new.
    fn build(network: &'a Network, sockets: &'a Sockets, rates: Rates) -> Result<Self, Error> {
        let impossible = Sources::from_iter(mentions(IMPOSSIBLE));
        let addresses = network.interfaces.iter().flat_map(|interface| &interface.addresses);
        let local = addresses.map(|(address, bits)| Range::network(*address, *bits));
        let mentioned = network.ruleset.mentioned().into_iter().chain(local);
        let classes = classes(mentioned.chain(impossible.ranges().iter().copied()));
        if classes.len() > CLASSES_MAX {
            return Err(Error::TooManyAddresses("the rules of the firewall"));
        }
        let sample = |class: &Range| {
            let mut candidates = [class.middle(), class.last, class.first].into_iter();
            candidates
                .find(|address| !impossible.contains(*address) && !network.is_own_or_broadcast(*address))
        };
        let samples = classes.iter().map(sample).collect();
        let devices = make_interfaces(network)?;
        network.ruleset.load(rates)?;
        // A socket whose address has gone is of no use on the server either.
        let listeners =
            sockets.tcp.iter().filter_map(|at| bind(*at, Type::STREAM, &sockets.tcp).ok()).collect();
        let receivers = sockets.udp.iter().filter_map(|at| bind(*at, Type::DGRAM, &sockets.udp).ok());
        let receivers = receivers.map(UdpSocket::from).collect();
        Ok(Self {
            network,
            sockets,
            classes,
            samples,
            devices,
            receivers,
            _listeners: listeners,
            next_number: 1,
        })
    }

    fn admission(&mut self, protocol: Protocol, port: u16) -> Result<Admission, Error> {
        let mut admission = Admission::default();
        let network = self.network;
        for interface in network.entrances().take(ENTRANCES_MAX) {
            let sources = self.sources(interface, protocol, port)?;
            if interface.name == network.uplink {
                admission.sources = sources;
            } else if sources != admission.sources {
                admission.by_interface.insert(interface.name.clone(), sources);
            }
        }
        Ok(admission)
    }

    /// Sends a burst from each class that is `admitted` at the uplink.
    fn rate_limit(&mut self, port: u16, admitted: &Sources) -> Result<Option<RateLimit>, Error> {
        let network = self.network;
        let Some(uplink) = network.entrances().find(|interface| interface.name == network.uplink) else {
            return Ok(None);
        };
        let samples = self.samples.iter().enumerate().filter_map(|(place, sample)| Some((place, (*sample)?)));
        let samples = Vec::from_iter(samples.filter(|(_, from)| admitted.contains(*from)).take(BURSTS_MAX));
        let mut unlimited = BTreeSet::new();
        let mut burst = 0;
        for (place, from) in samples {
            let Some(to) = uplink.addresses_in(Family::of(from)).next() else { continue };
            let probe = Probe { protocol: Protocol::Tcp, from, to, port };
            let passed = self.send(&uplink.name, &[(place, probe); BURST_PROBES])?.len();
            if passed == BURST_PROBES {
                unlimited.insert(place);
            } else {
                // A limit for all addresses together leaves nothing for the later ones.
                burst = burst.max(passed);
            }
        }
        let exempt = Family::BOTH.into_iter().flat_map(|family| self.ranges_of(family, &unlimited)).collect();
        Ok(u8::try_from(burst).ok().filter(|burst| *burst > 0).map(|burst| RateLimit { burst, exempt }))
    }

    /// A family in which nothing listens says nothing about the operator's will. It is open if the other one is public.
    fn sources(&mut self, interface: &Interface, protocol: Protocol, port: u16) -> Result<Sources, Error> {
        let mut admitted = Vec::new();
        let mut unused = Vec::new();
        for family in Family::BOTH {
            let targets = Vec::from_iter(interface.addresses_in(family).take(TARGETS_MAX));
            let passed = self.passing_classes(interface, &targets, protocol, port)?;
            let covers = |socket: SocketAddr| {
                targets.iter().any(|target| {
                    socket.ip() == *target
                        || (socket.ip().is_unspecified() && (socket.is_ipv6() || target.is_ipv4()))
                })
            };
            if passed.is_empty() && !sockets_on(self.sockets, protocol, port).any(covers) {
                unused.push(family);
            }
            admitted.extend(self.ranges_of(family, &passed));
        }
        let measured = Sources::from(admitted.clone());
        admitted.extend(
            unused.into_iter().filter(|family| measured.is_public_in(family.other())).map(Family::everybody),
        );
        Ok(admitted.into())
    }

    /// The places of the classes that reach any of `targets`.
    fn passing_classes(
        &mut self,
        interface: &Interface,
        targets: &[IpAddr],
        protocol: Protocol,
        port: u16,
    ) -> Result<BTreeSet<usize>, Error> {
        let mut passed = BTreeSet::new();
        // A refusal counts if it comes twice.
        for to in targets.iter().chain(targets).copied() {
            let mut probes = Vec::new();
            for (place, sample) in
                self.samples.iter().enumerate().filter(|(place, _)| !passed.contains(place))
            {
                let from = sample.filter(|from| from.is_ipv4() == to.is_ipv4());
                probes.extend(from.map(|from| (place, Probe { protocol, from, to, port })));
            }
            passed.extend(self.send(&interface.name, &probes)?);
        }
        Ok(passed)
    }

    /// Returns the places of those that pass.
    fn send(&mut self, interface: &str, probes: &[(usize, Probe)]) -> Result<Vec<usize>, Error> {
        let mut waiting = BTreeMap::new();
        let mut passed = Vec::new();
        for batch in probes.chunks(PROBES_AT_ONCE) {
            let mut device = self.devices.get(interface).expect("each interface has a device");
            for (place, probe) in batch {
                device
                    .write_all(&probe.packet(self.next_number))
                    .map_err(Error::of("send a packet to the twin"))?;
                waiting.insert(self.next_number, *place);
                self.next_number += 1;
            }
            passed.extend(self.arrived().iter().filter_map(|number| waiting.remove(number)));
        }
        if !waiting.is_empty() {
            std::thread::sleep(ANSWERS_WITHIN);
            passed.extend(self.arrived().iter().filter_map(|number| waiting.remove(number)));
        }
        Ok(passed)
    }

    /// The numbers of the probes that have passed since the last call.
    fn arrived(&self) -> Vec<u32> {
        let mut numbers = Vec::new();
        let mut buffer = [0; 1_500];
        for mut device in self.devices.values() {
            while let Ok(length @ 1..) = device.read(&mut buffer) {
                numbers.extend(buffer.get(..length).and_then(passed_probe));
            }
        }
        let mut number = [0; 4];
        for receiver in &self.receivers {
            while receiver.recv(&mut number).is_ok() {
                numbers.push(u32::from_be_bytes(number));
            }
        }
        numbers
    }

    /// A class without a sample goes with its neighbour, which keeps the ranges few.
    fn ranges_of(&self, family: Family, passed: &BTreeSet<usize>) -> Vec<Range> {
        let all = self.classes.iter().zip(&self.samples).enumerate();
        let of_family = Vec::from_iter(all.filter(|(_, (class, _))| class.family() == family));
        let first_sampled = of_family.iter().find(|(_, (_, sample))| sample.is_some());
        let mut is_admitted = first_sampled.is_some_and(|(place, _)| passed.contains(place));
        let mut ranges = Vec::new();
        for (place, (class, sample)) in of_family {
            if sample.is_some() {
                is_admitted = passed.contains(&place);
            }
            if is_admitted {
                ranges.push(*class);
            }
        }
        ranges
    }
}

const fn protocol_and_port(service: Service, ssh_port: u16) -> (Protocol, u16) {
    match service {
        Service::Ssh => (Protocol::Tcp, ssh_port),
        Service::Tcp(port) => (Protocol::Tcp, port),
        Service::Udp(port) => (Protocol::Udp, port),
    }
}

fn sockets_on(sockets: &Sockets, protocol: Protocol, port: u16) -> impl Iterator<Item = SocketAddr> {
    let all = match protocol {
        Protocol::Tcp => &sockets.tcp,
        Protocol::Udp => &sockets.udp,
    };
    all.iter().copied().filter(move |at| at.port() == port)
}

fn make_interfaces(network: &Network) -> Result<BTreeMap<&str, File>, Error> {
    // Containers are reached by forwarding. The other settings may be inherited from the host. A kernel without IPv6 lacks some.
    for (setting, value) in [
        ("ipv4/ip_forward", "1"),
        ("ipv4/conf/all/rp_filter", "0"),
        ("ipv4/conf/default/rp_filter", "0"),
        ("ipv4/tcp_syncookies", "2"),
        ("ipv6/conf/all/forwarding", "1"),
    ] {
        let _ = std::fs::write(format!("/proc/sys/net/{setting}"), value);
    }
    let mut devices = BTreeMap::new();
    let mut commands = String::from("link set lo up\n");
    for Interface { name, addresses } in &network.interfaces {
        devices.insert(name.as_str(), sys::open_tun(name).map_err(Error::of("make a TUN device"))?);
        let _ = writeln!(commands, "link set dev {name} up");
        for (address, bits) in addresses {
            let at_once = if address.is_ipv6() { "nodad" } else { "" };
            let _ = writeln!(commands, "address add {address}/{bits} dev {name} {at_once}");
        }
    }
    let uplink = &network.uplink;
    let _ = writeln!(commands, "route add 0.0.0.0/0 dev {uplink}");
    if network.interfaces.iter().any(|interface| interface.addresses_in(Family::Ipv6).next().is_some()) {
        let _ = writeln!(commands, "route add ::/0 dev {uplink}");
    }
    run("ip", &["-batch", "-"], &commands)?;
    Ok(devices)
}

/// A socket for IPv6 takes IPv4 too, unless another of `all` does.
fn bind(at: SocketAddr, kind: Type, all: &BTreeSet<SocketAddr>) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(at), kind, None)?;
    if at.is_ipv6() {
        socket.set_only_v6(all.iter().any(|other| other.is_ipv4() && other.port() == at.port()))?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&at.into())?;
    if kind == Type::STREAM {
        socket.listen(1_024)?;
    }
    Ok(socket)
}
