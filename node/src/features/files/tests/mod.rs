//! Servers with real directories, which call each other directly.

mod fidelity;
mod one_writer;
mod oracle;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sha2::{Digest as _, Sha256};
use stead_proto::features::files::history::KEPT_MS;
use stead_proto::features::files::spec::Intake;
use stead_proto::features::files::undo::{Deed, Undo};
use stead_proto::features::files::{Content, Entry, FilePath};
use stead_proto::id::NodeId;
use stead_proto::limits::DAY_MS;

use super::batch::Batch;
use super::follower::Follower;
use super::messages::{Answer, CHUNK_BYTES, FILES_PER_READ_MAX, Question};
use super::peer::{Peer, Pending};
use super::replica::{Braking, Merged, Replica};

const NOBODY: u32 = 65_534;

struct Server {
    replica: Replica,
    followers: BTreeMap<NodeId, Follower>,
    run: u64,
    directory: tempfile::TempDir,
}

#[derive(Clone, Debug)]
enum Step {
    Write(&'static str),
    Delete(&'static str),
    Scan,
    Pull(usize),
    Store,
    /// Loses what the index has learned since it was stored.
    Crash,
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn servers_converge_and_only_a_user_removes_a_content(steps in prop::collection::vec((0..3_usize, step()), 1..50)) {
        let (mut all, mut wanted) = (servers::<3>(), BTreeSet::new());
        for (number, (at, step)) in steps.into_iter().enumerate() {
            match step {
                Step::Write(name) | Step::Delete(name) => {
                    all[at].files().get(name).map(|old| wanted.remove(old));
                    let _ = fs::remove_file(all[at].path(name));
                    if matches!(step, Step::Write(_)) {
                        all[at].write(name, &number.to_string());
                        wanted.insert(number.to_string());
                    }
                }
                Step::Scan => all[at].scan(),
                Step::Pull(from) => pull(&mut all, at, (at + from) % 3),
                Step::Store => all[at].replica.store().unwrap(),
                Step::Crash => all[at].replica = open(at, all[at].directory.path()),
            }
        }
        settle(&mut all);
        prop_assert!(all.iter().all(|server| server.files() == all[0].files()));
        let kept = BTreeSet::from_iter(all[0].files().into_values());
        prop_assert!(wanted.is_subset(&kept), "{wanted:?} {:?}", all[0].files());
    }
}

#[test]
fn many_files_and_a_large_one_arrive_with_their_modes_and_times() {
    let mut all = servers::<2>();
    (0..260).for_each(|number| all[0].write(&format!("d/{number}"), ""));
    all[0].write("large", &"0123456789".repeat(120_000));
    fs::set_permissions(all[0].path("large"), fs::Permissions::from_mode(0o4750)).unwrap();
    settle(&mut all);
    assert!(all[0].files() == all[1].files() && all[1].files().len() == 261);
    let [there, here] = [0, 1].map(|at| fs::metadata(all[at].path("large")).unwrap());
    assert_eq!((here.mode() & 0o7777, here.mtime(), here.uid()), (0o640, there.mtime(), there.uid()));
    assert_eq!(there.mode() & 0o777, 0o750, "the lost bits are no change");
}

#[test]
fn small_files_travel_in_batches() {
    let all = with_files(300);
    let questions = pull_through(&all, Some);
    // One page of changes, and two questions for files.
    assert_eq!(questions, 3);
    assert!(all[0].files() == all[1].files());
}

#[test]
fn files_arrive_whatever_the_answer_to_a_batch_is() {
    let spoilers: [fn(Vec<serde_bytes::ByteBuf>) -> Option<Answer>; 4] = [
        // As from an older release.
        |_| None,
        |files| Some(Answer::Files(files.into_iter().rev().collect())),
        |files| Some(Answer::Files(files.into_iter().take(3).collect())),
        |files| Some(Answer::Files(vec![vec![b'1'; 99].into(); 2 * files.len()])),
    ];
    for spoil in spoilers {
        let all = with_files(12);
        pull_through(
            &all,
            |answer| if let Answer::Files(files) = answer { spoil(files) } else { Some(answer) },
        );
        assert_eq!(all[0].files(), all[1].files());
    }
}

#[test]
fn a_batch_gives_a_hostile_peer_one_chunk_and_no_unlisted_file() {
    let [mut server] = servers();
    server.write("large", &"0123456789".repeat(40_000));
    server.scan();
    server.write("unlisted", "secret");
    let names = ["unlisted"].into_iter().chain(["large"; 1_000]);
    let asked = names.map(|name| (FilePath::try_from(Vec::from(name)).unwrap(), u64::MAX)).collect();
    let Answer::Files(files) = server.replica.answer(&Question::ReadMany(asked)) else { panic!("no files") };
    let bytes = u64::try_from(files.iter().map(|file| file.len()).sum::<usize>()).unwrap();
    assert_eq!((files[0].len(), files.len(), bytes), (0, FILES_PER_READ_MAX, CHUNK_BYTES));
}

#[test]
fn chunks_are_asked_for_ahead_also_across_files_and_a_changed_file_spoils_no_other() {
    struct Counting<'a>(&'a Replica, Cell<usize>, Cell<usize>);
    impl Peer for Counting<'_> {
        fn ask(&self, question: Question) -> Option<Answer> {
            assert!(matches!(question, Question::Changes(_)), "{question:?} costs a round trip of its own");
            Some(self.0.answer(&question))
        }

        fn ask_ahead(&self, question: Question) -> Pending<'_> {
            self.1.update(|asked| asked + 1);
            Box::new(move || {
                self.2.update(|most| most.max(self.1.take()));
                Some(self.0.answer(&question))
            })
        }
    }
    let mut all = servers::<2>();
    ["a", "b", "c"].iter().for_each(|name| all[0].write(name, &name.repeat(1_200_000)));
    all.iter_mut().for_each(Server::scan);
    all[0].write("b", "");
    let peer = Counting(&all[0].replica, Cell::new(0), Cell::new(0));
    let end = Instant::now() + Duration::from_secs(60);
    Follower::default().pull(&all[1].replica, (id(0), &BTreeMap::new()), &peer, end);
    assert_eq!((peer.2.get(), Vec::from_iter(all[1].files().into_keys())), (9, vec!["a".into(), "c".into()]));
}

