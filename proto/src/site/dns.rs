//! DNS endpoints: the intended records of their name, and which node may write them.
//!
//! A TXT record, the [`Mark`], names the mesh and the epoch that wrote the address records. A holder
//! overwrites only lower epochs of its own mesh. If the service supports it, the write is conditional on the
//! records being unchanged since they were read. So a late request from a former holder changes nothing.
//!
//! **Invariant.** The records of a name that the mesh has not adopted are never changed. Those of one that it has adopted are always
//! repaired, whatever they say, with a pause that grows.
//!
//! Deliberately absent: the list of services and their APIs, which are in the node crate.

use crate::id::ClusterId;
use crate::lease::tiebreaker::BALLOT_PREFIX;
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

/// The allowed TTLs of address records.
pub const TTL_S: core::ops::RangeInclusive<u32> = 10..=86_400;
pub const TTL_S_DEFAULT: u32 = 60;
/// The label before the endpoint's name that holds the TXT record.
pub const MARK_LABEL: &str = "_stead";
/// After holding the lease for this long, a node also overwrites higher epochs: they must come from a log
/// that was lost.
const OVERWRITE_AFTER: Span = Span::from_ms(10_000);
/// How often changes of another program are corrected at once. The pauses before further repairs rise from the first to the second.
const QUICK_REPAIRS: u32 = 3;
const REPAIR_PAUSES: [Span; 2] = [Span::from_ms(10_000), Span::from_ms(45_000)];
/// Repairs count anew after so long.
const REPAIRS_FORGOTTEN_AFTER: Span = Span::from_ms(3_600_000);

/// The DNS settings of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dns {
    /// The name of the service: `rfc2136`.
    pub service: String,
    /// The zone that the name is in.
    pub zone: String,
    pub ttl_s: u32,
    /// The file with the token for writing, on each server.
    pub token_file: String,
    /// The name server that accepts updates, `HOST` or `HOST:PORT`, for a service without a fixed address.
    pub server: Option<String>,
}

/// The services that refuse a change unless the records are still as they were read. Only these can be a tiebreaker.
pub const CONDITIONAL: [&str; 3] = ["cloudflare", "rfc2136", "route53"];

/// Identifies the records of `host` at one service, so that two voters cannot use different tiebreakers.
#[must_use]
pub fn fingerprint(dns: &Dns, host: &str) -> u64 {
    let place = format!("{} {} {host} {}", dns.service, dns.zone, dns.server.as_deref().unwrap_or_default());
    first_eight(&Sha256::digest(place.as_bytes()))
}

fn first_eight(bytes: &[u8]) -> u64 {
    bytes.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

/// A placeholder address for a DNS endpoint, because leases identify endpoints by address. It is in the
/// discard prefix (RFC 6666), so no machine has it.
#[must_use]
pub fn placeholder_address(host: &str) -> IpAddr {
    let hash: [u8; 32] = Sha256::digest(host.to_ascii_lowercase().as_bytes()).into();
    let mut octets = [0; 16];
    octets[0] = 1;
    for (octet, byte) in octets.iter_mut().skip(8).zip(hash) {
        *octet = byte;
    }
    Ipv6Addr::from(octets).into()
}

/// Whether `host` is the zone's apex or a name below it.
#[must_use]
pub fn is_within(host: &str, zone: &str) -> bool {
    let (host, zone) = (host.to_ascii_lowercase(), zone.to_ascii_lowercase());
    host == zone || host.strip_suffix(&zone).is_some_and(|rest| rest.ends_with('.'))
}

/// The ownership record: the mesh and the epoch that wrote the records of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The first eight bytes of the mesh's identity.
    mesh: u64,
    /// The epoch of the holder that wrote them.
    epoch: Epoch,
}

impl Mark {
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

/// The records of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// Its addresses, of both families.
    pub addresses: BTreeSet<IpAddr>,
    /// The longest TTL of the addresses.
    pub ttl_s: u32,
    /// The TXT records at [`MARK_LABEL`].
    pub marks: BTreeSet<String>,
}

impl Records {
    /// The ballot of the [tiebreaker](crate::lease::tiebreaker), a TXT record next to the ownership record.
    #[must_use]
    pub fn ballot(&self) -> Option<String> {
        self.marks.iter().find(|text| text.starts_with(BALLOT_PREFIX)).cloned()
    }

