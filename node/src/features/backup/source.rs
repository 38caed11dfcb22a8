//! Makes the dumps of this server's own data, and tells whether another server is there to be asked.

use std::time::Duration;

use stead_proto::codec;
use stead_proto::features::backup::{Fetch, newest};
use stead_proto::features::database::spec::DatabaseSpec;
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::features::files::standstill::{Age, Standstill};
use stead_proto::id::{Name, NodeId};
use stead_proto::site::Site;
use stead_proto::state::State;
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::end_mark::{Marked, SCRIPT_END};
use super::error::Error;
use super::program::Program;
use super::repository::Repository;
use super::transfer::{Dump, Part};
use crate::base::{clock, program::own_path};
use crate::features::Context;
use crate::features::files::{Mirrors, set_aside_command};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A server whose reports are missing at so many looks in a row is not waited for.
const SILENT_LOOKS_MAX: u32 = 10;

#[derive(Clone)]
pub(super) struct Source {
    pub(super) context: Context,
    pub(super) mirrors: Mirrors,
}

impl Source {
    pub(super) async fn dump(&self, backup: &Name, fetch: Fetch) -> Result<Dump, Error> {
        let state = self.context.state();
        let site = &state.site;
        let of = site.backups.get(backup).map(|spec| &spec.of);
        if let Some((name, spec)) = of.and_then(|of| site.databases.get_key_value(of)) {
            if fetch == Fetch::Dump && Box::pin(self.lacks_rows_of_primary(&state, name, spec)).await {
                return Err(Error::Refused("only the primary has the rows of its unlogged tables".into()));
            }
            let command =
                crate::features::database::dump_command(spec, state.cluster, fetch, SCRIPT_END).await;
            let mut command = command.map_err(|error| Error::Refused(error.to_string()))?;
            return Ok(Dump::Database(Marked::new(Program::start(&mut command)?)));
        }
        let (name, spec) = files_of(site, backup)?;
        if spec.mirror().is_some() {
            let archive = self.mirrors.archive(name).map_err(|error| Error::Refused(error.to_string()))?;
            return Ok(Dump::Mirror(archive));
        }
        let age = self.age_of(&state, name).await;
        let command = block_in_place(|| crate::features::files::dump_command(spec));
        let mut command = command.map_err(|error| Error::Refused(error.to_string()))?;
        Ok(Dump::Local { program: Program::start(&mut command)?, age })
    }

    pub(super) async fn part(&self, backup: &Name, part: Part) -> Result<Dump, Error> {
        let state = self.context.state();
        let word = match part {
            Part::Data => return self.dump(backup, Fetch::Dump).await,
            Part::Stored => return stored(&state, backup).await,
            Part::SetAside => return self.set_aside(&state, backup),
            Part::Description => "description",
            Part::Code => "code",
            Part::Images => "images",
        };
        let mut command = Command::new(own_path()?);
        let mut program = Program::start(command.args(["export-site", word]).env_remove("NOTIFY_SOCKET"))?;
        program.write(&codec::encode(&state.site, usize::MAX).map_err(std::io::Error::other)?).await?;
        program.end_input();
        Ok(Dump::of(program))
    }

    /// `true` if that cannot be told.
    pub(super) async fn is_reporting(&self, node: NodeId) -> bool {
        let Some(status) = self.context.status().await else { return true };
        status.fresh_reports().iter().any(|report| report.from == node)
    }

    /// Ends work that needs another server soon after that is lost. Its calls would take much longer to time out.
    pub(super) async fn while_reporting<T>(
        &self,
        node: NodeId,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let lost = async {
            let mut silent_looks = 0;
            while silent_looks < SILENT_LOOKS_MAX {
                sleep(LOOK_EVERY).await;
                silent_looks = if self.is_reporting(node).await { 0 } else { silent_looks + 1 };
            }
        };
        tokio::select! {
            result = Box::pin(work) => result,
            () = Box::pin(lost) => Err(Error::SourceLost(self.context.state().name_of(node))),
        }
    }

    fn set_aside(&self, state: &State, backup: &Name) -> Result<Dump, Error> {
        let (name, spec) = files_of(&state.site, backup)?;
        let command = block_in_place(|| set_aside_command(&self.context.data_dir, &state.site, name, spec));
        let mut command = command.map_err(|error| Error::Refused(error.to_string()))?;
        Program::start(&mut command).map(Dump::of)
    }

    /// PostgreSQL sends no row of an unlogged table to a copy. Without a primary to ask, a dump that lacks those is better than none.
    async fn lacks_rows_of_primary(&self, state: &State, name: &Name, spec: &DatabaseSpec) -> bool {
        let Some(primary) = state.databases.get(name).map(|record| record.primary) else { return false };
        let is_trusted = state.database_servers(name).contains(&primary) && !state.is_quarantined(primary);
        if primary == self.context.me || !is_trusted || !self.is_reporting(primary).await {
            return false;
        }
        let survey = crate::features::database::survey(&spec.installation, state.cluster).await;
        survey.is_ok_and(|survey| survey.has_unlogged_tables)
    }

    /// That of this server's copy of a directory or a database file, by its own report.
    async fn age_of(&self, state: &State, name: &Name) -> Age {
        let is_holder = state.files_holder(name).is_some_and(|(holder, _)| holder == self.context.me);
        let status = self.context.status().await.filter(|_| !is_holder);
        let Some(seen) = status.as_ref().and_then(|status| status.own.files.get(name)) else {
            return Age::default();
        };
        // The last server of a shared directory has all that there is.
        let sources = state.files_sources(name, self.context.me);
        let reports = status.iter().flat_map(|status| status.fresh_reports());
        let has_source = reports.into_iter().any(|report| sources.contains(&report.from));
        match seen.standstill {
            Some(Standstill::Lasts { ms }) if has_source => Age::Ms(ms),
            Some(Standstill::Lasts { .. } | Standstill::Lost { .. }) | None => {
                Age::Ms(seen.behind_ms.values().max().filter(|_| has_source).map_or(0, |ms| (*ms).into()))
            }
        }
    }
}

/// The section of files that a backup is made of.
fn files_of<'s>(site: &'s Site, backup: &Name) -> Result<(&'s Name, &'s FilesSpec), Error> {
    let files = site.backups.get(backup).and_then(|spec| site.files.get_key_value(&spec.of));
    files.ok_or_else(|| Error::Refused("the site no longer has this backup".into()))
}

async fn stored(state: &State, backup: &Name) -> Result<Dump, Error> {
    let none = || Error::Refused("it has no snapshot".into());
    let repository = Repository::of(&state.site, backup, state.site.backups.get(backup).ok_or_else(none)?);
    let listing = repository.list().await?;
    repository.read(newest(&listing.complete, clock::unix_ms()).ok_or_else(none)?).map(Dump::of)
}
