//! Scans and replacements of real files.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use stead_proto::features::release::listing::{Fidelity, Listing};
use stead_proto::features::release::scope::Scope;
use stead_proto::features::release::spec::ReleaseSpec;
use stead_proto::features::release::steps;
use stead_proto::site::Site;
use stead_test_attribute::needs;

use super::Error;
use super::accounts::Accounts;
use super::scan::Scanner;
use super::store::Store;
use super::swap::Journal;
use crate::base::attributes::{self, ACCESS_LISTS, ACL_HEADER, ACL_USER, CAPABILITIES};

/// Between them, every kind of entry becomes every other. `x/` is a directory, `x>y` a link, and `x=y` a file.
const OLD: &str = "same=1 changed=1 gone=1 gone_dir/ gone_dir/a=1 to_file/ to_file/a=1 to_dir=1 link>same to_dir_too>../outside dir/ dir/a=1";
const NEW: &str = "same=1 changed=2 added=1 new_dir/ new_dir/a=3 to_file=1 to_dir/ to_dir/a=1 link>changed to_dir_too/ to_dir_too/secret=4 dir/ empty=";

struct Server {
    directory: tempfile::TempDir,
    scope: Scope,
    store: Store,
}

impl Server {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let app = directory.path().join("app").display().to_string();
        let spec = ReleaseSpec {
            ignore: [format!("{app}/data/uploads")].into(),
            paths: [app].into(),
            ..ReleaseSpec::default()
        };
        let scope = Scope::of(&Site { release: Some(spec.into()), ..Site::default() }).unwrap();
        fs::create_dir(directory.path().join("outside")).unwrap();
        fs::write(directory.path().join("outside/secret"), "secret").unwrap();
        Self { store: Store(directory.path().join("release")), directory, scope }
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.path().join("app").join(name)
    }

    fn deploy(&self, entries: &str) -> Listing {
        let _ = fs::remove_dir_all(self.path(""));
        fs::create_dir(self.path("")).unwrap();
        for entry in entries.split(' ') {
            match (entry.split_once('='), entry.split_once('>')) {
                (Some((name, content)), _) => fs::write(self.path(name), content),
                (_, Some((name, target))) => symlink(target, self.path(name)),
                (None, None) => fs::create_dir(self.path(entry)),
            }
            .unwrap();
        }
        self.scan().unwrap()
    }

    fn scan(&self) -> Result<Listing, Error> {
        Ok(Listing {
            files: Scanner::default().files(&self.scope, Fidelity::Full)?,
            fidelity: Fidelity::Full,
            ..Listing::default()
        })
    }

    /// Stores the release `NEW`, with a private directory.
    async fn wanted(&self) -> Listing {
        self.deploy(NEW);
        fs::set_permissions(self.path("dir"), fs::Permissions::from_mode(0o700)).unwrap();
        self.store.listing(self.store.add_release(self.scan().unwrap()).await.unwrap()).unwrap()
    }

    fn stage(&self, wanted: &Listing) -> Result<(Journal, usize), Error> {
        let own = self.scan()?;
        let steps = steps::between(&self.scope, &own, wanted)?;
        Ok((Journal::stage(&self.store, &Accounts::read()?, &steps)?, steps.len()))
    }

    fn run(&self, script: &str) -> String {
        let output = Command::new("sh").args(["-ec", script]).current_dir(self.path("")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn set_attribute(&self, path: &str, name: &[u8], value: &[u8]) {
        attributes::replace(&fs::File::open(self.path(path)).unwrap(), &[(name.into(), value.into())].into())
            .unwrap();
    }

    fn outside(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.path().join("outside")).unwrap();
        entries.map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap()).collect()
    }
}

#[tokio::test]
async fn an_installation_gives_the_listed_files_and_keeps_the_ignored_and_the_replaced_ones() {
    let server = Server::new();
    let wanted = server.wanted().await;
    server.deploy(&format!("{OLD} dir/error.log=1"));
    server.stage(&wanted).unwrap().0.carry_out().unwrap();
    assert_eq!(server.scan().unwrap().fingerprint(), wanted.fingerprint());
    assert!(server.path("dir/error.log").exists());
    let replaced =
        server.store.0.join("staging/replaced").join(server.path("gone_dir/a").strip_prefix("/").unwrap());
    assert!(replaced.exists());
    assert_eq!(server.outside(), ["secret"]);
}

#[tokio::test]
async fn a_seed_gives_only_the_files_that_it_has_unchanged() {
    let (source, standby) = (Server::new(), Server::new());
    let (wanted, seed) = (source.wanted().await, standby.directory.path().display().to_string());
    source.run(&format!("echo 9 > changed; ln -sf same new_dir/a; mkdir -p {seed}$PWD; cp -a . {seed}$PWD"));
    let mut lacking = standby.store.reserve(wanted.blobs()).unwrap();
    standby.store.add_files(&seed, &wanted, &mut lacking).unwrap();
    assert_eq!(lacking, [b"2", b"3"].map(|text| super::store::blob_of(text)).into());
    assert_eq!(standby.store.reserve(wanted.blobs()).unwrap(), lacking);
}

#[tokio::test]
async fn an_installation_is_undone_after_any_change_and_that_may_be_interrupted_too() {
    let server = Server::new();
    let wanted = server.wanted().await;
    let old = server.deploy(OLD);
    let (_, count) = server.stage(&wanted).unwrap();
    for (made, undone) in (0..=count).flat_map(|made| (0..=count).map(move |undone| (made, undone))) {
        let (journal, _) = server.stage(&wanted).unwrap();
        (0..made).for_each(|number| journal.make_change(number).unwrap());
        (undone..count).rev().for_each(|number| journal.undo_change(number).unwrap());
        journal.undo().unwrap();
        assert_eq!(
            server.scan().unwrap().differences(&old),
            [],
            "{made} changes made, undone down to {undone}"
        );
    }
    assert_eq!(server.outside(), ["secret"]);
}

