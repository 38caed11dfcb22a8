//! The archive of a mirror, and its proof.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::fs::{XattrFlags, setxattr};
use stead_proto::features::files::standstill::Age;
use stead_test_attribute::needs;

use super::{Accounts, Server, assert_equal, follow, servers};
use crate::base::attributes::ACCESS_LISTS;
use crate::features::files::mirror::archive::{Mirrors, Request};
use crate::features::files::mirror::pin::Pin;
use crate::features::files::mirror::{proof, tar_stream};

const ALL_KINDS: &str =
    "mkdir -m 700 a empty; head -c 1M /dev/urandom > a/b; ln a/b c; ln -s x d; mkfifo e; chown -R 7:8 a";
const NOBODY: u32 = 65_534;

#[needs(root, "rsync")]
#[test]
fn a_backup_has_all_metadata() {
    let [mut holder, mut standby] = servers(ALL_KINDS);
    holder.run(
        r#"long=$(seq -s '' 99); mkdir -p $long/$long; ln -s $long/$long far; ln c $long/$long/link; touch a.b 'two  blanks ' "$(printf 'Icon\r')"
        touch -d '1960-01-01 00:00:00.25' early; echo big > owner; chown 3000000000:3000000000 owner; echo end | dd of=holes bs=1M seek=9"#,
    );
    let file = holder.path().join("c");
    setxattr(&file, "user.a=b%", b"text\n\0", XattrFlags::empty()).unwrap();
    setxattr(&file, ACCESS_LISTS[0], &super::access_list(4_321), XattrFlags::empty()).unwrap();
    follow(&mut holder, &mut standby);

    back_up(&standby);
    assert_equal(&standby.path(), &unpack(&standby));
    assert_eq!(prove(&standby), Ok(()));
    assert!(standby.run("stat -c %s ../tar").parse::<u32>().unwrap() < 2 << 20, "holes take no room");
}

#[needs(root, "rsync")]
#[test]
fn a_standby_keeps_following_while_a_backup_reads_the_state_before() {
    let [mut holder, mut standby] =
        servers(&format!("{ALL_KINDS}; seq 99999 | tee gone > grows; cp -a . ../before"));
    let (pin, _) = pin(&standby).unwrap();
    for change in
        ["head -c 1M /dev/urandom > c; rm gone", "mv a moved; echo more >> grows", "rm -r moved grows c"]
    {
        holder.run(change);
        follow(&mut holder, &mut standby);
        assert_equal(&holder.path(), &standby.path());
    }
    write(&standby, &pin).unwrap();
    assert_equal(&holder.path().with_file_name("before"), &unpack(&standby));
}

#[needs(root, "rsync")]
#[test]
fn the_last_server_is_backed_up_while_its_application_overwrites_and_deletes() {
    let [mut holder, _] = servers(&format!("{ALL_KINDS}; seq 999 > session; cp -a . ../before"));
    let (pin, _) = pin(&holder).unwrap();
    holder.run("head -c 1M /dev/urandom > c; rm session; touch upload");
    holder.publish();
    write(&holder, &pin).unwrap();
    assert_equal(&holder.path().with_file_name("before"), &unpack(&holder));
    assert_eq!(prove(&holder), Ok(()));
}

#[needs(root, "rsync")]
#[test]
fn an_old_file_that_vanishes_fails_one_backup_of_the_last_server_and_not_the_next() {
    let [mut holder, _] = servers("seq 999 > a; seq 888 > b; touch -d 2020-01-01 a b");
    let (first, _) = pin(&holder).unwrap();
    holder.run("rm a; cp -a . ../before");
    let error = write(&holder, &first).unwrap_err();
    assert!(error.to_string().starts_with("\"a\": it has changed during the backup"), "{error}");

    holder.publish();
    let (second, _) = pin(&holder).unwrap();
    holder.run("rm b");
    write(&holder, &second).unwrap();
    assert_equal(&holder.path().with_file_name("before"), &unpack(&holder));
}

#[needs(root)]
#[test]
fn a_copy_that_stands_still_tells_its_age_and_one_that_was_never_current_gives_no_backup() {
    let [_, standby] = servers(ALL_KINDS);
    let asked_at = Instant::now() + Duration::from_secs(300);
    let request = Request { asked_at, patience: Duration::ZERO, is_wanted: &|| true };
    assert!(request.pin(&standby.copy.offer).is_err());
    standby.copy.offer.lock().current_at = Some(asked_at - Duration::from_secs(300));
    assert_eq!(request.pin(&standby.copy.offer).unwrap().1, Age::Ms(300_000));
}

