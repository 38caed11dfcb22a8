//! Endpoints that visitors find by name: what the records of that name should say, and which node may write them.
//!
//! Beside the address records stands a TXT record, the [`Mark`]: it says for which mesh, and under which epoch, they were written. A
//! holder writes over lower epochs of its own mesh alone, and on the condition that what it has read is still there, if the service can
//! check that. So a former holder whose request arrives late changes nothing.
//!
//! **Invariant.** Records that are not stead's are never changed, and corrections of what another program changes are limited.
//!
//! Deliberately absent: how a service is talked to. That is the node's work, and so is which services there are.

use crate::id::ClusterId;
use crate::lease::tiebreaker::TICKET_PREFIX;
use crate::plan::Epoch;
use crate::time::Span;
use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
};
use core::fmt;
use core::net::{IpAddr, Ipv6Addr};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The shortest and the longest time that resolvers may be asked to keep an address, in seconds.
pub const TTL_S: core::ops::RangeInclusive<u32> = 10..=86_400;
/// What resolvers are asked to keep an address for, in seconds, if the operator says nothing else.
pub const TTL_S_DEFAULT: u32 = 60;
/// Stands before the name of an endpoint at its mark.
pub const MARK_LABEL: &str = "_stead";
/// A node that has held the lease for so long is right, whatever later epoch the records show: that is of a log that was lost.
const SURE_AFTER: Span = Span::from_ms(10_000);
/// How often changes of another program are corrected.
const REPAIRS_MAX: u32 = 3;

/// Where the records are kept, and how this is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dns {
    /// The word for the service: `rfc2136`.
    pub service: String,
    /// The zone that the name is in.
    pub zone: String,
    /// For how long resolvers may keep an address, in seconds.
    pub ttl_s: u32,
    /// The file with the right to write, on each server.
    pub token_file: String,
    /// The name server that takes the changes, `HOST` or `HOST:PORT`, for a service that has no address of its own.
    pub server: Option<String>,
}

/// The services that refuse a change unless the records are still as they were read. Only these can be a tiebreaker.
pub const CONDITIONAL: [&str; 3] = ["cloudflare", "rfc2136", "route53"];

/// Tells the records of `host` at one service from all others: two voters must not ask two tiebreakers.
#[must_use]
pub fn fingerprint(dns: &Dns, host: &str) -> u64 {
    let place = format!("{} {} {host} {}", dns.service, dns.zone, dns.server.as_deref().unwrap_or_default());
    first_eight(&Sha256::digest(place.as_bytes()))
}

fn first_eight(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// What stands in for the address of an endpoint that is found by name: leases tell endpoints apart by it. No machine has it: the
/// prefix is there to be discarded (RFC 6666).
#[must_use]
pub fn stand_in(host: &str) -> IpAddr {
    let hash: [u8; 32] = Sha256::digest(host.to_ascii_lowercase().as_bytes()).into();
    let mut octets = [0; 16];
    octets[0] = 1;
    for (octet, byte) in octets.iter_mut().skip(8).zip(hash) {
        *octet = byte;
    }
    Ipv6Addr::from(octets).into()
}

/// Whether a name is the zone's, or below it.
#[must_use]
pub fn is_within(host: &str, zone: &str) -> bool {
    let (host, zone) = (host.to_ascii_lowercase(), zone.to_ascii_lowercase());
    host == zone || host.strip_suffix(&zone).is_some_and(|rest| rest.ends_with('.'))
}

/// For which mesh, and under which epoch, the records of a name were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The first eight bytes of the mesh's identity.
    mesh: u64,
    /// The epoch of the holder that wrote them.
    epoch: Epoch,
}

impl Mark {
    /// That of a holder.
    #[must_use]
    pub fn new(mesh: ClusterId, epoch: Epoch) -> Self {
        Self { mesh: first_eight(&mesh.0), epoch }
    }

    /// Reads what [`fmt::Display`] wrote.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (mesh, epoch) = text.strip_prefix("stead mesh=")?.split_once(" epoch=")?;
        let (plan, rank) = epoch.split_once('.')?;
        let epoch = Epoch { plan: plan.parse().ok()?, rank: rank.parse().ok()? };
        Some(Self { mesh: u64::from_str_radix(mesh, 16).ok()?, epoch })
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stead mesh={:016x} epoch={}", self.mesh, self.epoch)
    }
}

/// What is at a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// Its addresses, of both families.
    pub addresses: BTreeSet<IpAddr>,
    /// For how long resolvers may keep them, in seconds; the longest, if they differ.
    pub ttl_s: u32,
    /// The texts at its mark.
    pub marks: BTreeSet<String>,
}

