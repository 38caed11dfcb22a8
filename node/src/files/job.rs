//! The thread of one directory: scan it, take each peer's changes, report, pause.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::codec;
use stead_proto::files::FilesSeen;
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Event;
use stead_proto::roster::bounded_text;
use stead_proto::site::files::FilesSpec;
use stead_proto::state::State;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};

use super::follower::Follower;
use super::messages::{Answer, Question};
use super::replica::{Replica, Scan};
use crate::bulk::{Call, FRAME_BYTES_MAX};
use crate::log_events;

/// Without changes, the index is stored only so that the trash is emptied.
const STORE_EVERY_IDLE: Duration = Duration::from_secs(3_600);
/// A scan, or a write of the index, is followed by a pause so many times as long. That bounds its share of a processor.
const PAUSE_PER_WORK: u32 = 20;
/// How long a peer may be silent, or this server behind, beyond its usual time.
const PATIENCE: Duration = Duration::from_secs(30);
const NICENESS: i32 = 10;
const TICK: Duration = Duration::from_millis(100);

pub(super) struct Job {
    pub(super) me: NodeId,
    pub(super) name: Name,
    pub(super) spec: FilesSpec,
    pub(super) states: watch::Receiver<Arc<State>>,
    pub(super) events: mpsc::Sender<Event>,
    pub(super) call: Call,
    pub(super) replica: Arc<Replica>,
}

/// The last write of the index.
#[derive(Default)]
struct Stored {
    /// When it began, how long it took, and the sequence that it had.
    last: Option<(Instant, Duration, u64)>,
    failure: Option<std::io::Error>,
}

impl Stored {
    fn update(&mut self, replica: &Replica) {
        let (begun, sequence) = (Instant::now(), replica.with_index(|index| index.sequence));
        let is_due = |(at, took, before): (Instant, Duration, u64)| {
            at.elapsed()
                >= if before == sequence && self.failure.is_none() {
                    STORE_EVERY_IDLE
                } else {
                    took * PAUSE_PER_WORK
                }
        };
        if self.last.is_none_or(is_due) {
            self.failure = replica.store().err();
            self.last = Some((begun, begun.elapsed(), sequence));
        }
    }
}

impl Job {
    /// Ends when the settings change, or the agent ends.
    pub(super) fn run(&self, runtime: &Runtime) {
        // On Linux, this concerns only the thread. Any process may lower its priority.
        let _ = rustix::process::nice(NICENESS);
        let (mut followers, mut run, mut since) = (BTreeMap::<NodeId, Follower>::new(), 0, Instant::now());
        let (mut stored, mut problem) = (Stored::default(), None);
        // A change waits for one scan there, and for one question from here.
        let half = Duration::from_millis(self.spec.every_ms.into()) / 2;
        while self.is_wanted() {
            let (scan, mut has_more) = (self.replica.scan(), false);
            if std::mem::replace(&mut run, self.replica.run()) != run {
                (followers, since) = (BTreeMap::new(), Instant::now());
            }
            let pause = half.max(scan.as_ref().map_or(Duration::ZERO, |scan| scan.cost * PAUSE_PER_WORK));
            let peers = self.states.borrow().files_servers(&self.name);
            followers.retain(|node, _| peers.contains(node));
            for peer in peers.into_iter().filter(|peer| *peer != self.me && scan.is_ok()) {
                let ask = |question| self.ask(runtime, peer, question);
                has_more |=
                    followers.entry(peer).or_default().pull(&self.replica, ask, Instant::now() + pause);
            }
            stored.update(&self.replica);
            let mut seen = self.seen(&scan, &followers, (since, PATIENCE + 4 * pause));
            let failure = stored
                .failure
                .as_ref()
                .map(|error| format!("cannot store its index of {}: {error}", self.name));
            seen.problem = failure.or(seen.problem).as_deref().map(bounded_text);
            if let Some(news) = seen.problem.as_ref().filter(|_| seen.problem != problem) {
                tracing::warn!(event = %log_events::FILES_PROBLEM, files = %self.name, "this server {news}");
            }
            problem.clone_from(&seen.problem);
            // An error means that the core has ended.
            let _ = self.events.blocking_send(Event::Files { name: self.name.clone(), seen: seen.into() });
            let end = Instant::now() + pause;
            while !has_more && self.is_wanted() && Instant::now() < end {
                std::thread::sleep(TICK);
            }
        }
    }

