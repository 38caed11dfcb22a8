//! What a database needs besides its keeper's actions: room on its disk, and some help around a move and an upgrade.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use stead_proto::features::database::Stage;
use stead_proto::id::Name;
use stead_proto::state::State;

use super::engine::Installed;
use super::error::Error;
use super::room;
use crate::log_events;

const TIDY_EVERY: Duration = Duration::from_secs(60);
/// A fast disk takes no more than its reserve in that time.
const CHECK_EVERY: Duration = Duration::from_secs(2);
const FOLLOW_UPGRADE_EVERY: Duration = Duration::from_secs(10);

pub(super) struct Upkeep {
    name: Name,
    /// The last setting for the log that backups fetch, and when it was applied.
    log_kept: Option<(Option<u64>, Instant)>,
    checked_at: Option<Instant>,
    followed_at: Option<Instant>,
    /// Whether the primary was opened since it has become that.
    is_open: bool,
}

impl Upkeep {
    pub(super) fn of(name: &Name) -> Self {
        Self { name: name.clone(), log_kept: None, checked_at: None, followed_at: None, is_open: false }
    }

    /// For a newcomer that no curtain covers. MariaDB needs nothing, because stead's settings make it read-only.
    pub(super) async fn close_newcomer(&self, installed: &mut Installed) {
        if let Installed::Postgres(postgres) = installed {
            // The next step tries again.
            let _ = postgres.close().await;
        }
    }

    /// Call it after each step.
    pub(super) async fn follow(&mut self, installed: &mut Installed, stage: Stage) {
        if !matches!(stage, Stage::Primary | Stage::Following) {
            // A rewind or a new copy drops it.
            self.log_kept = None;
        }
        if !matches!(stage, Stage::Primary | Stage::Switching) {
            self.is_open = false;
        } else if !self.is_open
            && let Installed::Postgres(postgres) = installed
        {
            self.is_open = postgres.reopen().await.is_ok();
        }
        let answers = matches!(stage, Stage::Primary | Stage::Switching | Stage::Following | Stage::Waiting);
        if answers && self.checked_at.is_none_or(|at| at.elapsed() >= CHECK_EVERY) {
            self.checked_at = Some(Instant::now());
            self.make_room(installed).await;
            match installed {
                Installed::Postgres(postgres) => {
                    let freed = postgres.free_successor().await;
                    self.warn(
                        freed,
                        "cannot reset synchronous_standby_names in the new cluster, so its upgrade may hang",
                    );
                }
                Installed::MariaDb(mariadb) if stage == Stage::Following => {
                    mariadb.upgrade_copy();
                    let sealed = mariadb.seal_copy().await;
                    self.warn(sealed, "cannot make the copy read-only for administrators");
                }
                Installed::MariaDb(_) => {}
            }
        }
    }

    /// Lets go of the log and the previous data that are no longer needed. Call it when no writer waits for the keeper.
    pub(super) async fn tidy(&mut self, installed: &mut Installed, state: &State, stage: Stage) {
        let ms = state.log_kept_ms(&self.name);
        let is_done = self.log_kept.is_some_and(|(before, at)| before == ms && at.elapsed() < TIDY_EVERY);
        if is_done || !matches!(stage, Stage::Primary | Stage::Following) {
            return;
        }
        self.log_kept = Some((ms, Instant::now()));
        keep_log(&self.name, installed, ms).await;
        installed.expire_previous(state.absence.is_some());
        if let Installed::Postgres(postgres) = installed
            && stage == Stage::Primary
        {
            let restored = postgres.restore_unlogged_tables().await;
            self.warn(
                restored,
                "cannot make tables unlogged again after a move, so writes to them are slower",
            );
        }
    }

    /// On a copy that needs another platform. Returns the old data directory if it has made a new cluster.
    pub(super) async fn follow_upgrade(
        &mut self,
        installed: &mut Installed,
        platform: &str,
    ) -> Option<PathBuf> {
        let Installed::Postgres(postgres) = installed else { return None };
        if self.followed_at.is_some_and(|at| at.elapsed() < FOLLOW_UPGRADE_EVERY) {
            return None;
        }
        self.followed_at = Some(Instant::now());
        let followed = postgres.follow_upgrade(platform).await;
        let has_followed =
            self.warn(followed, "cannot make a cluster of the primary's version, so there is no copy")?;
        has_followed.then(|| postgres.data().into())
    }

    async fn make_room(&self, installed: &mut Installed) {
        if !room::is_short(installed.data()) {
            return;
        }
        let given_up = installed.give_up_log().await;
        if self.warn(given_up, "the disk is almost full, and the database's log cannot be deleted")
            == Some(true)
        {
            tracing::warn!(
                event = %log_events::DATABASE_PROBLEM, database = %self.name,
                "the disk is almost full, so the log for lost copies and backups is given up. Free some space"
            );
        }
    }

    fn warn<T>(&self, result: Result<T, Error>, text: &str) -> Option<T> {
        if let Err(error) = &result {
            tracing::warn!(event = %log_events::DATABASE_PROBLEM, database = %self.name, %error, "{text}");
        }
        result.ok()
    }
}

pub(super) async fn keep_log(name: &Name, installed: &mut Installed, ms: Option<u64>) {
    if let Err(error) = installed.keep_log(ms).await {
        tracing::warn!(
            event = %log_events::DATABASE_PROBLEM, database = %name, %error,
            "cannot adjust the replication slot stead_log, which keeps the log for backups"
        );
    }
}
