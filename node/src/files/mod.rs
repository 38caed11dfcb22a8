//! The site's directories: one thread for each that this server has, and answers for the other servers.
//!
//! Each server scans its own directory, and fetches what the others have found. `stead_proto::files` decides which
//! version of a file stays.
//!
//! **Invariant.** A server answers only the servers that share the directory. A site without one costs no thread.

mod follower;
mod index;
mod job;
mod messages;
mod replica;
#[cfg(test)]
mod tests;
mod trash;
mod tree;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use stead_proto::codec;
use stead_proto::id::{Name, NodeId};
use stead_proto::limits::{DIRECTORIES_MAX, FILES_SERVERS_MAX};
use stead_proto::mesh::Event;
use stead_proto::site::files::FilesSpec;
use stead_proto::state::State;
use tokio::process::Command;
use tokio::sync::{mpsc, watch};

use crate::bulk::{Asked, Call, FRAME_BYTES_MAX};
use messages::{Answer, Question};
use replica::Replica;

/// How often a thread that has ended is noticed.
const TICK: Duration = Duration::from_secs(1);
/// An honest peer asks one question about each directory at a time.
const ANSWERS_MAX: usize = DIRECTORIES_MAX * FILES_SERVERS_MAX;
/// A file that changes while it is read makes `tar` exit with 1.
const ARCHIVE: &str = r#"tar --create --sort=name --exclude='.stead-*' --directory "$0" . || [ $? = 1 ]"#;

pub(crate) struct Context {
    pub(crate) me: NodeId,
    /// The parent of each directory's index and trash.
    pub(crate) data_dir: PathBuf,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) call: Call,
}

type Running = BTreeMap<Name, (Arc<Replica>, thread::JoinHandle<()>)>;

pub(crate) async fn run(mut context: Context, mut asked: mpsc::Receiver<Asked>) {
    let (mut running, mut answers) = (Running::new(), tokio::task::JoinSet::new());
    loop {
        let state = context.states.borrow_and_update().clone();
        running.retain(|_, (_, thread)| !thread.is_finished());
        for (name, spec) in &state.site.files {
            if !running.contains_key(name) && state.files_servers(name).contains(&context.me) {
                match tokio::task::block_in_place(|| start(&context, name, spec)) {
                    Ok(started) => drop(running.insert(name.clone(), started)),
                    Err(error) => tracing::warn!(files = %name, %error, "cannot start a thread"),
                }
            }
        }
        tokio::select! {
            changed = context.states.changed() => if changed.is_err() { return },
            Some((peer, frame, reply)) = asked.recv() => {
                while answers.try_join_next().is_some() {}
                let Ok((name, question)) = codec::decode::<(Name, Question)>(&frame, FRAME_BYTES_MAX) else { continue };
                let is_allowed = state.files_servers(&name).contains(&peer) && answers.len() < ANSWERS_MAX;
                let Some((replica, _)) = running.get(&name).filter(|_| is_allowed) else {
                    reply.send(encode(&Answer::Unready));
                    continue;
                };
                let replica = replica.clone();
                answers.spawn_blocking(move || reply.send(encode(&replica.answer(&question))));
            }
            () = tokio::time::sleep(TICK), if !state.site.files.is_empty() || !running.is_empty() => {}
        }
    }
}

/// A command that prints the local directory as a tar archive, with the rights of its owner.
pub(crate) fn dump_command(spec: &FilesSpec) -> Result<Command, String> {
    let (user, group) =
        tree::Tree::open(Path::new(&spec.path)).map_err(|why| format!("{} {why}", spec.path))?.owner;
    let mut command = Command::new("/bin/sh");
    command.args(["-c", ARCHIVE, &spec.path]).uid(user).gid(group).current_dir("/");
    command.env_clear().env("PATH", "/usr/bin:/bin");
    Ok(command)
}

fn start(
    context: &Context,
    name: &Name,
    spec: &FilesSpec,
) -> std::io::Result<(Arc<Replica>, thread::JoinHandle<()>)> {
    let replica =
        Arc::new(Replica::open(context.me, Path::new(&spec.path), context.data_dir.join(name.as_str())));
    let job = job::Job {
        me: context.me,
        name: name.clone(),
        spec: spec.clone(),
        states: context.states.clone(),
        events: context.events.clone(),
        call: context.call.clone(),
        replica: replica.clone(),
    };
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_time().build() {
        Ok(runtime) => job.run(&runtime),
        Err(error) => tracing::warn!(files = %job.name, %error, "cannot start a runtime"),
    };
    Ok((replica, thread::Builder::new().name("stead-files".into()).spawn(run)?))
}

fn encode(answer: &Answer) -> Vec<u8> {
    codec::encode(answer, FRAME_BYTES_MAX).expect("pages and chunks are bounded")
}
