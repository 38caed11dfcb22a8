//! What applications do to a shared directory beside writing files, and what the server that only follows must not do to the writer.

use std::cell::Cell;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::time::SystemTime;

use stead_proto::id::NodeId;

use super::oracle::Pair;
use super::{Braking, Server, make_directory, read_all, servers, settle};
use crate::features::files::layout::{Item, Shape};
use crate::features::files::trash::{JOURNAL, Trash};

#[test]
fn a_touch_reaches_the_other_server_without_a_copy() {
    let mut pair = Pair::new();
    pair.all[0].write_old("session", "cart");
    pair.settle();
    let inode = pair.all[1].path("session").metadata().unwrap().ino();

    touch(&pair.all[0], "session");
    pair.settle();

    let [there, here] = [0, 1].map(|at| pair.all[at].path("session").metadata().unwrap());
    assert_eq!((here.mtime(), here.ino()), (there.mtime(), inode));
}

#[test]
fn a_session_in_use_survives_the_cleanup_of_a_server_that_was_cut_off() {
    let mut pair = Pair::new();
    pair.all[0].write_old("session", "cart");
    pair.settle();

    touch(&pair.all[0], "session");
    fs::remove_file(pair.all[1].path("session")).unwrap();
    pair.all[1].replica.scan(Braking::Off).unwrap();
    pair.settle();

    assert!(pair.all.iter().all(|server| server.path("session").exists()));
}

#[test]
fn a_renamed_directory_leaves_nothing_behind_whichever_server_renames_it() {
    for writer in [0, 1] {
        let mut pair = Pair::new();
        make_directory(&pair.all[0].path("old"));
        pair.all[0].write("old/deep/page", "text");
        pair.settle();

        fs::rename(pair.all[writer].path("old"), pair.all[writer].path("new")).unwrap();
        pair.settle();

        assert!(
            pair.all
                .iter()
                .all(|server| !server.path("old").exists() && server.path("new/deep/page").exists())
        );
    }
}

#[test]
fn a_directory_that_comes_and_goes_between_two_scans_leaves_nothing_behind() {
    let mut pair = Pair::new();
    pair.all[0].write("upload/part", "1");
    pair.all[0].replica.glance();
    pair.round(1);
    assert!(pair.all[1].path("upload/part").exists());

    fs::remove_dir_all(pair.all[0].path("upload")).unwrap();
    pair.settle();

    assert!(!pair.all[1].path("upload").exists());
}

#[test]
fn a_write_shows_under_all_names_of_a_file() {
    let mut pair = Pair::new();
    pair.all[0].write("one", "first");
    fs::hard_link(pair.all[0].path("one"), pair.all[0].path("two")).unwrap();
    pair.settle();

    fs::write(pair.all[0].path("one"), "second").unwrap();
    pair.settle();

    assert_eq!(pair.all[1].files()["two"], "second");
}

#[test]
fn a_standby_that_crashes_brings_back_no_older_file_and_no_deleted_one() {
    let mut pair = Pair::new();
    pair.all[0].write("session", "first");
    pair.all[0].write("logged-out", "first");
    pair.settle();
    pair.crash(1);

    pair.all[0].write("session", "second");
    fs::remove_file(pair.all[0].path("logged-out")).unwrap();
    pair.settle();

    assert!(pair.all.iter().all(|server| server.files() == [("session".into(), "second".into())].into()));
}

#[test]
fn a_holder_that_returns_from_a_power_cut_does_not_replace_what_its_successor_has_written() {
    let mut pair = Pair::new();
    pair.all[0].write("session", "before the cut");
    pair.settle();
    pair.crash(0);

    pair.holder = 1;
    pair.all[1].write("session", "after the cut");
    pair.round(1);
    pair.settle();

    assert!(
        pair.all.iter().all(|server| server.files() == [("session".into(), "after the cut".into())].into())
    );
}

#[test]
fn after_an_upgrade_a_private_directory_is_private_on_both_servers() {
    let mut all = servers::<2>();
    all[0].write("private/key", "secret");
    fs::set_permissions(all[0].path("private"), Permissions::from_mode(0o700)).unwrap();
    settle(&mut all);

    let mut pair = Pair { all, holder: 0 };
    pair.settle();

    assert_eq!([0, 1].map(|at| pair.all[at].path("private").metadata().unwrap().mode() & 0o777), [0o700; 2]);
}

#[test]
fn a_link_within_the_directory_is_copied_and_one_that_leads_out_is_named() {
    let mut pair = Pair::new();
    symlink("2027", pair.all[0].path("latest")).unwrap();
    symlink("../outside", pair.all[0].path("out")).unwrap();
    pair.settle();

    assert_eq!(["latest", "out"].map(|name| pair.all[1].path(name).is_symlink()), [true, false]);
    assert_eq!(pair.all[0].skipped(), 1);
}

#[test]
fn a_peer_can_make_no_link_that_leads_out() {
    let pair = Pair::new();
    let shape = Some(Shape::Link { target: "../outside".into() });
    let item = Item { version: vec![(NodeId(9), 1)], shape, modified_unix_ms: None };

    assert!(pair.all[1].replica.take_items(vec![(Vec::from("out").try_into().unwrap(), item)]).is_err());
    pair.all[1].replica.arrange().unwrap();
    assert!(!pair.all[1].path("out").is_symlink());
}

#[test]
fn the_links_and_empty_directories_of_a_mistake_are_held_and_come_back() {
    let mut pair = Pair::new();
    (0..30).for_each(|number| pair.all[0].write(&format!("2027/{number}"), &number.to_string()));
    make_directory(&pair.all[0].path("2027/empty"));
    symlink("1", pair.all[0].path("2027/cover")).unwrap();
    pair.settle();
    let is_whole =
        |server: &Server| server.path("2027/empty").is_dir() && server.path("2027/cover").is_symlink();

    fs::remove_dir_all(pair.all[0].path("2027")).unwrap();
    settle(&mut pair.all);
    assert!(is_whole(&pair.all[1]));

    pair.all[0].replica.reject(7).unwrap();
    pair.settle();
    assert!(pair.all.iter().all(|server| is_whole(server) && server.files().len() == 30));
}

#[test]
fn on_a_tight_disk_the_oldest_days_of_the_trash_go_first_and_the_quota_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    for day in ["2027-01-01", "2027-01-02", "2027-01-03"] {
        fs::create_dir_all(directory.path().join(day).join("d")).unwrap();
        fs::write(directory.path().join(day).join("d/picture"), "old").unwrap();
    }
    fs::write(directory.path().join("2027-01-02").join(JOURNAL), "").unwrap();
    let looks = Cell::new(0);

    Trash(directory.path().into()).give_way_while(|| looks.replace(looks.get() + 1) < 2);

    let left = Vec::from_iter(read_all(directory.path()).into_keys());
    assert_eq!(left, ["2027-01-02/.stead-journal", "2027-01-03/d/picture"]);
}

fn touch(server: &Server, name: &str) {
    File::open(server.path(name)).unwrap().set_modified(SystemTime::now()).unwrap();
}