#[test]
fn after_a_lost_connection_small_files_travel_in_batches_again() {
    let ([from, to], mut follower) = (with_files(300), Follower::default());
    let (is_lost, reads) = (Cell::new(true), Cell::new(0));
    let peer = |question: Question| {
        reads.update(|reads| reads + u32::from(!is_lost.get() && matches!(question, Question::Read { .. })));
        (!is_lost.get() || matches!(question, Question::Changes(_))).then(|| from.replica.answer(&question))
    };
    for _ in 0..2 {
        follower.pull(&to.replica, (id(0), &to.followers), &peer, Instant::now() + Duration::from_secs(60));
        is_lost.set(false);
    }
    assert_eq!((to.files().len(), reads.get()), (300, 0));
}

#[test]
fn a_batch_replaces_no_file_that_no_scan_has_seen_yet() {
    let all = with_files(12);
    all[1].write("d/3", "mine");
    pull_through(&all, Some);
    assert!(all[1].files().into_values().any(|text| text == "mine"), "{:?}", all[1].files());
}

#[test]
fn a_page_of_the_longest_entries_fits_a_frame_and_none_is_left_out() {
    let (mut index, mut listed, mut sequence) = (super::index::Index::default(), 0, 0);
    let content =
        Some(Content { hash: [9; 32], bytes: u64::MAX, mode: u16::MAX, modified_unix_ms: u64::MAX });
    for number in 0..6_000_usize {
        let (depth, authors) = if number < 600 { (509, 64) } else { (0, 1) };
        let path = FilePath::try_from(format!("{}{number}", "d/".repeat(depth)).into_bytes()).unwrap();
        index.put(&path, Entry { version: vec![(NodeId(u64::MAX), u64::MAX); authors], content }, None);
    }
    while sequence < index.sequence {
        let page;
        (page, sequence) = index.changes(sequence);
        stead_proto::codec::encode(&page, CHUNK_BYTES.try_into().unwrap()).unwrap();
        listed += page.len();
    }
    assert_eq!(listed, 6_000);
}

