//! The archive of a mirror, and its proof.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::fs::{XattrFlags, setxattr};
use stead_proto::features::files::spec::{Mirror, Owners};
use stead_test_attribute::needs;

use super::{Server, assert_equal, servers};
use crate::base::attributes::ACCESS_LISTS;
use crate::features::files::mirror::archive::{self, Marker};
use crate::features::files::tree::Tree;

const ALL_KINDS: &str =
    "mkdir -m 700 a empty; head -c 1M /dev/urandom > a/b; ln a/b c; ln -s x d; mkfifo e; chown -R 7:8 a";
const NOBODY: u32 = 65_534;

#[needs(root, "rsync")]
#[test]
fn a_backup_has_all_metadata_and_fails_if_the_directory_changes_meanwhile() {
    let [_, standby] = servers(ALL_KINDS);
    let file = standby.path().join("c");
    setxattr(&file, "user.type", b"text", XattrFlags::empty()).unwrap();
    setxattr(&file, ACCESS_LISTS[0], &super::access_list(4_321), XattrFlags::empty()).unwrap();
    assert!(command(&standby).is_err(), "nothing says that it is current");

    back_up(&standby);
    standby.run("mkdir ../restored; tar --extract --acls --xattrs --directory ../restored --file ../tar");
    assert_equal(&standby.path(), &standby.path().with_file_name("restored"));

    let (mut command, _lock) = command(&standby).unwrap();
    assert!(!Marker::open(&standby.copy.settings.home).unwrap().try_lock());
    let mut running = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    running.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    standby.run("touch empty/late");
    assert!(!running.wait_with_output().unwrap().status.success());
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
    let [_, standby] = servers(ALL_KINDS);
    standby.run("mkdir -p var/cache; touch var/cache/page");
    for name in ["c", "empty", "var/cache/page"] {
        let path = standby.path().join(name);
        setxattr(&path, "user.type, or 7 more", b"text", XattrFlags::empty()).unwrap();
        let list = ACCESS_LISTS[usize::from(path.is_dir())];
        setxattr(&path, list, &super::access_list(4_321), XattrFlags::empty()).unwrap();
    }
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
    Marker::open(&server.copy.settings.home).unwrap().set_current(Some(Duration::ZERO)).unwrap();
    let output = command(server).unwrap().0.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    fs::write(server.path().with_file_name("tar"), output.stdout).unwrap();
}

pub(super) fn prove(server: &Server) -> Result<(), String> {
    let (scratch, mut shell) = (tempfile::tempdir().unwrap(), Command::new("sh"));
    chown(&scratch, Some(NOBODY), Some(NOBODY)).unwrap();
    shell.args(["-ec", &archive::UNPACK.concat()]).current_dir(&scratch).env("LC_ALL", "C");
    shell.uid(NOBODY).gid(NOBODY).stdin(File::open(server.path().with_file_name("tar")).unwrap());
    let output = shell.output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

fn command(server: &Server) -> io::Result<(Command, File)> {
    let tree = Tree::open(&server.path(), server.copy.settings.intake).unwrap();
    let mirror =
        Mirror { endpoint: "www".parse().unwrap(), exclude: vec!["var/cache".into()], owners: Owners::Names };
    let (command, lock) = archive::command(tree, &mirror, &server.copy.settings.home)?;
    Ok((command.into_std(), lock))
}
