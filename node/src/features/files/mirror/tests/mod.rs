//! Two servers with real directories, which call each other directly. rsync judges whether they are equal.

mod backup;
mod division;
mod formats;
mod hostile;
mod oracle;

use std::cell::Cell;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stead_proto::features::files::FilePath;
use stead_proto::features::files::spec::Intake;
use stead_proto::id::NodeId;
use stead_test_attribute::needs;

use super::accounts::Accounts;
use super::copy::{LocalCopy, Settings};
use super::fetch::{self, Listed};
use super::manifest::{self, Manifest};
use super::offer::Offer;
use super::room;
use super::staging::Staging;
use super::take::{self, Cause, Outcome, Target};
use crate::base::attributes::ACCESS_LISTS;
use crate::features::files::omissions::Omission;
use crate::features::files::peer::Peer;

const TWENTY_FILES: &str = "mkdir up; for n in $(seq 20); do seq $n 999 > up/$n; done";

struct Server {
    copy: LocalCopy,
    listed: Option<Listed>,
    /// Of all answers that it has given.
    sent_bytes: Cell<usize>,
    directory: tempfile::TempDir,
}

#[needs(root, "rsync")]
#[test]
fn a_change_of_a_large_file_and_a_rename_cost_only_themselves() {
    let [mut holder, mut standby] =
        servers("mkdir d; head -c 20M /dev/urandom > d/log; truncate -s 1T d/holes");
    assert!(standby.run("du -sm . | cut -f1").parse::<u32>().unwrap() < 25);
    for change in [
        "rm d/holes",
        "echo line >> d/log",
        "printf x | dd of=d/log bs=1M seek=7 conv=notrunc",
        "mv d e",
        "chmod 7 e/log",
        "ln e/log a",
    ] {
        holder.run(change);
        holder.sent_bytes.set(0);
        follow(&mut holder, &mut standby);
        assert!(holder.sent_bytes.get() < 75_000, "{change}: {} bytes", holder.sent_bytes.get());
        assert_equal(&holder.path(), &standby.path());
    }
}

#[needs(root, "rsync")]
#[test]
fn only_what_the_seed_lacks_or_has_wrong_travels() {
    let [mut holder, mut standby] = [1, 2].map(Server::new);
    holder.run("mkdir d; head -c 20M /dev/urandom > d/large; seq 9 | tee d/short linked gone");
    standby.run(&format!("cp -a {} ../seed", holder.path().display()));
    standby.run(
        "cd ../seed; printf 12345678 | dd of=d/large bs=1M seek=7 conv=notrunc; seq 3 > d/short; rm gone; ln -sf /dev/zero linked; echo > extra",
    );
    holder.begin(&standby);
    follow(&mut holder, &mut standby);
    assert!(holder.sent_bytes.get() < 100_000, "{} bytes", holder.sent_bytes.get());
    assert_equal(&holder.path(), &standby.path());
}

#[needs(root, "rsync")]
#[test]
fn a_snapshot_arrives_although_its_blocks_were_overwritten_since() {
    let [mut holder, mut standby] = servers("echo 1 | tee a b");
    holder.run("echo 2 | tee a b");
    holder.publish();
    holder.run("echo 3 > a; rm b");
    assert_eq!(standby.take(&holder, Cause::Following).unwrap(), Outcome::Ready);
    assert_eq!(standby.run("cat a b"), "2\n2");
}

#[needs(root)]
#[test]
fn each_snapshot_is_of_one_instant_while_a_writer_moves_a_file_about() {
    let [mut holder, mut standby] =
        servers("mkdir 0 1 2; echo mail > 0/mail; head -c 3M /dev/urandom > 1/ballast");
    let (top, has_ended) = (holder.path(), AtomicBool::new(false));
    let counts = std::thread::scope(|scope| {
        scope.spawn(|| {
            for step in (0..100_000_u64).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                let [from, to] = [step, step + 1].map(|step| top.join(format!("{}/mail", step % 3)));
                fs::rename(from, to).unwrap();
                drop(fs::File::options().write(true).open(top.join("1/ballast")));
                // Mostly shorter than a pass, and sometimes longer.
                std::thread::sleep(Duration::from_millis(if step % 20 == 0 { 100 } else { 1 }));
            }
        });
        let (mut counts, end) = (Vec::new(), Instant::now() + Duration::from_secs(300));
        while counts.len() < 10 && Instant::now() < end {
            let begun = Instant::now();
            if holder.copy.pass(&[], None).unwrap() {
                holder.copy.conclude(begun).unwrap();
                if holder.copy.publish() && standby.take(&holder, Cause::Following).unwrap() == Outcome::Ready
                {
                    counts.push(standby.run("find . -name mail | wc -l"));
                }
            }
        }
        has_ended.store(true, Ordering::Relaxed);
        counts
    });
    assert_eq!(counts, ["1"; 10]);
}

