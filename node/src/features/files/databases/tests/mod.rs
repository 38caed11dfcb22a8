//! Two servers with real SQLite databases that an application keeps open. They call each other directly.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};
use stead_proto::features::files::brake::FileIdentity;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::features::files::sqlite::{Live, Origin, Version};
use stead_proto::id::NodeId;
use stead_proto::site::Site;
use stead_test_attribute::needs;
use tokio::runtime::Runtime;

use super::copy::LocalCopy;
use super::database::{Database, Engine, archive_script};
use super::snapshot::Snapshot;
use super::tail::Tail;
use super::transfer::{Offer, Unit, fetch};
use crate::base::disk::Stamp;
use crate::features::files::messages::{Answer, Question};

mod harm;

const NAME: &str = "shop.db";
const TABLES: &str = "pragma journal_mode = wal; create table notes (id integer primary key, text unique)";
/// What an application, its migrations and its operator do. None may lead to a wrong copy.
const STATEMENTS: [&str; 15] = [
    "insert into notes (text) values (randomblob(20))",
    "insert into notes (text) select randomblob(300) from generate_series(1, 200)",
    "insert into notes (text) values (randomblob(700000))",
    "update notes set text = randomblob(50) where id % 7 = 0",
    "delete from notes where id % 3 = 0",
    "pragma secure_delete = off; delete from notes",
    "pragma cache_size = 5; begin; update notes set text = randomblob(900); rollback",
    "pragma cache_size = 5; begin; update notes set text = randomblob(90); update notes set text = randomblob(70); commit",
    "create table if not exists more as select * from notes limit 30",
    "drop table if exists more",
    "vacuum",
    "pragma wal_checkpoint(passive)",
    "pragma wal_checkpoint(truncate)",
    "pragma wal_autocheckpoint = 8",
    "pragma journal_size_limit = 20000",
];
const ONE_ROW: &str = STATEMENTS[0];

struct Server {
    copy: LocalCopy,
    offer: Offer,
    application: Option<Application>,
    runtime: Runtime,
    spec: FilesSpec,
    directory: tempfile::TempDir,
}

/// Changes the length of the database in an answer, or a page with its number.
type Lie = fn(&mut u64, &mut (u32, serde_bytes::ByteBuf));

/// A connection that stays open.
struct Application(Child, BufReader<ChildStdout>);

#[derive(Clone, Copy, Debug)]
enum Step {
    Run(&'static str),
    Publish,
    Take,
    /// The application of the holder, or of the other server.
    Stop(bool),
    Kill,
}

#[needs("sqlite3")]
#[test]
fn whatever_the_application_does_both_servers_have_its_database() {
    let step = prop_oneof![
        8 => prop::sample::select(&STATEMENTS[..]).prop_map(Step::Run),
        4 => Just(Step::Publish),
        3 => Just(Step::Take),
        1 => any::<bool>().prop_map(Step::Stop),
        1 => Just(Step::Kill),
    ];
    let layouts = ["", "pragma page_size = 512;", "pragma page_size = 65536;", "pragma auto_vacuum = full;"];
    let cases = std::env::var("STEAD_SEEDS").map_or(8, |seeds| seeds.parse().unwrap());
    let config = ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        max_shrink_iters: 100,
        ..ProptestConfig::default()
    };
    let play = |(layout, steps): (&str, Vec<Step>)| {
        let (mut holder, mut other) = pair(&format!("{layout} {TABLES}"));
        for step in steps.into_iter().chain([Step::Publish, Step::Take]) {
            match step {
                Step::Run(sql) => drop(holder.run(sql)),
                Step::Publish => {
                    holder.publish();
                    assert_eq!(holder.own().digest, holder.whole_copy().digest);
                }
                Step::Take => {
                    other.take(&holder);
                    assert_eq!(other.whole_copy().digest, holder.own().digest);
                    assert_eq!(other.run("pragma integrity_check"), "ok");
                }
                Step::Stop(is_holder) => {
                    (if is_holder { &mut holder } else { &mut other }).application = None
                }
                Step::Kill => holder.application.take().into_iter().for_each(|mut it| it.0.kill().unwrap()),
            }
        }
        assert_eq!(other.run(".sha3sum --schema"), holder.run(".sha3sum --schema"));
        assert!(other.copy.lost().is_none());
        Ok(())
    };
    let all = (prop::sample::select(layouts.to_vec()), prop::collection::vec(step, 20..40));
    TestRunner::new(config).run(&all, play).unwrap();
}

