//! Compares this server's release with that of the reference, and with any other that an operator names.

use std::io::Read as _;
use std::time::Duration;

use stead_proto::admin::FallbackSeen;
use stead_proto::codec;
use stead_proto::features::release::listing::{Blob, DifferenceKind, Listing};
use stead_proto::features::release::scope::Scope;
use stead_proto::features::release::{Comparison, PART};
use stead_proto::id::{Digest, NodeId};
use stead_proto::limits::{DIFFERENCES_LISTED_MAX, LISTING_BYTES_MAX};
use stead_proto::mesh::Observation;
use stead_proto::report::Report;
use stead_proto::roster::bounded_text;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::peers::Peer;
use super::scans::{Scans, in_background};
use super::unfinished::Unfinished;
use super::{Error, Server};

/// The shortest and the longest pause between two comparisons.
const PAUSES: [Duration; 2] = [Duration::from_secs(15), Duration::from_secs(60)];
/// Within those, they take one part in so many of the time.
const PAUSE_PER_WORK: u32 = 100;
const REQUESTS_MAX: usize = 4;
/// Less than the CLI waits, which then asks again.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);
/// An older change does not explain a fault.
const DEPLOYMENT_LASTS: Duration = Duration::from_secs(60);

type Request = (NodeId, oneshot::Sender<Comparison>);

/// Passes operators' requests on to the comparisons. Its clones share the queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    queue: watch::Sender<Option<mpsc::Sender<Request>>>,
    unfinished: Unfinished<Option<Comparison>>,
    pub(super) scans: Scans,
}

impl Requests {
    /// `None` if this node has no release, or too many requests, or needs longer.
    pub(crate) async fn compare_with(&self, other: NodeId) -> Option<Comparison> {
        let queue = self.queue.borrow().clone()?;
        let ask = async move {
            let (reply, answer) = oneshot::channel();
            queue.try_send((other, reply)).ok()?;
            answer.await.ok()
        };
        self.unfinished.wait(other, ANSWER_WITHIN, ask).await.flatten()
    }

    /// Whether the release has just changed, to another one than `had`. It has not if it cannot be listed.
    pub(crate) async fn is_just_deployed(&self, had: Option<Digest>) -> bool {
        let Ok(Ok(scan)) = timeout(DEPLOYMENT_LASTS, self.scans.fresh()).await else { return false };
        Some(scan.fingerprint) != had && self.scans.has_changed_within(DEPLOYMENT_LASTS)
    }

    /// The part of the status that names a path which a sync does not copy fully.
    pub(crate) fn incomplete(&self, own: &Report) -> Option<FallbackSeen> {
        own.release()?.comparison.as_ref()?;
        let path = self.scans.last()?.ok()?.incomplete.clone()?;
        let cost = bounded_text(&format!(
            "setuid, capabilities, ACLs and attributes, as of {path:?}, are not compared or copied"
        ));
        Some(FallbackSeen {
            part: PART.into(),
            rung: "owners and modes".into(),
            best: true,
            cost,
            remedy: String::new(),
        })
    }
}

pub(super) async fn run(server: &Server, requests: &Requests) {
    let (mut context, (sender, mut asked)) = (server.context.clone(), mpsc::channel(REQUESTS_MAX));
    requests.queue.send_replace(Some(sender));
    let (mut published, mut made_for, mut due) = (None::<Comparison>, None, Instant::now());
    loop {
        let state = context.states.borrow_and_update().clone();
        let reference = state.release_reference().filter(|_| state.has_release(context.me));
        // Each step of a sync or a rebuild may have changed a release.
        let steps = (state.releases.sync.clone(), state.release_duty(context.me));
        let wanted = reference.map(|reference| (reference, Scope::of(&state.site), steps));
        let mut next = published.clone();
        if wanted != made_for || (reference.is_some() && Instant::now() >= due) {
            let ([shortest, longest], begun) = (PAUSES, Instant::now());
            next = match reference {
                Some(reference) => {
                    Some(server.compare(reference, wanted != made_for, published.as_ref()).await)
                }
                None => None,
            };
            (made_for, due) =
                (wanted, Instant::now() + (begun.elapsed() * PAUSE_PER_WORK).clamp(shortest, longest));
        } else {
            tokio::select! {
                () = context.pause(None) => {}
                () = sleep_until(due), if reference.is_some() => {}
                Some((other, reply)) = asked.recv() => {
                    if reference.is_some() && state.has_release(other) && !reply.is_closed() {
                        let comparison = server.compare(other, true, published.as_ref()).await;
                        next = if reference == Some(other) { Some(comparison.clone()) } else { next };
                        let _ = reply.send(comparison);
                    }
                }
            }
        }
        if next != published {
            context.publish(Observation::Release(next.clone().map(Box::new))).await;
            published = next;
        }
    }
}

