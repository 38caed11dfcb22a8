//! How a snapshot travels: what a server offers, and how a peer fetches it.
//!
//! **Invariant.** A fetched snapshot is the one that the peer has named by its hashes or its digest, whatever was left out on the way.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_bytes::ByteBuf;
use stead_proto::features::files::sqlite::Version;
use stead_proto::id::NodeId;

use super::copy::LocalCopy;
use super::patch::{PAGE_BYTES_MIN, Patch};
use super::pieces::{self, PIECES_PER_ANSWER_MAX};
use super::snapshot::{Hash, Snapshot};
use crate::base::disk::ensure_room;
use crate::features::files::messages::{Answer, CHUNK_BYTES, Question};
use crate::features::files::tree::length;

/// A fetch may take this long, and a second for each block.
const FETCH_GRACE: Duration = Duration::from_secs(30);

/// What the peers are told.
#[derive(Default)]
pub(in crate::features::files) struct Offer(Mutex<Offered>);

#[derive(Default)]
pub(super) struct Offered {
    /// When the database was last looked at. `None` while it is not usable.
    pub(super) looked_at: Option<Instant>,
    pub(super) own: Option<(Version, Arc<Snapshot>)>,
    /// The snapshot that each peer is fetching, which a newer one must not interrupt.
    pub(super) fetching: BTreeMap<NodeId, (Version, Arc<Snapshot>)>,
    /// Whether a holder waits for the next round.
    pub(super) is_hurried: bool,
}

/// What a fetch asks for first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Pages,
    Pieces,
    Blocks,
}

