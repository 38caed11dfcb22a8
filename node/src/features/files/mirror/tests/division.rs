//! One store of a mirror does not stop the copy of another.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stead_proto::features::files::outlook::DATABASE_BYTES_MAX;
use stead_proto::features::files::standstill::Age;
use stead_test_attribute::needs;

use super::{Cause, Outcome, Server, assert_equal, backup, path, servers};
use crate::features::files::messages::{Answer, Question};
use crate::features::files::mirror::capture::{Capture, Captured};
use crate::features::files::mirror::growth;
use crate::features::files::mirror::narrowing::{Demand, Narrowing};
use crate::features::files::mirror::scope::Scope;
use crate::features::jobs::Writers;

const ENTRIES_MAX: usize = 30;
const SHOP: &str =
    "mkdir -p site/db site/up; sqlite3 site/db/shop.db 'create table t (a)'; touch site/up/first";
const ADD_ROW: &str = "sqlite3 site/db/shop.db 'insert into t values (1)'";
const COUNT_ROWS: &str = "sqlite3 -readonly site/db/shop.db 'select count(*) from t'";
const TOO_MANY: &str = "for n in $(seq 40); do echo $n > site/up/$n; done";

/// What the thread of a holder has for its snapshots. No job runs, so none can be paused.
struct Publisher {
    narrowing: Narrowing,
    capture: Capture,
    writers: Writers,
}

#[needs(root, "rsync", "sqlite3")]
#[test]
fn too_many_uploads_do_not_stop_the_database_and_follow_again_once_they_are_fewer() {
    let ([mut holder, mut standby], mut publisher) = crowded(SHOP, TOO_MANY);
    for rows in ["1", "2"] {
        holder.run(ADD_ROW);
        publisher.follow(&mut holder, &mut standby);
        assert_eq!(standby.run(COUNT_ROWS), rows);
    }
    assert_eq!(standby.run("ls site/up"), "first", "the uploads are of one instant");
    let problem = publisher.narrowing.problem("data", holder.copy.scanner().unwrap().scope()).unwrap();
    assert!(problem.starts_with("copies only the SQLite databases of data: it has more than"), "{problem}");

    holder.run("rm site/up/[123]?");
    publisher.narrowing.next_try = Instant::now();
    publisher.follow(&mut holder, &mut standby);
    assert_equal(&holder.path(), &standby.path());
}

#[needs(root, "sqlite3")]
#[test]
fn a_database_among_too_many_files_follows_with_its_journal() {
    let ([mut holder, mut standby], mut publisher) =
        crowded("sqlite3 shop.db 'create table t (a)'; touch first", "touch $(seq 40)");
    for (change, names) in [
        ("echo hot > shop.db-journal", "first shop.db shop.db-journal"),
        ("rm shop.db-journal", "first shop.db"),
    ] {
        holder.run(change);
        publisher.follow(&mut holder, &mut standby);
        assert_eq!(standby.run("echo *"), names);
    }
}

#[needs(root, "sqlite3")]
#[test]
fn a_copy_that_lacks_a_part_is_called_no_newer_and_so_is_its_backup() {
    let ([mut holder, mut standby], mut publisher) = crowded(SHOP, TOO_MANY);
    publisher.follow(&mut holder, &mut standby);
    let Answer::Mirror(state) = holder.copy.offer.answer(standby.copy.settings.me, &Question::Version) else {
        panic!()
    };
    assert_eq!(state.age_ms, None);
    assert_eq!(backup::pin(&standby).unwrap().1, Age::PartlyOld);
    assert!(backup::pin(&holder).is_err(), "that backup would have no uploads");
}

#[needs(root, "rsync", "sqlite3")]
#[test]
fn a_holder_beyond_the_limit_follows_after_a_takeover_and_keeps_each_upload_that_it_had_not_sent() {
    let ([mut old, mut new], mut publisher) = crowded(SHOP, &format!("{TOO_MANY}; sleep 0.1; {ADD_ROW}"));
    publisher.follow(&mut old, &mut new);
    old.crash();
    new.begin(&old);
    super::follow(&mut new, &mut old);
    assert_equal(&new.path(), &old.path());
    assert_eq!(old.run("ls ../agent/lost/*/site/up | wc -l"), "40");
}

#[needs(root, "sqlite3")]
#[test]
fn a_part_is_no_first_copy_and_does_not_suffice_for_a_planned_move() {
    let ([mut holder, mut standby], mut publisher) = crowded(SHOP, TOO_MANY);
    publisher.follow(&mut holder, &mut standby);
    let refused = Server::new(3).take(&holder, Cause::Following).unwrap_err();
    assert!(refused.to_string().contains("only a part"), "{refused}");
    assert!(publisher.capture(&mut holder, Demand::Everything).is_err());
}