    #[must_use]
    pub fn has_mark_of(&self, mesh: ClusterId) -> bool {
        self.marks.iter().filter_map(|text| Mark::parse(text)).any(|mark| mark.mesh == first_eight(&mesh.0))
    }

    /// The same records with another ballot, or with none.
    #[must_use]
    pub fn with_ballot(&self, ballot: Option<String>) -> Self {
        let others = self.marks.iter().filter(|text| !text.starts_with(BALLOT_PREFIX)).cloned();
        Self { marks: others.chain(ballot).collect(), ..self.clone() }
    }
}

/// The holder of an endpoint, which writes its records.
#[derive(Debug)]
pub struct Writer {
    mark: Mark,
    wanted: Records,
    /// Whether the records have been as wanted.
    written: bool,
    is_adopted: bool,
    repairs: u32,
    /// For how long the lease had been held at the last repair, and when the change was found that waits for the next.
    repaired_at: Span,
    changed_at: Option<Span>,
}

/// What to do about the records that were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// They are correct.
    Rest,
    /// Replace them by these, if they are still as they were read.
    Write(Records),
    /// Leave them unchanged, and report why.
    Stop(Obstacle),
}

/// Why the records are not written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("a newer holder (epoch {0}) has already written the records")]
    Later(Epoch),
    #[error(
        "the name belongs to another mesh: its TXT record at {MARK_LABEL} says {0:?}; delete that record if the other mesh is gone"
    )]
    OtherMesh(String),
    /// Another program or a person made them.
    #[error(
        "the name points to {0}, which is not one of your servers, so stead does not overwrite it: point \
         it to one of your servers, and stead takes it over"
    )]
    Stranger(IpAddr),
    /// They were corrected several times.
    #[error(
        "somebody keeps changing the name to {0}, and stead keeps changing it back. Stop your own DNS updater if you have one; otherwise replace the token. \
         To give up the name, remove the endpoint from the site"
    )]
    Contested(String),
}

impl Writer {
    /// The holder under `epoch`, which visitors find at `addresses`.
    #[must_use]
    pub fn new(mesh: ClusterId, epoch: Epoch, addresses: BTreeSet<IpAddr>, ttl_s: u32) -> Self {
        let mark = Mark::new(mesh, epoch);
        let marks = BTreeSet::from([mark.to_string()]);
        Self {
            mark,
            wanted: Records { addresses, ttl_s, marks },
            written: false,
            is_adopted: false,
            repairs: 0,
            repaired_at: Span::ZERO,
            changed_at: None,
        }
    }

    /// The name has had this mesh's mark. Whoever has replaced that may be an intruder.
    pub const fn adopt(&mut self) {
        self.is_adopted = true;
    }

    #[must_use]
    pub const fn wanted(&self) -> &Records {
        &self.wanted
    }