#[test]
fn only_the_first_scan_looks_at_everything_and_the_others_miss_nothing() {
    let mut all = with_photos();
    let changes: [fn(&Server); 7] = [
        |server| server.write("new/deep/a", "1"),
        |server| fs::rename(server.path("new"), server.path("moved")).unwrap(),
        |server| server.write("moved/deep/a", "2"),
        |server| fs::hard_link(server.path("2027/1"), server.path("moved/link")).unwrap(),
        |server| fs::File::options().write(true).open(server.path("2027/2")).unwrap().set_len(0).unwrap(),
        |server| fs::rename(server.path("moved"), server.directory.path().join("outside")).unwrap(),
        |server| fs::rename(server.directory.path().join("outside"), server.path("2027/back")).unwrap(),
    ];
    for change in changes {
        change(&all[0]);
        assert_eq!(all[0].replica.scan(Braking::On).unwrap().cost, None);
        settle(&mut all);
        assert_eq!(all[0].files(), all[1].files());
    }
    assert_eq!(all[0].skipped(), 2, "both names of the hard link");
    fs::remove_file(all[0].path("2027/back/link")).unwrap();
    symlink("1", all[0].path("2027/link")).unwrap();
    assert_eq!([(); 2].map(|()| all[0].skipped()), [1, 1]);
    fs::remove_file(all[0].path("2027/link")).unwrap();
    assert_eq!(all[0].skipped(), 0);
}

#[test]
fn a_file_with_an_attribute_is_a_finding_only_where_it_has_that() {
    let mut all = with_photos();
    rustix::fs::setxattr(all[0].path("2027/1"), "user.tag", b"a", rustix::fs::XattrFlags::empty()).unwrap();
    settle(&mut all);
    assert_eq!([all[0].skipped(), all[1].skipped()], [1, 0]);
}

#[test]
fn after_more_events_than_the_kernel_keeps_a_scan_looks_at_everything() {
    let mut all = with_photos();
    let limit = fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
    // The kernel joins equal events in a row. That of closing a file may come late: another test's child may have a copy of it.
    for name in ["2027/1", "2027/2"].iter().cycle().take(limit.trim().parse().unwrap()) {
        let path = all[0].path(name);
        fs::set_permissions(&path, fs::metadata(&path).unwrap().permissions()).unwrap();
    }
    all[0].write("unheard", "1");
    assert!(all[0].replica.scan(Braking::On).unwrap().cost.is_some());
    settle(&mut all);
    assert_eq!(all[0].files(), all[1].files());
}

#[test]
fn a_glance_passes_on_what_was_written_but_no_loss_and_no_open_file() {
    let mut all = with_photos();
    assert!(!all[1].replica.glance(), "a peer's files are no change");
    all[0].write("2028/01/new", "1");
    all[0].write_old("2027/1", "from a backup");
    fs::remove_file(all[0].path("2027/2")).unwrap();
    let _upload = fs::File::create(all[0].path("2027/open")).unwrap();
    let mut wanted = all[1].files();
    wanted.insert("2028/01/new".into(), "1".into());
    assert!(all[0].replica.glance());
    pull(&mut all, 1, 0);
    assert_eq!(all[1].files(), wanted);
}

#[test]
fn a_write_right_after_the_arrival_of_a_file_is_a_change() {
    let mut all = servers::<2>();
    for round in 10..40 {
        all[0].write("a", &format!("a{round}"));
        all[0].scan();
        pull(&mut all, 1, 0);
        fs::write(all[1].path("a"), format!("b{round}")).unwrap();
        all[1].scan();
        assert_eq!(
            all[1].replica.with_index(|index| index.hash_of(&Vec::from("a").try_into().unwrap())),
            Some(Sha256::digest(format!("b{round}")).into())
        );
        settle(&mut all);
    }
}

#[test]
fn a_scan_removes_the_batch_of_an_agent_that_has_died() {
    let [mut server] = servers();
    [".stead-partial", ".stead-partial17", ".stead-partial17.snapshot"]
        .iter()
        .for_each(|name| server.write(name, ""));
    server.scan();
    assert_eq!(Vec::from_iter(server.files().into_keys()), [".stead-partial17.snapshot"]);
}

