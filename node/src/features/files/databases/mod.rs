//! The thread of one database of SQLite or Redis: look at it, ask the peers for their versions, publish or take a snapshot.
//!
//! `stead_proto::features::files::sqlite` decides.

mod contents;
mod copy;
mod database;
mod history;
mod locks;
mod patch;
mod pieces;
mod redis;
mod redis_dump;
mod shell;
mod snapshot;
mod spares;
mod sqlite;
mod tail;
#[cfg(test)]
mod tests;
mod transfer;
mod wal;
mod whole_copy;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::brake::{FileIdentity, FilesAnswer, FilesOrder, FilesRequest};
use stead_proto::features::files::handover::{Obstacle, Round, Sending};
use stead_proto::features::files::sqlite::{
    Brake as Braking, Facts, Live, Origin, PAGES_SINCE, Silence, Step, Version,
};
use stead_proto::features::files::unsaved::UNSAVED_SINCE;
use stead_proto::id::NodeId;
use tokio::runtime::Runtime;

use super::brake::{self, Brake};
use super::job::{CURRENT_FOR, Job, PATIENCE, SILENCE_LASTS_AFTER, silence_text};
use super::lag::Lag;
use super::messages::{Answer, Question};
use super::set_aside;
use crate::base::clock;
pub(crate) use contents::FIRST_DAMAGE;
use copy::LocalCopy;
use database::{Database, Engine};
pub(super) use database::{archive_script, set_aside_command};
pub(super) use transfer::Offer;
use transfer::Unit;

/// A round may read and write the whole database. It is followed by a pause so many times as long.
const PAUSE_PER_WORK: u32 = 4;
/// Harmless changes from SQLite's log begin the next round after one part in so many of the usual pause.
const HASTE: u32 = 10;
/// How often the time of a snapshot that is still the latest is renewed.
const TOUCH_EVERY: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Peer {
    heard_at: Option<Instant>,
    /// How much older than that the peer's last state is which this server has, or has overruled.
    behind: Option<Duration>,
    lag: Lag,
}

struct Copying<'a> {
    job: &'a Job,
    runtime: &'a Runtime,
    offer: &'a Offer,
    since: Instant,
    peers: BTreeMap<NodeId, Peer>,
    origin: Origin,
    /// When every peer last answered, and none had a later snapshot.
    current_at: Option<Instant>,
    brake: Brake,
    sending: Option<Sending>,
}

/// Ends when the settings change, or the agent ends.
pub(super) fn run(job: &Job, runtime: &Runtime, offer: &Offer, home: &Path) {
    let mut copying = Copying {
        job,
        runtime,
        offer,
        since: Instant::now(),
        peers: BTreeMap::new(),
        origin: Origin::Visitors,
        current_at: None,
        brake: Brake::load(home),
        sending: None,
    };
    let (mut copy, mut problem, (name, path)) = (None::<LocalCopy>, None, (&job.name, &job.spec.path));
    while job.is_wanted() {
        let begun = Instant::now();
        job.renew(&mut copying.sending);
        // A deployment may have replaced the directory.
        let opened = Database::open(&job.context.state().site, &job.spec).map(|database| match copy.take() {
            Some(copy) if copy.database.is_same(&database) => copy,
            Some(_) | None => LocalCopy::open(database, home.into()),
        });
        let round = opened.map_err(|why| format!("{} {why}", job.spec.directory())).and_then(|mut opened| {
            opened.give_way();
            let seen = copying
                .round(&mut opened)
                .map_err(|error| format!("{path}: {}", crate::base::disk::explain(&error)))?;
            copy = Some(opened);
            Ok(seen)
        });
        if round.is_err() {
            copying.end_sending(Err(Obstacle::CannotRead));
        }
        let seen = round.unwrap_or_else(|why| FilesSeen {
            problem: Some(format!("cannot copy {name}: {why}")),
            is_held: copying.brake.now.is_held,
            ..FilesSeen::default()
        });
        job.report(seen, &mut problem);
        let earliest = Instant::now() + begun.elapsed().clamp(job.half() / HASTE, job.half());
        let is_urgent = || {
            job.handover().is_some()
                || offer.lock().is_hurried
                || (Instant::now() >= earliest && job.saves.take_news())
                || (Instant::now() >= earliest && copy.as_mut().is_some_and(|copy| copying.has_news(copy)))
        };
        job.pause(job.half().max(begun.elapsed().min(PATIENCE / 10) * PAUSE_PER_WORK), is_urgent);
    }
}

