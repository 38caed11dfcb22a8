//! Does this server's part in a sync.
//!
//! **Invariant.** A release that fails its test is undone without waiting for the log, and so is one whose installation was
//! interrupted. Only a rebuilt server keeps a failing release: it has no other, and its database may be yet to come.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use stead_proto::features::release::listing::Blob;
use stead_proto::features::release::verdict::Evidence;
use stead_proto::features::release::{Duty, Ending, Progress, Stored};
use stead_proto::id::{Digest, NodeId};
use stead_proto::limits::LISTING_BYTES_MAX;
use stead_proto::mesh::Observation;
use stead_proto::report::Report;
use stead_proto::roster::bounded_text;
use stead_proto::site::Site;
use tokio::time::{Instant, sleep, timeout};

use super::installer::{self, Installation};
use super::room::Room;
use super::scans::in_background;
use super::{Error, Server};
use crate::base::seed;
use crate::features::context::POLL_EVERY;
use crate::log_events;

/// A holder hands over before it changes, if another server can serve.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(20);
/// The application may take this long to start.
const WORKS_WITHIN: Duration = Duration::from_secs(60);
/// Its services and pages must then work for this long.
const TEST: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(15);

/// The work on one order.
struct Work<'a> {
    server: &'a Server,
    index: u64,
}

pub(super) async fn run(server: &Server) {
    let (mut context, mut ended, mut kept) = (server.context.clone(), None, None);
    if let Some(index) = server.unfinished().await {
        let work = Work { server, index };
        work.end(Err(work.undo(Error::Told("the server or its agent has restarted".into())).await)).await;
        ended = Some((index, false));
    }
    // Only a server that has had a release has something to delete.
    context.state_where(|state| state.site.release.is_some() || server.store.0.exists()).await;
    loop {
        let applied = context.states.borrow_and_update().applied;
        let state = context.fresh_status().await.state;
        let room = Room::on(&context.data_dir);
        let wanted = room.releases_to_keep(&state.releases);
        // A change of the site's paths ends the approval, and the next sync needs most blobs again.
        let awaits_approval = state.releases.approved.is_none() && state.site.release.is_some();
        let is_due = |duty: &Duty| {
            ended.is_none_or(|(index, has_worked)| {
                index != duty.index() || (!has_worked && matches!(duty, Duty::Equip(_)))
            })
        };
        if let Some(duty) = state.release_duty(context.me).filter(is_due) {
            let work = Work { server, index: duty.index() };
            let mut result = work.carry_out(duty, &state.site).await;
            if matches!(&result, Err(Error::File { source, .. }) if source.kind() == ErrorKind::StorageFull) {
                // The new release matters more than the earlier ones.
                let (store, needed) = (server.store.clone(), Room::Tight.releases_to_keep(&state.releases));
                let has_earlier = wanted.len() > needed.len();
                let prune = async move || {
                    store.keep_only(&needed);
                    Ok(())
                };
                if has_earlier && in_background(prune).await.is_ok() {
                    result = work.carry_out(duty, &state.site).await;
                }
            }
            let is_repeated = result.is_err() && matches!(duty, Duty::Equip(_));
            (ended, kept) = (Some((duty.index(), result.is_ok())), None);
            work.end(result).await;
            if is_repeated {
                sleep(RETRY_AFTER).await;
            }
        } else if !state.is_syncing() && kept.as_ref() != Some(&wanted) && !awaits_approval {
            let store = server.store.clone();
            let prune = async move || {
                store.keep_only(&wanted);
                Ok(wanted)
            };
            kept = in_background(prune).await.ok();
        } else {
            let data_dir = context.data_dir.clone();
            tokio::select! {
                () = context.pause((state.applied < applied).then_some(POLL_EVERY)) => {}
                () = room.until_changed(&data_dir) => {}
            }
        }
    }
}

impl Server {
    /// The log index of the order whose installation is unfinished.
    async fn unfinished(&self) -> Option<u64> {
        let store = self.store.clone();
        in_background(async move || Installation::unfinished(&store))
            .await
            .ok()?
            .map(|installation| installation.release.index)
    }
}

