//! Database failover: which copy is the primary, and which copies may replace it.
//!
//! The replicated state has a [`Record`] for each database. Each server's [`Keeper`] compares it with the local
//! database server, and asks for changes in its signed report.
//!
//! **Invariant.** Every copy in [`Record::synced`] has every acknowledged commit, and only such a copy is promoted.
//! The exception is a [late copy](LateCopies), after a wait. No clock or lease is needed for that:
//!
//! - DB1. A copy joins in this order: the primary provably waits for it, it has everything from before, the log names it.
//! - DB2. It leaves in the opposite order: the log, then the primary's setting.
//! - DB3. Each change names the revision that it replaces, and each promotion empties the set. So an old primary
//!   waits for ever for the copy that replaced it.
//! - DB4. The database always starts read-only, and writes only after a new entry. A crash makes commits visible that no
//!   copy has, so the application is kept out until then. Without the relay, a PostgreSQL whose commits wait for a copy starts
//!   writable instead, because a recovery would empty its unlogged tables. It admits its copies, and so ends a commit, only once none of them is ahead.
//!   One without such a copy starts writable only if the operator has stopped it under a running agent, which is as if it had run on.
//! - DB5. A copy that is incomplete, or behind [`Record::floor`], is never promoted.
//! - DB6. A MariaDB copy confirms commits before it applies them, and forgets those at a restart. It is not promoted
//!   until it has everything that the primary had afterwards. If it was chosen already, the old primary returns.

mod backoff;
pub mod bridge;
mod census;
mod copy;
mod keeper;
mod late;
mod local;
pub(crate) mod observed;
pub(crate) mod planner;
mod primary;
mod record;
pub mod relay;
mod replacement;
mod seen;
pub mod spec;
mod state;
mod turn;

use serde::{Deserialize, Serialize};

pub use census::{CENSUS_ROWS_MAX, Census, Content, Newcomer};
pub use keeper::{Confirmed, Keeper};
pub use late::{LATE_COPIES_SINCE, LateCopies, PrimaryLoss};
pub use local::{Action, Awaited, Data, Local, Marker, Sender, Server, Standby, Writable};
pub use primary::FAILBACK_AFTER;
pub use record::{Change, Position, Record, Request, Takeover};
pub use seen::{DatabaseSeen, DatabasesSeen, Peer, Problem, Stage, Survey, Verifier};
pub use turn::{Facts, Step};

/// What a server asks a source for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetch {
    #[default]
    Dump,
    /// The data directory, after a line with the position from which it needs the log.
    Base,
    /// The log from this position on, after a line with the position at which it ends.
    Log(Position),
}