impl Copying<'_> {
    fn round(&mut self, copy: &mut LocalCopy) -> io::Result<FilesSeen> {
        let Job { context, spec, .. } = self.job;
        let (me, state) = (&context.me, context.state());
        let (looked_at, is_hurried) = (Instant::now(), std::mem::take(&mut self.offer.lock().is_hurried));
        let looked_on_clock = clock::now();
        copy.look(self.runtime)?;
        let has_changed = copy.live == Live::Changed;
        let (holder, has_lease) = (self.holder(), self.job.has_lease());
        let is_holder = holder.is_some_and(|(holder, _)| holder == *me);
        if has_lease {
            self.origin = Origin::Visitors;
        }
        let request = self.brake.request(self.job);
        let brake = self.judge(copy, request, is_holder)?;
        let asked_at = Instant::now();
        let answers = self.ask_peers(copy.version(), is_hurried || self.sending.is_some());
        let is_recent = |peer: &Peer| peer.heard_at.unwrap_or(self.since).elapsed() < SILENCE_LASTS_AFTER;
        let silent = Vec::from_iter(
            self.peers.iter().filter(|(node, _)| !answers.contains_key(node)).map(|(_, peer)| peer),
        );
        let facts = Facts {
            me: *me,
            unix_ms: clock::unix_ms(),
            first: spec
                .on
                .first()
                .and_then(|first| state.member_named(first.as_str()))
                .map(|member| member.id),
            holder,
            own: copy.version(),
            live: copy.live,
            changed_ms: copy.changed_for().as_millis().try_into().unwrap_or(u64::MAX),
            brake,
            origin: self.origin,
            was_current: self.current_at.is_some_and(|at| at.elapsed() < CURRENT_FOR),
            peers: &answers
                .iter()
                .filter_map(|(node, (version, _))| Some((*node, version.clone()?)))
                .collect(),
            silence: match silent.as_slice() {
                [] => Silence::Nobody,
                some if some.iter().copied().any(is_recent) => Silence::Recent,
                _ => Silence::Lasting,
            },
        };
        let (step, all_answer) = (facts.decide(), silent.is_empty());
        let unit = self.unit();
        let is_cheap_to_take = unit == Unit::Pieces || (unit == Unit::Pages && copy.has_changes_by_log());
        let is_news = is_cheap_to_take && matches!(step, Step::Publish(_));
        let fetch = |copy: &mut LocalCopy, peer: NodeId| {
            transfer::fetch(copy, unit, |question| self.job.ask(self.runtime, peer, question))
                .map_err(|error| io::Error::other(format!("from {}: {error}", state.name_of(peer))))
        };
        match &step {
            Step::Wait | Step::Stray => {}
            Step::Publish(version) => copy.publish(version.clone())?,
            Step::Take(peer) => {
                fetch(copy, *peer).and_then(|its| copy.take(self.runtime, its, self.origin))?
            }
            Step::Recover => copy.recover(self.runtime)?,
            Step::Follow(peer) => fetch(copy, *peer).and_then(|its| copy.follow(its))?,
        }
        if copy.live == Live::Same {
            (self.brake.now.is_held, self.brake.now.file) = (false, copy.file);
        }
        self.brake.store()?;
        if all_answer && answers.values().all(|(version, _)| copy.version() >= version.as_ref()) {
            self.current_at = Some(Instant::now());
        }
        let has_holders = holder
            .and_then(|(holder, _)| answers.get(&holder))
            .is_some_and(|(its, _)| copy.version() >= its.as_ref());
        if let Some((_, own)) = copy.own.as_ref().filter(|_| is_holder || has_holders)
            && !own.file.metadata()?.modified()?.elapsed().is_ok_and(|age| age < TOUCH_EVERY)
        {
            own.file.set_modified(SystemTime::now())?;
        }
        if !has_lease && copy.live == Live::Same {
            self.origin = Origin::Stray;
        }
        let mut offered = self.offer.lock();
        // The peers count their lag from this time, so it must not pass changes that no snapshot has.
        let has_unpublished_changes = has_lease && copy.live == Live::Changed;
        if !has_unpublished_changes || offered.looked_at.is_none() {
            offered.looked_at = Some(looked_at);
        }
        offered.own = copy.own.clone();
        drop(offered);
        if is_news && self.sending.is_none() {
            self.job.hurry_peers();
        }
        let has_lost_log = match &mut copy.database.engine {
            Engine::Sqlite(sqlite) => sqlite.has_lost_log(),
            Engine::Redis(_) => false,
        };
        if has_lost_log {
            self.end_sending(Err(Obstacle::CannotRead));
        }
        self.send(copy, looked_on_clock, has_changed);
        if self.sending.is_none() {
            copy.count_if_due(self.runtime)?;
        }
        for (node, (version, age)) in answers {
            if copy.version().is_some_and(|own| Some(own) >= version.as_ref()) {
                let peer = self.peers.entry(node).or_default();
                peer.behind = Some(age);
                if let Some(complete_at) = asked_at.checked_sub(age) {
                    peer.lag.advance(complete_at, Instant::now());
                }
            }
        }
        let mut seen = self.seen(copy, &step, has_lost_log);
        if let Engine::Redis(redis) = &mut copy.database.engine
            && copy.own.is_some()
            && !seen.is_held
            && let Some(wrong) = redis.wrong_setting(self.runtime)
        {
            seen.problem = Some(wrong.explain(&self.job.name));
            // Files that Redis would not load are no copy, so no planned move comes here. Nor does one leave: the successor would
            // load a log that this Redis may not write.
            (seen.files, seen.behind_ms) = (0, BTreeMap::new());
        }
        Ok(seen)
    }

    /// With the log index of its plan. In an ordered move, the log names the successor while the holder still writes.
    fn holder(&self) -> Option<(NodeId, u64)> {
        let me = self.job.context.me;
        let (named, index) = self.job.context.states.borrow().files_holder(&self.job.name)?;
        if self.sending.is_some() {
            return Some((me, index));
        }
        (named != me || self.job.has_lease()).then_some((named, index))
    }

    /// Whether the holder has harmless changes in SQLite's log. Any others wait for the usual time, so that the brake sees
    /// the whole of a mistake. An error comes again in the next round.
    fn has_news(&self, copy: &mut LocalCopy) -> bool {
        self.holder().is_some_and(|(holder, _)| holder == self.job.context.me)
            && copy.live == Live::Same
            && copy.look_at_log().unwrap_or(false)
            && copy.prove_harmless(self.runtime).unwrap_or(false)
    }

    fn unit(&self) -> Unit {
        let version = self.job.context.states.borrow().version;
        if self.job.spec.is_sqlite() && version >= PAGES_SINCE {
            Unit::Pages
        } else if !self.job.spec.is_sqlite() && version >= UNSAVED_SINCE {
            Unit::Pieces
        } else {
            Unit::Blocks
        }
    }

    /// In a handover: has the successor fetch the snapshot, and tells the core once it has the last one.
    fn send(&mut self, copy: &LocalCopy, looked_at: stead_proto::time::Instant, has_changed: bool) {
        let Some(sending) = &mut self.sending else { return };
        let answer = self.job.ask(self.runtime, sending.handover.to, Question::Hurry);
        let its =
            if let Some(Answer::Version { version, .. }) = &answer { Some(version.as_ref()) } else { None };
        let round = Round { looked_at, has_changed, own: copy.version(), of_successor: its };
        let result = if self.brake.now.is_held { Some(Err(Obstacle::Held)) } else { sending.take(round) };
        let Some(mut result) = result else { return };
        let begun_unix_ms =
            clock::unix_ms().saturating_sub(clock::now().since(sending.handover.begun).as_ms());
        if matches!(&copy.database.engine, Engine::Redis(redis) if redis.has_ended_unsaved(begun_unix_ms)) {
            result = Err(Obstacle::NotSaved);
        }
        self.end_sending(result);
    }

    fn end_sending(&self, result: Result<(), Obstacle>) {
        if let Some(sending) = &self.sending {
            self.job.report_sent(sending.handover, result);
        }
    }

    /// Carries out a request, and decides whether the changes are held.
    fn judge(
        &mut self,
        copy: &mut LocalCopy,
        request: Option<FilesRequest>,
        is_holder: bool,
    ) -> io::Result<Braking> {
        if let Some(request) = request {
            // Whatever the request replaces can be restored.
            copy.keep_own();
            let answer = match request.order {
                FilesOrder::Reject if self.brake.now.is_held => {
                    copy.reject(self.runtime).map(|()| FilesAnswer::Done)?
                }
                FilesOrder::Restore(unix_ms) if is_holder && !self.brake.now.is_held => {
                    copy.restore(self.runtime, unix_ms)?
                }
                FilesOrder::Accept(_) | FilesOrder::Reject | FilesOrder::Restore(_) | FilesOrder::Undo(_) => {
                    FilesAnswer::Done
                }
            };
            self.brake.answer(request, answer);
            if matches!(answer, FilesAnswer::RestoredDatabase(_)) && copy.live == Live::Changed {
                return Ok(Braking::Released);
            }
            // Every server gets the request. One that held nothing may have a mistake of its own by now.
            if request.order == FilesOrder::Reject && self.brake.now.is_held {
                (self.brake.now.is_held, self.brake.now.file) = (false, None);
            }
        }
        let was_held = self.brake.now.is_held && copy.live == Live::Changed;
        let is_replaced = self.brake.now.file.is_some_and(|file| Some(file) != copy.database.identity());
        let file = if is_replaced { FileIdentity::Replaced } else { FileIdentity::Same };
        let is_suspect = was_held || copy.is_suspect(self.runtime, file)?;
        if !brake::is_on(self.job) {
            return Ok(if was_held { Braking::Released } else { Braking::Off });
        }
        self.brake.now.is_held = is_suspect;
        Ok(if is_suspect { Braking::Holds } else { Braking::Off })
    }

    /// The version of each peer that answers, and the age of its last look. A handover does not wait for a lost server.
    fn ask_peers(
        &mut self,
        own: Option<&Version>,
        is_urgent: bool,
    ) -> BTreeMap<NodeId, (Option<Version>, Duration)> {
        let (state, mut answers) = (self.job.context.state(), BTreeMap::new());
        let (servers, sources) =
            (state.files_servers(&self.job.name), state.files_sources(&self.job.name, self.job.context.me));
        self.peers.retain(|node, _| sources.contains(node));
        self.offer.lock().fetching.retain(|node, _| servers.contains(node));
        for node in sources {
            let peer = self.peers.entry(node).or_default();
            let is_lost = peer.heard_at.unwrap_or(self.since).elapsed() >= self.job.patience();
            if !(is_urgent && is_lost)
                && let Some(Answer::Version { version, age_ms }) =
                    self.job.ask(self.runtime, node, Question::Version)
                && version.as_ref().is_none_or(|version| version.is_plausible(own))
            {
                peer.heard_at = Some(Instant::now());
                answers.insert(node, (version, Duration::from_millis(age_ms.into())));
            }
        }
        answers
    }

    fn seen(&self, copy: &LocalCopy, step: &Step, has_lost_log: bool) -> FilesSeen {
        let (Job { name, spec, .. }, state) = (self.job, self.job.context.states.borrow().clone());
        let is_old = |at: Option<Instant>| at.unwrap_or(self.since).elapsed() > self.job.patience();
        let silent = self.peers.iter().find(|(_, peer)| is_old(peer.heard_at));
        let problem = if self.brake.now.is_held {
            Some(brake::held_text(
                self.job,
                &format!(
                    "a database {name} that is damaged, replaced or much smaller, and copies no later change"
                ),
            ))
        } else if has_lost_log {
            Some(format!(
                "cannot copy {name}: another program has deleted its -wal file under the application. Have the application export its data now, because a restart loses the last changes"
            ))
        } else if matches!(&copy.database.engine, Engine::Sqlite(sqlite) if !sqlite.is_writable()) {
            Some(format!(
                "could not take changes of {name} after a move: {} belongs to another user than its directory. Give both to one user",
                spec.path
            ))
        } else if let Some((node, peer)) = silent {
            Some(silence_text(name, &state.name_of(*node), peer.behind))
        } else if *step == Step::Stray && !self.job.has_lease() {
            // With the lease, these are the last changes before a move: the log names the successor while Redis still saves.
            Some(format!(
                "writes to {name} without holding the endpoint. These changes will be set aside. Run jobs that write only on the holder"
            ))
        } else if copy.own.is_none() && is_old(None) {
            let what = if spec.is_sqlite() { "" } else { "data of Redis in " };
            Some(format!("has no copy of {name}: {what}{} must exist on the first server in `on`", spec.path))
        } else {
            None
        };
        let behind = |(node, peer): (&NodeId, &Peer)| Some((*node, self.job.behind_ms(&peer.lag)?));
        FilesSeen {
            files: copy.own.is_some().into(),
            bytes: copy.own.as_ref().map_or(0, |(_, own)| own.bytes),
            behind_ms: self.peers.iter().filter_map(behind).collect(),
            problem,
            set_aside: copy.lost().map(|(file, found)| {
                set_aside::notice("unsent changes", name, &format!("{}/{file}", spec.directory()), &found)
            }),
            is_held: self.brake.now.is_held,
            answer: self.brake.now.answer,
            ..FilesSeen::default()
        }
    }
}