#[tokio::test]
async fn what_the_application_does_during_the_test_does_not_prevent_the_way_back() {
    let server = Server::new();
    let wanted = server.wanted().await;
    let old = server.deploy(OLD);
    let (journal, _) = server.stage(&wanted).unwrap();
    journal.carry_out().unwrap();
    fs::remove_file(server.path("changed")).unwrap();
    fs::create_dir_all(server.path("gone_dir/cache")).unwrap();
    fs::write(server.path("new_dir/cache"), "").unwrap();
    (0..2).for_each(|_| journal.undo().unwrap());
    assert_eq!(server.scan().unwrap().differences(&old), []);
}

#[tokio::test]
async fn a_link_that_takes_the_place_of_a_directory_leads_no_change_elsewhere() {
    let server = Server::new();
    let wanted = server.wanted().await;
    server.deploy("new_dir/ dir/ dir/secret=1");
    let (journal, _) = server.stage(&wanted).unwrap();
    for name in ["new_dir", "dir"] {
        fs::remove_dir_all(server.path(name)).unwrap();
        symlink("../outside", server.path(name)).unwrap();
    }
    let mode = || server.directory.path().join("outside").metadata().unwrap().permissions();
    let before = mode();
    assert!((0..30).filter(|number| journal.make_change(*number).is_err()).count() >= 2);
    assert_eq!((server.outside(), mode()), (vec!["secret".into()], before));
}

#[tokio::test]
async fn data_is_never_replaced() {
    let server = Server::new();
    let wanted = server.wanted().await;
    server.deploy("data/ data/uploads/ data/uploads/photo=1");
    assert!(matches!(server.stage(&wanted), Err(Error::Sheltered(_))));
    fs::write(server.path("data/PG_VERSION"), "17").unwrap();
    assert!(matches!(server.scan(), Err(Error::Database(path)) if path == server.path("data")));
}

#[tokio::test]
async fn a_damaged_blob_is_not_installed_and_counts_as_lacking() {
    let server = Server::new();
    let wanted = server.wanted().await;
    server.deploy(OLD);
    let blob = super::store::blob_of(b"2");
    fs::write(server.store.path_of(&blob.digest), "9").unwrap();
    assert!(server.stage(&wanted).unwrap_err().to_string().contains("damaged"));
    assert_eq!(server.store.reserve(wanted.blobs()).unwrap(), [blob].into());
}

#[test]
fn a_file_that_changes_at_once_and_keeps_its_length_is_read_again() {
    let (server, mut scanner) = (Server::new(), Scanner::default());
    server.deploy("a=1");
    let before = scanner.files(&server.scope, Fidelity::Basic).unwrap();
    fs::write(server.path("a"), "2").unwrap();
    assert_ne!(scanner.files(&server.scope, Fidelity::Basic).unwrap(), before);
}

#[test]
fn a_file_with_rights_that_a_basic_listing_lacks_is_named() {
    let (server, mut scanner) = (Server::new(), Scanner::default());
    server.deploy("a=1");
    for (mode, named) in [(0o4755, Some(server.path("a"))), (0o755, None)] {
        fs::set_permissions(server.path("a"), fs::Permissions::from_mode(mode)).unwrap();
        scanner.files(&server.scope, Fidelity::Basic).unwrap();
        assert_eq!(scanner.incomplete, named);
    }
}

#[needs(root, "rsync")]
#[tokio::test]
async fn rsync_finds_all_rights_and_hard_links_after_an_installation_and_the_earlier_ones_after_its_undoing()
{
    let server = Server::new();
    let rules = [1, ACL_USER, 4, 16, 32].map(|tag| [tag, 0, 7, 0, 33, 0, 0, 0]).concat();
    let access_list = [&ACL_HEADER, rules.as_slice()].concat();
    let may_bind_low_ports = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
    server.deploy("server=1 helper=2 a=3 c=4 d=4 cache/ plain/ new/ new/file=5");
    server.run("chown 7 server helper; chmod 6755 helper; ln a b; ln a new/a");
    server.set_attribute("server", CAPABILITIES, &may_bind_low_ports);
    server.set_attribute("cache", ACCESS_LISTS[0], &access_list);
    server.set_attribute("new", ACCESS_LISTS[1], &access_list);
    server.set_attribute("a", b"user.origin", b"shop");
    server.run("cp -a . ../wanted");
    let wanted =
        server.store.listing(server.store.add_release(server.scan().unwrap()).await.unwrap()).unwrap();

    server.deploy("server=1 helper=2 a=3 b=3 c=4 cache/ plain/");
    server.set_attribute("plain", ACCESS_LISTS[0], &access_list);
    server.set_attribute("a", b"user.origin", b"shop");
    server.run("chown 7 server helper; ln c d; cp -a . ../earlier");
    // It sees a surplus hard link only in the other direction.
    let differences = |other: &str| {
        let compare = "rsync --dry-run --itemize-changes -aHAX --no-times --checksum --delete";
        server.run(&format!("{compare} ../{other}/ .; {compare} ./ ../{other}"))
    };
    let (journal, _) = server.stage(&wanted).unwrap();
    journal.carry_out().unwrap();
    assert_eq!(differences("wanted"), "");
    assert_eq!(server.scan().unwrap().fingerprint(), wanted.fingerprint());
    journal.undo().unwrap();
    assert_eq!(differences("earlier"), "");
}
