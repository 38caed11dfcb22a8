//! Rule DB6: how far a copy must get before it has again every commit that it has ever confirmed.
//!
//! MariaDB discards what it has received but not applied whenever its applier starts. The primary has all of that,
//! so its position at any later time will do. The answer is kept in a file, for the next agent.

use std::path::PathBuf;

use rustix::process::Pid;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::look::Look;
use crate::features::database::program::print;

pub(super) struct CatchUp {
    path: PathBuf,
    boot: String,
    /// The applier that it is valid for, and the position.
    known: Option<(String, u64)>,
    asking: JoinSet<Option<(String, u64)>>,
}

impl CatchUp {
    pub(super) fn new(path: PathBuf) -> Self {
        let known = crate::base::disk::read_json(&path);
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        Self { path, boot: boot.trim().into(), known, asking: JoinSet::new() }
    }

    /// Call it before an applier is started.
    pub(super) fn forget(&mut self) {
        (self.known, self.asking) = (None, JoinSet::new());
        let _ = std::fs::remove_file(&self.path);
    }

    /// The position for this process and thread. If it is unknown, `primary` is run in the background, and prints it.
    pub(super) fn target(&mut self, applier: Option<(Pid, u64)>, primary: Option<Command>) -> Option<u64> {
        let (pid, thread) = applier?;
        let applier = format!("{} {} {thread}", self.boot, pid.as_raw_nonzero());
        if let Some(Ok(Some(answer))) = self.asking.try_join_next() {
            // Without the file, the next agent asks again.
            let _ = std::fs::write(&self.path, serde_json::to_vec(&answer).unwrap_or_default());
            self.known = Some(answer);
        }
        let target = self.known.as_ref().filter(|(its, _)| *its == applier).map(|(_, lsn)| *lsn);
        if let Some(mut client) = primary.filter(|_| target.is_none() && self.asking.is_empty()) {
            self.asking.spawn(async move {
                Some((applier, Look::parse(&print(&mut client).await.ok()?).applied().lsn))
            });
        }
        target
    }
}
