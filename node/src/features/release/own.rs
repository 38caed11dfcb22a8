//! Tells the mesh whether this server's release has changed since its last sync, and asks for the sync that follows from that.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::features::release::following::Facts;
use stead_proto::features::release::scope::Scope;
use stead_proto::features::release::{Change, Had, OwnSeen, Stored};
use stead_proto::id::Digest;
use stead_proto::mesh::Observation;
use stead_proto::state::State;
use tokio::time::{Instant, sleep};

use super::Server;
use super::scans::{Scanned, in_background};
use crate::base::clock;

/// A deployment has ended if two scans this far apart agree. The time grows while they do not.
const QUIET: Duration = Duration::from_secs(5);
const QUIET_MAX: Duration = Duration::from_secs(60);
/// While a change waits, or the server lacks the approved release.
const LOOK_EVERY: Duration = Duration::from_secs(2);
const CHECK_COPY_EVERY: Duration = Duration::from_secs(3_600);
const NOTICED: &str = "change";

/// It survives a reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Noticed {
    had: Had,
    fingerprint: Digest,
    since_unix_ms: u64,
    was_holder: bool,
}

struct Watch<'a> {
    server: &'a Server,
    /// The last scan is not older than this release.
    scanned_for: Option<Had>,
    noticed: Option<Noticed>,
    /// What needs a signature in the release with this fingerprint, for this version of the site.
    judged: Option<((Digest, u64), Option<String>)>,
    quiet: Option<Digest>,
    /// When the store was last looked at, and whether it lacked something.
    copy: Option<(Instant, bool)>,
}

pub(super) async fn run(server: &Server) {
    let (mut context, mut scans) = (server.context.clone(), server.scans.watch());
    let (mut published, mut pause) = (OwnSeen::default(), QUIET);
    let noticed = server.store.read(NOTICED).ok().flatten();
    let mut watch = Watch { server, scanned_for: None, noticed, judged: None, quiet: None, copy: None };
    loop {
        let state = context.states.borrow_and_update().clone();
        let had = state.releases.had.get(&context.me).copied().filter(|_| state.has_release(context.me));
        let seen = match had.zip(state.releases.approved) {
            // Its files may be those of two releases.
            Some(_) if state.is_installing_release(context.me) => Some(OwnSeen::default()),
            Some((had, approved)) => watch.look(&state, had, approved).await,
            None => Some(OwnSeen::default()),
        };
        if let Some(seen) = seen.filter(|seen| *seen != published) {
            context.publish(Observation::OwnRelease(Box::new(seen.clone()))).await;
            published = seen;
        }
        let is_about_to_follow = published.change.as_ref().is_some_and(|change| change.waits.is_none());
        let fingerprint = watch.noticed.map(|noticed| noticed.fingerprint);
        if is_about_to_follow && watch.quiet != fingerprint {
            sleep(pause).await;
            watch.quiet = server
                .scans
                .fresh()
                .await
                .ok()
                .map(|scan| scan.fingerprint)
                .filter(|it| Some(*it) == fingerprint);
            pause = if watch.quiet.is_some() { QUIET } else { QUIET_MAX.min(pause + QUIET) };
            continue;
        }
        let lacks_approved =
            had.is_some() && had.map(|had| had.index) != state.releases.approved.map(|it| it.index);
        tokio::select! {
            () = context.pause((published.change.is_some() || lacks_approved).then_some(LOOK_EVERY)) => {}
            _ = scans.changed() => {}
        }
    }
}

impl Watch<'_> {
    /// `None` while the agent is busy, or the release cannot be listed.
    async fn look(&mut self, state: &Arc<State>, had: Had, approved: Stored) -> Option<OwnSeen> {
        let scans = &self.server.scans;
        let is_new = self.scanned_for.replace(had) != Some(had);
        let scan = if is_new { scans.fresh().await } else { scans.last()? }.ok()?;
        let has_approved = had.index == approved.index;
        let lacks_copy = has_approved && self.lacks_copy(approved, is_new).await;
        if scan.fingerprint == had.fingerprint {
            self.note(None);
            if has_approved {
                return Some(OwnSeen { lacks_copy, ..OwnSeen::default() });
            }
        }
        let unsigned = self.unsigned(state, approved, &scan).await;
        let status = self.server.context.status().await.filter(|status| status.leader_fresh)?;
        let (own, reports, fingerprint) = (&status.own, status.fresh_reports(), scan.fingerprint);
        let facts = Facts { state, own, reports: &reports, fingerprint, unsigned: unsigned.as_deref() };
        let earlier = self.noticed.filter(|noticed| noticed.had.fingerprint == had.fingerprint);
        if facts.has_changed() && earlier.is_none_or(|earlier| earlier.fingerprint != fingerprint) {
            let since_unix_ms = earlier.map_or_else(clock::unix_ms, |earlier| earlier.since_unix_ms);
            self.note(Some(Noticed { had, fingerprint, since_unix_ms, was_holder: own.holds_any() }));
        }
        let change = self.noticed.map(|Noticed { since_unix_ms, was_holder, .. }| Change {
            since_unix_ms,
            was_holder,
            waits: facts.hindrance().map(|hindrance| hindrance.text()),
        });
        Some(OwnSeen { change, wish: facts.wish(self.quiet == Some(fingerprint)), lacks_copy })
    }

    /// A note that is lost only makes the change seem younger.
    fn note(&mut self, noticed: Option<Noticed>) {
        if std::mem::replace(&mut self.noticed, noticed) != noticed {
            let store = &self.server.store;
            let _ = noticed.map_or_else(|| store.remove(NOTICED), |noticed| store.write(NOTICED, &noticed));
        }
    }

    async fn unsigned(
        &mut self,
        state: &Arc<State>,
        approved: Stored,
        scan: &Arc<Scanned>,
    ) -> Option<String> {
        let key = (scan.fingerprint, state.site_version.wrapping_add(approved.index));
        if self.judged.as_ref().is_none_or(|(known, _)| *known != key) {
            let (state, store, scan) = (state.clone(), self.server.store.clone(), scan.clone());
            let judge = async move || {
                let follow = state.site.release.as_ref().and_then(|release| release.follow.as_ref());
                let Some((scope, follow)) = Scope::of(&state.site).zip(follow) else { return Ok(None) };
                Ok(super::unsigned::objection(
                    &scope,
                    follow,
                    &store.signed_listing(approved)?,
                    &scan.listing()?,
                ))
            };
            let unsigned = in_background(judge).await.unwrap_or_else(|_| Some("the whole release".into()));
            self.judged = Some((key, unsigned));
        }
        self.judged.as_ref()?.1.clone()
    }

    async fn lacks_copy(&mut self, approved: Stored, is_new: bool) -> bool {
        if is_new || self.copy.is_none_or(|(at, _)| at.elapsed() >= CHECK_COPY_EVERY) {
            let store = self.server.store.clone();
            let has_all =
                async move || Ok(store.lacking(store.listing(approved.listing)?.blobs()).is_empty());
            self.copy = Some((Instant::now(), !in_background(has_all).await.unwrap_or(false)));
        }
        self.copy.is_some_and(|(_, lacks)| lacks)
    }
}
