//! When a holder whose gate is closed has sent the last changes to its successor, and why that can fail.

use super::sqlite::Version;
use crate::codec::versions::MeshVersion;
use crate::id::{Name, NodeId};
use crate::time::{Instant, Span};
use alloc::{format, string::String};

/// The first version whose servers fetch a snapshot when they are asked to.
pub const SINCE: MeshVersion = MeshVersion(11);
/// The first version in which a holder calls an ordered move off, and in which directories send their last changes too.
pub const CALL_OFF_SINCE: MeshVersion = MeshVersion(17);
/// The time for the last changes. After it the endpoint moves anyhow, and the rest is set aside.
pub(crate) const SEND_MAX: Span = Span::from_ms(30_000);
/// The same if an operator has ordered the move. After it the move is called off.
pub const ORDERED_SEND_MAX: Span = Span::from_ms(60_000);
/// How long a handover that no operator has ordered waits for Redis to save. With [`SEND_MAX`], it is less than systemd waits for the agent.
pub(crate) const STORE_SAVES_WITHIN: Span = Span::from_ms(45_000);
/// The time for the requests that the application has accepted already.
const QUIET: Span = Span::from_ms(400);
/// What still writes after this time is no visitor.
const BUSY_MAX: Span = Span::from_ms(5_000);
/// A successor that has not answered for this long would not fetch anything.
const SILENCE_MAX: Span = Span::from_ms(3_000);

/// The core's request to send the last changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    pub to: NodeId,
    /// When the gate was closed. It tells one handover from the next.
    pub begun: Instant,
}

/// Why the last changes of a database or directory do not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Held,
    CannotRead,
    StillWritten,
    JobsRun,
    NotSaved,
    NoCopy,
    CannotTake,
    /// The successor could not become the primary of a database.
    NotSynchronous,
    /// It has not asked for the endpoint, as with a service that fails.
    NotReady,
    Silent,
    Slow,
}

impl Obstacle {
    /// What is wrong with `data`, which should go to the server `to`, and what to do.
    #[must_use]
    pub fn explain(self, data: &Name, to: &str) -> String {
        match self {
            Self::Held => format!(
                "a change of {data} is held. Run `stead files accept {data}` or `stead files reject {data}`"
            ),
            Self::CannotRead => format!("the holder cannot read {data}. `stead status` says why"),
            Self::StillWritten => {
                format!(
                    "a program kept writing to {data} without visitors. Stop it, or give it run = \"holder\""
                )
            }
            Self::JobsRun => format!("a job did not stop, and could still write to {data}"),
            Self::NotSaved => format!(
                "Redis ended without saving {data}, and has lost its changes since the save before. See its log, and check the free memory and its setting `save`"
            ),
            Self::NoCopy => format!("{to} has no copy of {data}. Add it to `on` in [files.{data}]"),
            Self::CannotTake => format!("{to} cannot store {data}. `stead status` says why"),
            Self::NotSynchronous => {
                format!("{to} has no synchronous copy of {data}. `stead status` says why")
            }
            Self::NotReady => format!("{to} is not ready to serve {data}. `stead why {data}` says why"),
            Self::Silent => format!("{to} did not answer about {data}"),
            Self::Slow => format!("the last changes of {data} did not reach {to} in time"),
        }
    }
}

/// One look at the database, and at the successor's copy.
#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    pub looked_at: Instant,
    /// Whether the application had written since the last look.
    pub has_changed: bool,
    pub own: Option<&'a Version>,
    /// `None` if the successor has not answered.
    pub of_successor: Option<Option<&'a Version>>,
}

#[derive(Clone, Debug)]
pub struct Sending {
    pub handover: Handover,
    since: Instant,
    changed_at: Instant,
    heard_at: Instant,
    /// The first snapshot that has the visitors' last changes, unless a request was slow.
    sufficient: Option<Version>,
}

impl Sending {
    #[must_use]
    pub const fn new(handover: Handover, now: Instant) -> Self {
        Self { handover, since: now, changed_at: now, heard_at: now, sufficient: None }
    }

