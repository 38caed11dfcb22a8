//! Lets a primary without a synchronous copy start writable after the operator has stopped it.
//!
//! Such a primary has `standby.signal`, so that a restored image of its server acknowledges nothing. But with that file it starts in
//! recovery, which empties its unlogged tables, and makes `pg_upgrade` fail. So the file goes as soon as a server that is known to be the
//! primary begins to stop. To the mesh, its next start is then as if it had run on. The keeper puts the file back after that start.
//!
//! **Invariant.** The file stays if the agent stops the server, if the server crashes, and if the machine shuts down. After a boot,
//! nothing tells the machine from an image of it.

use std::fs;
use std::io;
use std::mem::MaybeUninit;
use std::path::PathBuf;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::process::Pid;
use tokio::task::JoinSet;

use super::Postgres;
use super::directory::{is_shut_down, is_stopping};
use crate::base::sys;
use crate::log_events;

/// It stops watching when it is dropped.
#[derive(Default)]
pub(super) struct OrderlyRestart {
    watched: Option<Pid>,
    task: JoinSet<()>,
}

impl Postgres {
    /// For a primary that serves without the relay.
    pub(in crate::features::database) fn allow_orderly_restart(&mut self) {
        let postmaster = self.postmaster.as_ref().map(|postmaster| postmaster.pid);
        if postmaster.is_none() || postmaster == self.orderly_restart.watched {
            return;
        }
        let data = self.directory.data.clone();
        let owner = self.directory.owner();
        self.orderly_restart = OrderlyRestart { watched: postmaster, task: JoinSet::new() };
        self.orderly_restart.task.spawn(async move {
            if let Err(error) = watch(data, owner).await {
                tracing::warn!(
                    event = %log_events::DATABASE_PROBLEM, %error,
                    "cannot prepare a restart of the primary, so one without a synchronous copy empties its unlogged tables"
                );
            }
        });
    }

    pub(in crate::features::database) fn forbid_orderly_restart(&mut self) {
        self.orderly_restart = OrderlyRestart::default();
    }
}

/// The postmaster writes to its file when it begins to stop, and deletes it at the end. The keeper may have put the signal back in between.
async fn watch(data: PathBuf, owner: (u32, u32)) -> io::Result<()> {
    let events = sys::await_reads(inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?)?;
    let changes = WatchFlags::MODIFY | WatchFlags::DELETE_SELF | WatchFlags::DONT_FOLLOW;
    inotify::add_watch(&events, data.join("postmaster.pid"), changes)?;
    loop {
        events.readable().await?.clear_ready();
        let mut buffer = [MaybeUninit::uninit(); 1_024];
        let mut reader = inotify::Reader::new(&events, &mut buffer);
        while reader.next().is_ok() {}
        let signal = data.join("standby.signal");
        if signal.exists() && (is_stopping(&data) || is_shut_down(&data)) {
            sys::with_file_rights_of(owner, || fs::remove_file(signal))??;
        }
    }
}
