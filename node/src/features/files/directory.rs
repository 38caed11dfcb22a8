//! The thread of one directory: scan it, take each peer's changes, report, and pause until either side has news.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stead_proto::features::files::brake::{FilesAnswer, FilesOrder, FilesRequest};
use stead_proto::features::files::handover::Obstacle;
use stead_proto::features::files::{FilePath, FilesSeen};
use stead_proto::id::NodeId;
use tokio::runtime::Runtime;

use super::brake::{self, Brake};
use super::empty_directories::Followed;
use super::follower::Follower;
use super::handover;
use super::job::{Job, PATIENCE, Remote, silence_text};
use super::layout;
use super::peer::Peer as _;
use super::replica::{Braking, Replica, Scan};
use super::scripts::Scripts;
use super::tree::Unusable;

/// Without changes, the index is stored only so that the trash is emptied.
const STORE_EVERY_IDLE: Duration = Duration::from_secs(3_600);
/// A scan of everything, or a write of the index, is followed by a pause so many times as long. That bounds its share of a processor.
const PAUSE_PER_WORK: u32 = 20;
/// After so long with one peer, the others have their turn, and so have this server's own changes.
const PULL: Duration = Duration::from_secs(2);
/// How often changes are passed on between two scans, at most.
const GLANCES_PER_SCAN: u32 = 5;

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

/// The scans, and what has come of the last one.
struct Scanner {
    last: Result<Scan, Unusable>,
    /// Of the request that followed it.
    obeyed: io::Result<()>,
    brake: Brake,
    next: Instant,
    /// The pause that the last scan of everything has earned, and its end.
    long_pause: (Duration, Instant),
}

/// What the index adds up to.
#[derive(Default)]
struct Totals {
    /// The run and the sequence that they are of.
    of: (u64, u64),
    files: u32,
    bytes: u64,
    conflict: Option<FilePath>,
}

/// Ends when the settings change, or the agent ends.
pub(super) fn run(job: &Job, runtime: &Runtime, replica: &Replica, home: &Path) {
    let (mut followers, mut run, mut since) = (BTreeMap::<NodeId, Follower>::new(), 0, Instant::now());
    let (mut stored, mut problem, mut totals) = (Stored::default(), None, Totals::default());
    let (mut scanner, mut next_glance) = (Scanner::new(home), Instant::now());
    let (mut handed_over, mut empty) = (Vec::new(), Followed::load(home));
    let (mut scripts, mut scripts_of) = (Scripts::load(&job.spec, home), None);
    while job.is_wanted() {
        let (is_holder, mut directories_made) = (is_holder(job), Ok(()));
        replica.is_holder.store(is_holder, Ordering::Relaxed);
        if job.context.states.borrow().version >= layout::SINCE {
            replica.begin_layout();
        }
        for due in handover::due(job, &handed_over) {
            // No event tells of a write through a mapping, or through a hard link that has come and gone.
            replica.doubt_watcher();
            scanner.scan(job, replica);
            let is_read = scanner.last.as_ref().is_ok_and(|scan| scan.failure.is_none());
            let result = if is_read {
                handover::send(job, runtime, due, replica.end())
            } else {
                Err(Obstacle::CannotRead)
            };
            job.report_sent(due, result);
            handed_over.retain(|earlier| handover::due(job, &[]).contains(earlier));
            handed_over.push(due);
        }
        let has_scanned = scanner.scan_if_due(job, replica);
        if std::mem::replace(&mut run, replica.run()) != run {
            (followers, since) = (BTreeMap::new(), Instant::now());
        }
        let (pause, mut has_more) = (job.half().max(scanner.long_pause.0), false);
        let peers = job.context.states.borrow().files_sources(&job.name, job.context.me);
        followers.retain(|node, _| peers.contains(node));
        for node in peers.into_iter().filter(|_| scanner.last.is_ok()) {
            let (mut follower, end) = (followers.remove(&node).unwrap_or_default(), Instant::now() + PULL);
            let (peer, heard_before) =
                (Remote { job, runtime, node, gives_up: &|| false }, follower.heard_at);
            has_more |= follower.pull(replica, (node, &followers), &peer, end);
            if !is_holder
                && !replica.has_layout()
                && peer.sends_differences()
                && follower.heard_at != heard_before
            {
                directories_made =
                    directories_made.and(replica.tree().and_then(|tree| empty.follow(&tree, run, &peer)));
            }
            followers.insert(node, follower);
        }
        replica.set_progress(followers.values().map(Follower::progress).collect());
        if has_scanned || has_more {
            stored.update(replica);
        }
        if has_scanned {
            replica.give_way();
        }
        totals.update(replica);
        let mut seen = seen(job, &totals, &scanner.last, &followers, since, PATIENCE + 4 * pause);
        let failure =
            stored.failure.as_ref().map(|error| format!("cannot store its index of {}: {error}", job.name));
        let unmade = directories_made
            .err()
            .map(|error| format!("cannot make the empty directories of {}: {error}", job.name));
        let is_filled = scripts.has_baseline() || (seen.waiting == 0 && !seen.behind_ms.is_empty());
        if is_filled && has_scanned {
            look_for_scripts(job, replica, &mut scripts, scripts_of.replace(totals.of) != Some(totals.of));
        }
        let of_copy = scanner.problem(job).or(failure).or(seen.problem).or(unmade);
        seen.problem = of_copy.or_else(|| scripts.problem(&job.name));
        FilesSeen { skipped: seen.skipped, omitted: seen.omitted, .. } = omissions(job, replica);
        (seen.is_held, seen.answer) = (scanner.brake.now.is_held, scanner.brake.now.answer);
        job.report(seen, &mut problem);
        let is_urgent = || {
            if Instant::now() >= next_glance && replica.glance() {
                // A file that keeps changing must not use up the quota.
                next_glance = Instant::now() + job.half() / GLANCES_PER_SCAN;
                job.hurry_peers();
                return true;
            }
            replica.take_hurry() || !handover::due(job, &handed_over).is_empty()
        };
        let rest = scanner.next.saturating_duration_since(Instant::now());
        job.pause(if has_more { Duration::ZERO } else { rest }, is_urgent);
    }
    // Otherwise the next thread would bring back the files that were deleted last.
    if let Err(error) = replica.store() {
        tracing::debug!(files = %job.name, %error, "cannot store the index");
    }
}

