//! A packet socket on one interface: whole Ethernet frames that bypass the kernel's protocol stack.
//!
//! **Invariant.** It never blocks, and it receives at most one ethertype.

use crate::base::sys::packet_address;
use crate::vip::frame::Mac;
use crate::vip::rtnl::Link;
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum PacketError {
    #[error(
        "not permitted: without CAP_NET_RAW this node can neither announce nor probe an address, and its \
         neighbours keep sending to the old holder until their caches expire; run the agent as root or give \
         its unit AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW"
    )]
    NotPermitted,
    #[error(
        "{0} is not an Ethernet interface, so addresses cannot be announced or probed on it; use another \
         endpoint driver"
    )]
    NotEthernet(String),
    #[error("{name} is gone or down, so addresses cannot be announced on it; check `ip link`")]
    Down { name: String },
    #[error("packet socket on {name}: {source}")]
    Kernel { name: String, source: io::Error },
}

#[derive(Debug)]
pub(super) struct PacketSocket {
    pub(super) socket: Socket,
    pub(super) mac: Mac,
    name: String,
}

impl PacketSocket {
    /// Opens a socket that receives `ethertype`, or nothing if that is 0.
    pub(super) fn open(link: &Link, ethertype: u16) -> Result<Self, PacketError> {
        if !link.ethernet {
            return Err(PacketError::NotEthernet(link.name.clone()));
        }
        let opened = || -> io::Result<Socket> {
            // Protocol 0 until it is bound, so that no frames from other interfaces are queued.
            let socket = Socket::new(Domain::PACKET, Type::RAW, None::<Protocol>)?;
            socket.set_nonblocking(true)?;
            socket.bind(&packet_address(link.ifindex, ethertype))?;
            Ok(socket)
        };
        let socket = opened().map_err(|source| explain(&link.name, source))?;
        Ok(Self { socket, mac: link.mac, name: link.name.clone() })
    }

    pub(super) fn send(&self, frame: &[u8]) -> Result<(), PacketError> {
        self.socket.send(frame).map(drop).map_err(|source| self.explain(source))
    }

    pub(super) fn explain(&self, source: io::Error) -> PacketError {
        explain(&self.name, source)
    }
}

fn explain(name: &str, source: io::Error) -> PacketError {
    let is = |errno: Errno| source.raw_os_error() == Some(errno.raw_os_error());
    let name = name.to_owned();
    if is(Errno::PERM) || is(Errno::ACCESS) {
        PacketError::NotPermitted
    } else if is(Errno::NETDOWN) || is(Errno::NODEV) || is(Errno::NXIO) {
        PacketError::Down { name }
    } else {
        PacketError::Kernel { name, source }
    }
}
