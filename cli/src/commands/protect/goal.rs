//! What a run of `stead protect` is for, and the steps that lead there.

use crate::output::note;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal<'a> {
    /// A mesh beside the one server. `witness` is as the operator has typed it.
    Protect { witness: &'a str },
    /// A new standby in the place of a lost server.
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Install,
    CopyFiles,
    AdoptDatabases,
    CopyDatabases,
    ProveBackups,
    Publish,
    Drill,
    Away,
}

impl Goal<'_> {
    const fn steps(self) -> &'static [Step] {
        use Step::{AdoptDatabases, Away, CopyDatabases, CopyFiles, Drill, Install, ProveBackups, Publish};
        match self {
            Self::Protect { .. } => {
                &[Install, CopyFiles, AdoptDatabases, CopyDatabases, ProveBackups, Publish, Drill, Away]
            }
            Self::Replace => &[Install, CopyFiles, CopyDatabases, ProveBackups, Drill, Away],
        }
    }
}

impl Step {
    pub(super) fn announce(self, goal: Goal<'_>) {
        let text = match self {
            Self::Install => "Install stead beside the running site",
            Self::CopyFiles => "Copy the code and the files to the standby",
            Self::AdoptDatabases => "Take the databases over; visitors wait for a moment",
            Self::CopyDatabases => "Copy the databases to the standby",
            Self::ProveBackups => "Make a backup, and restore it as a proof",
            Self::Publish => "Add the standby to the domain, and turn the firewall on",
            Self::Drill => "Move the site to the standby and back",
            Self::Away => "Check whether the site can run without you",
        };
        let before = goal.steps().iter().take_while(|step| **step != self).count();
        note(&format!("\nStep {} of {}: {text}", before.saturating_add(1), goal.steps().len()));
    }
}
