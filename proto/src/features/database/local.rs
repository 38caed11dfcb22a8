//! The local database server: what a keeper sees of it, and what it can have done.

use super::census::Newcomer;
use super::record::Position;
use crate::id::NodeId;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Local {
    pub data: Data,
    pub server: Server,
    pub platform: String,
    /// A setting that breaks a guarantee, and what to write instead.
    pub unsafe_setting: Option<String>,
    /// Whether that setting lets local sessions in without a password.
    pub needs_no_password: bool,
    /// Whether another program listens where the relay should. It could pose as the primary.
    pub is_port_taken: bool,
    /// Why it could not be queried.
    pub error: Option<String>,
    /// A user of the application that has lately had a session past the relay.
    pub bypassing_user: Option<String>,
    /// Whether a package manager is at work. It stops and starts the server by itself.
    pub is_being_upgraded: bool,
    /// Whether somebody has stopped the server in order, and still has time for his work.
    pub is_left_stopped: bool,
    /// Whether this server has been the database's primary or a copy, since the record's `epoch_min`.
    pub has_held_database: bool,
    /// Known some time after [`super::Step::has_newcomer`].
    pub newcomer: Option<Newcomer>,
}

/// The data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Data {
    /// Missing or empty.
    #[default]
    Missing,
    /// A rewind or a replacement did not finish.
    Damaged,
    /// Files, but no cluster.
    Unknown,
    Present {
        system_id: u64,
        marker: Option<Marker>,
        /// Whether it has the file that makes it so: `standby.signal`, or stead's settings for MariaDB.
        starts_read_only: bool,
    },
}

/// The last epoch that the data took part in. It is stored with the data, and copied with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub epoch: u64,
    pub primary: NodeId,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Server {
    #[default]
    Stopped,
    /// Starts, stops, or refuses the agent.
    Unavailable,
    /// Does not answer in time.
    Hung,
    Standby(Standby),
    Writable(Writable),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standby {
    pub position: Position,
    pub is_streaming: bool,
    /// Whether it has stead's settings.
    pub is_configured: bool,
    /// Replication slots from its time as the primary would fill its disk.
    pub has_slots: bool,
    /// Whether it may lack commits that it has confirmed (rule DB6).
    pub may_have_forgotten: bool,
    /// Whether the primary has refused its history. `None` if the engine does not tell.
    pub has_diverged: Option<bool>,
    /// Whether it receives the log without applying it. PostgreSQL may then end instead of being promoted.
    pub is_paused: bool,
    /// Whether somebody has changed data there, which the primary lacks.
    pub has_own_data: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writable {
    pub position: Position,
    /// Whether it has stead's settings.
    pub is_configured: bool,
    /// Until the first checkpoint of its timeline, a rewind from it destroys the target.
    pub is_checkpointed: bool,
    /// `None` if stead did not write this setting, or did not finish.
    pub awaited: Option<Awaited>,
    /// The copies that have a role and a replication slot.
    pub slots: BTreeSet<NodeId>,
    /// The copies that are connected and have caught up.
    pub senders: BTreeMap<NodeId, Sender>,
}

/// What a commit waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// All of these. There may be none.
    Copies(BTreeSet<NodeId>),
    /// A copy that does not exist.
    Forever,
}

/// How far a copy has come, as in [`Position::lsn`]. MariaDB tells neither value. There, `flushed` is 0 while
/// commits are stuck, and `replayed` is the commit that proved the waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    pub flushed: u64,
    pub replayed: u64,
}

/// One operation on the local database server. Each may fail or be interrupted at any point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start read-only. A primary that restarts writable, and was stopped in order, starts as it is.
    Start,
    /// End each session between two transactions, and stop writing after the copies have received everything.
    Stop,
    /// Stop at once.
    Kill,
    /// Apply stead's settings.
    Configure,
    /// Store the marker, and make the next start read-only, unless this is a primary that restarts writable and waits for a copy.
    Mark(Marker),
    /// Store the marker, end all sessions, wait for no copy, and begin a timeline.
    Promote(Marker),
    Checkpoint,
    /// Create the roles and slots of `add`, and drop those that are not in `keep`.
    SetSlots {
        add: BTreeSet<NodeId>,
        keep: BTreeSet<NodeId>,
    },
    /// Change what commits wait for, and prove that they do.
    Await(Awaited),
    /// The same without a proof, which only additions need. Before commits wait for nobody, make the next start read-only.
    Relax(Awaited),
    /// Stop, and undo what the primary does not have.
    Rewind,
    /// Stop, and replace the data with a new copy once that is complete.
    Copy {
        keeps_old: bool,
    },
}

impl Action {
    /// Completes "cannot …".
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Start => "start the database",
            Self::Stop | Self::Kill => "stop the database",
            Self::Configure => "change the settings",
            Self::Mark(_) => "write to the data directory",
            Self::Promote(_) => "promote the copy",
            Self::Checkpoint => "write a checkpoint",
            Self::SetSlots { .. } => "set up replication",
            Self::Await(_) => "wait for a copy",
            Self::Relax(_) => "stop waiting for a copy",
            Self::Rewind => "rewind the copy",
            Self::Copy { .. } => "copy the database",
        }
    }
}

impl Awaited {
    pub const NOBODY: Self = Self::Copies(BTreeSet::new());

    #[must_use]
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        match self {
            Self::Copies(nodes) => nodes.clone(),
            Self::Forever => BTreeSet::new(),
        }
    }
}

impl Writable {
    /// Whether no commit ends without a copy, which only the agent admits.
    #[must_use]
    pub fn waits_for_copy(&self) -> bool {
        self.awaited.as_ref().is_some_and(|awaited| !awaited.nodes().is_empty())
    }
}

impl Server {
    #[must_use]
    pub const fn position(&self) -> Option<Position> {
        match self {
            Self::Standby(Standby { position, .. }) | Self::Writable(Writable { position, .. }) => {
                Some(*position)
            }
            Self::Stopped | Self::Unavailable | Self::Hung => None,
        }
    }
}