impl Records {
    /// The ticket of the [tiebreaker](crate::lease::tiebreaker), which stands beside the mark.
    #[must_use]
    pub fn ticket(&self) -> Option<String> {
        self.marks.iter().find(|text| text.starts_with(TICKET_PREFIX)).cloned()
    }

    /// The same records with another ticket, or with none.
    #[must_use]
    pub fn with_ticket(&self, ticket: Option<String>) -> Self {
        let others = self.marks.iter().filter(|text| !text.starts_with(TICKET_PREFIX)).cloned();
        Self { marks: others.chain(ticket).collect(), ..self.clone() }
    }
}

/// The holder of an endpoint, which writes its records.
#[derive(Debug)]
pub struct Writer {
    mark: Mark,
    wanted: Records,
    written: bool,
    repairs: u32,
}

/// What to do about the records that were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// They say what they should.
    Rest,
    /// Replace them by these, if they are still as they were read.
    Write(Records),
    /// Leave them alone, and say so.
    Stop(Obstacle),
}

/// Why records are left alone.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// A later holder was quicker.
    #[error("a later holder (epoch {0}) has written the records already")]
    Later(Epoch),
    /// They belong to another mesh.
    #[error(
        "the name belongs to another mesh: its TXT record at {MARK_LABEL} says {0:?}; delete that record if the other mesh is gone"
    )]
    OtherMesh(String),
    /// Another program or a person made them.
    #[error(
        "the name has the address {0}, which is none of your servers, and stead does not overwrite that: let it point to one of your \
         servers, and stead takes it over"
    )]
    Stranger(IpAddr),
    /// They were corrected several times.
    #[error(
        "another program keeps changing the name to {0}: end that program, or take the endpoint out of the site"
    )]
    Contested(String),
}

impl Writer {
    /// The holder under `epoch`, which visitors find at `addresses`.
    #[must_use]
    pub fn new(mesh: ClusterId, epoch: Epoch, addresses: BTreeSet<IpAddr>, ttl_s: u32) -> Self {
        let mark = Mark::new(mesh, epoch);
        let marks = BTreeSet::from([mark.to_string()]);
        Self { mark, wanted: Records { addresses, ttl_s, marks }, written: false, repairs: 0 }
    }

    /// What the records should be.
    #[must_use]
    pub const fn wanted(&self) -> &Records {
        &self.wanted
    }

