//! Leaves a primary stopped while the operator wants that. Without the relay, no copy would take over meanwhile, so his server behaves
//! as it would without stead.

use std::time::{Duration, Instant};

use stead_proto::features::database::spec::{DatabaseSpec, Installation};
use stead_proto::features::database::{Action, Stage, bridge::Bridged};

use crate::host::containers::Inspected;
use crate::host::{Root, work};

/// The pause between two commands of a script.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The same if nobody was seen at work. A crash must be mended before the site would move.
const UNATTENDED_PAUSE_MAX: Duration = Duration::from_secs(1);
/// A login may have been forgotten.
const STOP_MAX: Duration = Duration::from_secs(600);
/// A longer stop is no restart.
const RESTART_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Stops {
    /// When it last served, and until when it is left stopped. `None` after the keeper itself has stopped it.
    seen: Option<(Instant, Instant)>,
}

impl Stops {
    /// Whether visitors probably wait for the primary to come back.
    pub(super) fn is_restarting(&self, stage: Stage) -> bool {
        stage != Stage::Primary && self.seen.is_some_and(|(served_at, _)| served_at.elapsed() < RESTART_MAX)
    }

    /// Returns the keeper's action, unless that is a start which must wait.
    pub(super) async fn filter(
        &mut self,
        spec: &DatabaseSpec,
        is_primary: bool,
        stage: Stage,
        action: Option<Action>,
    ) -> Option<Action> {
        if !spec.is_direct || !is_primary || matches!(action, Some(Action::Stop | Action::Kill)) {
            self.seen = None;
        } else if stage == Stage::Primary {
            self.seen = Some((Instant::now(), Instant::now() + UNATTENDED_PAUSE_MAX));
        }
        let (Some(Action::Start), Some((served_at, left_until))) = (&action, &mut self.seen) else {
            return action;
        };
        if work::under_way(&Root::of_this_server()).is_some() {
            *left_until = Instant::now() + PAUSE_MAX;
        }
        if served_at.elapsed() >= STOP_MAX || Instant::now() >= *left_until {
            return action;
        }
        if let Installation::Container(name) | Installation::Bridged(Bridged { container: name, .. }) =
            &spec.installation
            && Inspected::of(name).await.is_ok_and(|container| container.has_failed())
        {
            return action;
        }
        None
    }
}