#[needs(root, "rsync")]
#[test]
fn a_mass_deletion_is_held_and_can_be_restored_after_it_was_accepted() {
    let [mut holder, mut standby] =
        servers(&format!("{TWENTY_FILES}; echo kept > other; chown 7:8 up/1; cp -a . ../before"));
    holder.run("rm -r up; mv other moved");
    holder.publish();
    assert_eq!(standby.take(&holder, Cause::Following).unwrap(), Outcome::Held);
    assert_eq!(standby.run("ls up | wc -l"), "20");
    assert_eq!(standby.take(&holder, Cause::Decision).unwrap(), Outcome::Ready);
    assert_equal(&holder.path(), &standby.path());

    standby.copy.history.thin_out().unwrap();
    let earlier = standby.copy.history.state(standby.copy.history.times()[0]).unwrap();
    let outcome = standby.prepare_changed(&holder, Cause::Restore, |manifest| *manifest = earlier);
    assert_eq!(outcome.unwrap(), Outcome::Ready);
    take::confirm(&mut standby.copy).unwrap();
    assert_equal(&holder.path().with_file_name("before"), &standby.path());
}

#[needs(root)]
#[test]
fn a_slow_deletion_is_held_once_it_has_added_up_even_if_the_agent_restarts() {
    let [mut holder, mut standby] = servers(TWENTY_FILES);
    for (number, outcome) in (1..10).map(|number| (number, Outcome::Ready)).chain([(10, Outcome::Held)]) {
        if number == 5 {
            standby.crash();
            fs::create_dir(take::lost_directory(&standby.copy.settings.home)).expect("that name is free");
        }
        holder.run(&format!("rm up/{number}"));
        holder.publish();
        assert_eq!(standby.take(&holder, Cause::Following).unwrap(), outcome, "{number}");
    }
    assert_eq!(standby.take(&holder, Cause::Decision).unwrap(), Outcome::Ready);
    holder.run("rm up/11");
    follow(&mut holder, &mut standby);
}

#[needs(root)]
#[test]
fn the_compaction_of_a_store_hides_no_deletion_elsewhere() {
    let [mut holder, mut standby] = servers(&format!("{TWENTY_FILES}; mkdir db; seq 5000 > db/1"));
    holder.run("rm -r up db/1; seq 6000 > db/2; touch -d '1 min' db/2");
    holder.publish();
    assert_eq!(standby.take(&holder, Cause::Following).unwrap(), Outcome::Held);
}

#[needs(root, "rsync")]
#[test]
fn an_overdue_deletion_passes_once_its_files_are_kept() {
    let [mut holder, mut standby] = servers(TWENTY_FILES);
    holder.run("mv up ..; echo later > order");
    holder.publish();
    assert_eq!(standby.take(&holder, Cause::Overdue).unwrap(), Outcome::Ready);
    assert_equal(&holder.path(), &standby.path());
    assert_eq!(standby.run("cat ../agent/deleted/*/files/up/* | cksum"), holder.run("cat ../up/* | cksum"));
}

#[needs(root, "rsync")]
#[test]
fn a_pause_reads_only_the_end_of_a_log_and_a_change_before_that_voids_the_snapshot() {
    let [mut holder, mut standby] = servers("head -c 3M /dev/urandom > log");
    holder.run("echo first >> log");
    holder.publish();
    for (change, is_confirmed) in
        [("true", true), ("echo changed | dd of=log bs=1M seek=1 conv=notrunc", false)]
    {
        holder.run(&format!("echo more >> log; {change}"));
        assert!(holder.copy.pass(&[], Some(Instant::now() + Duration::from_secs(600))).unwrap());
        assert_eq!(holder.copy.scanner().unwrap().check_skipped(), is_confirmed);
        follow(&mut holder, &mut standby);
        assert_equal(&holder.path(), &standby.path());
    }
}

#[needs(root)]
#[test]
fn ordinary_work_is_not_held_but_a_link_in_place_of_a_directory_is() {
    for (change, outcome) in [
        ("mv up elsewhere", Outcome::Ready),
        ("mv up elsewhere; ln -s elsewhere up", Outcome::Ready),
        ("cat up/* | gzip > pack; rm up/*; mv pack up; touch -d '1 min' up/pack", Outcome::Ready),
        ("mv up ..; ln -s ../up", Outcome::Held),
        ("echo old | tee up/*; touch -d 2020-01-01 up/*", Outcome::Held),
    ] {
        let [mut holder, mut standby] = servers(TWENTY_FILES);
        holder.run(change);
        holder.publish();
        assert_eq!(standby.take(&holder, Cause::Following).unwrap(), outcome, "{change}");
    }
}

