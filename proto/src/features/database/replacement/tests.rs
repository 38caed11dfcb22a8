//! One keeper without the relay, whose database is stopped, restored or replaced.

use super::*;
use crate::features::database::census::{Census, Newcomer};
use crate::features::database::spec::Alone;
use crate::features::database::{
    Action, Awaited, Confirmed, Data, DatabaseSeen, Facts, Keeper, Local, Marker, Sender, Standby, Step,
};
use crate::id::NodeId;
use crate::rules::Rules;
use alloc::collections::{BTreeMap, BTreeSet};

const HOLDER: NodeId = NodeId(1);
const STANDBY: NodeId = NodeId(2);
const OURS: u64 = 7;
const OTHER: u64 = 8;
const EPOCH: u64 = 10;

/// One server of a site without the relay.
struct Scene {
    keeper: Keeper,
    me: NodeId,
    now: Instant,
    engine: Engine,
    record: Record,
    peers: BTreeMap<NodeId, DatabaseSeen>,
    local: Local,
}

#[test]
fn only_a_newcomer_with_most_of_the_rows_is_full() {
    let census =
        |tables: &[(&str, u32)]| Census::from_iter(tables.iter().map(|(name, rows)| ((*name).into(), *rows)));
    let before = census(&[("settings", 100), ("posts", 400), ("users", 2), ("cache", 50), ("unused", 0)]);
    for (newcomer, content) in [
        (census(&[]), Content::Lacking),
        (census(&[("settings", 100), ("posts", 1)]), Content::Lacking),
        (census(&[("settings", 1_000), ("of another site", 1_000)]), Content::Lacking),
        (census(&[("settings", 100), ("posts", 390), ("users", 2)]), Content::Full),
    ] {
        assert_eq!(Content::of(&newcomer, Some(&before)), content, "{newcomer:?}");
    }
    let young = census(&[("countries", 250), ("migrations", 80), ("users", 2), ("orders", 9)]);
    let of_its_image = census(&[("countries", 250), ("migrations", 80), ("users", 0), ("orders", 0)]);
    assert_eq!(Content::of(&of_its_image, Some(&young)), Content::Lacking);
    assert_eq!(Content::of(&census(&[("posts", 0)]), None), Content::Lacking);
    assert_eq!(Content::of(&census(&[("posts", 1)]), None), Content::Full);
}

#[test]
fn a_newcomer_stays_closed_until_it_is_full_and_then_asks_to_be_the_primary() {
    let mut scene = Scene::serving();
    scene.replace(OTHER, writable(5));
    for content in [None, Some(Content::Lacking)] {
        scene.local.newcomer = content.map(|content| Newcomer { content, quiet_for: Span::ZERO });
        let step = scene.step();
        assert!(step.has_newcomer && step.seen.problem.is_some() && step.access.copies.is_empty());
        assert_eq!((change(&step), step.seen.stage), (None, Stage::Down));
    }
    scene.find(Content::Full, 0);
    assert_eq!(change(&scene.step()), Some(Change::Adopt { system_id: OTHER }));
}

#[test]
fn mariadb_is_adopted_only_after_its_load() {
    let mut scene = Scene { engine: Engine::MariaDb, ..Scene::serving() };
    scene.replace(OTHER, Server::Standby(Standby::default()));
    scene.find(Content::Full, 0);
    assert_eq!(change(&scene.step()), None);
    scene.find(Content::Full, 2_000);
    assert_eq!(change(&scene.step()), Some(Change::Adopt { system_id: OTHER }));
}

#[test]
fn files_that_the_operator_has_restored_become_the_primary_even_if_they_grow_meanwhile() {
    let mut scene = Scene::serving();
    scene.restart(writable(300));
    assert!(scene.step().has_newcomer);
    scene.local.server = writable(900);
    scene.find(Content::Full, 0);
    assert_eq!(change(&scene.step()), Some(Change::Adopt { system_id: OURS }));
}

#[test]
fn an_image_that_starts_writable_admits_no_copy_and_is_stopped() {
    let mut scene = Scene::of(HOLDER);
    scene.peers.clear();
    scene.local.server = writable(300);
    assert!(scene.step().access.copies.is_empty(), "no copy was heard yet");
    scene.peers = Scene::of(HOLDER).peers;
    assert!(scene.step().access.copies.is_empty());
    scene.find(Content::Full, 0);
    let step = scene.step();
    assert_eq!((change(&step), step.action), (None, Some(Action::Kill)));
}

#[test]
fn an_image_that_has_served_under_its_outdated_record_is_no_restore_by_the_operator() {
    let mut scene = Scene::of(HOLDER);
    scene.peers.clear();
    scene.record.nonce = 2;
    scene.local.server = writable(300);
    assert!((0..30).any(|_| scene.step().seen.stage == Stage::Primary));
    scene.record = Record { revision: EPOCH + 2, floor: at(400), ..scene.record.clone() };
    scene.find(Content::Full, 0);
    let step = scene.step();
    assert_eq!((change(&step), step.action), (None, Some(Action::Kill)));
}

#[test]
fn an_orderly_restart_needs_no_recovery_and_no_new_epoch() {
    let mut scene = Scene::serving();
    scene.restart(writable(500));
    let step = scene.step();
    assert_eq!((step.seen.stage, change(&step), step.action), (Stage::Primary, None, None));
}

#[test]
fn a_primary_of_the_last_release_stops_starting_in_recovery() {
    let mut scene = Scene::serving();
    let marker = Marker::of(&scene.record);
    scene.local.data = Data::Present { system_id: OURS, marker: Some(marker), starts_read_only: true };
    assert_eq!(scene.step().action, Some(Action::Mark(marker)));
}

