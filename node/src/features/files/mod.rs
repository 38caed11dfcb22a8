//! The site's directories, mirrors, SQLite and Redis: one thread for each that this server has, and answers for the other servers.
//!
//! Each server watches its own directory, and fetches what the others have found. `stead_proto::features::files` decides which
//! version of a file stays.
//!
//! **Invariant.** A server answers only the servers that share the directory. A site without one costs no thread.

mod batch;
mod brake;
mod databases;
mod directory;
mod empty_directories;
mod follower;
mod handover;
mod index;
mod intake;
mod job;
mod journal;
mod lag;
mod layout;
mod messages;
mod mirror;
mod omissions;
mod peer;
mod redis;
mod replica;
mod sandbox;
mod saves;
mod scripts;
#[cfg(test)]
mod seeded;
mod set_aside;
mod set_aside_archive;
#[cfg(test)]
mod tests;
mod trash;
mod tree;
mod watcher;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};
use std::thread;
use std::time::Duration;

use stead_proto::admin::FallbackSeen;
use stead_proto::codec;
use stead_proto::features::files::spec::{FilesKind, FilesSpec};
use stead_proto::features::files::undo::{LISTED_MAX, Undo, UndoPreview};
use stead_proto::id::{Name, NodeId};
use stead_proto::limits::FILES_SERVERS_MAX;
use stead_proto::report::Report;
use tokio::process::Command;
use tokio::sync::mpsc;

use super::Context;
use crate::base::sys;
use crate::transport::bulk::{Asked, Call, FRAME_BYTES_MAX};
pub(crate) use databases::FIRST_DAMAGE;
pub(crate) use job::Orders;
use messages::{Answer, Question};
pub(crate) use mirror::archive::{Archive as MirrorArchive, Mirrors};
pub(crate) use mirror::proof::UNPACK as UNPACK_MIRROR;
use replica::Replica;
pub(crate) use set_aside_archive::set_aside_command;

/// How often a thread that has ended is noticed.
const TICK: Duration = Duration::from_secs(1);
/// The transport lets each peer ask eight questions at a time.
const ANSWERS_MAX: usize = 8 * FILES_SERVERS_MAX;
/// The first bytes of a SQLite database.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
/// A file that changes while it is read makes `tar` exit with 1.
const ARCHIVE: &str = r#"tar --create --sort=name --exclude='.stead-*' . || [ $? = 1 ]"#;

#[derive(Debug, thiserror::Error)]
#[error("{} {source}", path.display())]
pub(crate) struct DumpError {
    path: PathBuf,
    source: tree::Unusable,
}

/// What a thread shares with the answers to its peers.
#[derive(Clone)]
enum Shared {
    Directory(Arc<Replica>),
    Database(Arc<databases::Offer>),
    Mirror(Arc<mirror::Offer>),
}

impl Shared {
    fn answer(&self, peer: NodeId, question: &Question) -> Answer {
        match self {
            Self::Directory(replica) => replica.answer(question),
            Self::Database(offer) => offer.answer(peer, question),
            Self::Mirror(offer) => offer.answer(peer, question),
        }
    }
}

type Running = BTreeMap<Name, (Shared, thread::JoinHandle<()>)>;

pub(crate) async fn run(
    mut context: Context,
    call: Call,
    mut asked: mpsc::Receiver<Asked>,
    mut orders: Orders,
    mirrors: Mirrors,
) {
    let (mut running, mut answers) = (Running::new(), tokio::task::JoinSet::new());
    let windows = job::Windows::default();
    loop {
        let state = context.states.borrow_and_update().clone();
        running.retain(|_, (_, thread)| !thread.is_finished());
        windows
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .retain(|node, _| state.members.contains_key(node));
        for (name, spec) in &state.site.files {
            if !running.contains_key(name) && state.files_servers(name).contains(&context.me) {
                match tokio::task::block_in_place(|| start(&context, &call, &orders, &windows, name, spec)) {
                    Ok(started) => {
                        if let (Shared::Mirror(offer), _) = &started {
                            mirrors.add(name, offer);
                        }
                        running.insert(name.clone(), started);
                    }
                    Err(error) => tracing::warn!(files = %name, %error, "cannot start a thread"),
                }
            }
        }
        tokio::select! {
            changed = context.states.changed() => if changed.is_err() { return },
            Ok(()) = orders.changed() => running.values().for_each(|(_, thread)| thread.thread().unpark()),
            Some((peer, frame, reply)) = asked.recv() => {
                while answers.try_join_next().is_some() {}
                let Ok((name, question)) = codec::decode::<(Name, Question)>(&frame, FRAME_BYTES_MAX) else { continue };
                let is_allowed = state.files_servers(&name).contains(&peer) && answers.len() < ANSWERS_MAX;
                let Some((shared, thread)) = running.get(&name).filter(|_| is_allowed) else {
                    reply.send(encode(&Answer::Unready));
                    continue;
                };
                let (shared, thread) = (shared.clone(), thread.thread().clone());
                answers.spawn_blocking(move || {
                    reply.send(encode(&shared.answer(peer, &question)));
                    if matches!(question, Question::Hurry) {
                        thread.unpark();
                    }
                });
            }
            () = tokio::time::sleep(TICK), if !state.site.files.is_empty() || !running.is_empty() => {}
        }
    }
}