#[needs(root)]
#[test]
fn the_first_server_does_not_give_up_its_own_files_for_a_first_copy() {
    let [mut holder, _] = servers("echo fresh > db");
    let mut first = Server::new(3);
    first.copy.settings.is_first = true;
    first.run("echo years > db");
    holder.publish();
    assert_eq!(first.take(&holder, Cause::Following).unwrap(), Outcome::Held);
    assert_eq!(first.take(&holder, Cause::Decision).unwrap(), Outcome::Ready);
    assert_eq!(first.run("cat db ../agent/trash/*/db"), "fresh\nyears");
}

#[needs(root)]
#[test]
fn a_replaced_first_server_gives_up_what_docker_has_put_into_its_volume() {
    let [lost, mut holder] = servers("echo years > db");
    holder.begin(&lost);
    let mut first = Server::new(3);
    first.copy.settings.is_first = true;
    first.run("echo of the image > db");
    follow(&mut holder, &mut first);
    assert_eq!(first.run("cat db"), "years");
}

#[needs(root, "rsync")]
#[test]
fn an_old_holder_sets_aside_what_it_has_not_sent() {
    let [mut old, mut new] = servers("echo sent > a");
    old.run("echo unsent > b");
    old.crash();
    new.begin(&old);
    follow(&mut new, &mut old);
    assert_eq!(old.run("cat ../agent/lost/*/*"), "unsent");
    assert_equal(&new.path(), &old.path());

    old.begin(&new);
    old.run("rm a");
    follow(&mut old, &mut new);
    assert!(!take::lost_directory(&new.copy.settings.home).exists(), "a planned move loses nothing");
}

#[needs(root, "rsync")]
#[test]
fn a_standby_that_was_changed_or_emptied_is_not_whole_until_it_is_repaired() {
    let [mut holder, mut standby] = servers(TWENTY_FILES);
    for (change, is_usable) in [("echo stray > up/1", true), ("rm -r up", false)] {
        standby.run(change);
        standby.copy.look().unwrap();
        assert_eq!((standby.copy.is_whole(), standby.copy.usable_version().is_some()), (false, is_usable));
        follow(&mut holder, &mut standby);
        assert_equal(&holder.path(), &standby.path());
    }
    assert_eq!(standby.run("cat ../agent/trash/*/up/1"), "stray");
}

#[needs(root)]
#[test]
fn privileges_and_devices_are_findings_and_an_excluded_directory_arrives_empty() {
    let [mut holder, mut standby] = servers(
        "install -m 4755 /dev/null su; mknod null c 1 3; mkdir -p var/cache; echo a > var/cache/a; chown 7 var/cache",
    );
    let found = Vec::from_iter(holder.copy.scanner().unwrap().omissions());
    assert_eq!(found, [(&b"null"[..], Omission::Device), (b"su", Omission::Privileges)]);
    assert_eq!(standby.run("echo * var/*/*; stat -c %a su; stat -c %u var/cache"), "su var var/*/*\n755\n7");

    standby.run("echo own > var/cache/b");
    holder.run("rm -r var/cache");
    follow(&mut holder, &mut standby);
    assert_eq!(standby.run("cat var/cache/b"), "own");
}

#[needs(root)]
#[test]
fn owners_and_acls_follow_by_name() {
    let [mut holder, mut standby] = servers("touch a b; chown 100:200 a; chown 101 b");
    rustix::fs::setxattr(
        holder.path().join("a"),
        ACCESS_LISTS[0],
        &access_list(100),
        rustix::fs::XattrFlags::empty(),
    )
    .unwrap();
    holder.publish();
    let (its, own) = (
        Accounts::parse("app:x:100:\nann:x:101:", "web:x:200:"),
        Accounts::parse("app:x:300:", "web:x:400:"),
    );
    standby
        .prepare_changed(&holder, Cause::Following, |manifest| {
            assert_eq!(own.translate(&its, manifest), [b"b"])
        })
        .unwrap();
    take::confirm(&mut standby.copy).unwrap();
    assert_eq!(standby.run("stat -c %u:%g a b"), "300:400\n101:0");
    let copied = standby.copy.look().unwrap().manifest;
    assert_eq!(copied.inode(b"a").unwrap().attributes[ACCESS_LISTS[0]], access_list(300));
}

