//! Compare-and-swap on the ballot of the tiebreaker, a TXT record beside the mark of a name.

use stead_proto::dns::{Dns, Records};
use stead_proto::lease::tiebreaker::{Swap, Swapped};

use super::{Failure, open};

/// The holder may change the addresses between the read and the write.
const ATTEMPTS_MAX: usize = 3;

/// Replaces the ballot if it is the expected one, and leaves all other records as they are. Blocks.
///
/// # Errors
/// [`Failure`]; the ballot may have been replaced all the same.
pub fn swap(dns: &Dns, host: &str, swap: &Swap) -> Result<Swapped, Failure> {
    let mut service = open(dns, host)?;
    for _ in 0..ATTEMPTS_MAX {
        let found = service.read()?;
        let mut ballot = found.ballot();
        let result = swap.apply(&mut ballot);
        if ballot == found.ballot() {
            return Ok(result);
        }
        // Cloudflare's only condition is that a record to be deleted exists.
        if found.marks.is_empty() {
            return Err(Failure::Transient(format!("no server has written the records of {host} yet")));
        }
        match service.replace(&found, &Records { ttl_s: dns.ttl_s, ..found.with_ballot(ballot) }) {
            Err(Failure::Changed) => {}
            done => return done.map(|()| result),
        }
    }
    Err(Failure::Changed)
}
