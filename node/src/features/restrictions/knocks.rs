//! Tries the ports of other servers from outside.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Write as _};
use std::net::{IpAddr, TcpStream};
use std::time::{Duration, Instant};

use stead_proto::features::restrictions::Restrictions;
use stead_proto::features::restrictions::outside::{Knock, Reply};
use stead_proto::features::restrictions::ports::Service;
use stead_proto::features::restrictions::sources::Family;
use stead_proto::id::NodeId;
use stead_proto::state::State;

/// It is no port scan: only ports that have a listener are tried, and only these few.
const PORTS_MAX: usize = 8;
const ATTEMPTS: usize = 3;
const ATTEMPT_EVERY: Duration = Duration::from_secs(2);
const KNOCK_EVERY: Duration = Duration::from_secs(600);
/// The same while a port does not answer.
const KNOCK_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// SSHGuard counts each connection without a login, and the checks of host keys use up most of its patience.
const SSH_EVERY: Duration = Duration::from_secs(3_600);
/// A client that says nothing counts as a scanner.
const SSH_GREETING: &[u8] = b"SSH-2.0-stead\r\n";

/// What a third server has seen of each service, and when.
#[derive(Debug, Default)]
pub(super) struct Knocks(BTreeMap<Service, (Instant, Vec<Knock>)>);

impl Knocks {
    pub(super) fn all(&self) -> Vec<Knock> {
        self.0.values().flat_map(|(_, knocks)| knocks).copied().collect()
    }

    /// `restrictions` are those of the server `first`. Blocks.
    pub(super) fn repeat_due(
        &mut self,
        state: &State,
        me: NodeId,
        first: NodeId,
        restrictions: &Restrictions,
    ) {
        let mut services = worth_trying(restrictions, &Vec::from_iter(state.signed_addresses(me)));
        services.retain(|service| !service.has_named_sources(&state.site));
        self.0.retain(|service, (_, knocks)| {
            services.contains(service) && knocks.iter().all(|knock| state.members.contains_key(&knock.node))
        });
        services.retain(|service| self.is_due(*service));
        let mut knocks = Vec::new();
        for family in Family::BOTH {
            let try_server = |node: NodeId, services: &[Service]| {
                let address =
                    state.signed_addresses(node).into_iter().find(|address| Family::of(*address) == family);
                let replies = address
                    .map(|address| try_all(address, services, restrictions.ssh_port))
                    .unwrap_or_default();
                Vec::from_iter(replies.into_iter().map(|(service, reply)| Knock {
                    node,
                    service,
                    family,
                    reply,
                }))
            };
            let of_first = try_server(first, &services);
            let doubtful = Vec::from_iter(
                of_first.iter().filter(|knock| knock.reply != Reply::Accepted).map(|knock| knock.service),
            );
            knocks.extend(of_first);
            for standby in state.trusted().filter(|node| *node != first && state.is_server(*node)) {
                knocks.extend(try_server(standby, &doubtful));
            }
        }
        for service in services {
            let of_service = knocks.iter().filter(|knock| knock.service == service).copied().collect();
            self.0.insert(service, (Instant::now(), of_service));
        }
    }

    fn is_due(&self, service: Service) -> bool {
        let Some((at, knocks)) = self.0.get(&service) else { return true };
        let pause = if service == Service::Ssh {
            SSH_EVERY
        } else if knocks.iter().all(|knock| knock.reply == Reply::Accepted) {
            KNOCK_EVERY
        } else {
            KNOCK_AGAIN_AFTER
        };
        at.elapsed() >= pause
    }
}

/// The TCP services at which only a firewall of the provider can refuse a server with the addresses `own`.
pub(super) fn worth_trying(restrictions: &Restrictions, own: &[IpAddr]) -> Vec<Service> {
    let mut services = Vec::new();
    for rule in restrictions.ports.iter().filter(|rule| restrictions.listening.contains(&rule.service)) {
        // It is unknown which of these the first server sees.
        let is_admitted = |address: &IpAddr| rule.admission.sources.contains(*address);
        let passes =
            own.iter().all(is_admitted) || (rule.admission.is_public() && own.iter().any(is_admitted));
        if passes && !matches!(rule.service, Service::Udp(_)) {
            services.push(rule.service);
        }
    }
    services.truncate(PORTS_MAX);
    services
}

/// All at once. Blocks.
pub(super) fn try_all(address: IpAddr, services: &[Service], ssh_port: u16) -> Vec<(Service, Reply)> {
    std::thread::scope(|scope| {
        let start =
            |service: Service| scope.spawn(move || (service, try_service(address, service, ssh_port)));
        let threads = Vec::from_iter(services.iter().copied().map(start));
        threads.into_iter().map(|thread| thread.join().expect("an attempt does not panic")).collect()
    })
}

/// A service may be restarting, and a packet may be lost.
fn try_service(address: IpAddr, service: Service, ssh_port: u16) -> Reply {
    let (port, greeting) = match service {
        Service::Ssh => (ssh_port, SSH_GREETING),
        Service::Tcp(port) | Service::Udp(port) => (port, &[][..]),
    };
    let mut reply = Reply::Silent;
    for _ in 0..ATTEMPTS {
        reply = match TcpStream::connect_timeout(&(address, port).into(), ATTEMPT_EVERY) {
            Ok(mut stream) => {
                // The connection is all that counts.
                let _ = stream.write_all(greeting);
                return Reply::Accepted;
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                std::thread::sleep(ATTEMPT_EVERY);
                Reply::Refused
            }
            Err(_) => Reply::Silent,
        };
    }
    reply
}
