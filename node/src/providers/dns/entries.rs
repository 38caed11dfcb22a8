//! Plans record changes for services that address records by ID.
//!
//! **Invariant.** Address records are updated in place before any is deleted, so the name always resolves.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_proto::dns::Records;

use super::Failure;

/// The record IDs from the last read.
#[derive(Debug, Default)]
pub(super) struct Entries {
    addresses: Vec<(String, IpAddr)>,
    marks: Vec<String>,
}

/// A record as a service returns it.
#[derive(Debug)]
pub(super) struct Found<'a> {
    pub(super) id: String,
    pub(super) kind: &'a str,
    /// Whether it is at the name of the mark, not at `host` itself.
    pub(super) at_mark: bool,
    pub(super) content: &'a str,
    pub(super) ttl_s: u32,
}

/// The changes to make, by record ID.
#[derive(Debug)]
pub(super) struct Changes<'a> {
    /// Marks to delete. If one is already gone, another writer came first.
    pub(super) marks: &'a [String],
    /// Record IDs with their new addresses.
    pub(super) changed: Vec<(&'a str, IpAddr)>,
    pub(super) added: Vec<IpAddr>,
    pub(super) deleted: Vec<&'a str>,
}

impl Entries {
    /// Adds a record of `host`.
    pub(super) fn take(
        &mut self,
        records: &mut Records,
        host: &str,
        found: Found<'_>,
    ) -> Result<(), Failure> {
        let Found { id, kind, at_mark, content, ttl_s } = found;
        match kind {
            "CNAME" => return Err(super::cname_error(host, content)),
            "TXT" if at_mark => {
                records.marks.insert(content.trim_matches('"').into());
                self.marks.push(id);
            }
            "A" | "AAAA" if !at_mark => {
                let address = content.parse().map_err(|_| {
                    Failure::Transient(format!("the DNS service returned an invalid address: {content:?}"))
                })?;
                records.addresses.insert(address);
                records.ttl_s = records.ttl_s.max(ttl_s);
                self.addresses.push((id, address));
            }
            _ => {}
        }
        Ok(())
    }

    /// The changes that give the name exactly these addresses.
    pub(super) fn changes(&self, addresses: &BTreeSet<IpAddr>) -> Changes<'_> {
        let (mut changed, mut added, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for of_family in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
            let old: Vec<_> = self.addresses.iter().filter(|(_, address)| of_family(address)).collect();
            let is_new = |address: &&IpAddr| !old.iter().any(|(_, known)| known == *address);
            let mut new = addresses.iter().filter(|address| of_family(address)).filter(is_new);
            for (id, address) in &old {
                match if addresses.contains(address) { Some(address) } else { new.next() } {
                    Some(address) => changed.push((id.as_str(), *address)),
                    None => deleted.push(id.as_str()),
                }
            }
            added.extend(new);
        }
        Changes { marks: &self.marks, changed, added, deleted }
    }
}

/// The type of the record that has this address.
pub(super) const fn kind(address: &IpAddr) -> &'static str {
    match address {
        IpAddr::V4(_) => "A",
        IpAddr::V6(_) => "AAAA",
    }
}
