//! A holder that lies, and an application that races stead with links.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use stead_test_attribute::needs;

use super::{Cause, Outcome, Server, follow, path, servers};
use crate::features::files::messages::{Answer, BlockAt, Question};
use crate::features::files::mirror::manifest::{Entry, Hash, Inode, Kind, Manifest};
use crate::features::files::mirror::root_inputs;
use crate::features::files::peer::Peer as _;

#[needs(root)]
#[test]
fn a_forged_manifest_changes_nothing() {
    let file = || Inode { kind: Kind::File, mode: 0o755, ..Inode::default() };
    let entry = |inode: Inode| Entry::Inode(inode.into());
    for (name, forged) in [
        ("su", entry(Inode { mode: 0o4755, ..file() })),
        (
            "ping",
            entry(Inode { attributes: [(b"security.capability".into(), vec![0; 20])].into(), ..file() }),
        ),
        ("out/file", entry(file())),
        ("z", Entry::HardLink(path("out/secret"))),
        ("z", Entry::HardLink(path("var/cache"))),
        ("var/cache", entry(file())),
        ("var", entry(Inode { kind: Kind::SymbolicLink(b".".into()), ..file() })),
        ("long", entry(Inode { bytes: 1, blocks: vec![(u32::MAX, Hash::of(b"x"))], ..file() })),
    ] {
        let [holder, mut standby] = servers("ln -s .. out; mkdir var");
        let list = "find .. -path ../agent -prune -o -printf '%p %C@\\n'";
        let before = standby.run(&format!("touch ../secret var/cache; {list}"));
        forge(&holder, |manifest| drop(manifest.entries.insert(path(name), forged)));
        assert!(standby.take(&holder, Cause::Following).is_err(), "{name}");
        assert_eq!(standby.run(list), before, "{name}");
    }
}

#[needs(root)]
#[test]
fn a_holder_cannot_exceed_the_quota_by_empty_directories() {
    let [mut holder, mut standby] = servers("");
    standby.copy.settings.intake.quota_mb = Some(1);
    holder.run("mkdir $(seq 200)");
    follow(&mut holder, &mut standby);
    holder.run("mkdir $(seq 201 300)");
    holder.publish();
    assert!(standby.take(&holder, Cause::Following).unwrap_err().to_string().contains("quota"));
}

#[needs(root)]
#[test]
fn a_file_with_a_name_outside_is_replaced_and_not_changed() {
    let [mut holder, mut standby] = servers("head -c 200k /dev/urandom > a");
    let show = "cksum ../outside; stat -c %a ../outside";
    let before = standby.run(&format!("ln a ../outside; {show}"));
    holder.run("echo more >> a; chmod 666 a");
    follow(&mut holder, &mut standby);
    assert_eq!(standby.run(show), before);
}

#[needs(root)]
#[test]
fn a_peer_cannot_read_or_guess_what_is_not_listed() {
    let [holder, _] =
        servers("mkdir -p var/cache d; printf s | tee ../secret var/cache/secret; printf x > d/secret");
    holder.run("rm -r d; ln -s .. d");
    let guess = |name| BlockAt { path: path(name), number: 0, bytes: 1, hash: Hash::of(b"s").0 };
    let answer = holder.as_peer().ask(Question::BlocksAt(["d/secret", "var/cache/secret"].map(guess).into()));
    std::assert_matches!(&answer, Some(Answer::Files(all)) if all.iter().all(|data| data.is_empty()));
}

#[needs(root)]
#[test]
fn a_directory_that_is_swapped_for_a_link_during_a_switch_leads_nowhere() {
    let [mut holder, mut standby] = servers("mkdir d");
    let show = "find ../outside -printf '%p %C@\\n'";
    let before =
        standby.run(&format!("mkdir ../outside; touch ../outside/1; ln -s ../outside ../spare; {show}"));
    let (inside, spare) = (standby.path().join("d"), standby.path().with_file_name("spare"));
    let swap = || renameat_with(CWD, &inside, CWD, &spare, RenameFlags::EXCHANGE).unwrap();
    for round in 0..5 {
        holder.run(&format!("for n in $(seq 50); do echo {round} > d/$n; done; chown {round} d"));
        holder.publish();
        assert_eq!(standby.prepare_changed(&holder, Cause::Decision, |_| ()).unwrap(), Outcome::Ready);
        swap();
        assert!(standby.copy.look().is_err() && !standby.copy.is_whole());
        swap();
        let has_ended = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in (0..100_000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                    swap();
                    swap();
                }
            });
            (0..20).for_each(|_| drop(standby.copy.finish_switch(&mut || Ok(()))));
            has_ended.store(true, Ordering::Relaxed);
        });
    }
    assert_eq!(standby.run(show), before);
}

#[test]
fn a_unit_or_a_compose_file_in_the_mirror_is_found_unless_it_is_excluded() {
    let server = Server::new(1);
    let (settings, etc) = (&server.copy.settings, server.path().with_file_name("etc"));
    let first =
        |name: &str| root_inputs::first(settings, vec![settings.path.join(name)], &[etc.to_str().unwrap()]);
    assert_eq!(first("compose.yaml"), Some(settings.path.join("compose.yaml")));
    assert_eq!(first("var/cache/compose.yaml"), None);

    fs::create_dir_all(etc.join("cron.d")).unwrap();
    std::os::unix::fs::symlink("../../data/deploy/crontab", etc.join("cron.d/app")).unwrap();
    assert_eq!(first("var/cache"), Some(settings.path.join("deploy/crontab")));
}

fn forge(holder: &Server, change: impl FnOnce(&mut Manifest)) {
    change(Arc::make_mut(&mut holder.copy.offer.lock().snapshot.as_mut().unwrap().manifest));
}
