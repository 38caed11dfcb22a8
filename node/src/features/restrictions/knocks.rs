//! Tries the ports of other servers from outside.

use std::io::ErrorKind;
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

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

/// The TCP services, with their ports, at which only a firewall of the provider can refuse a server with the addresses `own`.
pub(super) fn worth_trying(restrictions: &Restrictions, own: &[IpAddr]) -> Vec<(Service, u16)> {
    let mut tried = Vec::new();
    for rule in restrictions.ports.iter().filter(|rule| restrictions.listening.contains(&rule.service)) {
        let port = match rule.service {
            Service::Ssh => restrictions.ssh_port,
            Service::Tcp(port) => port,
            Service::Udp(_) => continue,
        };
        let sources = &rule.admission.sources;
        // It is unknown which of these the first server sees.
        let is_admitted = |address: &IpAddr| sources.contains(*address);
        if own.iter().all(is_admitted) || (rule.admission.is_public() && own.iter().any(is_admitted)) {
            tried.push((rule.service, port));
        }
    }
    tried.truncate(PORTS_MAX);
    tried
}

/// One reply for each port. Blocks.
pub(super) fn try_all(address: IpAddr, ports: &[u16]) -> Vec<Reply> {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(ports.iter().map(|port| scope.spawn(move || try_port(address, *port))));
        threads.into_iter().map(|thread| thread.join().expect("an attempt does not panic")).collect()
    })
}

/// Tries the first server, and the other web servers wherever that has not accepted. Blocks.
///
/// SSH is left out, because programs such as SSHGuard count each bare connection. The checks of host keys show the same.
pub(super) fn try_servers(
    state: &State,
    me: NodeId,
    first: NodeId,
    restrictions: &Restrictions,
) -> Vec<Knock> {
    let mut tried = worth_trying(restrictions, &Vec::from_iter(state.signed_addresses(me)));
    tried.retain(|(service, _)| *service != Service::Ssh && !service.has_named_sources(&state.site));
    let mut knocks = Vec::new();
    for family in Family::BOTH {
        let mut doubtful = tried.clone();
        let others = state.trusted().filter(|node| *node != first && state.is_server(*node));
        for node in [first].into_iter().chain(others) {
            let Some(address) =
                state.signed_addresses(node).into_iter().find(|address| Family::of(*address) == family)
            else {
                continue;
            };
            let replies = try_all(address, &Vec::from_iter(doubtful.iter().map(|(_, port)| *port)));
            let of_node = doubtful.iter().zip(&replies).map(|((service, _), reply)| Knock {
                node,
                service: *service,
                family,
                reply: *reply,
            });
            let of_node = Vec::from_iter(of_node);
            if node == first {
                doubtful.retain(|(service, _)| {
                    of_node.iter().any(|knock| knock.service == *service && knock.reply != Reply::Accepted)
                });
            }
            knocks.extend(of_node);
        }
    }
    knocks
}

/// A service may be restarting, and a packet may be lost.
fn try_port(address: IpAddr, port: u16) -> Reply {
    let mut reply = Reply::Silent;
    for _ in 0..ATTEMPTS {
        reply = match TcpStream::connect_timeout(&(address, port).into(), ATTEMPT_EVERY) {
            Ok(_) => return Reply::Accepted,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                std::thread::sleep(ATTEMPT_EVERY);
                Reply::Refused
            }
            Err(_) => Reply::Silent,
        };
    }
    reply
}