    fn is_wanted(&self) -> bool {
        let state = self.states.borrow();
        state.site.files.get(&self.name) == Some(&self.spec)
            && state.files_servers(&self.name).contains(&self.me)
            && !self.events.is_closed()
    }

    fn ask(&self, runtime: &Runtime, peer: NodeId, question: Question) -> Option<Answer> {
        let frame =
            codec::encode(&(&self.name, question), FRAME_BYTES_MAX).ok().filter(|_| self.is_wanted())?;
        codec::decode(&runtime.block_on((self.call)(peer, frame)).ok()?, FRAME_BYTES_MAX).ok()
    }

    /// The texts name nothing that keeps changing, because each new text is a line in the incident.
    fn seen(
        &self,
        scan: &Result<Scan, String>,
        followers: &BTreeMap<NodeId, Follower>,
        (since, patience): (Instant, Duration),
    ) -> FilesSeen {
        let (name, state) = (&self.name, self.states.borrow().clone());
        let scan = match scan {
            Ok(scan) => scan,
            Err(why) => {
                return FilesSeen {
                    problem: Some(format!("cannot copy {name}: {} {why}", self.spec.path)),
                    ..FilesSeen::default()
                };
            }
        };
        let behind = |follower: &Follower| Some(follower.heard_at?.duration_since(follower.complete_at?));
        let is_old = |at: Option<Instant>| at.unwrap_or(since).elapsed() > patience;
        let of_peer = |(peer, follower): (&NodeId, &Follower)| {
            let peer = state.name_of(*peer);
            match (is_old(follower.heard_at), behind(follower), &follower.failure) {
                (true, Some(behind), _) => Some(format!(
                    "gets no changes of {name} from {peer}. Until {peer} is back, it lacks those from {} s before the last contact on",
                    behind.as_secs() + 1
                )),
                (true, None, _) => Some(format!(
                    "gets no changes of {name} from {peer}, and may lack files that only {peer} has"
                )),
                (false, _, Some((path, why))) if is_old(follower.complete_at) => {
                    Some(format!("cannot copy {name} from {peer}: {path}: {why}"))
                }
                (false, Some(behind), None) if behind > patience => {
                    Some(format!("does not keep up with the changes of {name} on {peer}"))
                }
                (false, ..) => None,
            }
        };
        let mut seen = FilesSeen {
            skipped: scan.skipped,
            waiting: followers.values().map(Follower::waiting).sum::<usize>().try_into().unwrap_or(u32::MAX),
            behind_ms: followers
                .iter()
                .filter_map(|(peer, it)| {
                    Some((*peer, behind(it)?.as_millis().try_into().unwrap_or(u32::MAX)))
                })
                .collect(),
            problem: scan
                .failure
                .as_ref()
                .map(|why| format!("cannot read a part of {name}: {why}"))
                .or(followers.iter().find_map(of_peer)),
            ..FilesSeen::default()
        };
        self.replica.with_index(|index| {
            for (path, content) in
                index.files.iter().filter_map(|(path, known)| Some((path, known.entry.content?)))
            {
                (seen.files, seen.bytes) = (seen.files + 1, seen.bytes.saturating_add(content.bytes));
                if seen.problem.is_none() && path.is_conflict() {
                    seen.problem = Some(format!(
                        "has two versions of a file in {name}. Compare them, then delete {path}"
                    ));
                }
            }
        });
        seen
    }
}
