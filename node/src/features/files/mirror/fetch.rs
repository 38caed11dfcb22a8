//! Fetches a manifest and its blocks from a peer.

use std::collections::VecDeque;
use std::io;
use std::time::Instant;

use stead_proto::features::files::sqlite::Version;

use super::accounts::Accounts;
use super::manifest::{self, Block, ENCODED_BYTES_MAX, Manifest};
use super::offer::Listing;
use super::plan::Replacement;
use super::scope::Scope;
use super::staging::Staging;
use crate::features::files::messages::{Answer, BlockAt, CHUNK_BYTES, Question, Wanted, in_one_answer};
use crate::features::files::peer::{AHEAD_MAX, Peer};

/// A peer's snapshot, with that server's ids of users and groups.
pub(super) struct Listed {
    id: u64,
    pub(super) version: Version,
    pub(super) manifest: Manifest,
    pub(super) accounts: Accounts,
    pub(super) scope: Scope,
}

/// With the `last` one, only the difference travels.
pub(super) fn latest(peer: &dyn Peer, last: Option<Listed>) -> io::Result<Listed> {
    list(peer, Wanted::Latest { since: last.as_ref().map(|last| last.id) }, last)
}

pub(super) fn earlier(peer: &dyn Peer, unix_ms: u64) -> io::Result<Listed> {
    list(peer, Wanted::Earlier { unix_ms }, None)
}

/// Asks for no more after `end`. Returns how many have arrived: the peer lacks those that have changed since its snapshot.
pub(super) fn blocks(
    peer: &dyn Peer,
    staging: &mut Staging,
    wanted: &[(&Replacement, Block)],
    end: Instant,
) -> io::Result<usize> {
    let place = |&(file, (number, hash)): &(&Replacement, Block)| BlockAt {
        path: file.path.clone(),
        number,
        bytes: file.inode.block_bytes(number),
        hash: hash.0,
    };
    let (mut rest, mut asked, mut arrived) = (wanted, VecDeque::new(), 0);
    loop {
        while asked.len() < AHEAD_MAX
            && !rest.is_empty()
            && (rest.len() == wanted.len() || Instant::now() < end)
        {
            let some;
            (some, rest) = rest.split_at(in_one_answer(
                rest.iter().map(|(file, (number, _))| file.inode.block_bytes(*number)),
            ));
            asked.push_back((some, peer.ask_ahead(Question::BlocksAt(some.iter().map(place).collect()))));
        }
        let Some((some, pending)) = asked.pop_front() else { return Ok(arrived) };
        let Some(Answer::Files(all)) = pending() else { return Err(silent()) };
        for ((file, block), data) in some.iter().zip(all) {
            arrived += usize::from(staging.add(file, *block, &data)?);
        }
    }
}

fn list(peer: &dyn Peer, wanted: Wanted, last: Option<Listed>) -> io::Result<Listed> {
    let invalid = || io::Error::other("the other server has sent an invalid list of files");
    let Some(Answer::Listing { id, bytes, part: mut encoded }) = peer.ask(Question::Listing(wanted)) else {
        return Err(silent());
    };
    if !usize::try_from(bytes).is_ok_and(|bytes| bytes <= ENCODED_BYTES_MAX) {
        return Err(invalid());
    }
    let offsets = (1..bytes.div_ceil(CHUNK_BYTES)).map(|number| number * CHUNK_BYTES);
    for pending in Vec::from_iter(offsets.map(|offset| peer.ask_ahead(Question::ListingFrom(offset)))) {
        match pending() {
            Some(Answer::Listing { id: of_part, part, .. }) if of_part == id => encoded.extend(part),
            Some(_) | None => return Err(silent()),
        }
    }
    let Listing { since, difference, version, accounts, scope, .. } =
        manifest::decode(&encoded).ok_or_else(invalid)?;
    let mut manifest = match since {
        Some(since) => last.filter(|last| last.id == since).ok_or_else(invalid)?.manifest,
        None => Manifest::default(),
    };
    manifest.advance(difference);
    if manifest.is_valid() { Ok(Listed { id, version, manifest, accounts, scope }) } else { Err(invalid()) }
}

fn silent() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the other server sends no snapshot")
}
