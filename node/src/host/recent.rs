//! Keeps the answers of systemd and Docker for as long as nothing hints at a change. Asking is most of what an idle job costs.
//!
//! **Invariant.** A hint may come a moment after its change, so no proof that jobs have stopped uses these answers.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Some changes give no hint, such as a Docker that hangs.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// Which answer will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    New,
    Recent,
}

/// By name. A `Stamp` is cheap to get, and differs after a change.
pub(super) struct Recent<Stamp, Answer>(Mutex<BTreeMap<String, (Stamp, Instant, Answer)>>);

impl<Stamp: PartialEq, Answer: Clone> Recent<Stamp, Answer> {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Asks unless it has an answer with this stamp. It keeps the new one if that `may_last`.
    pub(super) async fn get(
        &self,
        name: &str,
        stamp: Option<Stamp>,
        ask: impl Future<Output = io::Result<Answer>>,
        may_last: impl FnOnce(&Answer) -> bool,
    ) -> io::Result<Answer> {
        let Some(stamp) = stamp else { return ask.await };
        if let Some((_, _, answer)) = self.kept().get(name).filter(|(known, ..)| *known == stamp) {
            return Ok(answer.clone());
        }
        let answer = ask.await?;
        if may_last(&answer) {
            self.kept().insert(name.into(), (stamp, Instant::now(), answer.clone()));
        }
        Ok(answer)
    }

    fn kept(&self) -> MutexGuard<'_, BTreeMap<String, (Stamp, Instant, Answer)>> {
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.retain(|_, (_, at, _)| at.elapsed() < KEPT_FOR);
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_answer_lasts_until_its_stamp_changes_or_it_is_old() {
        let recent = Recent::new();
        let get = async |stamp, now: &'static str| {
            recent.get("app", stamp, async { Ok(now) }, |answer| *answer != "starting").await.unwrap()
        };
        assert_eq!(get(Some(1), "starting").await, "starting");
        assert_eq!(get(Some(1), "running").await, "running");
        assert_eq!(get(Some(1), "hung").await, "running");
        assert_eq!(get(None, "hung").await, "hung");
        tokio::time::advance(KEPT_FOR).await;
        assert_eq!(get(Some(1), "hung").await, "hung");
        assert_eq!(get(Some(2), "ended").await, "ended");
    }
}
