//! A synchronous route netlink client.
//!
//! The kernel handles a request inside `sendto` and has queued the reply when that returns. A call takes
//! about 20 µs and never waits for another task, so it needs no async connection task.
//!
//! **Invariant.** A socket has one request in flight. Replies with another sequence number are skipped.
#![expect(clippy::wildcard_enum_match_arm, reason = "netlink's enums are foreign and open-ended")]

use libc::NETLINK_ROUTE;
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    address::{AddressAttribute, AddressMessage},
    link::{LinkAttribute, LinkFlags, LinkLayerType, LinkMessage},
    route::{RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType},
    rule::{RuleAction, RuleAttribute, RuleMessage},
};
use rtnetlink::{
    packet_core::{
        Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST,
        NetlinkHeader, NetlinkMessage, NetlinkPayload,
    },
    sys::{Socket, SocketAddr},
};
use rustix::{
    buffer::spare_capacity,
    io::Errno,
    net::{RecvFlags, recv},
};
use std::{io, net::IpAddr, os::fd::AsFd as _, time::Duration};

/// Replies are immediate; this only bounds the wait for a lost one.
const ANSWER_WAIT: Duration = Duration::from_secs(1);
/// The largest part of a dump.
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;
/// The limit on entries in one dump, far above any supported server.
const DUMP_MAX: usize = 65_536;

const LOOPBACK_IFINDEX: u32 = 1;
/// Before the rules of VPNs and the main table.
const RULE_PRIORITY: u32 = 78;
/// `RT_TABLE_MAIN`.
const MAIN_TABLE: u32 = 254;

/// Why a netlink request failed, and what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum RtnlError {
    #[error(
        "not permitted: without CAP_NET_ADMIN this node cannot hold a `vip` endpoint; run the agent as \
         root or give its unit AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW"
    )]
    NotPermitted,
    #[error(
        "there is no such interface: this node cannot hold an endpoint on it; check `ip link` and the \
         node's uplink setting"
    )]
    NoInterface,
    #[error(
        "IPv6 is disabled on the interface: this node cannot hold an IPv6 endpoint; set \
         net.ipv6.conf.<interface>.disable_ipv6=0"
    )]
    NoIpv6,
    #[error("netlink {doing}: {source}")]
    Kernel { doing: &'static str, source: io::Error },
}

/// A network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub ifindex: u32,
    pub name: String,
    /// Zero if the interface has no six-byte hardware address.
    pub mac: [u8; 6],
    /// Whether its frames have an Ethernet header.
    pub ethernet: bool,
    /// Whether it is up and has a carrier.
    pub running: bool,
}