impl Work<'_> {
    async fn carry_out(&self, duty: Duty, site: &Site) -> Result<Ending, Error> {
        match duty {
            Duty::Store { fingerprint, .. } => self.store(fingerprint).await.map(Ending::Stored),
            Duty::Install { release, from } => {
                let Some(own) = self.fetch(site, release, from).await? else { return Ok(Ending::Same) };
                let context = &self.server.context;
                if !release.is_signed() && context.state().release_had_by(context.me) != Some(own) {
                    return Err(Error::OwnChange);
                }
                let ending = self.install_or_undo(duty, site, release, Some(from)).await?;
                if !release.is_signed() {
                    // What stays only takes room.
                    let _ = Installation::remove_replaced_images(&self.server.store).await;
                }
                Ok(ending)
            }
            Duty::InstallKept { release, .. } => match self.fetch_from_any(site, release).await? {
                Some(_) => self.install_or_undo(duty, site, release, None).await,
                None => Ok(Ending::Same),
            },
            Duty::Equip(release) => {
                self.fetch_from_any(site, release).await?;
                let installed = self.install(duty, site, release, None).await;
                self.keep().await.and(installed)
            }
        }
    }

    async fn install_or_undo(
        &self,
        duty: Duty,
        site: &Site,
        release: Stored,
        from: Option<NodeId>,
    ) -> Result<Ending, Error> {
        match self.install(duty, site, release, from).await {
            Ok(ending) => Ok(ending),
            Err(error) => Err(self.undo(error).await),
        }
    }

    /// It comes last itself, which is enough if its store has all.
    async fn fetch_from_any(&self, site: &Site, release: Stored) -> Result<Option<Digest>, Error> {
        let (state, me) = (self.server.context.state(), self.server.context.me);
        let (mut first_error, others) =
            (None, state.trusted().filter(|node| state.has_release(*node) && *node != me));
        for node in Vec::from_iter(others.chain([me])) {
            match self.fetch(site, release, node).await {
                Ok(own) => return Ok(own),
                Err(error) => first_error.get_or_insert(error),
            };
        }
        Err(first_error.unwrap_or(Error::Crashed))
    }

    async fn store(&self, fingerprint: Digest) -> Result<Blob, Error> {
        self.tell(Progress::Storing).await;
        let scan = async || {
            let own = self.server.scans.fresh().await?;
            if own.fingerprint == fingerprint { Ok(own) } else { Err(Error::Changed) }
        };
        let (own, store) = (scan().await?, self.server.store.clone());
        let listing = in_background(async move || store.add_release(own.listing()?).await).await?;
        // A deployment may have added files meanwhile, or built an image.
        scan().await.map(|_| listing)
    }

    /// Gets all blobs of a listing: from this server's own files if it can. Returns the fingerprint of its own release, if that differs.
    async fn fetch(&self, site: &Site, release: Stored, from: NodeId) -> Result<Option<Digest>, Error> {
        self.tell(Progress::Fetching(0)).await;
        let listings = BTreeSet::from([release.listing, release.signed().listing]);
        if !listings.iter().all(|it| usize::try_from(it.bytes).is_ok_and(|bytes| bytes <= LISTING_BYTES_MAX))
        {
            return Err(Error::TooLarge);
        }
        let store = self.server.store.clone();
        self.download(from, in_background(async move || store.reserve(listings)).await?, false).await?;
        let (own, store, site) = (self.server.scans.fresh().await?, self.server.store.clone(), site.clone());
        let fingerprint = own.fingerprint;
        let (is_same, lacking) = in_background(async move || {
            let (own, (_, wanted)) = (own.listing()?, store.permitted_listing(&site, release)?);
            let mut lacking = store.reserve(wanted.blobs())?;
            store.add_files("", &own, &mut lacking)?;
            if Path::new(seed::DIRECTORY).exists() {
                store.add_files(seed::DIRECTORY, &wanted, &mut lacking)?;
            }
            store.add_own_images(&own, &wanted, &mut lacking).await;
            Ok((own.differences(&wanted).is_empty(), lacking))
        })
        .await?;
        self.download(from, lacking, true).await.map(|()| (!is_same).then_some(fingerprint))
    }

    async fn download(&self, from: NodeId, blobs: BTreeSet<Blob>, tells_progress: bool) -> Result<(), Error> {
        let (peer, store) = (self.server.peer(from), self.server.store.clone());
        let (mut download, total) =
            (peer.download(&blobs), blobs.iter().map(|blob| blob.bytes).sum::<u64>().max(1));
        let mut left = download.bytes_left();
        let fetched = in_background(async move || {
            match blobs.iter().try_for_each(|blob| store.add(*blob, &mut download)) {
                Err(Error::Changed) => Err(peer.error("the content is not that of the listing")),
                added => added.and_then(|()| store.sync()),
            }
        });
        let tell = async {
            while left.changed().await.is_ok() && tells_progress {
                let percent = 100 * total.saturating_sub(*left.borrow_and_update()) / total;
                self.tell(Progress::Fetching(percent.try_into().unwrap_or_default())).await;
                sleep(2 * POLL_EVERY).await;
            }
        };
        tokio::join!(fetched, tell).0
    }

    async fn install(
        &self,
        duty: Duty,
        site: &Site,
        release: Stored,
        from: Option<NodeId>,
    ) -> Result<Ending, Error> {
        let (context, store) = (&self.server.context, self.server.store.clone());
        let before = context.fresh_status().await;
        if before.state.release_duty(context.me) != Some(duty) {
            return Err(Error::Told("the order is no longer in force".into()));
        }
        self.tell(Progress::Installing).await;
        let is_standby =
            |own: &Report| own.release().is_some_and(|seen| seen.is_changing()) && !own.holds_any();
        let _ = timeout(HAND_OVER_WITHIN, async {
            while !context.status().await.is_some_and(|status| is_standby(&status.own)) {
                sleep(POLL_EVERY).await;
            }
        })
        .await;
        let installation = Installation { site: site.clone(), release };
        in_background(async move || installation.begin(&store)).await?;
        installer::start(&self.server.store, false).await?;
        self.tell(Progress::Testing).await;
        let ending = self.test(site, &before.own, from).await?;
        self.keep().await.map(|()| ending)
    }

    /// Without a source, only the services count: the holder may have other pages by now.
    async fn test(&self, site: &Site, before: &Report, from: Option<NodeId>) -> Result<Ending, Error> {
        let (begun, mut works_since) = (Instant::now(), Instant::now());
        loop {
            sleep(POLL_EVERY).await;
            let verdict = self.server.context.status().await.map(|status| {
                let source = status.fresh_reports().into_iter().find(|report| Some(report.from) == from);
                let evidence = Evidence { site, now: &status.own, before, source };
                (
                    evidence.failing_service().or_else(|| evidence.failing_page().filter(|_| from.is_some())),
                    evidence.success(),
                )
            });
            match verdict.unwrap_or_else(|| (Some("the agent is busy".into()), Ending::Untested)) {
                (None, success) if works_since.elapsed() >= TEST => return Ok(success),
                (None, _) => {}
                (Some(why), _) if begun.elapsed() >= WORKS_WITHIN => return Err(Error::Told(why)),
                (Some(_), _) => works_since = Instant::now(),
            }
        }
    }

    async fn keep(&self) -> Result<(), Error> {
        let store = self.server.store.clone();
        in_background(async move || Installation::keep(&store)).await
    }

    /// Returns the whole story. Until the files are back, the server takes over last.
    async fn undo(&self, cause: Error) -> Error {
        let mut undone = None;
        while self.server.unfinished().await.is_some() {
            self.tell(Progress::Undoing).await;
            if let Some(Err(error)) = &undone {
                tracing::warn!(event = %log_events::SYNC_FAILED, %error, "cannot put the earlier release back; trying again");
                sleep(RETRY_AFTER).await;
            }
            undone = Some(installer::start(&self.server.store, true).await);
        }
        match undone {
            None => cause,
            Some(Ok(())) => Error::Told(format!("it has its earlier release again. The cause: {cause}")),
            Some(Err(error)) => Error::Told(format!(
                "it has its earlier files again. The cause: {cause}. With those, {error}"
            )),
        }
    }

    async fn end(&self, result: Result<Ending, Error>) {
        let ending = result.unwrap_or_else(|why| {
            tracing::warn!(event = %log_events::SYNC_FAILED, %why, "this server's part in a sync has failed");
            Ending::Failed(bounded_text(&why.to_string()))
        });
        if matches!(ending, Ending::Tested | Ending::Untested) {
            tracing::info!(event = %log_events::RELEASE_INSTALLED, order = self.index, "installed the site's release");
        }
        self.tell(Progress::Ended(ending)).await;
    }

    async fn tell(&self, progress: Progress) {
        self.server.context.publish(Observation::Sync { index: self.index, progress }).await;
    }
}