#[needs("sqlite3")]
#[test]
fn a_copy_follows_a_change_of_the_page_size() {
    let (mut holder, mut other) = pair(&format!("{TABLES}; {ONE_ROW}"));
    holder.application = None;
    holder.run("pragma journal_mode = delete; pragma page_size = 16384; vacuum; pragma journal_mode = wal");
    holder.run(ONE_ROW);
    holder.publish();
    other.take(&holder);
    assert_eq!(
        other.run("pragma page_size; pragma journal_mode; select count(*) from notes"),
        "16384\nwal\n2"
    );
}

/// After a crash, the index counts commits from 0 again.
#[needs("sqlite3")]
#[test]
fn commits_that_vanish_from_the_log_are_found_although_their_count_seems_right() {
    for ending in [
        "pragma wal_checkpoint(truncate)",
        "pragma journal_size_limit = 9000; pragma wal_checkpoint(restart); pragma user_version = 1",
    ] {
        let (mut holder, _) = pair(&format!("{TABLES}; {ONE_ROW}"));
        let Engine::Sqlite(sqlite) = &holder.copy.database.engine else { panic!("it is Redis") };
        let (paused, mut application) = (sqlite.pause_tail(), holder.application.take().unwrap());
        application.0.kill().unwrap();
        drop(application);
        let mut application = Application::start(&holder);
        application.run(&format!("{ONE_ROW}; {ONE_ROW}; {ending}"));
        drop(paused);
        holder.publish();
        assert_eq!(holder.own().digest, holder.whole_copy().digest, "{ending}");
    }
}

#[needs("sqlite3")]
#[test]
fn a_damaged_log_or_index_gives_the_right_changes_or_none() {
    let mut source = Server::new();
    let [before, after] = [format!("pragma page_size = 512; {TABLES}"), [ONE_ROW; 2].join(";")].map(|sql| {
        source.run(&sql);
        ["shop.db-wal", "shop.db-shm"].map(|name| (name, fs::read(source.path(name)).unwrap()))
    });
    let copy = Server::new();
    fs::copy(source.path(NAME), copy.path(NAME)).unwrap();
    let write = |files: &[(&str, Vec<u8>)]| {
        files.iter().for_each(|(name, data)| fs::write(copy.path(name), data).unwrap());
    };
    let changes = |files: &[(&str, Vec<u8>)]| {
        write(&before);
        let tail = Tail::begin(copy.copy.database.tree.clone(), NAME);
        let paused = tail.lock();
        write(files);
        drop(paused);
        tail.take()
    };
    let right = changes(&after).filter(|patch| !patch.pages.is_empty()).unwrap();
    // The index has its header twice. A byte is changed in both, or the file ends there.
    let new_frames = before[0].1.len()..after[0].1.len();
    let places =
        (0..48).map(|at| (1, vec![at, at + 48])).chain(new_frames.step_by(83).map(|at| (0, vec![at])));
    for (file, offsets) in places {
        let (mut changed, mut cut) = (after.clone(), after.clone());
        offsets.iter().for_each(|at| changed[file].1[*at] ^= 0x81);
        cut[file].1.truncate(offsets[0]);
        for damaged in [changed, cut] {
            assert!(changes(&damaged).is_none_or(|patch| patch == right), "file {file} at {offsets:?}");
        }
    }
}

#[needs("sqlite3")]
#[test]
fn a_steady_writer_costs_no_whole_copy_and_only_its_pages_travel() {
    for is_open_on_other in [true, false] {
        let (mut holder, mut other) = pair(&format!("{TABLES}; {}", STATEMENTS[2]));
        holder.run("pragma wal_autocheckpoint = 30");
        holder.settle();
        is_open_on_other.then(|| other.run("select 1 from notes"));
        let mut salts = std::collections::BTreeSet::new();
        for round in 0..30 {
            holder.run(&[ONE_ROW; 2].join(";"));
            assert!(holder.copy.look_at_log().unwrap(), "round {round}");
            holder.publish();
            assert!(other.take(&holder) <= 8 * 4_096);
            assert!(other.copy.look_at_log().unwrap() && other.copy.live == Live::Same, "round {round}");
            salts.insert(fs::read(holder.path("shop.db-wal")).unwrap()[16..20].to_vec());
        }
        assert!(salts.len() > 3, "the log has begun again only {} times", salts.len());
        assert_eq!(
            fs::metadata(other.path("shop.db-wal")).ok().map(|log| log.len()),
            is_open_on_other.then_some(0)
        );
        assert_eq!(other.run("select count(*) from notes"), "61");
    }
}