    /// What to do about `found`, after the lease was held for so long; `servers` are the addresses of all nodes.
    pub fn next(&mut self, found: &Records, held: Span, servers: &BTreeSet<IpAddr>) -> Step {
        let wanted = self.wanted.with_ticket(found.ticket());
        if *found == wanted {
            self.written = true;
            return Step::Rest;
        }
        let marks = || found.marks.iter().filter_map(|text| Some((text, Mark::parse(text)?)));
        if let Some((text, _)) = marks().find(|(_, mark)| mark.mesh != self.mark.mesh) {
            return Step::Stop(Obstacle::OtherMesh(text.clone()));
        }
        let newest = marks().map(|(_, mark)| mark.epoch).max();
        if let Some(later) = newest.filter(|epoch| *epoch > self.mark.epoch && held < SURE_AFTER) {
            return Step::Stop(Obstacle::Later(later));
        }
        // One known address is enough: the others may be those of the same server in the other family.
        if newest.is_none()
            && found.addresses.is_disjoint(servers)
            && let Some(stranger) = found.addresses.first()
        {
            return Step::Stop(Obstacle::Stranger(*stranger));
        }
        if self.written {
            if self.repairs == REPAIRS_MAX {
                let addresses = found.addresses.iter().map(ToString::to_string);
                let addresses = addresses.reduce(|all, one| format!("{all}, {one}"));
                return Step::Stop(Obstacle::Contested(addresses.unwrap_or_else(|| "no address".into())));
            }
            self.repairs += 1;
        }
        Step::Write(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::net::Ipv4Addr;

    const MESH: ClusterId = ClusterId([7; 32]);
    const NO_TIME: Span = Span::ZERO;

    fn address(last: u8) -> IpAddr {
        Ipv4Addr::new(192, 0, 2, last).into()
    }

    fn epoch(plan: u64, rank: u32) -> Epoch {
        Epoch { plan, rank }
    }

    fn writer(epoch: Epoch) -> Writer {
        Writer::new(MESH, epoch, BTreeSet::from([address(2)]), 60)
    }

    fn servers() -> BTreeSet<IpAddr> {
        [1, 2, 3].map(address).into()
    }

    /// As a holder under `epoch` at `last` left them.
    fn left(mesh: ClusterId, epoch: Epoch, last: u8) -> Records {
        Writer::new(mesh, epoch, BTreeSet::from([address(last)]), 60).wanted().clone()
    }

    #[test]
    fn a_mark_reads_back_and_nothing_else_is_one() {
        let mark = Mark::new(MESH, epoch(41, 2));
        assert_eq!(mark.to_string(), "stead mesh=0707070707070707 epoch=41.2");
        assert_eq!(Mark::parse(&mark.to_string()), Some(mark));
        for text in ["", "v=spf1 -all", "stead mesh=x epoch=1.2", "stead mesh=07 epoch=1"] {
            assert_eq!(Mark::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_holder_writes_over_its_predecessors_and_then_rests() {
        let mut writer = writer(epoch(9, 1));
        let wanted = writer.wanted().clone();
        for found in [Records::default(), left(MESH, epoch(9, 0), 1), left(MESH, epoch(8, 4), 3)] {
            assert_eq!(writer.next(&found, NO_TIME, &servers()), Step::Write(wanted.clone()), "{found:?}");
        }
        assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
    }

    #[test]
    fn a_holder_leaves_the_ticket_of_the_tiebreaker_in_place() {
        let (mut writer, ticket) = (writer(epoch(9, 1)), Some(format!("{TICKET_PREFIX}node=2")));
        let wanted = writer.wanted().with_ticket(ticket.clone());
        assert_eq!((wanted.marks.len(), wanted.ticket()), (2, ticket.clone()));
        let found = left(MESH, epoch(9, 0), 1).with_ticket(ticket);
        assert_eq!(writer.next(&found, NO_TIME, &servers()), Step::Write(wanted.clone()));
        assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
    }

    #[test]
    fn a_former_holder_gives_way_unless_it_is_the_holder_for_long() {
        let (mut writer, found) = (writer(epoch(9, 1)), left(MESH, epoch(9, 2), 3));
        assert_eq!(writer.next(&found, NO_TIME, &servers()), Step::Stop(Obstacle::Later(epoch(9, 2))));
        assert!(
            matches!(writer.next(&found, SURE_AFTER, &servers()), Step::Write(_)),
            "of a log that was lost"
        );
    }

    #[test]
    fn what_somebody_else_made_is_left_alone() {
        let mut writer = writer(epoch(9, 1));
        let mut next = |found: &Records| writer.next(found, SURE_AFTER, &servers());
        let other = left(ClusterId([8; 32]), epoch(1, 0), 1);
        assert!(matches!(next(&other), Step::Stop(Obstacle::OtherMesh(_))));
        let by_hand =
            |last| Records { addresses: BTreeSet::from([address(last)]), ttl_s: 300, ..Records::default() };
        assert_eq!(next(&by_hand(99)), Step::Stop(Obstacle::Stranger(address(99))));
        assert!(matches!(next(&by_hand(1)), Step::Write(_)), "it points to one of the servers");
        let mut both = by_hand(1);
        both.addresses.insert("2001:db8::1".parse().unwrap());
        assert!(matches!(next(&both), Step::Write(_)), "which has an IPv6 address, too");
    }

    #[test]
    fn a_program_that_keeps_changing_the_name_is_told_of_and_not_fought() {
        let mut writer = writer(epoch(9, 1));
        let wanted = writer.wanted().clone();
        let changed = Records { addresses: BTreeSet::from([address(99)]), ..wanted.clone() };
        for _ in 0..REPAIRS_MAX {
            assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
            assert_eq!(writer.next(&changed, NO_TIME, &servers()), Step::Write(wanted.clone()));
        }
        assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
        let stopped = writer.next(&changed, NO_TIME, &servers());
        assert_eq!(stopped, Step::Stop(Obstacle::Contested("192.0.2.99".into())));
    }

    #[test]
    fn a_stand_in_tells_names_apart_whatever_their_case() {
        assert_eq!(stand_in("www.Example.org"), stand_in("WWW.example.org"));
        assert_ne!(stand_in("www.example.org"), stand_in("example.org"));
        let IpAddr::V6(address) = stand_in("www.example.org") else { panic!("an IPv6 address") };
        assert_eq!(address.segments()[..4], [0x100, 0, 0, 0], "the prefix to be discarded");
    }

    #[test]
    fn a_name_is_within_its_zone_or_not() {
        for host in ["example.org", "www.example.org", "A.B.Example.org"] {
            assert!(is_within(host, "example.org"), "{host}");
        }
        for host in ["badexample.org", "org", "www.example.com"] {
            assert!(!is_within(host, "example.org"), "{host}");
        }
    }
}