#[needs(root)]
#[tokio::test]
async fn a_backup_has_what_was_written_just_before_it() {
    let [mut holder, mut standby] = servers("");
    standby.copy.offer.lock().current_at = Some(Instant::now());
    holder.run("echo confirmed > order");
    let (mirrors, name) = (Mirrors::default(), "data".parse().unwrap());
    mirrors.add(&name, &standby.copy.offer);
    let mut archive = mirrors.archive(&name).unwrap();

    follow(&mut holder, &mut standby);
    standby.copy.offer.lock().current_at = Some(Instant::now());
    let mut all = Vec::new();
    while let Some(chunk) = archive.read().await.unwrap() {
        all.extend(chunk);
    }
    fs::write(standby.path().with_file_name("tar"), all).unwrap();
    assert_eq!(standby.run("tar --extract --to-stdout --file ../tar ./order"), "confirmed");
    assert_eq!(archive.age(), Age::Ms(0));
}

#[needs(root)]
#[test]
fn the_proof_fails_for_an_archive_that_has_lost_anything() {
    let [_, standby] = servers(ALL_KINDS);
    back_up(&standby);
    standby.run("head -c 1024 ../tar > ../header");
    for loss in ["", "--exclude=empty", "--mode=go-r", "--owner=0", "--mtime=@7", "--hard-dereference"] {
        standby.run(&format!("tar --create --format=posix {loss} . | cat ../header - > ../tar"));
        let proven = prove(&standby).map_err(|error| error.contains("differ"));
        assert_eq!(proven, if loss.is_empty() { Ok(()) } else { Err(true) }, "{loss}");
    }
}

#[needs(root)]
#[test]
fn the_proof_fails_for_an_archive_without_its_access_lists_or_attributes() {
    let [mut holder, mut standby] = servers(ALL_KINDS);
    holder.run("mkdir -p var/cache; touch var/cache/page");
    for name in ["c", "empty", "var/cache/page"] {
        let path = holder.path().join(name);
        setxattr(&path, "user.type, or 7 more", b"text", XattrFlags::empty()).unwrap();
        let list = ACCESS_LISTS[usize::from(path.is_dir())];
        setxattr(&path, list, &super::access_list(4_321), XattrFlags::empty()).unwrap();
    }
    follow(&mut holder, &mut standby);
    back_up(&standby);
    assert_eq!(prove(&standby), Ok(()));
    standby.run("head -c 1024 ../tar > ../header");
    for (kept, is_whole) in [("--acls --xattrs", true), ("--acls", false), ("--xattrs", false)] {
        standby
            .run(&format!("tar --create --format=posix --exclude=cache {kept} . | cat ../header - > ../tar"));
        let proven = prove(&standby).map_err(|error| error.contains("ACLs or attributes differ"));
        assert_eq!(proven, if is_whole { Ok(()) } else { Err(true) }, "{kept}");
    }
}

/// Writes `tar` beside the directory.
pub(super) fn back_up(server: &Server) {
    write(server, &pin(server).unwrap().0).unwrap();
}

pub(super) fn pin(server: &Server) -> io::Result<(Arc<Pin>, Age)> {
    let asked_at = Instant::now();
    server.copy.offer.lock().current_at = Some(asked_at);
    Request { asked_at, patience: Duration::ZERO, is_wanted: &|| true }.pin(&server.copy.offer)
}

/// Compares all that an archive can have: it has no socket, and no hard link of a pipe.
#[track_caller]
pub(super) fn assert_restores(server: &Server, original: &Path) {
    let mut rsync = Command::new("rsync");
    rsync.args([
        "--dry-run",
        "--itemize-changes",
        "-rlptgoHAX",
        "--checksum",
        "--delete",
        "--modify-window=-1",
    ]);
    let output = rsync.args([original.join(""), unpack(server).join("")]).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(said.lines().all(|line| line.starts_with("skipping non-regular file")), "{said}");
}

pub(super) fn prove(server: &Server) -> Result<(), String> {
    let (scratch, mut shell) = (tempfile::tempdir().unwrap(), Command::new("sh"));
    chown(&scratch, Some(NOBODY), Some(NOBODY)).unwrap();
    shell.args(["-ec", &proof::UNPACK.concat()]).current_dir(&scratch).env("LC_ALL", "C");
    shell.uid(NOBODY).gid(NOBODY).stdin(File::open(server.path().with_file_name("tar")).unwrap());
    let output = shell.output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

fn write(server: &Server, pin: &Pin) -> io::Result<()> {
    let mut file = File::create(server.path().with_file_name("tar"))?;
    tar_stream::write(&server.copy.offer, pin, &Accounts::of_this_server(), &mut file)
}

/// As `stead restore` does.
fn unpack(server: &Server) -> std::path::PathBuf {
    server.run("mkdir ../restored; tar --extract --acls --xattrs --xattrs-include='user.*' --directory ../restored --file ../tar");
    server.path().with_file_name("restored")
}