/// A command that prints the local directory or database as a tar archive. Not for a mirror. Blocks.
pub(crate) fn dump_command(spec: &FilesSpec) -> Result<Command, DumpError> {
    let path = Path::new(spec.directory());
    let unusable = |source| DumpError { path: path.into(), source };
    let tree = tree::Tree::open(path, spec.intake).map_err(unusable)?;
    let script = if spec.writer().is_some() { databases::archive_script(spec) } else { ARCHIVE.into() };
    let command = tree.command("/bin/sh", sandbox::Purpose::Archive);
    let mut command = command.map_err(|error| unusable(tree::Unusable::Unreadable(error)))?;
    command.args(["-c", &script, spec.path.rsplit('/').next().unwrap_or_default()]);
    Ok(command)
}

/// The part of the status about the programs that open this server's data, if they are less confined than they could be.
pub(crate) fn sandbox_fallback(own: &Report) -> Option<FallbackSeen> {
    if own.files.is_empty() { None } else { sandbox::fallback() }
}

/// What an undo would change in a directory, by its stored index. Blocks.
pub(crate) fn preview_undo(data_dir: &Path, name: &Name, undo: Undo) -> UndoPreview {
    let home = home(data_dir, name);
    let (index, runs) = (
        index::Index::load(&home.join("index")).unwrap_or_default(),
        journal::runs(&trash::Trash(home.join("trash")), undo),
    );
    let mut preview = UndoPreview { senders: runs.senders.clone(), ..UndoPreview::default() };
    for (path, deed) in runs.iter().filter_map(|(path, run)| Some((path, run.deed(index.hash_of(path))?))) {
        *preview.counts.entry(deed).or_default() += 1;
        if preview.listed.len() < LISTED_MAX {
            preview.listed.push((path.clone(), deed));
        }
    }
    preview
}

fn home(data_dir: &Path, name: &Name) -> PathBuf {
    data_dir.join("files").join(name.as_str())
}

fn start(
    context: &Context,
    call: &Call,
    orders: &Orders,
    windows: &job::Windows,
    name: &Name,
    spec: &FilesSpec,
) -> std::io::Result<(Shared, thread::JoinHandle<()>)> {
    let home = home(&context.data_dir, name);
    let shared = match spec.kind {
        FilesKind::Directory => Shared::Directory(
            Replica::open(context.me, Path::new(&spec.path), home.clone(), spec.intake).into(),
        ),
        FilesKind::Sqlite { .. } | FilesKind::Redis { .. } => Shared::Database(Arc::default()),
        FilesKind::Mirror(_) => Shared::Mirror(mirror::Offer::new(&home).into()),
    };
    let job = job::Job {
        context: context.clone(),
        name: name.clone(),
        spec: spec.clone(),
        call: call.clone(),
        orders: orders.clone(),
        windows: windows.clone(),
        saves: Arc::default(),
        background: tokio::runtime::Handle::current(),
    };
    if matches!(spec.kind, FilesKind::Redis { .. } | FilesKind::Mirror(_)) {
        start_saving(job.clone())?;
    }
    let for_peers = shared.clone();
    let run = move || {
        sys::lower_thread_priority();
        match (tokio::runtime::Builder::new_current_thread().enable_all().build(), shared) {
            (Ok(runtime), Shared::Directory(replica)) => directory::run(&job, &runtime, &replica, &home),
            (Ok(runtime), Shared::Database(offer)) => databases::run(&job, &runtime, &offer, &home),
            (Ok(runtime), Shared::Mirror(offer)) => mirror::run(&job, &runtime, offer, &home),
            (Err(error), _) => tracing::warn!(files = %job.name, %error, "cannot start a runtime"),
        }
    };
    Ok((for_peers, thread::Builder::new().name("stead-files".into()).spawn(run)?))
}

/// A save of Redis may take long, and must hold up neither the copying nor the reports.
fn start_saving(job: job::Job) -> std::io::Result<()> {
    let run = move || {
        sys::lower_thread_priority();
        match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => redis::run(&job, &runtime),
            Err(error) => tracing::warn!(files = %job.name, %error, "cannot start a runtime"),
        }
    };
    thread::Builder::new().name("stead-redis".into()).spawn(run).map(drop)
}

fn encode(answer: &Answer) -> Vec<u8> {
    codec::encode(answer, FRAME_BYTES_MAX).expect("pages and chunks are bounded")
}