#[test]
fn a_primary_that_waits_for_nobody_starts_read_only() {
    let mut scene = Scene::serving();
    scene.record.synced.clear();
    if let Server::Writable(server) = &mut scene.local.server {
        server.awaited = Some(Awaited::NOBODY);
    }
    assert_eq!(scene.step().action, Some(Action::Mark(Marker::of(&scene.record))));
}

#[test]
fn an_operator_can_choose_a_newcomer_whatever_it_holds() {
    let mut scene = Scene::serving();
    scene.replace(OTHER, writable(5));
    scene.record = Record::begin(EPOCH + 5, HOLDER, OURS);
    assert_eq!(change(&scene.step()), Some(Change::Adopt { system_id: OTHER }));
}

#[test]
fn a_newcomer_in_the_place_of_a_copy_is_set_aside_once_nobody_writes_to_it() {
    let mut scene = Scene::of(STANDBY);
    scene.replace(OTHER, writable(5));
    scene.find(Content::Lacking, 60_000);
    let step = scene.step();
    assert_eq!((step.action, step.has_newcomer), (None, false), "it never was a copy");

    scene.local.has_held_database = true;
    scene.find(Content::Lacking, 1_000);
    assert_eq!(scene.step().action, None);
    scene.find(Content::Lacking, 10_000);
    assert_eq!(scene.step().action, Some(Action::Copy { keeps_old: true }));
}

#[test]
fn a_copy_that_was_written_to_is_set_aside_but_not_again_at_once() {
    let mut scene = Scene::of(STANDBY);
    scene.local.has_held_database = true;
    scene.local.server = Server::Standby(Standby { has_own_data: true, ..Standby::default() });
    assert_eq!(scene.step().action, Some(Action::Copy { keeps_old: true }));
    assert_eq!(scene.step().action, None);
}

#[test]
fn a_primary_that_a_late_copy_has_replaced_stops_before_that_serves() {
    let mut scene = Scene::serving();
    scene.record = Record::begin_anew(EPOCH + 5, STANDBY, OURS, &[HOLDER, STANDBY].into());
    assert_eq!(scene.step().action, Some(Action::Stop));
}

#[test]
fn what_somebody_has_stopped_is_neither_started_nor_replaced() {
    for me in [HOLDER, STANDBY] {
        let mut scene = Scene::of(me);
        scene.local.is_left_stopped = true;
        assert!((0..1_000).all(|_| scene.step().action.is_none()));
        scene.local.is_left_stopped = false;
        assert_eq!(scene.step().action, Some(Action::Start));
    }
}

impl Scene {
    /// Its database is stopped. The other server is at position 500.
    fn of(me: NodeId) -> Self {
        let begun = Record::begin(EPOCH, HOLDER, OURS);
        let record =
            Record { revision: EPOCH + 1, synced: [STANDBY].into(), floor: at(100), nonce: 1, ..begun };
        let (peer, stage) = if me == HOLDER { (STANDBY, Stage::Following) } else { (HOLDER, Stage::Primary) };
        let seen = DatabaseSeen {
            revision: EPOCH,
            stage,
            position: Some(at(500)),
            followed: EPOCH,
            ..DatabaseSeen::default()
        };
        let marker = Some(Marker::of(&record));
        let data = Data::Present { system_id: OURS, marker, starts_read_only: me != HOLDER };
        Self {
            keeper: Keeper::new(1, Confirmed::default(), Rules::SOUND),
            me,
            now: Instant::ZERO,
            engine: Engine::Postgres,
            record,
            peers: [(peer, seen)].into(),
            local: Local { data, ..Local::default() },
        }
    }

    fn serving() -> Self {
        let mut scene = Self::of(HOLDER);
        scene.local.server = writable(500);
        if let Server::Writable(server) = &mut scene.local.server {
            server.senders.insert(STANDBY, Sender { flushed: 500, replayed: 500 });
        }
        assert_eq!(scene.step().seen.stage, Stage::Primary);
        scene
    }

    fn restart(&mut self, server: Server) {
        self.local.server = Server::Stopped;
        self.step();
        self.local.server = server;
    }

    fn replace(&mut self, system_id: u64, server: Server) {
        self.local.data = Data::Present { system_id, marker: None, starts_read_only: false };
        self.local.server = server;
    }

    fn find(&mut self, content: Content, quiet_ms: u64) {
        self.local.newcomer = Some(Newcomer { content, quiet_for: Span::from_ms(quiet_ms) });
    }

    fn step(&mut self) -> Step {
        self.now = self.now.after(Span::from_ms(200));
        let servers = BTreeSet::from([HOLDER, STANDBY]);
        self.keeper.step(&Facts {
            me: self.me,
            now: self.now,
            engine: self.engine,
            alone: Alone::Write,
            patience: Span::from_ms(2_000),
            record: Some(&self.record),
            servers: &servers,
            in_service: &servers,
            quarantined: &BTreeSet::new(),
            first: Some(HOLDER),
            voters: 3,
            holder: Some(HOLDER),
            is_direct: true,
            peers: &self.peers,
            local: &self.local,
        })
    }
}

const fn at(lsn: u64) -> Position {
    Position { timeline: 1, lsn }
}

fn writable(lsn: u64) -> Server {
    Server::Writable(Writable {
        position: at(lsn),
        is_configured: true,
        is_checkpointed: true,
        awaited: Some(Awaited::Copies([STANDBY].into())),
        slots: [STANDBY].into(),
        senders: BTreeMap::new(),
    })
}

fn change(step: &Step) -> Option<Change> {
    step.seen.request.clone().map(|request| request.change)
}
