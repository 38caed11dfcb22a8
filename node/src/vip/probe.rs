//! Checks whether another host uses an address, before its first claim.
//!
//! The operator may have entered a printer's address by mistake. Moves within the mesh need no probe: the
//! lease determines the holder.
//!
//! **Invariant.** A probe comes from the unspecified address, so it changes no neighbour cache (RFC 5227
//! §2.1.1, RFC 4862 §5.4). Only a host that *claims* the address is a conflict, not one that also probes for
//! it.

use super::{
    frame::{
        ETHERTYPE_ARP, ETHERTYPE_IPV6, Mac, address_solicitation, advertisement_claim, arp_claim, arp_probe,
    },
    packet::{PacketError, PacketSocket},
    rtnl::Link,
};
use crate::base::sys::await_reads;
use std::{io, net::IpAddr, os::fd::OwnedFd, time::Duration};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time,
};

/// Probes sent within the deadline.
const PROBES: u32 = 3;
/// Enough for any ARP frame or neighbour advertisement.
const FRAME_BYTES_MAX: usize = 2_048;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// No host answered within the deadline.
    Free,
    /// The host with this hardware address has it: claiming it would break both. Choose another address,
    /// or take it off that host.
    TakenBy(Mac),
}

/// Probes `link` for `address` until a host claims it or `deadline` passes.
///
/// # Errors
/// [`PacketError`]; the result is then unknown.
pub async fn probe(link: &Link, address: IpAddr, deadline: Duration) -> Result<Probe, PacketError> {
    let ethertype = if address.is_ipv4() { ETHERTYPE_ARP } else { ETHERTYPE_IPV6 };
    let packets = PacketSocket::open(link, ethertype)?;
    let question = match address {
        IpAddr::V4(address) => arp_probe(packets.mac, address),
        IpAddr::V6(address) => address_solicitation(packets.mac, address),
    };
    let reader = reader(&packets.socket).map_err(|error| packets.explain(error))?;
    for _ in 0..PROBES {
        packets.send(&question)?;
        match time::timeout(deadline / PROBES, claim(&reader, address, packets.mac)).await {
            Ok(Ok(mac)) => return Ok(Probe::TakenBy(mac)),
            Ok(Err(error)) => return Err(packets.explain(error)),
            Err(_) => {}
        }
    }
    Ok(Probe::Free)
}

fn reader(socket: &socket2::Socket) -> io::Result<AsyncFd<OwnedFd>> {
    await_reads(socket.try_clone()?.into())
}

/// Waits for a frame in which another host claims `address`.
async fn claim(reader: &AsyncFd<OwnedFd>, address: IpAddr, own: Mac) -> io::Result<Mac> {
    let mut buffer = [0; FRAME_BYTES_MAX];
    loop {
        let length =
            reader.async_io(Interest::READABLE, |socket| Ok(rustix::io::read(socket, &mut buffer)?)).await?;
        let frame = buffer.get(..length).unwrap_or(&[]);
        let claimed = match address {
            IpAddr::V4(address) => arp_claim(frame, address),
            IpAddr::V6(address) => advertisement_claim(frame, address),
        };
        if let Some(mac) = claimed.filter(|mac| *mac != own) {
            return Ok(mac);
        }
    }
}