fn look_for_scripts(job: &Job, replica: &Replica, scripts: &mut Scripts<'_>, has_changed: bool) {
    let Ok(tree) = replica.tree() else { return };
    if has_changed {
        replica.with_index(|index| {
            scripts.update(&tree, index.contents().map(|(path, content)| (path, content.hash.as_slice())));
        });
    }
    if is_holder(job) && job.has_suspect_peer() {
        scripts.set_aside(&tree);
    }
}

fn omissions(job: &Job, replica: &Replica) -> FilesSeen {
    let (state, start) = (job.context.state(), format!("{}/", job.spec.path));
    let databases: Vec<&str> =
        state.site.files.values().filter_map(|spec| spec.path.strip_prefix(&start)).collect();
    replica.omissions(&job.spec.acknowledged, &databases)
}

/// Of the first endpoint. Without one, the first server in `on` counts as that.
fn is_holder(job: &Job) -> bool {
    let state = job.context.state();
    match state.site.endpoints.keys().next() {
        Some(endpoint) => job.orders.held.borrow().contains(endpoint),
        None => job.is_first(),
    }
}

impl Scanner {
    fn new(home: &Path) -> Self {
        let (now, brake) = (Instant::now(), Brake::load(home));
        Self {
            last: Ok(Scan::default()),
            obeyed: Ok(()),
            brake,
            next: now,
            long_pause: (Duration::ZERO, now),
        }
    }

    fn scan_if_due(&mut self, job: &Job, replica: &Replica) -> bool {
        let begun = Instant::now();
        if begun < self.next {
            return false;
        }
        if begun < self.long_pause.1 && replica.is_unwatched() {
            self.next = self.long_pause.1.min(begun + job.half());
            return false;
        }
        self.scan(job, replica);
        true
    }

    fn scan(&mut self, job: &Job, replica: &Replica) {
        let (begun, brake) = (Instant::now(), &mut self.brake);
        let request = brake.request(job);
        let braking = match (brake::is_on(job), brake.now.is_held) {
            (false, _) => Braking::Off,
            (true, false) => Braking::On,
            (true, true) => Braking::Holding,
        };
        let sequence = replica.with_index(|index| index.sequence);
        self.last = replica.scan(braking);
        brake.now.is_held = self.last.as_ref().map_or(brake.now.is_held, |scan| scan.is_held);
        let obeyed =
            request.filter(|_| self.last.is_ok()).map_or(Ok(()), |request| obey(replica, brake, request));
        self.obeyed = obeyed.and(brake.store());
        if let Some(cost) = self.last.as_ref().map_or(Some(begun.elapsed()), |scan| scan.cost) {
            self.long_pause = (cost * PAUSE_PER_WORK, Instant::now() + cost * PAUSE_PER_WORK);
        }
        self.next = Instant::now() + job.half();
        if replica.with_index(|index| index.sequence) != sequence {
            job.hurry_peers();
        }
    }

    fn problem(&self, job: &Job) -> Option<String> {
        if let Err(error) = &self.obeyed {
            return Some(format!("cannot carry out the last `stead files` command: {error}"));
        }
        if !self.brake.now.is_held {
            return None;
        }
        let name = &job.name;
        Some(match &self.last.as_ref().ok()?.link {
            Some(link) => format!(
                "has a link in place of the directory {link} in {name}, and copies nothing behind it. Put the directory back. Or give the target a [files.NAME], run `stead files accept {name}`, and make the link on each server"
            ),
            None => brake::held_text(job, &format!("lost many files of {name} at once")),
        })
    }
}

impl Totals {
    fn update(&mut self, replica: &Replica) {
        let run = replica.run();
        replica.with_index(|index| {
            if self.of == (run, index.sequence) {
                return;
            }
            *self = Self { of: (run, index.sequence), ..Self::default() };
            for (path, content) in index.contents() {
                (self.files, self.bytes) = (self.files + 1, self.bytes.saturating_add(content.bytes));
                self.conflict = self.conflict.take().or_else(|| path.is_conflict().then(|| path.clone()));
            }
        });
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
    totals: &Totals,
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
    let conflict = |path| format!("has two versions of a file in {name}. Compare them, then delete {path}");
    FilesSeen {
        files: totals.files,
        bytes: totals.bytes,
        waiting: followers.values().map(Follower::waiting).sum::<usize>().try_into().unwrap_or(u32::MAX),
        behind_ms: followers
            .iter()
            .filter_map(|(peer, follower)| Some((*peer, job.behind_ms(&follower.lag)?)))
            .collect(),
        problem: scan
            .failure
            .as_ref()
            .map(|why| format!("cannot read a part of {name}: {why}"))
            .or(followers.iter().find_map(of_peer)),
        set_aside: totals.conflict.as_ref().map(conflict),
        ..FilesSeen::default()
    }
}
