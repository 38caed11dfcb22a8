//! What the other servers of a mirror have said, and how far this one is behind.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use stead_proto::features::files::sqlite::{Silence, Version};
use stead_proto::id::NodeId;
use tokio::runtime::Runtime;

use crate::features::files::job::{Job, Remote, SILENCE_LASTS_AFTER};
use crate::features::files::messages::{Answer, MirrorState, Question};
use crate::features::files::peer::Peer as _;

/// The age of a copy rises and falls with each snapshot. The greatest of this time is reported.
const AGES_KEPT_FOR: Duration = Duration::from_secs(20);

pub(super) struct Peers {
    pub(super) since: Instant,
    /// Of those that have answered in this round.
    pub(super) states: BTreeMap<NodeId, MirrorState>,
    /// When each was last asked with success.
    pub(super) heard_at: BTreeMap<NodeId, Option<Instant>>,
    /// This server has all that the original had at this time.
    pub(super) current_at: Option<Instant>,
    ages: VecDeque<(Instant, Duration)>,
    /// That of the last snapshot with which it has caught up.
    generation: Option<u64>,
}

impl Peers {
    pub(super) fn new() -> Self {
        let since = Instant::now();
        Self {
            since,
            states: BTreeMap::new(),
            heard_at: BTreeMap::new(),
            current_at: None,
            ages: VecDeque::new(),
            generation: None,
        }
    }

    /// `gives_up` gets the time for which a peer has not answered yet.
    pub(super) fn ask(
        &mut self,
        job: &Job,
        runtime: &Runtime,
        own: Option<&Version>,
        gives_up: &dyn Fn(Duration) -> bool,
    ) {
        let sources = job.context.states.borrow().files_sources(&job.name, job.context.me);
        self.heard_at.retain(|node, _| sources.contains(node));
        self.states.clear();
        for node in sources {
            let (asked_at, heard_at) = (Instant::now(), self.heard_at.entry(node).or_default());
            let remote = Remote { job, runtime, node, gives_up: &|| gives_up(asked_at.elapsed()) };
            if let Some(Answer::Mirror(state)) = remote.ask(Question::Version)
                && state.version.as_ref().is_none_or(|version| version.is_plausible(own))
            {
                *heard_at = Some(asked_at);
                self.states.insert(node, state);
            }
        }
    }

    pub(super) fn versions(&self) -> BTreeMap<NodeId, Version> {
        self.states.iter().filter_map(|(node, state)| Some((*node, state.version.clone()?))).collect()
    }

    pub(super) fn silent_for(&self, node: NodeId) -> Duration {
        self.heard_at.get(&node).copied().flatten().unwrap_or(self.since).elapsed()
    }

    pub(super) fn silence(&self) -> Silence {
        let silent = self.heard_at.keys().filter(|node| !self.states.contains_key(node));
        match silent.map(|node| self.silent_for(*node)).min() {
            None => Silence::Nobody,
            Some(shortest) if shortest < SILENCE_LASTS_AFTER => Silence::Recent,
            Some(_) => Silence::Lasting,
        }
    }

    /// Follows each round of a server that is not the writer. `whole` is the snapshot that its directory equals.
    pub(super) fn note_copy(&mut self, whole: Option<&Version>, every: Duration) {
        let of_authors = self
            .states
            .iter()
            .filter(|(node, state)| state.version.as_ref().is_some_and(|its| its.author == **node));
        let Some((node, state)) = of_authors.max_by_key(|(_, state)| &state.version) else { return };
        self.ages.retain(|(at, _)| at.elapsed() < AGES_KEPT_FOR);
        // After a gap, the age before this round says nothing about the next.
        let mut before = self.current_at.filter(|_| !self.ages.is_empty());
        let has_it = whole
            .zip(state.version.as_ref())
            .is_some_and(|(own, its)| own >= its && own.generation == its.generation);
        if let Some(age_ms) = state.age_ms.filter(|_| has_it) {
            let age = self.silent_for(*node) + Duration::from_millis(age_ms.into());
            self.current_at = Instant::now().checked_sub(age).max(self.current_at);
            // Nor does the time that a move has taken.
            let generation = whole.map(|own| own.generation);
            if std::mem::replace(&mut self.generation, generation) != generation {
                (self.ages, before) = (VecDeque::new(), None);
            }
        }
        // One sample does not tell how long the next snapshot takes.
        let age = before.map(|at| at.elapsed()).or(self.current_at.map(|at| at.elapsed() + every));
        self.ages.extend(age.map(|age| (Instant::now(), age)));
    }

    pub(super) fn note_original(&mut self) {
        self.current_at = Some(Instant::now());
        self.ages = [(Instant::now(), Duration::ZERO)].into();
    }

    /// What a takeover would lose until a report after `ahead`, also if no peer answers any more.
    pub(super) fn behind_until(&self, ahead: Duration) -> Option<Duration> {
        Some(self.behind()?.max(self.current_at?.elapsed() + ahead))
    }

    /// At the last contacts. `None` if it has never caught up.
    pub(super) fn behind(&self) -> Option<Duration> {
        self.ages.iter().map(|(_, age)| *age).max()
    }
}
