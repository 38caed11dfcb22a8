//! The site's backups: one job for each that this server makes, and dumps for the servers that make others.
//!
//! ```text
//!  pg_dumpall, or tar ─ transfer.rs ─▶ restic ─▶ repository ─┬─▶ S3, SFTP, a directory
//!                                                            └─▶ scratch server, each night
//! ```
//!
//! `stead_proto::features::backup` makes the decisions.

mod end_mark;
mod error;
mod job;
mod leftovers;
mod offsite;
mod program;
mod recovery;
mod repository;
mod scratch;
mod serving;
mod source;
mod transfer;
mod unit;

pub use error::Error;
pub use program::Program;
pub use recovery::Recovery;
pub use repository::Repository;

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_proto::features::backup::Snapshot;
use stead_proto::features::backup::offsite::{NAME, OffsiteSpec};
use stead_proto::features::backup::spec::BackupSpec;
use stead_proto::id::Name;
use stead_proto::state::State;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};

use super::Context;
use super::files::Mirrors;
use crate::transport::bulk::{Asked, Call};
use source::Source;

/// The snapshots of each backup on this server, for operators.
pub(crate) type Catalog = watch::Sender<BTreeMap<Name, Vec<Snapshot>>>;

/// What the jobs of this server share.
#[derive(Clone)]
struct Shared {
    call: Call,
    source: Source,
    catalog: Catalog,
    /// Each backup runs again unless its last run began after this time.
    wanted_unix_ms: watch::Sender<u64>,
    /// Held during a run. A small server has room for one restic, and a source serves one dump to each peer.
    turn: Arc<Mutex<()>>,
}

pub(crate) async fn run(
    context: Context,
    call: Call,
    asked: mpsc::Receiver<Asked>,
    catalog: Catalog,
    mirrors: Mirrors,
) {
    let source = Source { context: context.clone(), mirrors };
    let shared = Shared {
        call,
        source: source.clone(),
        catalog,
        wanted_unix_ms: watch::Sender::default(),
        turn: Arc::default(),
    };
    tokio::join!(
        serving::serve(source, asked),
        keep_offsite_job(context.clone(), shared.clone()),
        keep_jobs(context, shared)
    );
}

async fn keep_offsite_job(mut context: Context, shared: Shared) {
    let (me, name): (_, Name) = (context.me, NAME.parse().expect("it is a valid name"));
    let wanted =
        |state: &State| state.site.offsite.clone().filter(|_| state.backup_servers(&name).contains(&me));
    loop {
        let Some(spec) = wanted(&*context.state_where(|state| wanted(state).is_some()).await) else {
            continue;
        };
        let job = offsite::Job::new(context.clone(), shared.clone(), name.clone(), OffsiteSpec::clone(&spec));
        tokio::select! {
            () = Box::pin(job.run()) => {}
            _ = context.state_where(|state| wanted(state).as_ref() != Some(&spec)) => {}
        }
        shared.catalog.send_modify(|all| drop(all.remove(&name)));
    }
}

/// A job ends with its settings. Its repository stays.
async fn keep_jobs(mut context: Context, shared: Shared) {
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
            shared.catalog.send_modify(|all| drop(all.remove(&name)));
        }
        while tasks.try_join_next().is_some() {}
        for (name, spec) in state.site.backups.keys().filter_map(|name| Some((name, wanted(name)?))) {
            jobs.entry(name.clone()).or_insert_with(|| {
                (
                    spec.clone(),
                    tasks.spawn(
                        job::Job::new(context.clone(), shared.clone(), name.clone(), spec.clone()).run(),
                    ),
                )
            });
        }
        if context.states.changed().await.is_err() {
            return;
        }
    }
}
