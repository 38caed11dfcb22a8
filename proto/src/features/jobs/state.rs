//! What the replicated state says about jobs.

use super::FREEZE_SINCE;
use crate::id::Name;
use crate::state::State;

impl State {
    /// Whether a server should freeze the jobs when its lease ends. They then get no SIGTERM after a lost connection, so it is done
    /// only where visitors wait for them.
    #[must_use]
    pub fn freezes_jobs(&self, endpoint: &Name) -> bool {
        self.version >= FREEZE_SINCE
            && self.site.starts_once(endpoint)
            && self.site.endpoints.get(endpoint).is_some_and(|spec| self.site.is_cold(spec))
    }
}
