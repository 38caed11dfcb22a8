//! A model of one PostgreSQL server, with the behaviour that makes failover hard.
//!
//! Commits begin to wait for a copy some time after the setting says so. A crash makes waiting commits visible. A
//! rewind from a primary without a checkpoint, or an interrupted one, loses data.
//!
//! As a MariaDB, a copy confirms what it has not applied yet, and forgets that at a restart.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::features::database::spec::Engine;
use stead_proto::features::database::{
    Awaited, Data, Local, Marker, Position, Sender, Server, Standby, Writable,
};
use stead_proto::id::NodeId;

pub(super) const SYSTEM_ID: u64 = 7;
/// Stands for a record that a bad rewind has destroyed.
pub(super) const GARBAGE: u64 = u64::MAX;

/// What survives a crash.
#[derive(Clone, Debug)]
pub(super) struct Disk {
    /// The log: the timeline and a unique number of each record. A position is a length.
    pub(super) wal: Vec<(u32, u64)>,
    pub(super) marker: Option<Marker>,
    pub(super) starts_read_only: bool,
    /// From a promotion until the next marker, it would rather not start than start writable.
    pub(super) is_guarded: bool,
    pub(super) awaited: Option<Awaited>,
    pub(super) is_damaged: bool,
    /// How many of the last records a restart discards.
    pub(super) unapplied: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) enum Process {
    #[default]
    Stopped,
    Standby {
        is_streaming: bool,
    },
    Primary(Primary),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Primary {
    /// Whether commits heed the setting yet.
    pub(super) waits: bool,
    pub(super) is_checkpointed: bool,
    /// Whether it has started writable. It then shows commits that were waiting, as a read-only start would.
    pub(super) is_restarted: bool,
    pub(super) slots: BTreeSet<NodeId>,
    /// What each connected copy has confirmed.
    pub(super) senders: BTreeMap<NodeId, u64>,
    /// The position and the number of each commit that waits.
    pub(super) pending: Vec<(u64, u64)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Postgres {
    pub(super) disk: Option<Disk>,
    pub(super) process: Process,
    /// Stands for the process ID.
    pub(super) starts: u64,
    /// The length of the primary's log at the first contact after the start.
    pub(super) target: Option<usize>,
}

impl Disk {
    pub(super) const fn starts_writable(&self) -> bool {
        !self.starts_read_only && !self.is_guarded
    }

    pub(super) fn position(&self) -> Position {
        let timeline = self.wal.last().map_or(1, |(timeline, _)| *timeline);
        Position { timeline, lsn: self.wal.len().try_into().expect("a length fits") }
    }

    /// How many records both have at the same place.
    pub(super) fn shared_with(&self, other: &Self) -> usize {
        let is_same = |(one, other): &(&(u32, u64), &(u32, u64))| one == other || one.1 == GARBAGE;
        self.wal.iter().zip(&other.wal).take_while(is_same).count()
    }
}

impl Postgres {
    pub(super) fn observe(&self, engine: Engine) -> Local {
        let Some(disk) = &self.disk else { return Local::default() };
        let (position, is_configured) = (disk.position(), true);
        let server = match &self.process {
            Process::Stopped => Server::Stopped,
            Process::Standby { is_streaming } => Server::Standby(Standby {
                position,
                is_streaming: *is_streaming,
                is_configured,
                has_slots: false,
                may_have_forgotten: engine == Engine::MariaDb
                    && self.target.is_none_or(|length| disk.wal.len() < length),
                ..Standby::default()
            }),
            Process::Primary(primary) => Server::Writable(Writable {
                position,
                is_configured,
                is_checkpointed: primary.is_checkpointed,
                awaited: disk.awaited.clone(),
                slots: primary.slots.clone(),
                senders: primary
                    .senders
                    .iter()
                    .map(|(node, lsn)| (*node, Sender { flushed: *lsn, replayed: *lsn }))
                    .collect(),
            }),
        };
        let present = Data::Present {
            system_id: SYSTEM_ID,
            marker: disk.marker,
            starts_read_only: disk.starts_read_only,
        };
        Local { data: if disk.is_damaged { Data::Damaged } else { present }, server, ..Local::default() }
    }

    /// As at boot: the signal file decides.
    pub(super) fn start(&mut self) {
        (self.starts, self.target) = (self.starts + 1, None);
        if let Some(disk) = &mut self.disk {
            disk.wal.truncate(disk.wal.len() - std::mem::take(&mut disk.unapplied));
        }
        self.process = match &self.disk {
            None => Process::Stopped,
            Some(disk) if disk.starts_read_only => Process::Standby { is_streaming: false },
            Some(disk) if disk.is_guarded => Process::Stopped,
            Some(_) => {
                Process::Primary(Primary { is_checkpointed: true, is_restarted: true, ..Primary::default() })
            }
        };
    }

    pub(super) fn write(&mut self, number: u64) {
        if let (Process::Primary(primary), Some(disk)) = (&mut self.process, &mut self.disk) {
            disk.wal.push((disk.position().timeline, number));
            primary.pending.push((disk.position().lsn, number));
        }
    }

    /// Takes the commits that no longer wait.
    pub(super) fn acknowledge(&mut self) -> Vec<u64> {
        let (Process::Primary(primary), Some(disk)) = (&mut self.process, &self.disk) else {
            return Vec::new();
        };
        let confirmed = match &disk.awaited {
            _ if !primary.waits => u64::MAX,
            None | Some(Awaited::Forever) => 0,
            Some(Awaited::Copies(nodes)) => nodes
                .iter()
                .map(|node| primary.senders.get(node).copied().unwrap_or(0))
                .min()
                .unwrap_or(u64::MAX),
        };
        primary.pending.extract_if(.., |(lsn, _)| *lsn <= confirmed).map(|(_, number)| number).collect()
    }

    /// The newest record that a query sees.
    pub(super) fn read(&self) -> Option<u64> {
        let mut wal = self.disk.as_ref()?.wal.iter().map(|(_, number)| *number);
        match &self.process {
            Process::Stopped => None,
            Process::Standby { .. } => wal.next_back(),
            Process::Primary(primary) => {
                wal.rfind(|number| primary.pending.iter().all(|(_, pending)| pending != number))
            }
        }
    }
}
