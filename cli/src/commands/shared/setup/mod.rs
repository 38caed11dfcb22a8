//! The one list of steps by which `stead deploy` and `stead protect` set a site up.
//!
//! A step records its progress as a version of the site. If it has more to do after that, it counts as done only once a later step has
//! recorded its own.
//!
//! **Invariant.** Each step can be repeated, and the site keeps running if the command ends at any point.
//!
//! Deliberately absent: undoing one step. `stead unprotect` undoes all at once, by what it finds, and so also a step that is half done.

mod running;
mod stages;
#[cfg(test)]
mod tests;

pub(crate) use running::Running;
pub(crate) use stages::Stage;

use crate::exit::Failure;
use crate::output::note;

/// What a run is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// A site file takes effect in a new mesh, whose agents run.
    Deploy,
    /// A mesh beside the one server that has the site.
    Protect,
    /// A new standby in the place of a lost server.
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// It runs `stead deploy`, and so the next two.
    Install,
    ChooseHolders,
    ApplySite,
    CopyFiles,
    AdoptDatabases,
    CopyDatabases,
    ProveBackups,
    Publish,
    Drill,
    Away,
}

/// Where a run has found the mesh.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Progress {
    pub(crate) goal: Goal,
    /// `None` before the mesh has a site.
    pub(crate) stage: Option<Stage>,
    /// Whether the operator has changed the site file since that stage was applied.
    pub(crate) is_edited: bool,
}

/// What follows a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Then {
    GoOn,
    /// The operator must do something, and run the command again.
    Wait,
}

impl Goal {
    pub(crate) const fn steps(self) -> &'static [Step] {
        use Step::{AdoptDatabases, Away, CopyDatabases, CopyFiles, Drill, Install, ProveBackups, Publish};
        match self {
            Self::Deploy => &[Step::ChooseHolders, Step::ApplySite],
            Self::Protect => {
                &[Install, CopyFiles, AdoptDatabases, CopyDatabases, ProveBackups, Publish, Drill, Away]
            }
            Self::Replace => &[Install, CopyFiles, CopyDatabases, ProveBackups, Drill, Away],
        }
    }
}

impl Step {
    /// With its number among the steps of `goal`.
    pub(crate) fn title(self, goal: Goal) -> String {
        let all = goal.steps();
        let number = all.iter().take_while(|other| **other != self).count() + 1;
        format!("Step {number} of {}: {}", all.len(), self.describe())
    }

    const fn describe(self) -> &'static str {
        match self {
            Self::Install => "Install stead beside the running site",
            Self::ChooseHolders => "Give each endpoint its first holder",
            Self::ApplySite => "Apply all of the site file",
            Self::CopyFiles => "Copy the code and the files to the standby",
            Self::AdoptDatabases => "Take the databases over; visitors wait for a moment",
            Self::CopyDatabases => "Copy the databases to the standby",
            Self::ProveBackups => "Make a backup, and restore it as a proof",
            Self::Publish => "Add the standby to the domain, and turn the firewall on",
            Self::Drill => "Move the site to the standby and back",
            Self::Away => "Check whether the site can run without you",
        }
    }

    /// A replacement records nothing, because the site stays as it is.
    pub(crate) fn is_done(self, Progress { goal, stage, is_edited }: Progress) -> bool {
        let Some(stage) = stage.filter(|_| goal != Goal::Replace) else { return false };
        match self {
            Self::ChooseHolders => stage >= Stage::Served,
            Self::Install => stage >= Stage::Mesh,
            // The overrides follow from the file, and the containers get them in the next step.
            Self::CopyFiles => stage > Stage::Databases || (stage == Stage::Databases && !is_edited),
            Self::AdoptDatabases => stage >= Stage::Standby,
            Self::ApplySite | Self::CopyDatabases | Self::Publish => stage == Stage::Whole,
            // These show how the site is now.
            Self::ProveBackups | Self::Drill | Self::Away => false,
        }
    }
}

/// Announces and runs those of the goal's `steps` that are not done.
pub(crate) async fn take(
    steps: impl IntoIterator<Item = Step>,
    progress: Progress,
    mut run: impl AsyncFnMut(Step) -> Result<Then, Failure>,
) -> Result<Then, Failure> {
    for step in steps.into_iter().filter(|step| !step.is_done(progress)) {
        note(&format!("\n{}", step.title(progress.goal)));
        if run(step).await? == Then::Wait {
            return Ok(Then::Wait);
        }
    }
    Ok(Then::GoOn)
}
