//! The thread of one directory: scan it, take each peer's changes, report, pause.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::brake::{FilesAnswer, FilesOrder, FilesRequest};
use stead_proto::id::NodeId;
use tokio::runtime::Runtime;

use super::brake::{self, Brake};
use super::follower::Follower;
use super::job::{Job, PATIENCE, silence_text};
use super::replica::{Braking, Replica, Scan};
use super::tree::Unusable;

/// Without changes, the index is stored only so that the trash is emptied.
const STORE_EVERY_IDLE: Duration = Duration::from_secs(3_600);
/// A scan, or a write of the index, is followed by a pause so many times as long. That bounds its share of a processor.
const PAUSE_PER_WORK: u32 = 20;

/// The last write of the index.
#[derive(Default)]
struct Stored {
    /// When it began, how long it took, and the sequence that it had.
    last: Option<(Instant, Duration, u64)>,
    failure: Option<io::Error>,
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

/// Ends when the settings change, or the agent ends.
pub(super) fn run(job: &Job, runtime: &Runtime, replica: &Replica, home: &Path) {
    let (mut followers, mut run, mut since) = (BTreeMap::<NodeId, Follower>::new(), 0, Instant::now());
    let (mut stored, mut problem, mut brake) = (Stored::default(), None, Brake::load(home));
    while job.is_wanted() {
        let request = brake.request(job);
        let braking = match (brake::is_on(job), brake.now.is_held) {
            (false, _) => Braking::Off,
            (true, false) => Braking::On,
            (true, true) => Braking::Holding,
        };
        let (scan, mut has_more) = (replica.scan(braking), false);
        brake.now.is_held = scan.as_ref().map_or(brake.now.is_held, |scan| scan.is_held);
        let obeyed =
            request.filter(|_| scan.is_ok()).map_or(Ok(()), |request| obey(replica, &mut brake, request));
        let obeyed = obeyed.and(brake.store());
        if std::mem::replace(&mut run, replica.run()) != run {
            (followers, since) = (BTreeMap::new(), Instant::now());
        }
        let pause = job.half().max(scan.as_ref().map_or(Duration::ZERO, |scan| scan.cost * PAUSE_PER_WORK));
        let peers = job.context.states.borrow().files_sources(&job.name, job.context.me);
        followers.retain(|node, _| peers.contains(node));
        for peer in peers.into_iter().filter(|_| scan.is_ok()) {
            let ask = |question| job.ask(runtime, peer, question);
            let mut follower = followers.remove(&peer).unwrap_or_default();
            has_more |= follower.pull(replica, (peer, &followers), ask, Instant::now() + pause);
            followers.insert(peer, follower);
        }
        stored.update(replica);
        let mut seen = seen(job, replica, &scan, &followers, since, PATIENCE + 4 * pause);
        let failure =
            stored.failure.as_ref().map(|error| format!("cannot store its index of {}: {error}", job.name));
        let disobeyed =
            obeyed.err().map(|error| format!("cannot carry out the last `stead files` command: {error}"));
        let what = format!("lost many files of {} at once", job.name);
        let held = (brake.now.is_held && scan.is_ok()).then(|| brake::held_text(job, &what));
        seen.problem = disobeyed.or(held).or(failure).or(seen.problem);
        (seen.is_held, seen.answer) = (brake.now.is_held, brake.now.answer);
        job.report(seen, &mut problem);
        job.pause(if has_more { Duration::ZERO } else { pause }, || false);
    }
}

/// Follows a scan, which has passed on what the request accepts.
fn obey(replica: &Replica, brake: &mut Brake, request: FilesRequest) -> io::Result<()> {
    let answer = match request.order {
        FilesOrder::Reject if brake.now.is_held => {
            replica.reject(request.index)?;
            brake.now.is_held = false;
            FilesAnswer::Done
        }
        FilesOrder::Accept(_) | FilesOrder::Reject => FilesAnswer::Done,
        FilesOrder::Restore(unix_ms) => FilesAnswer::RestoredFiles(replica.restore(request.index, unix_ms)?),
        FilesOrder::Undo(undo) => FilesAnswer::RestoredFiles(replica.undo(request.index, undo)?),
    };
    brake.answer(request, answer);
    // Otherwise the next agent would find the rejected files in the index, and hold their loss again.
    replica.store()
}

/// The texts name nothing that keeps changing, because each new text is a line in the incident.
fn seen(
    job: &Job,
    replica: &Replica,
    scan: &Result<Scan, Unusable>,
    followers: &BTreeMap<NodeId, Follower>,
    since: Instant,
    patience: Duration,
) -> FilesSeen {
    let (name, state) = (&job.name, job.context.states.borrow().clone());
    let scan = match scan {
        Ok(scan) => scan,
        Err(why) => {
            return FilesSeen {
                problem: Some(format!("cannot copy {name}: {} {why}", job.spec.path)),
                ..FilesSeen::default()
            };
        }
    };
    let behind = |follower: &Follower| Some(follower.heard_at?.duration_since(follower.complete_at?));
    let is_old = |at: Option<Instant>| at.unwrap_or(since).elapsed() > patience;
    let of_peer = |(peer, follower): (&NodeId, &Follower)| {
        let peer = state.name_of(*peer);
        match (is_old(follower.heard_at), behind(follower), &follower.failure) {
            (true, behind, _) => Some(silence_text(name, &peer, behind)),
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
            .filter_map(|(peer, follower)| {
                Some((*peer, behind(follower)?.as_millis().try_into().unwrap_or(u32::MAX)))
            })
            .collect(),
        problem: scan
            .failure
            .as_ref()
            .map(|why| format!("cannot read a part of {name}: {why}"))
            .or(followers.iter().find_map(of_peer)),
        ..FilesSeen::default()
    };
    replica.with_index(|index| {
        for (path, content) in
            index.files.iter().filter_map(|(path, known)| Some((path, known.entry.content?)))
        {
            (seen.files, seen.bytes) = (seen.files + 1, seen.bytes.saturating_add(content.bytes));
            if seen.problem.is_none() && path.is_conflict() {
                seen.problem =
                    Some(format!("has two versions of a file in {name}. Compare them, then delete {path}"));
            }
        }
    });
    seen
}
