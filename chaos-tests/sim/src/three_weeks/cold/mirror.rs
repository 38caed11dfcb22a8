//! The uploads on one server, with the agent's real rules for whose snapshot counts. A snapshot arrives in one step.

use crate::models::view::View;
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::handover::{Handover, Obstacle};
use stead_proto::features::files::mirror::{Facts, Role, Step};
use stead_proto::features::files::sqlite::{Live, Silence, Version};
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::{Event, Observation};

pub(in crate::three_weeks) const MIRROR_EVERY_MS: u32 = 2_000;
/// As in the agent.
const SILENCE_LASTS_AFTER_MS: u64 = 10_000;
const CURRENT_FOR_MS: u64 = 60_000;
const PATIENCE_MS: u64 = 34_000;
const SUCCESSOR_SILENT_MS_MAX: u64 = 3_000;

#[derive(Debug, Default)]
pub(in crate::three_weeks) struct Mirror {
    disk: Disk,
    /// Whether the application may start. It is on a tmpfs.
    pub(in crate::three_weeks) is_allowed: bool,
    thread: Thread,
}

#[derive(Debug, Default)]
struct Disk {
    version: Option<Version>,
    is_original: bool,
    /// Whether there are uploads that no snapshot has.
    is_changed: bool,
    /// When uploads were last set aside.
    set_aside_ms: Option<u64>,
}

#[derive(Debug, Default)]
struct Thread {
    since_ms: Option<u64>,
    starting_since_ms: Option<u64>,
    heard_ms: Option<u64>,
    /// When both servers last had the same snapshot.
    current_ms: Option<u64>,
    has_no_room: bool,
    next_round_ms: u64,
    answered: Option<Handover>,
}

/// The other server, if it answers.
pub(in crate::three_weeks) type Peer = Option<(NodeId, Option<Version>)>;

/// The mirror's name. Service, certificate, database and backup have the name `web`.
pub(in crate::three_weeks) fn uploads() -> Name {
    "uploads".parse().expect("the name is valid")
}

impl Mirror {
    pub(in crate::three_weeks) fn new(node: NodeId, is_first: bool) -> Self {
        let version = is_first.then(|| Version { generation: 1, author: node, ..Version::default() });
        Self { disk: Disk { version, is_original: is_first, ..Disk::default() }, ..Self::default() }
    }

    pub(in crate::three_weeks) fn restart_agent(&mut self) {
        self.thread = Thread::default();
    }

    pub(in crate::three_weeks) fn version(&self) -> Option<Version> {
        self.disk.version.clone()
    }

    pub(in crate::three_weeks) const fn upload(&mut self) {
        self.disk.is_changed = true;
    }

    /// Whether the thread would do anything in this step.
    pub(in crate::three_weeks) fn is_due(&self, view: &View<'_>, has_permit: bool) -> bool {
        view.now.unix_ms >= self.thread.next_round_ms
            || has_permit != self.is_allowed
            || !view.decided.handovers.is_empty()
    }

    pub(in crate::three_weeks) fn round(
        &mut self,
        view: &View<'_>,
        has_permit: bool,
        peer: &Peer,
        events: &mut Vec<Event>,
    ) {
        let now_ms = view.now.unix_ms;
        self.thread.next_round_ms = now_ms + u64::from(MIRROR_EVERY_MS) / 2;
        self.thread.since_ms.get_or_insert(now_ms);
        self.is_allowed &= has_permit;
        if peer.is_some() {
            self.thread.heard_ms = Some(now_ms);
        }
        let its = peer.as_ref().and_then(|(_, version)| version.as_ref());
        self.thread.has_no_room = false;
        match self.decide(view, has_permit, peer) {
            Step::Wait => {}
            Step::Begin => self.begin(view, its),
            Step::Publish => self.publish(view),
            Step::Take(_) if view.is_full => self.thread.has_no_room = true,
            Step::Take(_) => self.take(now_ms, its),
        }
        let is_same = its.is_some() && its == self.disk.version.as_ref();
        if is_same || (self.is_allowed && its.is_some()) {
            self.thread.current_ms = Some(now_ms);
        }
        self.send_last_changes(view, is_same, events);
        events.push(Observation::Files { name: uploads(), seen: self.seen(view).into() }.into());
    }