#[needs("sqlite3")]
#[test]
fn neither_a_reader_nor_a_second_look_makes_a_round_write_a_whole_file() {
    let (mut holder, mut other) = pair(TABLES);
    holder.settle();
    other.offer.lock().own = None;
    let round = |holder: &mut Server, other: &mut Server| {
        for _ in 0..2 {
            holder.run(ONE_ROW);
            assert!(holder.copy.look_at_log().unwrap());
        }
        holder.publish();
        other.take(holder);
        holder.copy.wait_for_threads();
        other.copy.wait_for_threads();
    };
    round(&mut holder, &mut other);
    let (mut earlier, mut readers) = (Vec::new(), Vec::new());
    for server in [&holder, &other] {
        readers.push(server.copy.own.clone());
        // An open file keeps its inode number from being used again.
        let entries = fs::read_dir(server.directory.path()).unwrap();
        earlier.extend(entries.map(|entry| File::open(entry.unwrap().path()).unwrap()));
    }
    let inode = |file: &File| file.metadata().unwrap().ino();
    for _ in 0..4 {
        round(&mut holder, &mut other);
        for server in [&holder, &other] {
            assert!(earlier.iter().any(|file| inode(file) == inode(&server.own().file)));
        }
    }
    assert_eq!(other.whole_copy().digest, holder.whole_copy().digest);
}

#[needs("sqlite3")]
#[test]
fn each_snapshot_is_one_commit_while_one_application_writes_and_the_other_reads() {
    let (mut holder, mut other) = pair(&format!("{TABLES}; create table total as select 0 as rows"));
    let (mut writer, mut reader) = (Application::start(&holder), Application::start(&other));
    let check = "select count(*) = (select rows from total) from notes";
    let has_ended = AtomicBool::new(false);
    let end = Instant::now() + std::time::Duration::from_secs(60);
    let goes_on = || !has_ended.load(Ordering::Relaxed) && Instant::now() < end;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            writer.run("pragma wal_autocheckpoint = 200");
            while goes_on() {
                writer.run(&format!("begin; {ONE_ROW}; update total set rows = rows + 1; commit"));
            }
        });
        scope.spawn(|| {
            while goes_on() {
                assert_eq!(reader.run(check), "1");
            }
        });
        for _ in 0..25 {
            holder.publish();
            other.take(&holder);
            assert_eq!(other.run(&format!("{check}; pragma integrity_check")), "1\nok");
        }
        has_ended.store(true, Ordering::Relaxed);
    });
    assert_ne!(other.run("select rows from total"), "0");
}

#[needs("sqlite3")]
#[test]
fn a_reader_keeps_its_state_while_patches_arrive_and_then_sees_the_new_schema() {
    let (mut holder, mut other) = pair(TABLES);
    let mut reader = Application::start(&other);
    reader.run("begin; select 1 from notes");
    for sql in [ONE_ROW, "alter table notes add column color default 'red'", ONE_ROW] {
        holder.run(sql);
        holder.publish();
        other.take(&holder);
        assert_eq!(reader.run("select count(*) from notes"), "0");
    }
    assert_eq!(reader.run("commit; select group_concat(color) from notes"), "red,red");
    assert_eq!(reader.run(&format!("{ONE_ROW}; pragma integrity_check")), "ok");
}

#[needs("sqlite3")]
#[test]
fn a_mass_deletion_by_the_log_is_suspect_and_everyday_work_needs_no_count() {
    let fill = "insert into notes (text) select randomblob(20) from generate_series(1, 20000)";
    for mistake in ["delete from notes", "drop table notes", "delete from notes where id % 4 > 0"] {
        let mut holder = Server::new();
        holder.run(&format!("pragma secure_delete = off; {TABLES}; {fill}"));
        for sql in [ONE_ROW, ONE_ROW, "delete from notes where id < 30"] {
            holder.run(sql);
            holder.publish();
        }
        holder.run(&format!("{ONE_ROW}; delete from notes where id < 50"));
        assert!(holder.copy.look_at_log().unwrap() && holder.copy.has_harmless_changes());
        holder.run(mistake);
        assert!(holder.copy.look_at_log().unwrap() && !holder.copy.has_harmless_changes(), "{mistake}");
        assert!(holder.copy.is_suspect(&holder.runtime, FileIdentity::Same).unwrap(), "{mistake}");
    }
}

