//! The application of a protected site on one server.

mod guard;
pub(super) mod mirror;

use crate::models::view::{Told, View};
use guard::Guard;
use mirror::Mirror;
use stead_proto::features::release::{Comparison, RehearsalSeen};
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Observation};

/// An application that runs only on the holder, with its uploads and its release.
#[derive(Debug)]
pub(super) struct ColdApplication {
    pub(super) guard: Guard,
    pub(super) mirror: Mirror,
    pub(super) is_full: Told<bool>,
    reference: Told<Option<NodeId>>,
    /// How many scans of the release it has answered.
    scans: u64,
    rehearsal: RehearsalSeen,
    told_rehearsal: Told<RehearsalSeen>,
}

impl ColdApplication {
    pub(super) fn new(node: NodeId, has_uploads: bool) -> Self {
        Self {
            guard: Guard::new(false),
            mirror: Mirror::new(node, has_uploads),
            is_full: Told::nothing(),
            reference: Told::nothing(),
            scans: 0,
            rehearsal: RehearsalSeen::default(),
            told_rehearsal: Told::nothing(),
        }
    }

    pub(super) fn lose_power(&mut self) {
        self.guard = Guard::new(self.guard.is_dead);
        self.mirror.is_allowed = false;
    }

    pub(super) fn restart_agent(&mut self) {
        self.guard.restart_agent();
        self.mirror.restart_agent();
        self.is_full = Told::nothing();
        self.reference = Told::nothing();
        self.scans = 0;
        self.told_rehearsal = Told::nothing();
    }

    /// Nobody deploys, so the releases stay the same.
    pub(super) fn report_release(&mut self, view: &View<'_>, events: &mut Vec<Event>) {
        if let Some(Some(other)) = self.reference.news(view.state.release_reference()) {
            events.push(
                Observation::Release(Some(Comparison { other, ..Comparison::default() }.into())).into(),
            );
        }
        if std::mem::replace(&mut self.scans, view.decided.scans) != view.decided.scans {
            events.push(Observation::Deployed(false).into());
        }
    }

    /// A rehearsal takes no time. It needs a holder whose pages work, and a current copy of the data.
    pub(super) fn rehearse(&mut self, view: &View<'_>, is_served: bool, events: &mut Vec<Event>) {
        let (state, fingerprint) = (view.state, Comparison::default().fingerprint);
        let has_data = view.record().is_some_and(|record| record.synced.contains(&view.me));
        let can_rehearse = state.rehearses(view.me) && is_served && has_data;
        if can_rehearse && self.rehearsal.is_due(state, fingerprint, view.now.unix_ms) {
            let result = if self.guard.is_dead { Err("status 502".into()) } else { Ok(Vec::new()) };
            self.rehearsal.record(fingerprint, view.now.unix_ms, result);
            self.rehearsal.answered = state.releases.rehearse;
        }
        if let Some(seen) = self.told_rehearsal.news(self.rehearsal.clone()) {
            events.push(Observation::Rehearsal(Some(seen.into())).into());
        }
    }
}