/// An open connection to the kernel's tables of interfaces and addresses.
#[derive(Debug)]
pub struct Rtnl {
    socket: Socket,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Rtnl {
    /// Opens a socket in this thread's network namespace, where it then stays.
    ///
    /// # Errors
    /// [`RtnlError::Kernel`] if the kernel has no netlink, or no descriptor is left.
    pub fn open() -> Result<Self, RtnlError> {
        let failed = |source| RtnlError::Kernel { doing: "socket", source };
        let socket = Socket::new(NETLINK_ROUTE).map_err(failed)?;
        socket.bind_auto().map_err(failed)?;
        socket.connect(&SocketAddr::new(0, 0)).map_err(failed)?;
        rustix::net::sockopt::set_socket_timeout(
            socket.as_fd(),
            rustix::net::sockopt::Timeout::Recv,
            Some(ANSWER_WAIT),
        )
        .map_err(|error| failed(error.into()))?;
        Ok(Self { socket, sequence: 0, buffer: Vec::with_capacity(DATAGRAM_BYTES_MAX) })
    }

    /// One interface.
    ///
    /// # Errors
    /// [`RtnlError::NoInterface`] if there is none of that index.
    pub fn link(&mut self, ifindex: u32) -> Result<Link, RtnlError> {
        let mut ask = LinkMessage::default();
        ask.header.index = ifindex;
        let answers = self.request("get link", RouteNetlinkMessage::GetLink(ask), 0)?;
        let found = answers.into_iter().find_map(|answer| match answer {
            RouteNetlinkMessage::NewLink(link) => Some(Link::from(&link)),
            _ => None,
        });
        found.ok_or(RtnlError::NoInterface)
    }

    /// All interfaces.
    pub fn links(&mut self) -> Result<Vec<Link>, RtnlError> {
        let ask = RouteNetlinkMessage::GetLink(LinkMessage::default());
        let answers = self.request("list interfaces", ask, NLM_F_DUMP)?;
        Ok(answers
            .iter()
            .filter_map(|answer| match answer {
                RouteNetlinkMessage::NewLink(link) => Some(Link::from(link)),
                _ => None,
            })
            .collect())
    }

    /// All addresses of one family on all interfaces, or of both families.
    pub fn addresses(&mut self, family: AddressFamily) -> Result<Vec<AddressMessage>, RtnlError> {
        let mut ask = AddressMessage::default();
        ask.header.family = family;
        let answers = self.request("list addresses", RouteNetlinkMessage::GetAddress(ask), NLM_F_DUMP)?;
        Ok(answers
            .into_iter()
            .filter_map(|answer| match answer {
                RouteNetlinkMessage::NewAddress(address) => Some(address),
                _ => None,
            })
            .collect())
    }

    /// Adds an address, or gives an existing one the lifetimes and flags of `message`.
    pub fn put_address(&mut self, message: AddressMessage) -> Result<(), RtnlError> {
        let flags = NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        self.request("add address", RouteNetlinkMessage::NewAddress(message), flags).map(drop)
    }

    /// Removes an address and returns whether it existed.
    ///
    /// # Errors
    /// Any kernel error, except for a missing address.
    pub fn remove_address(&mut self, address: IpAddr, ifindex: u32) -> Result<bool, RtnlError> {
        let mut message = AddressMessage::default();
        message.header.family = family(address);
        message.header.prefix_len = if address.is_ipv4() { 32 } else { 128 };
        message.header.index = ifindex;
        message.attributes.push(AddressAttribute::Local(address));
        message.attributes.push(AddressAttribute::Address(address));
        match self.request("remove address", RouteNetlinkMessage::DelAddress(message), NLM_F_ACK) {
            Ok(_) => Ok(true),
            Err(RtnlError::Kernel { source, .. }) if is(&source, Errno::ADDRNOTAVAIL) => Ok(false),
            // With its interface, the address is gone too.
            Err(RtnlError::NoInterface) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Delivers packets with `mark` locally, in the family of `like`. The mark is also the number of the table.
    ///
    /// `arriving_mark` does the same only for packets from another interface than loopback. With `src_valid_mark`, which Tailscale
    /// sets, the kernel checks their source by a lookup with their mark, as if from loopback, and drops them if that finds this route.
    pub fn route_to_loopback(
        &mut self,
        mark: u32,
        arriving_mark: u32,
        like: IpAddr,
    ) -> Result<(), RtnlError> {
        let mut route = RouteMessage::default();
        (route.header.address_family, route.header.protocol) = (family(like), RouteProtocol::Static);
        (route.header.kind, route.header.scope) = (RouteType::Local, RouteScope::Host);
        route.attributes = vec![RouteAttribute::Table(mark), RouteAttribute::Oif(LOOPBACK_IFINDEX)];
        let rule = |priority: u32, selected: u32, table: u32, from: Option<&str>| {
            let mut rule = RuleMessage::default();
            (rule.header.family, rule.header.action) = (family(like), RuleAction::ToTable);
            rule.attributes = vec![
                RuleAttribute::Priority(priority),
                RuleAttribute::FwMark(selected),
                RuleAttribute::Table(table),
            ];
            rule.attributes.extend(from.map(|name| RuleAttribute::IifName(name.into())));
            RouteNetlinkMessage::NewRule(rule)
        };
        for message in [
            RouteNetlinkMessage::NewRoute(route),
            rule(RULE_PRIORITY, mark, mark, None),
            rule(RULE_PRIORITY - 1, arriving_mark, MAIN_TABLE, Some("lo")),
            rule(RULE_PRIORITY, arriving_mark, mark, None),
        ] {
            match self.request("add route", message, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL) {
                Err(RtnlError::Kernel { source, .. }) if is(&source, Errno::EXIST) => {}
                added => drop(added?),
            }
        }
        Ok(())
    }

    fn request(
        &mut self,
        doing: &'static str,
        message: RouteNetlinkMessage,
        flags: u16,
    ) -> Result<Vec<RouteNetlinkMessage>, RtnlError> {
        self.sequence = self.sequence.wrapping_add(1);
        let header = NetlinkHeader::new(NLM_F_REQUEST | flags, self.sequence, 0);
        let mut bytes = Vec::new();
        let request = NetlinkMessage::new(header, NetlinkPayload::InnerMessage(message));
        request.emit(&mut bytes).map_err(|error| explain(doing, io::Error::other(error)))?;
        let answers = self.socket.send(&bytes, 0).and_then(|_| self.answers(flags != 0));
        answers.map_err(|source| explain(doing, source))
    }

    /// Reads to the acknowledgement or the end of the dump if `until_end`; otherwise only the first reply.
    fn answers(&mut self, until_end: bool) -> io::Result<Vec<RouteNetlinkMessage>> {
        let mut answers = Vec::new();
        loop {
            self.buffer.clear();
            recv(&self.socket, spare_capacity(&mut self.buffer), RecvFlags::empty())?;
            for message in datagram(&self.buffer) {
                let (header, payload) = message?.into_parts();
                if header.sequence_number != self.sequence {
                    continue;
                }
                match payload {
                    NetlinkPayload::InnerMessage(answer) if answers.len() < DUMP_MAX => answers.push(answer),
                    NetlinkPayload::Error(error) if !error.is_ack() => return Err(error.to_io()),
                    NetlinkPayload::Overrun(_) => return Err(Errno::NOBUFS.into()),
                    NetlinkPayload::Done(_) | NetlinkPayload::Error(_) => return Ok(answers),
                    _ => {}
                }
                if !until_end {
                    return Ok(answers);
                }
            }
        }
    }
}

/// The messages of one datagram.
pub(super) fn datagram(
    bytes: &[u8],
) -> impl Iterator<Item = io::Result<NetlinkMessage<RouteNetlinkMessage>>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let parsed = NetlinkMessage::<RouteNetlinkMessage>::deserialize(rest);
        let length = rest.first_chunk().map_or(0, |length| u32::from_ne_bytes(*length));
        let length = usize::try_from(length).unwrap_or(0).next_multiple_of(4);
        rest = if length == 0 { &[] } else { rest.get(length..).unwrap_or(&[]) };
        Some(parsed.map_err(io::Error::other))
    })
}