    /// For a holder that has watched the data while its jobs stopped. The quiet time then counts from the last change, or from the
    /// closing of the gate.
    pub fn set_last_change(&mut self, at: Instant) {
        self.changed_at = at.max(self.handover.begun);
    }

    /// Returns the result once the successor has all that it can get.
    pub fn take(&mut self, round: Round<'_>) -> Option<Result<(), Obstacle>> {
        let Round { looked_at: now, has_changed, own, of_successor } = round;
        if has_changed {
            self.changed_at = now;
        }
        if self.sufficient.is_none() && now.since(self.since) >= QUIET {
            self.sufficient = own.cloned();
        }
        let Some(its) = of_successor else {
            return (now.since(self.heard_at) >= SILENCE_MAX).then_some(Err(Obstacle::Silent));
        };
        self.heard_at = now;
        let is_quiet = now.since(self.changed_at) >= QUIET;
        let is_busy = now.since(self.since) >= BUSY_MAX;
        if is_quiet && its >= own {
            return Some(Ok(()));
        }
        (is_busy && !is_quiet && its >= self.sufficient.as_ref()).then_some(Err(Obstacle::StillWritten))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_in_which_the_jobs_stopped_counts_as_quiet_unless_something_has_changed() {
        let (at, own) = (|ms| Instant::ZERO.after(Span::from_ms(ms)), Version::default());
        for (closed_ms, changed_ms, has_changed, is_sent) in
            [(500, 0, false, true), (500, 0, true, false), (500, 700, false, false), (700, 0, false, false)]
        {
            let mut sending = Sending::new(Handover { to: NodeId(2), begun: at(closed_ms) }, at(1_000));
            sending.set_last_change(at(changed_ms));
            let round =
                Round { looked_at: at(1_000), has_changed, own: Some(&own), of_successor: Some(Some(&own)) };
            assert_eq!(sending.take(round).is_some(), is_sent, "{closed_ms} {changed_ms} {has_changed}");
        }
    }

    /// The time of the round that ends the sending, and the result. Each has its time, the own sequence, and that of the successor.
    fn end_of(rounds: &[(u64, u64, Option<u64>)]) -> Option<(u64, Result<(), Obstacle>)> {
        let version = |sequence| Version { sequence, ..Version::default() };
        let handover = Handover { to: NodeId(2), begun: Instant::ZERO };
        let (mut sending, mut before) = (Sending::new(handover, Instant::ZERO), 1);
        let ends = |(ms, own, its): &(u64, u64, Option<u64>)| {
            let result = sending.take(Round {
                looked_at: Instant::ZERO.after(Span::from_ms(*ms)),
                has_changed: core::mem::replace(&mut before, *own) != *own,
                own: Some(&version(*own)),
                of_successor: its.map(version).as_ref().map(Some),
            });
            Some((*ms, result?))
        };
        rounds.iter().find_map(ends)
    }

    #[test]
    fn it_ends_when_the_database_is_quiet_and_the_successor_has_it() {
        assert_eq!(
            end_of(&[(0, 1, Some(1)), (300, 2, Some(1)), (500, 2, Some(2)), (700, 2, Some(2))]),
            Some((700, Ok(())))
        );
        assert_eq!(
            end_of(&[(0, 2, Some(1)), (9_000, 2, Some(1)), (9_100, 2, Some(2))]),
            Some((9_100, Ok(())))
        );
    }

    #[test]
    fn neither_a_steady_writer_nor_a_silent_successor_holds_it_up_for_long() {
        assert_eq!(
            end_of(&[(0, 2, Some(1)), (500, 3, Some(2)), (4_000, 4, Some(3)), (5_000, 5, Some(4))]),
            Some((5_000, Err(Obstacle::StillWritten)))
        );
        assert_eq!(
            end_of(&[(0, 2, Some(1)), (2_000, 2, None), (3_000, 2, None)]),
            Some((3_000, Err(Obstacle::Silent)))
        );
    }
}
