//! Leaves the part that prevents a snapshot out of the holder's [scope](super::scope), and keeps trying to take it in again.
//!
//! **Invariant.** The scope is narrowed only while no snapshot of everything succeeds.

use std::io;
use std::time::{Duration, Instant};

use super::capture::{Capture, Captured};
use super::copy::LocalCopy;
use super::scope::{self, Scope};
use crate::base::disk::explain;
use crate::features::jobs::Writers;

/// A moment of load divides no mirror.
const NARROWS_AFTER: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(10) };
/// A try for everything holds up the other parts. The next one comes after so many times its length, and no sooner than this.
const PAUSE_PER_TRY: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(20);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// What a snapshot must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Demand {
    /// The site moves, or a server of an older release would take a part for the whole.
    Everything,
    AsMuchAsPossible,
}

pub(super) struct Narrowing {
    /// When the first try began that has failed since the last snapshot of everything.
    failing_since: Option<Instant>,
    pub(super) next_try: Instant,
    /// Why the scope was narrowed.
    cause: Option<String>,
}

impl Narrowing {
    pub(super) fn new() -> Self {
        Self { failing_since: None, next_try: Instant::now(), cause: None }
    }

    /// [`Capture::run`], with the widest scope that works.
    pub(super) fn capture(
        &mut self,
        capture: &mut Capture,
        copy: &mut LocalCopy,
        writers: &Writers,
        gap_min: Duration,
        demand: Demand,
    ) -> io::Result<Captured> {
        let begun = Instant::now();
        if demand == Demand::Everything || begun >= self.next_try.max(capture.next_pause) {
            copy.scanner()?.set_scope(Scope::Whole);
        }
        let was_whole = copy.scanner()?.scope().is_whole();
        let result = capture.run(copy, writers, gap_min);
        let cause = match &result {
            Ok(Captured::Taken) if was_whole => {
                self.failing_since = None;
                self.cause = None;
                return result;
            }
            Ok(Captured::Taken | Captured::PutOff) => return result,
            Ok(Captured::Failed) => capture.obstacle.clone().unwrap_or_default(),
            Err(error) => explain(error),
        };
        let failing_for = self.failing_since.get_or_insert(begun).elapsed();
        if demand == Demand::Everything || failing_for < NARROWS_AFTER {
            return result;
        }
        let culprit = capture.culprit.as_ref().filter(|_| result.is_ok());
        let scanner = copy.scanner()?;
        let narrower = match culprit.and_then(|path| scope::database_of(&scanner.top, path)) {
            Some(database) => scanner.scope().without(database),
            None => {
                let mut databases = scope::find_databases(&scanner.top, &scanner.exclude);
                databases.retain(|path| scanner.scope().covers(path.as_bytes()));
                Scope::Only(databases)
            }
        };
        if was_whole {
            self.next_try = Instant::now() + (begun.elapsed() * PAUSE_PER_TRY).clamp(PAUSE_MIN, PAUSE_MAX);
        }
        if narrower == *scanner.scope() || narrower == Scope::Only([].into()) {
            return result;
        }
        scanner.set_scope(narrower);
        self.cause.get_or_insert(cause);
        capture.run(copy, writers, gap_min)
    }

    /// It completes a sentence that begins with the server's name, and names nothing that keeps changing.
    pub(super) fn problem(&self, name: &str, scope: &Scope) -> Option<String> {
        let cause = self.cause.as_ref()?;
        match scope {
            Scope::Whole => None,
            Scope::Only(_) => Some(format!("copies only the SQLite databases of {name}: {cause}")),
            Scope::Without(databases) => Some(format!(
                "copies {name} without {}, which is too large or too busy for a mirror. Add that database and its logs to `exclude`, and give it a `sqlite` section",
                databases.first()?
            )),
        }
    }
}