impl Offer {
    pub(in crate::features::files) fn answer(&self, peer: NodeId, question: &Question) -> Answer {
        let mut offered = self.lock();
        let Some(looked_at) = offered.looked_at else { return Answer::Unready };
        if let (Question::Snapshot | Question::Pages { first: 0, .. }, Some(own)) =
            (question, offered.own.clone())
        {
            offered.fetching.insert(peer, own);
        }
        match (question, offered.fetching.get(&peer).cloned()) {
            (Question::Version | Question::Hurry, _) => {
                offered.fetching.remove(&peer);
                offered.is_hurried |= matches!(question, Question::Hurry);
                let age_ms = looked_at.elapsed().as_millis().try_into().unwrap_or(u32::MAX);
                Answer::Version { version: offered.own.as_ref().map(|(version, _)| version.clone()), age_ms }
            }
            (Question::Snapshot, Some((version, own))) => {
                Answer::Snapshot { version, bytes: own.bytes, hashes: own.hashes.clone() }
            }
            (Question::Blocks { first, count }, Some((_, own))) => {
                drop(offered);
                own.read(*first, *count).map_or(Answer::Unready, Answer::Data)
            }
            (Question::Pages { since, first }, Some((version, own))) => {
                drop(offered);
                let answer = pages(version, &own, since, *first).unwrap_or(Answer::Unready);
                if matches!(answer, Answer::Pages { has_more: false, .. }) {
                    self.lock().fetching.remove(&peer);
                }
                answer
            }
            (Question::Pieces { first }, Some((_, own))) => {
                drop(offered);
                let later = own.pieces().iter().skip((*first).try_into().unwrap_or(usize::MAX));
                Answer::Pieces(later.take(PIECES_PER_ANSWER_MAX).copied().collect())
            }
            (Question::Ranges(ranges), Some((_, own))) => {
                drop(offered);
                pieces::read(&own.file, ranges).map_or(Answer::Unready, Answer::Data)
            }
            (
                Question::Snapshot
                | Question::Blocks { .. }
                | Question::Pages { .. }
                | Question::Pieces { .. }
                | Question::Ranges(_),
                None,
            )
            | (
                Question::Changes(_)
                | Question::Read { .. }
                | Question::ReadMany(_)
                | Question::HasTaken(_)
                | Question::Layout(_)
                | Question::Listing(_)
                | Question::ListingFrom(_)
                | Question::BlocksAt(_)
                | Question::ReadUnless { .. }
                | Question::EmptyDirectories { .. },
                _,
            ) => Answer::Unready,
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Offered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Fetches a peer's snapshot into a spare file.
pub(super) fn fetch(
    copy: &mut LocalCopy,
    unit: Unit,
    ask: impl Fn(Question) -> Option<Answer>,
) -> io::Result<(Version, Snapshot)> {
    let (own, begun) = (copy.own.clone(), Instant::now());
    let lost = || io::Error::other("it has stopped answering");
    let checked = |version: Version| {
        let is_plausible = version.is_plausible(own.as_ref().map(|(own, _)| own));
        is_plausible.then_some(version).ok_or_else(|| io::Error::other("its version is impossible"))
    };
    let own = own.as_ref().map(|(_, own)| &**own);
    if let Some(own) = own.filter(|_| unit == Unit::Pages)
        && let Some((version, digest, patch)) = fetch_pages(own.digest, &ask)
    {
        let (version, snapshot) = (checked(version)?, copy.spare()?.copy(own)?.patch(&patch)?);
        if snapshot.digest != digest {
            return Err(io::Error::other("its snapshot arrived damaged"));
        }
        return Ok((version, snapshot));
    }
    let Some(Answer::Snapshot { version, bytes, hashes }) = ask(Question::Snapshot) else {
        return Err(lost());
    };
    let (version, mut spare) = (checked(version)?, copy.spare()?);
    // Replacing the application's database takes as much room again.
    ensure_room(&spare.file, super::snapshot::checked(bytes)?.saturating_mul(2).saturating_sub(spare.bytes))?;
    if let Some(own) = own.filter(|_| unit == Unit::Pieces) {
        let ask_in_time = |question| ask(question).filter(|_| begun.elapsed() < FETCH_GRACE);
        if let Err(error) = pieces::assemble(&spare.file, bytes, (&own.file, own.pieces()), ask_in_time) {
            tracing::debug!(%error, "the rest of a snapshot is fetched as blocks");
        }
        spare = Snapshot::of(spare.file)?;
    }
    let begun = Instant::now();
    let read = |first, count| {
        let is_in_time = begun.elapsed() < FETCH_GRACE + Duration::from_secs(first);
        let answer = ask(Question::Blocks { first, count }).filter(|_| is_in_time);
        if let Some(Answer::Data(data)) = answer { Ok(data) } else { Err(lost()) }
    };
    Ok((version, spare.fetch(bytes, &hashes, own, read)?))
}

/// `None` if the peer cannot tell which pages have changed, or they are too many.
fn fetch_pages(since: Hash, ask: impl Fn(Question) -> Option<Answer>) -> Option<(Version, Hash, Patch)> {
    let (mut patch, mut first, begun) = (Patch::default(), 0, Instant::now());
    while !patch.is_too_large() && begun.elapsed() < FETCH_GRACE {
        let Answer::Pages { version, bytes, digest, pages, has_more } =
            ask(Question::Pages { since, first })?
        else {
            return None;
        };
        patch.bytes = bytes;
        patch.pages.extend(pages.into_iter().map(|(number, page)| (number, page.into_vec())));
        if !has_more {
            return Some((version, digest, patch));
        }
        // The bound on a patch counts on pages of one size, and each answer must get further.
        let (last, page) = patch.pages.last_key_value().filter(|(last, _)| **last >= first)?;
        let is_uniform =
            length(page) >= PAGE_BYTES_MIN && patch.pages.values().all(|other| other.len() == page.len());
        first = last.checked_add(1).filter(|_| is_uniform)?;
    }
    None
}

fn pages(version: Version, own: &Snapshot, since: &Hash, first: u32) -> Option<Answer> {
    let (numbers, mut pages, mut bytes) = (own.pages_since(since)?, Vec::new(), 0);
    let mut rest = numbers.range(first..).peekable();
    while let Some(number) = rest.next_if(|_| bytes < CHUNK_BYTES) {
        let page = Some(own.page(*number)).filter(|page| !page.is_empty())?;
        bytes += length(&page);
        pages.push((*number, ByteBuf::from(page)));
    }
    Some(Answer::Pages {
        version,
        bytes: own.bytes,
        digest: own.digest,
        pages,
        has_more: rest.peek().is_some(),
    })
}