#[needs(root)]
#[test]
fn an_unknown_store_is_never_divided() {
    let ([mut holder, _], mut publisher) =
        crowded("mkdir log data; touch log/1 data/1", "cd data; touch $(seq 40)");
    assert!(publisher.capture(&mut holder, Demand::AsMuchAsPossible).is_err());
    assert!(holder.copy.scanner().unwrap().scope().is_whole());
}

#[needs(root, "rsync", "sqlite3")]
#[test]
fn a_database_that_never_rests_does_not_stop_the_uploads() {
    let [mut holder, mut standby] = servers(&format!("{SHOP}; head -c 40M /dev/urandom >> site/db/shop.db"));
    let before = standby.run("cksum site/db/shop.db");
    let database = File::options().write(true).open(holder.path().join("site/db/shop.db")).unwrap();
    let mut publisher = Publisher::new(&holder);
    let has_ended = AtomicBool::new(false);
    holder.run("touch site/up/second");
    database.write_all_at(b"row", 1 << 20).unwrap();
    let captured = std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..1_000_000_u64).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                database.write_all_at(&number.to_le_bytes(), 1 << 20).unwrap();
                std::thread::sleep(Duration::from_micros(200));
            }
        });
        // On a busy machine, the writer may be kept from running during one whole pass.
        let end = Instant::now() + Duration::from_secs(120);
        let mut captured = None;
        while Instant::now() < end && captured.is_none() {
            let result = publisher.capture(&mut holder, Demand::AsMuchAsPossible).ok();
            let scope = holder.copy.scanner().unwrap().scope().clone();
            captured = (result == Some(Captured::Taken) && !scope.is_whole()).then_some(scope);
        }
        has_ended.store(true, Ordering::Relaxed);
        captured
    });
    assert_eq!(captured, Some(Scope::Without([path("site/db/shop.db")].into())));
    holder.copy.publish();
    assert_eq!(standby.take(&holder, Cause::Following).unwrap(), Outcome::Ready);
    assert_eq!(standby.run("echo site/up/*"), "site/up/first site/up/second");
    assert_eq!(standby.run("cksum site/db/shop.db"), before);

    publisher.narrowing.next_try = Instant::now();
    publisher.capture.next_pause = Instant::now();
    publisher.follow(&mut holder, &mut standby);
    assert_equal(&holder.path(), &standby.path());
}

#[needs(root, "sqlite3")]
#[test]
fn a_large_database_and_new_files_are_noticed_before_they_stop_anything() {
    let bytes = DATABASE_BYTES_MAX + 4_096;
    let [mut holder, _] = servers(&format!(
        "sqlite3 shop.db 'create table t (a)'; truncate -s {bytes} shop.db film; touch $(seq 70); touch -d '8 days ago' old shop.db film"
    ));
    let manifest = holder.copy.look().unwrap().manifest;
    let now_unix_ms = crate::base::clock::unix_ms();
    let found = growth::measure(&holder.copy.scanner().unwrap().top, &manifest, 0, now_unix_ms);
    assert_eq!(found.large_database.as_deref(), Some("shop.db"));
    assert_eq!(found.entries_per_day, 10);
}

/// Two servers with what `script` makes. Then `growth` takes the holder beyond its limit.
fn crowded(script: &str, growth: &str) -> ([Server; 2], Publisher) {
    let [mut holder, mut standby] = servers(script);
    holder.copy.settings.entries_max = ENTRIES_MAX;
    standby.copy.settings.entries_max = ENTRIES_MAX;
    holder.run(growth);
    let publisher = Publisher::new(&holder);
    ([holder, standby], publisher)
}

impl Publisher {
    fn new(holder: &Server) -> Self {
        let run_dir = holder.directory.path().join("run");
        let writers = Writers::new(&run_dir, &"www".parse().unwrap(), &"data".parse().unwrap());
        Self { narrowing: Narrowing::new(), capture: Capture::new(), writers }
    }

    fn capture(&mut self, holder: &mut Server, demand: Demand) -> std::io::Result<Captured> {
        self.narrowing.capture(&mut self.capture, &mut holder.copy, &self.writers, Duration::ZERO, demand)
    }

    #[track_caller]
    fn follow(&mut self, holder: &mut Server, standby: &mut Server) {
        assert_eq!(self.capture(holder, Demand::AsMuchAsPossible).unwrap(), Captured::Taken);
        holder.copy.publish();
        assert_eq!(standby.take(holder, Cause::Following).unwrap(), Outcome::Ready);
    }
}