#[needs("sqlite3")]
#[test]
fn a_small_deletion_need_not_wait_although_the_rows_were_never_counted() {
    let fill = "insert into notes (text) select randomblob(20) from generate_series(1, 20000)";
    for (last_id, is_harmless) in [(30, true), (3_000, false)] {
        let (_, mut successor) = pair(&format!("{TABLES}; {fill}"));
        successor.run(&format!("delete from notes where id <= {last_id}"));
        assert!(successor.copy.look_at_log().unwrap() && !successor.copy.has_harmless_changes());
        assert_eq!(successor.copy.prove_harmless(&successor.runtime).unwrap(), is_harmless);
    }
}

#[needs("sqlite3")]
#[test]
fn a_file_that_is_replaced_after_a_look_is_not_taken_for_the_one_that_was_seen() {
    let (holder, other) = pair(TABLES);
    for server in [holder, other] {
        assert!(server.copy.file.is_some());
        assert_eq!(server.copy.file, server.copy.database.identity());
        fs::copy(server.path(NAME), server.path("new")).unwrap();
        fs::rename(server.path("new"), server.path(NAME)).unwrap();
        assert_ne!(server.copy.file, server.copy.database.identity());
    }
}

#[needs("sqlite3")]
#[test]
fn a_write_to_the_file_that_bypasses_sqlite_is_found() {
    let (mut holder, _) = pair(&format!("{TABLES}; {}; pragma wal_checkpoint(truncate)", STATEMENTS[1]));
    holder.run("create table more (text)");
    holder.settle();
    File::options()
        .write(true)
        .open(holder.path(NAME))
        .unwrap()
        .write_all_at(&[7; 4_096], 5 * 4_096)
        .unwrap();
    holder.copy.look(&holder.runtime).unwrap();
    assert!(holder.copy.is_suspect(&holder.runtime, FileIdentity::Replaced).unwrap());
}

#[needs("sqlite3")]
#[test]
fn a_snapshot_stays_as_it_is_for_a_backup_and_under_another_name() {
    let (mut holder, _) = pair(&format!("{TABLES}; {}", STATEMENTS[2]));
    let change = |holder: &mut Server| {
        for _ in 0..4 {
            holder.run("update notes set text = randomblob(700000)");
            holder.publish();
        }
    };
    let (snapshot, script) = (holder.path(".stead-shop.db.snapshot"), archive_script(&holder.spec));
    let before = fs::read(&snapshot).unwrap();
    let mut backup = Command::new("sh")
        .args(["-c", &script, NAME])
        .current_dir(&holder.directory)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut archive = tar::Archive::new(backup.stdout.take().unwrap());
    let (mut entry, mut saved) = (archive.entries().unwrap().next().unwrap().unwrap(), Vec::new());
    change(&mut holder);
    entry.read_to_end(&mut saved).unwrap();
    assert!(saved == before && entry.path().unwrap().as_os_str() == NAME);
    std::io::copy(&mut archive.into_inner(), &mut std::io::sink()).unwrap();
    assert!(backup.wait().unwrap().success());

    fs::hard_link(&snapshot, holder.path("kept")).unwrap();
    let before = fs::read(&snapshot).unwrap();
    change(&mut holder);
    assert!(fs::read(holder.path("kept")).unwrap() == before);
}

#[needs("sqlite3")]
#[test]
fn wrong_pages_of_a_peer_are_refused() {
    let (mut holder, mut other) = pair(TABLES);
    holder.run(ONE_ROW);
    holder.publish();
    let lies: [Lie; 5] = [
        |_, (_, page)| page[200] ^= 1,
        |_, (_, page)| page.truncate(100),
        |_, (number, _)| *number = u32::MAX,
        |bytes, _| *bytes = u64::MAX,
        |bytes, _| *bytes = 0,
    ];
    for lie in lies {
        let ask = |question| {
            let mut answer = holder.offer.answer(NodeId(2), &question);
            let Answer::Pages { bytes, pages, .. } = &mut answer else { return None };
            lie(bytes, &mut pages[0]);
            Some(answer)
        };
        assert!(fetch(&mut other.copy, Unit::Pages, ask).is_err());
    }
    let asked = Cell::new(0);
    let never_ends = |_| {
        asked.set(asked.get() + 1);
        let (version, pages) = (Version::default(), vec![(0, vec![0; 4_096].into())]);
        Some(Answer::Pages { version, bytes: 4_096, digest: [0; 32], pages, has_more: true })
    };
    assert!(fetch(&mut other.copy, Unit::Pages, never_ends).is_err() && asked.get() == 3);
    other.take(&holder);
    assert_eq!(other.run("select count(*) from notes"), "1");
}