#[test]
fn what_a_peer_deletes_or_overwrites_is_in_the_trash() {
    let mut all = servers::<2>();
    for content in ["first", "second", "third"] {
        all[0].write("d/changed", content);
        all[0].write("deleted", "first");
        settle(&mut all);
    }
    fs::remove_file(all[0].path("deleted")).unwrap();
    settle(&mut all);
    assert_eq!(all[1].files(), [("d/changed".into(), "third".into())].into());
    let trash = super::trash::Trash(all[1].directory.path().join("agent/files/uploads/trash"));
    let first = read_all(&trash.0).into_iter().filter(|(name, _)| !name.contains(".stead-"));
    assert_eq!(Vec::from_iter(first.map(|(_, content)| content)), ["first", "first"]);
    trash.expire(crate::base::clock::unix_ms() + KEPT_MS + 2 * DAY_MS);
    assert!(read_all(&trash.0).is_empty());
}

#[test]
fn an_undo_takes_back_the_changes_of_one_peer_and_nothing_else() {
    let mut all = servers::<3>();
    ["defaced", "deleted", "repaired", "twice"].iter().for_each(|name| all[1].write(name, "good"));
    settle(&mut all);
    let undo = Undo { node: id(1), since_unix_ms: crate::base::clock::unix_ms() };
    for content in ["bad", "worse"] {
        ["defaced", "repaired", "twice"].iter().for_each(|name| all[1].write(name, content));
        (0..20).for_each(|number| all[1].write(&format!("shell/{number}"), &format!("{content}{number}")));
        settle(&mut all);
    }
    fs::remove_file(all[1].path("deleted")).unwrap();
    ["repaired", "twice"].iter().for_each(|name| all[0].write(name, "honest"));
    all[0].write("new", "honest");
    all[0].scan();
    // The third server hears of the honest changes from the hostile one first.
    [(1, 0), (2, 1)].into_iter().for_each(|(to, from)| pull(&mut all, to, from));
    settle(&mut all);
    all[1].write("twice", "bad again");
    settle(&mut all);

    all[0].replica.store().unwrap();
    let preview =
        super::preview_undo(&all[0].directory.path().join("agent"), &"uploads".parse().unwrap(), undo);
    assert_eq!(
        preview.counts,
        [(Deed::Added, 20), (Deed::Changed, 2), (Deed::Deleted, 1), (Deed::Superseded, 1)].into()
    );
    assert_eq!([0, 2, 0].map(|at| all[at].replica.undo(7, undo).unwrap()), [23, 23, 0]);
    settle(&mut all);
    let wanted = [
        ("defaced", "good"),
        ("deleted", "good"),
        ("new", "honest"),
        ("repaired", "honest"),
        ("twice", "honest"),
    ];
    assert_eq!(
        all.map(|server| server.files()),
        [0; 3].map(|_| wanted.map(|(name, text)| (name.into(), text.into())).into())
    );
}

#[test]
fn a_peer_beyond_its_quota_is_paused_also_after_a_restart_and_another_is_not() {
    let (mut all, intake) = (servers::<3>(), Intake { quota_mb: Some(1), ..Intake::default() });
    let restart = |server: &mut Server| {
        let top = server.directory.path().canonicalize().unwrap();
        server.replica.store().unwrap();
        server.replica = Replica::open(id(0), &top.join("files"), top.join("agent/files/uploads"), intake);
        server.scan();
    };
    all[1].write("first filling", &"x".repeat(2_000_000));
    restart(&mut all[0]);
    settle(&mut all);
    for (from, name, arrives) in [(1, "a", true), (1, "b", false), (2, "c", true)] {
        all[from].write(name, &name.repeat(600_000));
        all[from].scan();
        restart(&mut all[0]);
        let (mut follower, end) = (Follower::default(), Instant::now() + Duration::from_secs(60));
        follower.pull(
            &all[0].replica,
            (id(from), &BTreeMap::new()),
            &|question: Question| Some(all[from].replica.answer(&question)),
            end,
        );
        assert_eq!(all[0].path(name).exists(), arrives, "{name}");
        assert_eq!(follower.failure.is_some_and(|(_, why)| why.contains("raise `quota`")), !arrives);
    }
}

