//! What a shared directory copies beside the contents of its files, and what it says of the rest.

use std::cell::Cell;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stead_test_attribute::needs;

use super::{Answer, Follower, NOBODY, Peer, Question, Server, id, make_directory, servers, settle};
use crate::features::files::empty_directories::Followed;

#[test]
fn empty_directories_come_and_go_with_those_of_the_holder() {
    let [mut holder, mut standby] = servers();
    ["refs", "refs/tags", "lock"].iter().for_each(|name| make_directory(&holder.path(name)));
    make_directory(&standby.path("own"));
    let mut follow = |holder: &mut Server| {
        holder.scan();
        standby.scan();
        let peer = |question| Some(holder.replica.answer(&question));
        Followed::load(standby.directory.path()).follow(&standby.replica.tree().unwrap(), 0, &peer).unwrap();
        ["refs/tags", "lock", "own"].map(|name| standby.path(name).is_dir())
    };
    assert_eq!(follow(&mut holder), [false, false, true]);
    holder.replica.is_holder.store(true, Ordering::Relaxed);
    assert_eq!(follow(&mut holder), [true, true, true]);
    fs::remove_dir(holder.path("lock")).unwrap();
    assert_eq!(follow(&mut holder), [true, false, true]);
}

#[test]
fn of_a_file_that_has_grown_only_the_last_chunk_travels() {
    struct Counting<'a>(&'a Server, Cell<usize>);
    impl Peer for Counting<'_> {
        fn ask(&self, question: Question) -> Option<Answer> {
            let answer = self.0.replica.answer(&question);
            self.1.update(|chunks| chunks + usize::from(matches!(answer, Answer::Data(_))));
            Some(answer)
        }

        fn sends_differences(&self) -> bool {
            true
        }
    }
    let mut all = servers::<2>();
    all[0].write("log", &"0123456789".repeat(200_000));
    settle(&mut all);
    all[0].write("log", &"0123456789".repeat(200_001));
    all[0].scan();
    let (peer, end) = (Counting(&all[0], Cell::new(0)), Instant::now() + Duration::from_secs(60));
    Follower::default().pull(&all[1].replica, (id(0), &[].into()), &peer, end);
    assert!(peer.1.get() == 1 && all[0].files() == all[1].files());
}

#[test]
fn what_is_not_copied_is_named_until_it_is_acknowledged() {
    let [mut server] = servers();
    for (name, content) in [("a.db", "SQLite format 3\0"), ("hooks/update", "#!/bin/sh"), ("picture", "GIF")]
    {
        server.write(name, content);
        fs::set_permissions(server.path(name), Permissions::from_mode(0o755)).unwrap();
    }
    symlink("picture", server.path("link")).unwrap();
    server.scan();
    let named = |acknowledged: &[String], databases: &[&str]| {
        Vec::from_iter(
            server.replica.omissions(acknowledged, databases).omitted.into_iter().map(|one| one.path),
        )
    };
    assert_eq!(named(&[], &[]), ["a.db", "hooks/update", "link"]);
    assert_eq!(named(&["hooks".into(), "lin".into()], &["a.db"]), ["link"]);
}

#[needs(root)]
#[test]
fn a_user_who_writes_by_the_group_can_change_his_file_on_the_other_server() {
    for (top_mode, file_mode, findings) in [(0o2775, 0o664, 0), (0o755, 0o644, 1)] {
        let mut all = servers::<2>();
        fs::set_permissions(all[0].path(""), Permissions::from_mode(top_mode)).unwrap();
        all[0].write("avatar", "old");
        fs::set_permissions(all[0].path("avatar"), Permissions::from_mode(0o644)).unwrap();
        chown(all[0].path("avatar"), Some(33), Some(NOBODY)).unwrap();
        settle(&mut all);
        let modes = [0, 1].map(|at| fs::metadata(all[at].path("avatar")).unwrap().mode() & 0o777);
        assert_eq!((modes, all[0].skipped()), ([0o644, file_mode], findings));
    }
}