impl From<&LinkMessage> for Link {
    fn from(message: &LinkMessage) -> Self {
        let up = LinkFlags::Up | LinkFlags::LowerUp;
        let mut link = Self {
            ifindex: message.header.index,
            name: String::new(),
            mac: [0; 6],
            ethernet: message.header.link_layer_type == LinkLayerType::Ether,
            running: message.header.flags.contains(up),
        };
        for attribute in &message.attributes {
            match attribute {
                LinkAttribute::IfName(name) => link.name.clone_from(name),
                LinkAttribute::Address(mac) => link.mac = mac.as_slice().try_into().unwrap_or_default(),
                _ => {}
            }
        }
        link
    }
}

pub(super) const fn family(address: IpAddr) -> AddressFamily {
    match address {
        IpAddr::V4(_) => AddressFamily::Inet,
        IpAddr::V6(_) => AddressFamily::Inet6,
    }
}

fn explain(doing: &'static str, source: io::Error) -> RtnlError {
    if is(&source, Errno::PERM) {
        RtnlError::NotPermitted
    } else if is(&source, Errno::NODEV) {
        RtnlError::NoInterface
    } else if doing == "add address" && is(&source, Errno::ACCESS) {
        RtnlError::NoIpv6
    } else {
        RtnlError::Kernel { doing, source }
    }
}

fn is(error: &io::Error, errno: Errno) -> bool {
    error.raw_os_error() == Some(errno.raw_os_error())
}
