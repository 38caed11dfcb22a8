//! Scans one after another, for all who need one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::codec;
use stead_proto::features::release::listing::{Blob, Listing};
use stead_proto::features::release::scope::Scope;
use stead_proto::id::{Digest, NodeId};
use stead_proto::limits::LISTING_BYTES_MAX;
use stead_proto::state::State;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

use super::scan::Scanner;
use super::store::{Store, blob_of};
use super::unfinished::Unfinished;
use super::{Error, definitions};
use crate::base::sys;
use crate::features::Context;

/// After a scan, the next one waits as long as that took, up to this time.
const REST_MAX: Duration = Duration::from_secs(5);

/// The result of a scan. Its listing is encoded, because that takes a third of the memory.
#[derive(Debug)]
pub(super) struct Scanned {
    pub(super) fingerprint: Digest,
    pub(super) lack: Option<String>,
    /// See [`Scanner::incomplete`].
    pub(super) incomplete: Option<PathBuf>,
    pub(super) blob: Blob,
    pub(super) encoded: Vec<u8>,
}

type Scan = Result<Arc<Scanned>, Arc<Error>>;

/// Its clones share the scans.
#[derive(Clone, Debug, Default)]
pub(super) struct Scans {
    /// Counts the requests.
    wanted: watch::Sender<u64>,
    /// The last scan, and the count when it began.
    done: watch::Sender<Option<(u64, Scan)>>,
    /// The last fingerprint, and when it was found in the place of another.
    newest: watch::Sender<Option<(Digest, Option<Instant>)>>,
    of_peers: Unfinished<Scan>,
    /// The scan that each peer was last told of. The next one may end before that peer has read the listing.
    announced: watch::Sender<BTreeMap<NodeId, Arc<Scanned>>>,
}

impl Scanned {
    pub(super) fn listing(&self) -> Result<Listing, Error> {
        Ok(codec::decode(&self.encoded, LISTING_BYTES_MAX)?)
    }
}

impl Scans {
    /// A scan that begins after this call.
    pub(super) async fn fresh(&self) -> Scan {
        self.wanted.send_modify(|count| *count += 1);
        let count = *self.wanted.borrow();
        let mut done = self.done.subscribe();
        let done = done.wait_for(|done| done.as_ref().is_some_and(|(begun, _)| *begun >= count)).await;
        done.ok().and_then(|done| done.clone()).map_or_else(|| Err(Error::Crashed.into()), |(_, scan)| scan)
    }

    /// The same for a peer, which asks again after `None`.
    pub(super) async fn fresh_for(&self, peer: NodeId, within: Duration) -> Option<Scan> {
        let scans = Self { of_peers: Unfinished::default(), ..self.clone() };
        self.of_peers.wait(peer, within, async move { scans.fresh().await }).await
    }

    /// It changes with each scan.
    pub(super) fn watch(&self) -> watch::Receiver<Option<(u64, Scan)>> {
        self.done.subscribe()
    }

    pub(super) fn last(&self) -> Option<Scan> {
        self.done.borrow().clone().map(|(_, scan)| scan)
    }

    pub(super) fn has_changed_within(&self, span: Duration) -> bool {
        self.newest.borrow().and_then(|(_, changed_at)| changed_at).is_some_and(|at| at.elapsed() < span)
    }

    pub(super) fn note_announced(&self, peer: NodeId, scanned: &Arc<Scanned>) {
        self.announced.send_modify(|all| drop(all.insert(peer, Arc::clone(scanned))));
    }

    pub(super) fn announced_to(&self, peer: NodeId) -> Option<Arc<Scanned>> {
        self.announced.borrow().get(&peer).cloned()
    }

    /// `count` is that of the requests when the scan began.
    pub(super) fn note_end(&self, count: u64, scanned: Result<Scanned, Error>) {
        if let Ok(Scanned { fingerprint, .. }) = scanned {
            self.newest.send_modify(|newest| {
                if newest.is_none_or(|(earlier, _)| earlier != fingerprint) {
                    *newest = Some((fingerprint, newest.map(|_| Instant::now())));
                }
            });
        }
        self.done.send_replace(Some((count, scanned.map(Arc::new).map_err(Arc::new))));
    }

    pub(super) async fn run(&self, context: &Context, store: &Store) {
        let (mut wanted, mut scanner, mut served) = (self.wanted.subscribe(), Scanner::default(), 0);
        while let Ok(count) = wanted.wait_for(|count| *count > served).await.map(|count| *count) {
            let (state, store, begun) = (context.state(), store.clone(), Instant::now());
            let is_first = self.done.borrow().is_none();
            let work = async move || {
                let scanned = scan(&mut scanner, &state, &store).await;
                Ok((scanner, scanned))
            };
            let scanned;
            (scanner, scanned) =
                in_background(work).await.unwrap_or_else(|error| (Scanner::default(), Err(error)));
            self.note_end(count, scanned);
            served = count;
            sys::give_back_memory();
            // A peer may ask all the time.
            if !is_first {
                sleep(begun.elapsed().min(REST_MAX)).await;
            }
        }
    }
}

/// Runs work that blocks, on a thread with a low priority. An agent that stops does not wait for it.
pub(super) async fn in_background<T: Send + 'static>(
    work: impl AsyncFnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (sender, result) = oneshot::channel();
    let run = move || {
        sys::lower_thread_priority();
        if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() {
            let _ = sender.send(runtime.block_on(work()));
        }
    };
    std::thread::Builder::new().name("stead-release".into()).spawn(run).map_err(|_| Error::Crashed)?;
    result.await.map_err(|_| Error::Crashed)?
}

async fn scan(scanner: &mut Scanner, state: &State, store: &Store) -> Result<Scanned, Error> {
    let scope = Scope::of(&state.site).ok_or(Error::Changed)?;
    definitions::refresh(&state.site).await?;
    let listing = scanner.scan(&scope, store.salt()?, state.release_fidelity()).await?;
    let encoded = codec::encode(&listing, LISTING_BYTES_MAX).map_err(|_| Error::TooLarge)?;
    Ok(Scanned {
        fingerprint: listing.fingerprint(),
        lack: listing.lack(&scope),
        incomplete: scanner.incomplete.clone(),
        blob: blob_of(&encoded),
        encoded,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_another_fingerprint_is_a_change_and_it_grows_old() {
        let (scans, minute) = (Scans::default(), Duration::from_secs(60));
        let is_changed_after = |byte: Option<u8>| {
            let scanned = byte.map(|byte| Scanned {
                fingerprint: [byte; 32],
                lack: None,
                incomplete: None,
                blob: blob_of(&[]),
                encoded: Vec::new(),
            });
            scans.note_end(0, scanned.ok_or(Error::Crashed));
            scans.has_changed_within(minute)
        };
        assert_eq!([Some(1), None, Some(1)].map(is_changed_after), [false; 3]);
        assert_eq!([Some(2), Some(2)].map(is_changed_after), [true; 2]);
        sleep(minute).await;
        assert!(!is_changed_after(Some(2)));
    }
}