#[test]
fn the_directories_that_a_file_brings_count_for_the_quota() {
    let top = tempfile::tempdir().unwrap();
    let intake = Intake { quota_mb: Some(1), ..Intake::default() };
    let receiver = super::intake::Receiver::new(intake, &top.path().join("agent"));
    let directories = "d/".repeat(300);
    let path = FilePath::try_from(format!("{directories}empty").into_bytes()).unwrap();
    let empty = Content { hash: [0; 32], bytes: 0, mode: 0o644, modified_unix_ms: 0 };
    let is_admitted = || receiver.admit(id(1), top.path(), &path, [None, Some(empty)]).is_ok();
    assert!(!is_admitted());
    fs::create_dir_all(top.path().join(directories)).unwrap();
    assert!(is_admitted());
}

#[test]
fn a_directory_that_has_vanished_is_filled_again_and_deletes_nothing() {
    let mut all = servers::<2>();
    all[0].write("a", "1");
    settle(&mut all);
    fs::remove_dir_all(all[0].path("")).unwrap();
    assert!(all[0].replica.scan(Braking::On).unwrap_err().to_string().starts_with("does not exist"));
    make_directory(&all[0].path(""));
    settle(&mut all);
    assert_eq!(all.map(|server| server.files().len()), [1, 1]);
}

#[test]
fn a_mistake_with_many_files_is_held_until_it_is_rejected() {
    let mistakes: [fn(&Server); 3] = [
        |server| fs::remove_dir_all(server.path("2027")).unwrap(),
        |server| {
            fs::rename(server.path("2027"), server.directory.path().join("elsewhere")).unwrap();
            symlink(server.directory.path().join("elsewhere"), server.path("2027")).unwrap();
            server.replica.scan(Braking::On).unwrap();
            fs::remove_file(server.path("2027")).unwrap();
        },
        |server| (0..30).for_each(|number| server.write_old(&format!("2027/{number}"), "from a backup")),
    ];
    for mistake in mistakes {
        let mut all = with_photos();
        let photos = all[0].files();
        mistake(&all[1]);
        // A peer that restarts lists all its files again.
        all[0].replica.store().unwrap();
        all[0].replica = open(0, all[0].directory.path());
        settle(&mut all);
        assert!(all[1].replica.scan(Braking::Holding).unwrap().is_held && all[0].files() == photos);

        all[1].replica.reject(7).unwrap();
        settle(&mut all);
        assert!(all.iter().all(|server| server.files() == photos));
    }
}

#[test]
fn files_behind_a_new_link_stay_on_the_peers_unless_they_have_only_moved_within_the_directory() {
    for (target, is_held) in [("../volume", true), ("films", false)] {
        let mut all = with_photos();
        all[0].write("videos/1", "video");
        settle(&mut all);
        fs::rename(all[0].path("videos"), all[0].path(target)).unwrap();
        symlink(target, all[0].path("videos")).unwrap();
        settle(&mut all);
        assert_eq!(all[0].replica.scan(Braking::On).unwrap().is_held, is_held, "{target}");
        assert_eq!(all[1].path("videos/1").exists(), is_held, "{target}");

        all[0].replica.scan(Braking::Off).unwrap();
        settle(&mut all);
        assert_eq!(all[0].files(), all[1].files(), "the operator has accepted it");
    }
}

#[test]
fn no_file_of_a_mass_deletion_is_passed_on_although_a_scan_sees_only_the_first_few() {
    let mut all = with_photos();
    let photos = all[0].files();
    (0..3).for_each(|number| fs::remove_file(all[1].path(&format!("2027/{number}"))).unwrap());
    all[1].scan();
    fs::remove_dir_all(all[1].path("2027")).unwrap();
    settle(&mut all);
    assert_eq!(all[0].files(), photos);
}

#[test]
fn an_accepted_deletion_is_passed_on_and_can_be_restored() {
    let mut all = with_photos();
    let (photos, before) = (all[0].files(), crate::base::clock::unix_ms() - 1_000);
    fs::remove_dir_all(all[1].path("2027")).unwrap();
    all[1].replica.scan(Braking::Off).unwrap();
    settle(&mut all);
    assert!(all[0].files().is_empty());

    assert_eq!(all[0].replica.restore(7, before + DAY_MS).unwrap(), 0);
    assert_eq!(all[0].replica.restore(8, before).unwrap(), 30);
    settle(&mut all);
    assert!(all.iter().all(|server| server.files() == photos));
}