#[needs("sqlite3")]
#[test]
fn false_times_of_a_peer_neither_fill_the_history_nor_get_its_state_restored() {
    let (mut hostile, mut other) = pair(&format!("{TABLES}; {ONE_ROW}"));
    let before_unix_ms = crate::base::clock::unix_ms();
    for false_unix_ms in [2 * before_unix_ms, before_unix_ms - 1, 1] {
        hostile.run(ONE_ROW);
        hostile.settle();
        if let Some((version, _)) = &mut hostile.offer.lock().own {
            version.changes.insert(version.author, false_unix_ms);
        }
        other.take(&hostile);
        other.copy.wait_for_threads();
    }
    assert_eq!(fs::read_dir(other.path("home/history")).unwrap().count(), 1);
    other.restart_agent();
    other.copy.restore(&other.runtime, before_unix_ms).unwrap();
    assert_eq!(other.run("select count(*) from notes"), "1");
}

/// Both have the database that `sql` makes.
fn pair(sql: &str) -> (Server, Server) {
    let (mut holder, mut other) = (Server::new(), Server::new());
    holder.run(sql);
    holder.publish();
    other.take(&holder);
    other.settle();
    (holder, other)
}

impl Server {
    fn new() -> Self {
        Self::at(tempfile::tempdir().unwrap())
    }

    fn at(directory: tempfile::TempDir) -> Self {
        let spec = FilesSpec {
            acknowledged: Vec::new(),
            on: Vec::new(),
            path: directory.path().join(NAME).display().to_string(),
            every_ms: 5_000,
            kind: FilesKind::Sqlite { endpoint: "www".parse().unwrap() },
            intake: Intake { root: true, ..Intake::default() },
        };
        let database = Database::open(&Site::default(), &spec).unwrap();
        let copy = LocalCopy::open(database, directory.path().join("home"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Self { copy, offer: Offer::default(), application: None, runtime, spec, directory }
    }

    fn restart_agent(&mut self) {
        self.copy.wait_for_threads();
        let database = Database::open(&Site::default(), &self.spec).unwrap();
        self.copy = LocalCopy::open(database, self.path("home"));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn run(&mut self, sql: &str) -> String {
        let application = self.application.take().unwrap_or_else(|| Application::start(self));
        self.application.insert(application).run(sql)
    }

    fn own(&self) -> &Snapshot {
        &self.copy.own.as_ref().unwrap().1
    }

    fn whole_copy(&self) -> Snapshot {
        let _ = fs::remove_file(self.path("whole"));
        Application::start(self).run(&format!(".backup --async {}\n", self.path("whole").display()));
        Snapshot::of(File::open(self.path("whole")).unwrap()).unwrap()
    }

    /// Publishes once the time of the file would show any further write.
    fn settle(&mut self) {
        std::thread::sleep(Stamp::SETTLES_AFTER);
        self.publish();
    }

    fn publish(&mut self) {
        self.copy.look(&self.runtime).unwrap();
        self.copy.is_suspect(&self.runtime, FileIdentity::Same).unwrap();
        let sequence = self.copy.version().map_or(0, |version| version.sequence) + 1;
        self.copy.publish(Version { sequence, ..Version::default() }).unwrap();
        let mut offered = self.offer.lock();
        (offered.looked_at, offered.own) = (Some(Instant::now()), self.copy.own.clone());
    }

    /// Returns the bytes that have travelled.
    fn take(&mut self, from: &Self) -> usize {
        self.copy.look(&self.runtime).unwrap();
        assert_ne!(self.copy.live, Live::Changed);
        let bytes = Cell::new(0);
        let ask = |question: Question| {
            let answer = from.offer.answer(NodeId(2), &question);
            bytes.set(bytes.get() + crate::features::files::encode(&answer).len());
            Some(answer)
        };
        let fetched = fetch(&mut self.copy, Unit::Pages, ask).unwrap();
        self.copy.take(&self.runtime, fetched, Origin::Stray).unwrap();
        bytes.get()
    }
}

impl Application {
    fn start(server: &Server) -> Self {
        let mut command = Command::new("sqlite3");
        command.args(["-batch", "-bail", "-cmd", ".timeout 30000", &server.spec.path]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Self(child, output)
    }

    fn run(&mut self, sql: &str) -> String {
        writeln!(self.0.stdin.as_mut().unwrap(), "{sql}\n;\n.print END").unwrap();
        let mut answer = String::new();
        while !answer.ends_with("END\n") {
            assert_ne!(self.1.read_line(&mut answer).unwrap(), 0, "{sql} has failed");
        }
        answer.trim_end_matches("END\n").trim().into()
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.0.wait().unwrap();
    }
}
