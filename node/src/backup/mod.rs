//! The site's backups: one job for each that this server makes, and dumps for the servers that make others.
//!
//! ```text
//!  pg_dumpall, or tar ─ transfer.rs ─▶ restic ─▶ repository ─┬─▶ S3, SFTP, a directory
//!                                                            └─▶ scratch server, each night
//! ```
//!
//! `stead_proto::backup` makes the decisions.

mod context;
mod error;
mod job;
mod program;
mod recovery;
mod repository;
mod scratch;
mod transfer;

pub(crate) use context::{Catalog, Context};
pub use error::Error;
pub use program::Program;
pub use recovery::Recovery;
pub use repository::Repository;

use std::collections::BTreeMap;

use stead_proto::id::Name;
use stead_proto::site::backup::BackupSpec;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};

use crate::bulk::Asked;

pub(crate) async fn run(context: Context, asked: mpsc::Receiver<Asked>) {
    tokio::join!(transfer::serve(context.me, context.states.clone(), asked), keep_jobs(context));
}

/// A job ends with its settings. Its repository stays.
async fn keep_jobs(mut context: Context) {
    let (mut tasks, mut jobs) = (JoinSet::new(), BTreeMap::<Name, (BackupSpec, AbortHandle)>::new());
    loop {
        let state = context.states.borrow_and_update().clone();
        let wanted = |name: &Name| {
            state.site.backups.get(name).filter(|_| state.backup_servers(name).contains(&context.me))
        };
        for (name, (_, task)) in
            jobs.extract_if(.., |name, (spec, task)| task.is_finished() || wanted(name) != Some(spec))
        {
            task.abort();
            context.catalog.send_modify(|all| drop(all.remove(&name)));
        }
        while tasks.try_join_next().is_some() {}
        for (name, spec) in state.site.backups.keys().filter_map(|name| Some((name, wanted(name)?))) {
            jobs.entry(name.clone()).or_insert_with(|| {
                (spec.clone(), tasks.spawn(job::Job::new(context.clone(), name.clone(), spec.clone()).run()))
            });
        }
        if context.states.changed().await.is_err() {
            return;
        }
    }
}