#[test]
fn a_directory_of_tasks_that_runs_empty_is_no_mistake() {
    let mut all = with_photos();
    let photos = all[0].files();
    // The kernel's times are coarse, and these files must be younger than the directory's mark.
    std::thread::sleep(crate::base::disk::Stamp::SETTLES_AFTER);
    (0..200).for_each(|number| all[0].write(&format!("spool/{number}"), &format!("mail {number}")));
    settle(&mut all);
    for number in 0..200 {
        fs::remove_file(all[0].path(&format!("spool/{number}"))).unwrap();
        if number % 60 == 59 {
            assert!(!all[0].replica.scan(Braking::On).unwrap().is_held);
        }
    }
    settle(&mut all);
    assert_eq!(all[1].files(), photos);
}

#[test]
fn moving_many_files_is_no_mistake() {
    let mut all = with_photos();
    fs::rename(all[1].path("2027"), all[1].path("archive")).unwrap();
    settle(&mut all);
    assert!(all[0].files() == all[1].files() && all[0].files().contains_key("archive/0"));
}

#[test]
fn the_files_of_an_old_image_lose_their_conflicts() {
    let mut all = servers::<2>();
    all[0].write("a", "new");
    all[0].scan();
    all[1].write_old("a", "old");
    settle(&mut all);
    assert_eq!(all.map(|server| server.files()["a"].clone()), ["new", "new"]);
}

#[test]
fn a_directory_is_copied_although_its_owner_cannot_enter_the_one_above() {
    let mut all = servers::<2>();
    all[0].write("d/a", "1");
    all.iter().for_each(|server| {
        fs::set_permissions(&server.directory, fs::Permissions::from_mode(0o700)).unwrap()
    });
    settle(&mut all);
    assert_eq!(all[1].files().len(), 1);
}

#[test]
fn links_and_sqlite_databases_are_neither_copied_nor_replaced() {
    let mut all = servers::<2>();
    all[0].write("shop.db", "SQLite format 3\0a");
    all[0].write("shop.db-wal", "log");
    all[1].write("shop.db", "");
    symlink("/etc/hostname", all[0].path("link")).unwrap();
    settle(&mut all);
    assert_eq!(all[0].skipped(), 3);
    assert_eq!(all.map(|server| (server.files().len(), server.files()["shop.db"].len())), [(2, 17), (1, 0)]);
}

#[test]
fn a_hostile_peer_gets_through_no_link_and_installs_no_false_content() {
    let [mut server] = servers();
    let outside = server.directory.path().join("outside");
    make_directory(&outside);
    symlink(&outside, server.path("link")).unwrap();
    server.scan();
    let offer = |path: &str, at, sent: &'static [u8]| {
        let content = Content {
            hash: Sha256::digest("evil").into(),
            bytes: 4,
            mode: 0o6777,
            modified_unix_ms: u64::MAX,
        };
        let entry = Entry { version: vec![(NodeId(9), at)], content: Some(content) };
        server
            .replica
            .take(id(9), &FilePath::try_from(Vec::from(path)).unwrap(), &entry, &mut Batch::default(), |_| {
                Ok(sent.into())
            })
            .ok()
    };
    assert_eq!(
        [offer("link/a", 1, b"evil"), offer("a", u64::MAX, b"evil"), offer("a", 1, b"good")],
        [None, None, Some(Merged::TryAgain)]
    );
    assert!(server.files().is_empty() && read_all(&outside).is_empty());
    assert_eq!(offer("a", 1, b"evil, and more"), Some(Merged::Done));
    assert_eq!(
        fs::metadata(server.path("a")).map(|file| (file.len(), file.mode() & 0o7000)).unwrap(),
        (4, 0)
    );
}

#[test]
fn a_directory_of_root_or_behind_a_link_is_refused() {
    let [server] = servers();
    symlink(server.directory.path(), server.path("link")).unwrap();
    let refusal = |path: &Path| super::tree::Tree::open(path, Intake::default()).unwrap_err().to_string();
    assert!(refusal(Path::new("/etc")).starts_with("belongs to root"));
    assert!(refusal(&server.path("link/files")).contains("has a link"));
}

fn with_photos() -> [Server; 2] {
    let mut all = servers();
    (0..30).for_each(|number| all[0].write(&format!("2027/{number}"), &number.to_string()));
    settle(&mut all);
    all
}

