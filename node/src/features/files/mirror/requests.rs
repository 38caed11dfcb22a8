//! `stead files reject` and `restore` for a mirror. A standby prepares the state, because no job runs there, and offers it as a new
//! generation. The holder then stops its jobs, and takes that.
//!
//! **Invariant.** The operator hears of success only from a server that has taken the state.

use std::io;
use std::time::Instant;

use stead_proto::features::files::brake::{FilesAnswer, FilesOrder};
use stead_proto::features::files::mirror::Role;
use stead_proto::features::files::sqlite::Silence;
use stead_proto::id::NodeId;

use super::scope::Scope;
use super::take::{self, Cause, Outcome, Target};
use super::{FETCH_FOR, Mirroring, fetch};
use crate::features::files::job::Remote;

impl Mirroring<'_> {
    pub(super) fn obey(&mut self) -> io::Result<()> {
        let Some(request) = self.brake.request(self.job) else { return self.brake.store() };
        // An old holder may be the one that refuses.
        let has_refused = self.following.outcome == Some(Outcome::Held);
        let can_prepare = self.role == Role::Standby && (has_refused || !self.copy.record.is_original);
        let answer = match request.order {
            FilesOrder::Accept(node) if node == self.job.context.me && self.is_held() => None,
            FilesOrder::Accept(_) | FilesOrder::Undo(_) => Some(FilesAnswer::Done),
            _ if self.ordered().is_some() => None,
            _ if !can_prepare => {
                let have_answered = self.peers.states.keys().all(|node| {
                    self.answer_of(*node, request.index).is_some_and(|answer| !is_prepared(answer))
                });
                (have_answered && self.peers.silence() != Silence::Recent).then_some(FilesAnswer::Done)
            }
            FilesOrder::Reject => Some(self.reject(request.index)?),
            FilesOrder::Restore(unix_ms) => self.restore(request.index, unix_ms)?,
        };
        let Some(answer) = answer else { return Ok(()) };
        self.tell_peers(request.index, answer);
        self.brake.answer(request, if is_prepared(answer) { FilesAnswer::Done } else { answer });
        self.brake.store()
    }

    /// The peer that has prepared what the open request asks for.
    pub(super) fn ordered(&self) -> Option<(NodeId, Cause)> {
        let request = self.brake.open_request(self.job)?;
        let cause = match request.order {
            FilesOrder::Reject => Cause::Decision,
            FilesOrder::Restore(_) => Cause::Restore,
            FilesOrder::Accept(_) | FilesOrder::Undo(_) => return None,
        };
        let mut newer = self.peers.versions();
        newer.retain(|node, its| {
            Some(&*its) > self.copy.record.version.as_ref()
                && self.answer_of(*node, request.index).is_some_and(is_prepared)
        });
        let (peer, _) = newer.iter().max_by_key(|(_, version)| *version)?;
        Some((*peer, cause))
    }

    /// Follows the taking of what that peer has prepared.
    pub(super) fn answer_like(&mut self, peer: NodeId, cause: Cause) -> io::Result<()> {
        if let Some(request) = self.brake.open_request(self.job)
            && let Some(answer) = self.answer_of(peer, request.index)
        {
            self.brake.answer(request, if cause == Cause::Restore { answer } else { FilesAnswer::Done });
        }
        self.brake.store()
    }

    /// Whether a peer has carried out a request that this server has not.
    pub(super) fn has_later_answer(&self, peer: NodeId) -> bool {
        let its = self.peers.states.get(&peer).and_then(|state| state.answer);
        its.map(|(index, _)| index) > self.brake.now.answer.map(|(index, _)| index)
    }

    /// It must come before the new generation, which the holder would otherwise overrule.
    fn tell_peers(&self, index: u64, answer: FilesAnswer) {
        self.copy.offer.lock().state.get_or_insert_default().answer = Some((index, answer));
    }

    fn answer_of(&self, peer: NodeId, index: u64) -> Option<FilesAnswer> {
        let (answered, answer) = self.peers.states.get(&peer)?.answer?;
        (answered == index).then_some(answer)
    }

    /// Also files that were there before the first copy may be the right ones.
    fn reject(&mut self, index: u64) -> io::Result<FilesAnswer> {
        if self.following.outcome != Some(Outcome::Held) {
            return Ok(FilesAnswer::Done);
        }
        let present = self.copy.look()?;
        let version = self.copy.next_generation(self.peers.versions().values().max(), index);
        let answer = FilesAnswer::RestoredDatabase(self.copy.record.switched_unix_ms);
        self.tell_peers(index, answer);
        let record = &mut self.copy.record;
        (record.version, record.digest, record.entries) =
            (Some(version), present.digest, present.amount.files);
        (self.following.outcome, self.following.held_since) = (None, None);
        self.copy.store().map(|()| answer)
    }

    /// `None` while no peer answers. Each server has the states of its times as a standby.
    fn restore(&mut self, index: u64, unix_ms: u64) -> io::Result<Option<FilesAnswer>> {
        let Some((&node, state)) = self.peers.states.iter().max_by_key(|(_, state)| &state.version) else {
            return Ok(None);
        };
        let own_times = self.copy.history.times();
        let times =
            own_times.iter().chain(&state.history).copied().chain([self.copy.record.switched_unix_ms]);
        let Some(time) = times.clone().filter(|time| *time <= unix_ms).max() else {
            return Ok(times.min().map(FilesAnswer::TooEarly));
        };
        let peer = Remote { job: self.job, runtime: self.runtime, node, gives_up: &|| false };
        let manifest = match self.copy.history.state(time) {
            Some(manifest) => manifest,
            None if !state.history.contains(&time) => return Ok(Some(FilesAnswer::Done)),
            None => {
                let mut listed = fetch::earlier(&peer, time)?;
                self.accounts.translate(&listed.accounts, &mut listed.manifest);
                listed.manifest
            }
        };
        let version = self.copy.next_generation(state.version.as_ref(), index);
        let answer = FilesAnswer::RestoredDatabase(time);
        self.tell_peers(index, answer);
        loop {
            let (version, manifest, end) = (version.clone(), manifest.clone(), Instant::now() + FETCH_FOR);
            match take::prepare(
                &mut self.copy,
                Target { version, manifest, scope: Scope::Whole, cause: Cause::Restore, peer: &peer, end },
            )? {
                Outcome::Ready => return take::confirm(&mut self.copy).map(|()| Some(answer)),
                Outcome::Lacking { arrived: 1.., .. } => {}
                Outcome::Lacking { .. } | Outcome::Held => {
                    return Ok(Some(
                        times
                            .filter(|later| *later > time)
                            .min()
                            .map_or(FilesAnswer::Done, FilesAnswer::TooEarly),
                    ));
                }
            }
        }
    }
}

const fn is_prepared(answer: FilesAnswer) -> bool {
    matches!(answer, FilesAnswer::RestoredDatabase(_))
}