    fn decide(&mut self, view: &View<'_>, has_permit: bool, peer: &Peer) -> Step {
        let now_ms = view.now.unix_ms;
        let role = match (has_permit, self.is_allowed) {
            (false, _) => Role::Standby,
            (true, false) => Role::Starting,
            (true, true) => Role::Writer,
        };
        let starting_since_ms = self.thread.starting_since_ms.take().unwrap_or(now_ms);
        self.thread.starting_since_ms = (role == Role::Starting).then_some(starting_since_ms);
        let silence = match self.silent_ms(now_ms) {
            _ if peer.is_some() => Silence::Nobody,
            ..SILENCE_LASTS_AFTER_MS => Silence::Recent,
            _ => Silence::Lasting,
        };
        let facts = Facts {
            me: view.me,
            role,
            holder: view.state.files_holder(&uploads()).map(|(holder, _)| holder),
            own: self.disk.version.as_ref(),
            is_original: self.disk.is_original,
            is_whole: true,
            was_current: self.thread.current_ms.is_some_and(|at_ms| now_ms - at_ms < CURRENT_FOR_MS),
            is_chosen: false,
            has_tried: now_ms - starting_since_ms >= SILENCE_LASTS_AFTER_MS,
            ordered: None,
            peers: &peer.iter().filter_map(|(node, version)| Some((*node, version.clone()?))).collect(),
            silence,
        };
        facts.decide()
    }

    fn begin(&mut self, view: &View<'_>, its: Option<&Version>) {
        let planned = view.state.files_holder(&uploads()).map_or(0, |(_, index)| index);
        let version = self.disk.version.get_or_insert_default();
        let latest = its.map_or(0, |its| its.generation).max(version.generation);
        version.generation = planned.max(latest + 1);
        version.author = view.me;
        self.disk.is_original = true;
        self.is_allowed = true;
    }

    fn publish(&mut self, view: &View<'_>) {
        if let Some(version) = self.disk.version.as_mut().filter(|_| self.disk.is_changed) {
            version.add_change(view.me, view.now.unix_ms);
            self.disk.is_changed = false;
        }
    }

    fn take(&mut self, now_ms: u64, its: Option<&Version>) {
        let live = if self.disk.is_changed { Live::Changed } else { Live::Same };
        if its.is_some_and(|its| its.lacks_changes_of(self.disk.version.as_ref(), live)) {
            self.disk.set_aside_ms = Some(now_ms);
        }
        self.disk = Disk { version: its.cloned(), is_original: false, is_changed: false, ..self.disk };
    }

    fn send_last_changes(&mut self, view: &View<'_>, is_same: bool, events: &mut Vec<Event>) {
        let Some(handover) = view.decided.handovers.values().next().copied() else { return };
        let result = if is_same || !self.disk.is_original {
            Ok(())
        } else if self.silent_ms(view.now.unix_ms) >= SUCCESSOR_SILENT_MS_MAX {
            Err(Obstacle::Silent)
        } else {
            return;
        };
        if self.thread.answered.replace(handover) != Some(handover) {
            events.push(Observation::Sent { name: uploads(), begun: handover.begun, result }.into());
        }
    }

    fn silent_ms(&self, now_ms: u64) -> u64 {
        self.thread.heard_ms.or(self.thread.since_ms).map_or(0, |at_ms| now_ms - at_ms)
    }

    fn seen(&self, view: &View<'_>) -> FilesSeen {
        let now_ms = view.now.unix_ms;
        let age_ms = self.thread.current_ms.map(|at_ms| now_ms - at_ms);
        let is_stale = age_ms.is_none_or(|age_ms| age_ms > PATIENCE_MS);
        let problem = if self.thread.has_no_room {
            Some("cannot copy uploads: the disk is full".to_owned())
        } else if self.silent_ms(now_ms) > PATIENCE_MS {
            Some("gets no answer about uploads".to_owned())
        } else {
            None
        };
        let behind_ms =
            age_ms.filter(|_| !self.thread.has_no_room).map(|ms| ms.try_into().unwrap_or(u32::MAX));
        let peers = view.state.files_sources(&uploads(), view.me);
        FilesSeen {
            files: u32::from(self.disk.version.is_some() && !(self.thread.has_no_room && is_stale)),
            behind_ms: peers.into_iter().filter_map(|peer| Some((peer, behind_ms?))).collect(),
            problem,
            set_aside: self.disk.set_aside_ms.map(|at_ms| format!("has set aside uploads at {at_ms}")),
            ..FilesSeen::default()
        }
    }
}