fn step() -> impl Strategy<Value = Step> {
    let name = || prop::sample::select(&["a", "d/b.jpg"][..]);
    prop_oneof![
        3 => name().prop_map(Step::Write),
        1 => name().prop_map(Step::Delete),
        2 => Just(Step::Scan),
        4 => (1..3_usize).prop_map(Step::Pull),
        1 => Just(Step::Store),
        1 => Just(Step::Crash),
    ]
}

fn servers<const N: usize>() -> [Server; N] {
    std::array::from_fn(|at| {
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
        make_directory(&directory.path().join("files"));
        Server { replica: open(at, directory.path()), followers: BTreeMap::new(), run: 0, directory }
    })
}

fn id(at: usize) -> NodeId {
    NodeId(at.try_into().unwrap())
}

fn open(at: usize, directory: &Path) -> Replica {
    Replica::open(
        id(at),
        &directory.canonicalize().unwrap().join("files"),
        directory.join("agent/files/uploads"),
        Intake::default(),
    )
}

fn pull(all: &mut [Server], to: usize, from: usize) {
    all[to].scan();
    let mut follower = all[to].followers.remove(&id(from)).unwrap_or_default();
    follower.pull(
        &all[to].replica,
        (id(from), &all[to].followers),
        &|question: Question| Some(all[from].replica.answer(&question)),
        Instant::now() + Duration::from_secs(60),
    );
    assert_eq!(follower.failure, None);
    all[to].followers.insert(id(from), follower);
}

/// The first server has so many small files.
fn with_files(count: usize) -> [Server; 2] {
    let mut all = servers();
    (0..count).for_each(|number| all[0].write(&format!("d/{number}"), &number.to_string()));
    all.iter_mut().for_each(Server::scan);
    all
}

/// The second server pulls once, and gets what `network` makes of each answer. Returns how often it has asked.
fn pull_through([from, to]: &[Server; 2], network: impl Fn(Answer) -> Option<Answer>) -> u32 {
    let questions = Cell::new(0);
    let ask = |question: Question| {
        questions.set(questions.get() + 1);
        network(from.replica.answer(&question))
    };
    Follower::default().pull(
        &to.replica,
        (id(0), &to.followers),
        &ask,
        Instant::now() + Duration::from_secs(60),
    );
    questions.get()
}

/// Enough rounds for a conflict between three, and for the copies of its losers.
fn settle(all: &mut [Server]) {
    let pairs = Vec::from_iter((0..all.len()).flat_map(|to| (0..all.len()).map(move |from| (to, from))));
    for (to, from) in pairs.iter().filter(|(to, from)| to != from).cycle().take(4 * pairs.len()) {
        pull(all, *to, *from);
    }
}

impl Server {
    fn skipped(&self) -> u32 {
        self.replica.scan(Braking::On).unwrap();
        self.replica.omissions(&[], &[]).skipped
    }

    fn scan(&mut self) {
        assert_eq!(self.replica.scan(Braking::On).unwrap().failure, None);
        if std::mem::replace(&mut self.run, self.replica.run()) != self.run {
            self.followers.clear();
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("files").join(name)
    }

    fn write(&self, name: &str, content: &str) {
        make_directory(self.path(name).parent().unwrap());
        fs::write(self.path(name), content).unwrap();
        give_away(&self.path(name));
    }

    fn write_old(&self, name: &str, content: &str) {
        self.write(name, content);
        let yesterday = std::time::SystemTime::now() - Duration::from_millis(DAY_MS);
        fs::File::open(self.path(name)).unwrap().set_modified(yesterday).unwrap();
    }

    fn files(&self) -> BTreeMap<String, String> {
        read_all(&self.path(""))
    }
}

fn read_all(directory: &Path) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap().flatten() {
        let (name, kind) = (entry.file_name().into_string().unwrap(), entry.file_type().unwrap());
        if kind.is_dir() {
            all.extend(
                read_all(&entry.path()).into_iter().map(|(rest, text)| (format!("{name}/{rest}"), text)),
            );
        } else if kind.is_file() && name != ".stead-files" {
            all.insert(name, fs::read_to_string(entry.path()).unwrap());
        }
    }
    all
}

fn make_directory(path: &Path) {
    fs::create_dir_all(path).unwrap();
    give_away(path);
}

fn give_away(path: &Path) {
    if rustix::process::geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
    }
}