    /// Decides what to do about `found`. `held` is how long the lease has been held; `servers` are the
    /// addresses of all nodes.
    pub fn next(&mut self, found: &Records, held: Span, servers: &BTreeSet<IpAddr>) -> Step {
        let wanted = self.wanted.with_ballot(found.ballot());
        if *found == wanted {
            (self.written, self.is_adopted, self.changed_at) = (true, true, None);
            return Step::Rest;
        }
        let marks = || found.marks.iter().filter_map(|text| Some((text, Mark::parse(text)?)));
        if let Some((text, _)) = marks().find(|(_, mark)| mark.mesh != self.mark.mesh && !self.is_adopted) {
            return Step::Stop(Obstacle::OtherMesh(text.clone()));
        }
        let newest =
            marks().filter(|(_, mark)| mark.mesh == self.mark.mesh).map(|(_, mark)| mark.epoch).max();
        if let Some(later) = newest.filter(|epoch| *epoch > self.mark.epoch && held < OVERWRITE_AFTER) {
            return Step::Stop(Obstacle::Later(later));
        }
        // One known address is enough: the others may be those of the same server in the other family.
        if newest.is_none()
            && !self.is_adopted
            && found.addresses.is_disjoint(servers)
            && let Some(stranger) = found.addresses.first()
        {
            return Step::Stop(Obstacle::Stranger(*stranger));
        }
        if self.written {
            if held >= self.repaired_at.plus(REPAIRS_FORGOTTEN_AFTER) {
                self.repairs = 0;
            }
            let [first, longest] = REPAIR_PAUSES;
            let pause =
                first.times(self.repairs.saturating_add(1).saturating_sub(QUICK_REPAIRS).into()).min(longest);
            if held < self.changed_at.get_or_insert(held).plus(pause) {
                let addresses = found.addresses.iter().map(ToString::to_string);
                let addresses = addresses.reduce(|all, one| format!("{all}, {one}"));
                return Step::Stop(Obstacle::Contested(addresses.unwrap_or_else(|| "no address".into())));
            }
            (self.repairs, self.repaired_at, self.changed_at) = (self.repairs.saturating_add(1), held, None);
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

    /// The records that a holder at `address(last)` wrote under `epoch`.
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
    fn a_holder_leaves_the_ballot_of_the_tiebreaker_in_place() {
        let (mut writer, ballot) = (writer(epoch(9, 1)), Some(format!("{BALLOT_PREFIX}node=2")));
        let wanted = writer.wanted().with_ballot(ballot.clone());
        assert_eq!((wanted.marks.len(), wanted.ballot()), (2, ballot.clone()));
        let found = left(MESH, epoch(9, 0), 1).with_ballot(ballot);
        assert_eq!(writer.next(&found, NO_TIME, &servers()), Step::Write(wanted.clone()));
        assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
    }

    #[test]
    fn a_higher_epoch_is_overwritten_only_after_holding_for_a_while() {
        let (mut writer, found) = (writer(epoch(9, 1)), left(MESH, epoch(9, 2), 3));
        assert_eq!(writer.next(&found, NO_TIME, &servers()), Step::Stop(Obstacle::Later(epoch(9, 2))));
        assert!(
            matches!(writer.next(&found, OVERWRITE_AFTER, &servers()), Step::Write(_)),
            "the higher epoch is from a lost log"
        );
    }

    #[test]
    fn foreign_records_are_not_changed() {
        let mut writer = writer(epoch(9, 1));
        let mut next = |found: &Records| writer.next(found, OVERWRITE_AFTER, &servers());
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
    fn repeated_changes_by_another_program_are_reported_and_corrected_after_a_pause() {
        let mut writer = writer(epoch(9, 1));
        let wanted = writer.wanted().clone();
        let changed = Records { addresses: BTreeSet::from([address(99)]), ..wanted.clone() };
        for _ in 0..QUICK_REPAIRS {
            assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
            assert_eq!(writer.next(&changed, NO_TIME, &servers()), Step::Write(wanted.clone()));
        }
        assert_eq!(writer.next(&wanted, NO_TIME, &servers()), Step::Rest);
        let stopped = writer.next(&changed, NO_TIME, &servers());
        assert_eq!(stopped, Step::Stop(Obstacle::Contested("192.0.2.99".into())));
        for minute in 1..100 {
            let mut next = |seconds: u64| {
                writer.next(&changed, Span::from_ms(60_000 * minute + 1_000 * seconds), &servers())
            };
            assert!([next(0), next(45)].contains(&Step::Write(wanted.clone())), "{minute}");
        }
    }

    #[test]
    fn an_adopted_name_is_taken_back_from_a_foreign_mark_or_address() {
        let unmarked = Records { addresses: BTreeSet::from([address(99)]), ..Records::default() };
        for found in [left(ClusterId([8; 32]), epoch(u64::MAX, 0), 99), unmarked] {
            let mut writer = writer(epoch(9, 1));
            writer.adopt();
            assert_eq!(writer.next(&found, NO_TIME, &servers()), Step::Write(writer.wanted().clone()));
        }
    }

    #[test]
    fn a_placeholder_address_depends_on_the_name_but_not_its_case() {
        assert_eq!(placeholder_address("www.Example.org"), placeholder_address("WWW.example.org"));
        assert_ne!(placeholder_address("www.example.org"), placeholder_address("example.org"));
        let IpAddr::V6(address) = placeholder_address("www.example.org") else { panic!("an IPv6 address") };
        assert_eq!(address.segments()[..4], [0x100, 0, 0, 0], "the discard prefix");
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