impl Server {
    /// `known` saves the transfer of a listing that has not changed.
    async fn compare(&self, other: NodeId, is_fresh: bool, known: Option<&Comparison>) -> Comparison {
        let compared = self.try_to_compare(other, is_fresh, known).await;
        compared.unwrap_or_else(|error| {
            let verb = if matches!(error, Error::Peer { .. }) { "compare" } else { "list" };
            let problem = Some(bounded_text(&format!("cannot {verb} its release: {error}")));
            Comparison { other, problem, ..Comparison::default() }
        })
    }

    async fn try_to_compare(
        &self,
        other: NodeId,
        is_fresh: bool,
        known: Option<&Comparison>,
    ) -> Result<Comparison, Error> {
        let same = |fingerprint| Comparison {
            fingerprint,
            other,
            other_fingerprint: fingerprint,
            ..Comparison::default()
        };
        if other == self.context.me {
            let own = self.scans.fresh().await?;
            return Ok(Comparison {
                problem: own.lack.as_deref().map(bounded_text),
                ..same(own.fingerprint)
            });
        }
        let peer = self.peer(other);
        let (own, theirs) = tokio::join!(self.scans.fresh(), peer.scan(is_fresh));
        let (mut own, (other_fingerprint, listing)) = (own?, theirs?);
        if own.fingerprint == other_fingerprint {
            return Ok(same(own.fingerprint));
        }
        let is_current = |known: &&Comparison| {
            (known.fingerprint, known.other, known.other_fingerprint)
                == (own.fingerprint, other, other_fingerprint)
        };
        if let Some(known) = known.filter(is_current) {
            return Ok(known.clone());
        }
        let theirs = fetch_listing(&peer, listing, other_fingerprint).await?;
        // With one salt, equal releases have one fingerprint.
        let (store, salt) = (self.store.clone(), theirs.salt);
        if self.context.state().release_reference() == Some(other)
            && in_background(async move || Ok(store.salt()? != salt && store.set_salt(salt).is_ok())).await?
        {
            own = self.scans.fresh().await?;
        }
        let base = Comparison { other_fingerprint, ..same(own.fingerprint) };
        let mut differences = in_background(async move || Ok(own.listing()?.differences(&theirs))).await?;
        let count = differences.len().try_into().unwrap_or(u32::MAX);
        // This list is cut, and a report cuts it again. What a sync must not overwrite has to stay in it.
        differences.sort_by_key(|difference| difference.kind != DifferenceKind::Newer);
        differences.truncate(DIFFERENCES_LISTED_MAX);
        Ok(Comparison { differences, count, ..base })
    }
}

/// The operator signs the fingerprint, so it must be that of the listing whose differences he has seen.
async fn fetch_listing(peer: &Peer, blob: Blob, fingerprint: Digest) -> Result<Listing, Error> {
    let (mut download, peer) = (peer.download(&[blob].into()), peer.clone());
    in_background(async move || {
        let mut bytes = Vec::new();
        download.read_to_end(&mut bytes).map_err(Error::at("the listing"))?;
        let listing = codec::decode::<Listing>(&bytes, LISTING_BYTES_MAX).ok();
        listing
            .filter(|listing| listing.fingerprint() == fingerprint)
            .ok_or_else(|| peer.error("its listing is not what it has announced"))
    })
    .await
}
