//! Leaves a primary stopped while the operator wants that. Without the relay, no copy would take over meanwhile, so his server behaves
//! as it would without stead.

use std::time::{Duration, Instant};

use stead_proto::features::database::spec::{DatabaseSpec, Installation};
use stead_proto::features::database::{Action, Stage, bridge::Bridged};

use crate::host::containers::Inspected;
use crate::host::{Root, work};

/// The pause between two commands of a script.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// A login may have been forgotten.
const STOP_MAX: Duration = Duration::from_secs(600);
const ASK_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Stops {
    /// When it last served, and when somebody was last at work. `None` after the keeper itself has stopped it.
    seen: Option<(Instant, Instant)>,
}

impl Stops {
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
            self.seen = Some((Instant::now(), Instant::now()));
        }
        let (Some(Action::Start), Some((served_at, worked_at))) = (&action, &mut self.seen) else {
            return action;
        };
        if work::under_way(&Root::of_this_server()).is_some() {
            *worked_at = Instant::now();
        }
        if served_at.elapsed() >= STOP_MAX || worked_at.elapsed() >= PAUSE_MAX {
            return action;
        }
        if let Installation::Container(name) | Installation::Bridged(Bridged { container: name, .. }) =
            &spec.installation
        {
            if Inspected::of(name).await.is_ok_and(|container| container.has_failed()) {
                return action;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
        None
    }
}
