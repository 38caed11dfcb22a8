//! What a shared directory copies beside the contents of its files, and what it says of the rest.

use std::cell::Cell;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_test_attribute::needs;

use super::{Answer, Follower, Peer, Question, Server, id, make_directory, servers, settle};
use crate::features::files::empty_directories::Followed;
use crate::features::files::scripts::Scripts;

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
    server.write("more", "");
    fs::hard_link(server.path("more"), server.directory.path().join("outside")).unwrap();
    server.scan();
    let named = |acknowledged: &[String], databases: &[&str]| {
        Vec::from_iter(
            server.replica.omissions(acknowledged, databases).omitted.into_iter().map(|one| one.path),
        )
    };
    assert_eq!(named(&[], &[]), ["a.db", "hooks/update", "link"]);
    assert_eq!(named(&["hooks".into(), "lin".into()], &["a.db"]), ["link", "more"]);
}

#[needs(root)]
#[test]
fn a_user_who_writes_by_the_group_can_change_his_file_on_the_other_server() {
    for (top_mode, own_mode, file_mode, findings) in
        [(0o2775, 0o644, 0o664, 0), (0o755, 0o644, 0o644, 1), (0o2775, 0o604, 0o624, 1)]
    {
        let mut all = servers::<2>();
        fs::set_permissions(all[0].path(""), Permissions::from_mode(top_mode)).unwrap();
        all[0].write("avatar", "old");
        fs::set_permissions(all[0].path("avatar"), Permissions::from_mode(own_mode)).unwrap();
        chown(all[0].path("avatar"), Some(33), Some(33)).unwrap();
        settle(&mut all);
        let modes = [0, 1].map(|at| fs::metadata(all[at].path("avatar")).unwrap().mode() & 0o777);
        assert_eq!((modes, all[0].skipped()), ([own_mode, file_mode], findings));
    }
}

#[test]
fn a_new_script_is_reported_and_set_aside_but_not_one_that_was_there_or_is_acknowledged() {
    const SCRIPT: &str = "<?php phpinfo();";
    let [mut server] = servers();
    let spec = FilesSpec {
        on: Vec::new(),
        path: server.path("").display().to_string(),
        every_ms: 1_000,
        kind: FilesKind::Directory,
        intake: Intake::default(),
        acknowledged: vec!["up/mine".into()],
    };
    let (name, home) = ("uploads".parse().unwrap(), server.directory.path().join("kept"));
    // Each look is by a new agent.
    let look = |server: &mut Server| {
        server.scan();
        let (mut scripts, tree) = (Scripts::load(&spec, &home), server.replica.tree().unwrap());
        server.replica.with_index(|index| {
            scripts.update(&tree, index.contents().map(|(path, content)| (path, content.hash.as_slice())));
        });
        scripts
    };
    server.write("views/a.php", SCRIPT);
    server.write("up/index.php", "<?php");
    assert_eq!(look(&mut server).problem(&name), None);
    ["views/b.php", "up/mine/c.php"].iter().for_each(|path| server.write(path, SCRIPT));
    assert_eq!(look(&mut server).problem(&name), None);

    server.write("up/index.php", SCRIPT);
    let mut scripts = look(&mut server);
    assert!(scripts.problem(&name).unwrap().contains("up/index.php"));
    scripts.set_aside(&server.replica.tree().unwrap());

    assert_eq!(["up/index.php", "up/mine/c.php"].map(|path| server.path(path).exists()), [false, true]);
    let kept = fs::read_dir(home.join("scripts")).unwrap().next().unwrap().unwrap().path();
    assert_eq!(fs::read_to_string(kept.join("up/index.php")).unwrap(), SCRIPT);
    assert!(scripts.problem(&name).unwrap().contains("kept/scripts"));
}