#[needs(root, "rsync")]
#[test]
fn a_nearly_full_disk_costs_the_history_and_what_was_staged_but_not_the_copy() {
    let [mut holder, mut standby] = servers("head -c 1M /dev/urandom > a");
    holder.run("head -c 1M /dev/urandom > a");
    follow(&mut holder, &mut standby);
    standby.copy.staging = Some(Staging::new(&standby.copy.scanner().unwrap().top).unwrap());
    let kept = "find ../agent/states ../agent/blocks -type f | wc -l";

    room::give_up(&mut standby.copy, |_| false).unwrap();
    assert_eq!(standby.run(kept), "17");
    room::give_up(&mut standby.copy, |_| true).unwrap();
    assert_eq!(standby.run(kept), "0");
    assert_eq!(standby.run("ls -A"), "a");

    holder.run("echo more >> a");
    follow(&mut holder, &mut standby);
    assert_equal(&holder.path(), &standby.path());
}

/// A holder on which `script` has run, and a standby with its first copy.
fn servers(script: &str) -> [Server; 2] {
    let [mut holder, mut standby] = [1, 2].map(Server::new);
    holder.run(script);
    holder.begin(&standby);
    follow(&mut holder, &mut standby);
    [holder, standby]
}

fn follow(holder: &mut Server, standby: &mut Server) {
    holder.publish();
    assert_eq!(standby.take(holder, Cause::Following).unwrap(), Outcome::Ready);
}

#[track_caller]
fn assert_equal(original: &Path, copy: &Path) {
    let mut rsync = Command::new("rsync");
    rsync.args(["--dry-run", "--itemize-changes", "-aHAX", "--checksum", "--delete", "--modify-window=-1"]);
    let output = rsync.args([original.join(""), copy.join("")]).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && said.is_empty(), "{said}");
}

/// An ACL that lets this user read.
fn access_list(user: u32) -> Vec<u8> {
    let entries = [(1, u32::MAX), (2, user), (4, u32::MAX), (16, u32::MAX), (32, u32::MAX)];
    let entries = entries.into_iter().flat_map(|(tag, id)| [[tag, 0, 4, 0], id.to_le_bytes()]);
    [[2, 0, 0, 0]].into_iter().chain(entries).flatten().collect()
}

fn path(text: &str) -> FilePath {
    text.as_bytes().to_vec().try_into().unwrap()
}

impl Server {
    fn new(id: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let settings = Settings {
            me: NodeId(id),
            is_first: false,
            path: directory.path().canonicalize().unwrap().join("data"),
            home: directory.path().join("agent"),
            seed: directory.path().canonicalize().unwrap().join("seed"),
            exclude: [path("var/cache")].into(),
            intake: Intake { root: true, ..Intake::default() },
            entries_max: stead_proto::limits::FILES_MAX,
        };
        fs::create_dir(&settings.path).unwrap();
        Self { copy: Self::open(settings), listed: None, sent_bytes: Cell::new(0), directory }
    }

    fn open(settings: Settings) -> LocalCopy {
        let offer = Offer::new(&settings.home).into();
        LocalCopy::open(settings, offer)
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.path()).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().into()
    }

    fn crash(&mut self) {
        (self.copy, self.listed) = (Self::open(self.copy.settings.clone()), None);
    }

    fn begin(&mut self, other: &Self) {
        self.copy.look().unwrap();
        self.copy.begin(other.copy.record.version.as_ref(), 0).unwrap();
    }

    fn publish(&mut self) {
        self.copy.look().unwrap();
        self.copy.publish();
    }

    fn as_peer(&self) -> impl Peer {
        |question| {
            let frame = manifest::encode(&self.copy.offer.answer(NodeId(9), &question)).unwrap();
            assert!(frame.len() <= crate::transport::bulk::FRAME_BYTES_MAX);
            self.sent_bytes.update(|bytes| bytes + frame.len());
            manifest::decode(&frame)
        }
    }

    fn prepare_changed(
        &mut self,
        holder: &Self,
        cause: Cause,
        change: impl FnOnce(&mut Manifest),
    ) -> io::Result<Outcome> {
        let (peer, last) = (&holder.as_peer(), self.listed.take());
        let listed = self.listed.insert(fetch::latest(peer, last)?);
        let (version, mut manifest) = (listed.version.clone(), listed.manifest.clone());
        let scope = listed.scope.clone();
        change(&mut manifest);
        take::prepare(
            &mut self.copy,
            Target { version, manifest, scope, cause, peer, end: Instant::now() + Duration::from_secs(600) },
        )
    }

    fn take(&mut self, holder: &Self, cause: Cause) -> io::Result<Outcome> {
        let outcome = self.prepare_changed(holder, cause, |_| ())?;
        if outcome == Outcome::Ready {
            take::confirm(&mut self.copy)?;
        }
        Ok(outcome)
    }
}
