//! Waits for what the agents prove by themselves: the backups, and the standby's rehearsal.

use super::runner::{AGAIN, wait};
use super::steps::{COPIED_WITHIN, Steps, name};
use crate::agreement::Agreement;
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use crate::exit::Failure;
use crate::features::backup::command::run::{RunArgs, run};
use crate::features::release::rehearsals;
use crate::words::terminal_safe;
use std::time::Duration;
use stead_proto::features::backup::{BackupSeen, BackupStep, offsite};
use stead_proto::features::release::rehearsal::Verdict;
use stead_proto::id::Name;

/// For the pause after a failed rehearsal, and the next one.
const RETRIED_WITHIN: Duration = Duration::from_secs(300);

impl Steps<'_> {
    pub(super) async fn prove_backups(&self, session: &Session) -> Result<(), Failure> {
        self.prove(session, &Vec::from_iter(self.site().backups.keys().cloned()), "the backups are proven")
            .await
    }

    /// It begins only with the operator's own file.
    pub(super) async fn prove_offsite_backup(&self, session: &Session) -> Result<(), Failure> {
        if self.site().offsite.is_none() {
            return Ok(());
        }
        self.prove(session, &[name(offsite::NAME)?], "the whole site is at the offsite place, and read back")
            .await
    }

    /// `goal` completes "waiting until …".
    async fn prove(&self, session: &Session, names: &[Name], goal: &str) -> Result<(), Failure> {
        let is_any = |mesh: &Agreement<'_>, name: &Name, is_so: fn(&BackupSeen) -> bool| {
            let nodes = mesh.state().into_iter().flat_map(|state| state.backup_servers(name));
            nodes.filter_map(|node| mesh.recent_report_of(node)?.backups.get(name)).any(is_so)
        };
        let before = session.ask().await;
        // A run that is under way may end an earlier problem.
        let has_ended = |mesh: &Agreement<'_>, name: &Name| {
            is_any(mesh, name, |seen| seen.proven_unix_ms.is_some() || seen.problem.is_some())
                && !is_any(mesh, name, |seen| seen.problem.is_some() && seen.step != BackupStep::Idle)
        };
        wait(session, COPIED_WITHIN, goal, |mesh| names.iter().all(|name| has_ended(mesh, name))).await?;
        for name in names {
            // One that was proven before this step says nothing about what has just been changed.
            let is_earlier = is_any(&Agreement::of(&before), name, |seen| seen.proven_unix_ms.is_some());
            if is_earlier || is_any(&Agreement::of(&session.ask().await), name, |seen| seen.problem.is_some())
            {
                let args = RunArgs { backup: name.clone(), prove: true };
                self.runner.expect_success("backup run", run(session, &args)).await?;
            }
        }
        Ok(())
    }

    /// A drill would show its failure to the visitors.
    pub(super) async fn wait_for_rehearsal(&self, session: &Session) -> Result<(), Failure> {
        let have_ended = |mesh: &Agreement<'_>| {
            rehearsals::of(mesh).iter().all(|it| it.verdict != Verdict::Due || it.is_put_off)
        };
        wait(session, COPIED_WITHIN, "the standby has rehearsed with its own copy", have_ended).await?;
        let are_final = |mesh: &Agreement<'_>| {
            rehearsals::of(mesh)
                .iter()
                .all(|it| !matches!(it.verdict, Verdict::Failed { is_lasting: false, .. }))
        };
        until_within(session, RETRIED_WITHIN, "waiting until the standby has tried again", are_final).await;
        let answers = session.ask().await;
        for standby in rehearsals::of(&Agreement::of(&answers)) {
            if let Verdict::Failed { why, .. } = &standby.verdict {
                let (name, why) = (&standby.name, terminal_safe(why));
                return Err(Failure::Failed(format!(
                    "{name} has failed its rehearsal: {why}.\n{}\n{AGAIN}",
                    rehearsals::remedy(name)
                )));
            }
        }
        Ok(())
    }
}
