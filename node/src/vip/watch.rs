//! Reports changes to addresses and interfaces, such as a DHCP client deleting an address or a link going
//! down.
//!
//! **Invariant.** No change is lost silently. If the socket buffer overflows, the next event is
//! [`Event::Missed`].
//!
//! Deliberately absent: repair. [`Watch::next`] only reports.
#![expect(clippy::wildcard_enum_match_arm, reason = "netlink's enums are foreign and open-ended")]

use super::{
    address_of, is_ours,
    rtnl::{self, Rtnl},
};
use crate::base::sys::await_reads;
use libc::NETLINK_ROUTE;
use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::{
    packet_core::NetlinkPayload,
    sys::{Socket, SocketAddr},
};
use rustix::io::Errno;
use std::{
    collections::{BTreeMap, VecDeque},
    io,
    net::IpAddr,
    os::fd::{AsFd as _, OwnedFd},
};
use tokio::io::{Interest, unix::AsyncFd};

/// `RTNLGRP_LINK`, `RTNLGRP_IPV4_IFADDR`, `RTNLGRP_IPV6_IFADDR` of `linux/rtnetlink.h`.
const GROUPS: [u32; 3] = [1, 5, 9];
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;
/// The limit on tracked interfaces. For further ones, every message is reported as a change.
const LINKS_MAX: usize = 1_024;

/// A change in the kernel's tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// An address is on an interface now, or got another lifetime.
    AddressPut {
        address: IpAddr,
        ifindex: u32,
        /// Whether it carries stead's mark.
        ours: bool,
    },
    /// An address was removed or expired.
    AddressGone {
        address: IpAddr,
        ifindex: u32,
    },
    /// An interface is up and has a carrier.
    LinkUp {
        ifindex: u32,
        name: String,
    },
    /// An interface is down or lost its carrier.
    LinkDown {
        ifindex: u32,
        name: String,
    },
    LinkRenamed {
        ifindex: u32,
        from: String,
        to: String,
    },
    LinkGone {
        ifindex: u32,
        name: String,
    },
    /// Events were lost: read the current state again.
    Missed,
}

/// A subscription to the kernel's changes, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct Watch {
    socket: AsyncFd<OwnedFd>,
    buffer: Vec<u8>,
    links: BTreeMap<u32, rtnl::Link>,
    pending: VecDeque<Event>,
}

impl Watch {
    /// Subscribes: every change from now on is reported.
    pub fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_ROUTE)?;
        socket.set_nonblocking(true)?;
        socket.bind(&SocketAddr::new(0, 0))?;
        for group in GROUPS {
            socket.add_membership(group)?;
        }
        // After subscribing, so that no change falls between the two.
        let links = Rtnl::open().and_then(|mut rtnl| rtnl.links()).map_err(io::Error::other)?;
        Ok(Self {
            socket: await_reads(socket.as_fd().try_clone_to_owned()?)?,
            buffer: vec![0; DATAGRAM_BYTES_MAX],
            links: links.into_iter().take(LINKS_MAX).map(|link| (link.ifindex, link)).collect(),
            pending: VecDeque::new(),
        })
    }

    /// The next change. Cancelling it loses nothing.
    ///
    /// # Errors
    /// The kernel's error; the subscription is of no use any more.
    pub async fn next(&mut self) -> io::Result<Event> {
        loop {
            if let Some(event) = self.pending.pop_front() {
                return Ok(event);
            }
            let buffer = &mut self.buffer;
            let read = |socket: &OwnedFd| Ok(rustix::io::read(socket, buffer.as_mut_slice())?);
            match self.socket.async_io(Interest::READABLE, read).await {
                Ok(length) => self.read_datagram(length),
                Err(error) if error.raw_os_error() == Some(Errno::NOBUFS.raw_os_error()) => {
                    return Ok(Event::Missed);
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn read_datagram(&mut self, length: usize) {
        for message in rtnl::datagram(self.buffer.get(..length).unwrap_or(&[])) {
            match message.map(|message| message.into_parts().1) {
                Ok(NetlinkPayload::InnerMessage(change)) => {
                    self.pending.extend(event(&mut self.links, &change));
                }
                Ok(_) => {}
                // A message that cannot be read may have been one that matters.
                Err(_) => self.pending.push_back(Event::Missed),
            }
        }
    }
}

fn event(links: &mut BTreeMap<u32, rtnl::Link>, change: &RouteNetlinkMessage) -> Option<Event> {
    match change {
        RouteNetlinkMessage::NewAddress(message) => {
            let (address, ifindex) = (address_of(message)?, message.header.index);
            Some(Event::AddressPut { address, ifindex, ours: is_ours(message) })
        }
        RouteNetlinkMessage::DelAddress(message) => {
            Some(Event::AddressGone { address: address_of(message)?, ifindex: message.header.index })
        }
        RouteNetlinkMessage::NewLink(message) => link_event(links, rtnl::Link::from(message)),
        RouteNetlinkMessage::DelLink(message) => {
            let link = rtnl::Link::from(message);
            links.remove(&link.ifindex);
            Some(Event::LinkGone { ifindex: link.ifindex, name: link.name })
        }
        _ => None,
    }
}

/// `None` if neither the name nor the running state changed.
fn link_event(links: &mut BTreeMap<u32, rtnl::Link>, link: rtnl::Link) -> Option<Event> {
    let known = links.get(&link.ifindex).cloned();
    if known.is_some() || links.len() < LINKS_MAX {
        links.insert(link.ifindex, link.clone());
    }
    let rtnl::Link { ifindex, name, running, .. } = link;
    match known {
        Some(known) if known.name != name => Some(Event::LinkRenamed { ifindex, from: known.name, to: name }),
        Some(known) if known.running == running => None,
        _ if running => Some(Event::LinkUp { ifindex, name }),
        _ => Some(Event::LinkDown { ifindex, name }),
    }
}
