//! Random file operations of every kind on one server, with moves and crashes between them. After each quiet moment, the other server
//! must have the same tree, and the writer's own must be as it has left it.
//!
//! A crash here ends the agent between two rounds, and loses no write that has reached the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, UNIX_EPOCH};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{Braking, CHUNK_BYTES, Question, Server, id, open, servers};
use crate::features::files::seeded::Random;
use crate::features::files::tree::modified_unix_ms;

const NAMES: [&[u8]; 6] = [b"a", b"b", b"a.b", b"-c d", b"\xe4\n", b".e"];
const ROUNDS: usize = 8;
/// A deletion needs two scans, and what takes its place one more round.
const ROUNDS_TO_SETTLE: usize = 5;

/// What must be equal of an entry. The number of a file's names is not copied.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    File { hash: blake3::Hash, mode: u32, modified_unix_ms: u64 },
    Directory { mode: u32, modified_unix_ms: Option<u64> },
    Link(PathBuf),
}

/// Two servers, of which the first holds the endpoint at the start.
pub(super) struct Pair {
    pub(super) all: [Server; 2],
    pub(super) holder: usize,
}

#[test]
fn the_other_server_has_the_writers_tree_after_random_changes_moves_and_crashes() {
    let seeds: u32 = if stead_test_needs::is_long_run() { 1_000 } else { 10 };
    // A long run begins with those that CI does not play.
    for seed in (0..seeds).rev() {
        println!("seed {seed}");
        play(&mut Random::from_seed(&seed.to_le_bytes()));
    }
}

fn play(random: &mut Random) {
    let mut pair = Pair::new();
    for round in 0..ROUNDS {
        // Any server may write to a shared directory.
        let writer = if random.below(4) == 0 { 1 - pair.holder } else { pair.holder };
        let top = pair.all[writer].path("");
        let mut has_linked = false;
        for _ in 0..random.below(60) {
            // Many are impossible, such as a hard link to a directory.
            let _ = change_once(&top, random, &mut has_linked);
            let written = tree_of(&top, writer == pair.holder);
            disturb(&mut pair, writer, random);
            assert_same(
                &written,
                &tree_of(&top, writer == pair.holder),
                "stead has changed the writer's tree",
            );
        }
        let written = tree_of(&top, writer == pair.holder);
        if has_linked {
            // As before a planned move. No event tells of a write by a second name that has come and gone.
            pair.all[writer].replica.doubt_watcher();
        }
        pair.settle();
        for server in &pair.all {
            assert_same(
                &written,
                &tree_of(&server.path(""), writer == pair.holder),
                &format!("round {round}"),
            );
        }
        if writer != pair.holder {
            // Its directories get the holder's times again.
            pair.all[writer].followers.clear();
            pair.settle();
        }
        if random.below(4) == 0 {
            pair.holder = 1 - pair.holder;
            pair.settle();
        }
    }
}

fn disturb(pair: &mut Pair, writer: usize, random: &mut Random) {
    match random.below(24) {
        0..=2 => pair.scan(writer),
        3 => drop(pair.all[writer].replica.glance()),
        4..=6 => pair.round(1 - writer),
        7 | 8 => pair.round(writer),
        9 => pair.all[1 - writer].replica.store().unwrap(),
        10 => pair.crash(1 - writer),
        11 => {
            pair.all[writer].replica.store().unwrap();
            pair.crash(writer);
        }
        _ => {}
    }
}

fn change_once(top: &Path, random: &mut Random, has_linked: &mut bool) -> io::Result<()> {
    let all = entries(top);
    let of_kind = |is: fn(&fs::Metadata) -> bool| {
        Vec::from_iter(all.iter().filter(|path| is(&path.symlink_metadata().unwrap())).cloned())
    };
    let name = OsStr::from_bytes(random.one_of(&NAMES)?);
    let new = random.one_of(&of_kind(fs::Metadata::is_dir))?.join(name);
    let (inner, other) = (random.one_of(&all[1..]), random.one_of(&all[1..]));
    let file = random.one_of(&of_kind(fs::Metadata::is_file));
    let directory = random.one_of(&of_kind(fs::Metadata::is_dir)[1..]);
    let edit = |path| File::options().write(true).open(path);
    let time = UNIX_EPOCH + Duration::from_millis(u64::from(random.below(2_000_000_000)) * 1_000 + 1);
    match random.below(24) {
        0..=3 => fs::create_dir(&new)?,
        4..=7 => File::create_new(&new)?.write_all(&random_content(random))?,
        8 => edit(file?)?.write_all_at(&random_content(random), random_size(random))?,
        9 => edit(file?)?.set_len(random_size(random))?,
        10 => {
            // Another content with the same size and time.
            let file = edit(file?)?;
            let before = file.metadata()?;
            let bytes = usize::try_from(before.len().min(4)).unwrap();
            file.write_all_at(&random.below(u32::MAX).to_le_bytes()[..bytes], 0)?;
            file.set_modified(before.modified()?)?;
        }
        11 => edit(file?)?.set_modified(std::time::SystemTime::now())?,
        12 => edit(file?)?.set_modified(time)?,
        13 => File::open(directory?)?.set_modified(time)?,
        14 => {
            fs::hard_link(file?, &new)?;
            *has_linked = true;
        }
        15 => symlink(random.one_of(&["a", "b/a", "nowhere"])?, &new)?,
        16 | 17 => fs::rename(inner?, &new)?,
        18 => renameat_with(CWD, inner?, CWD, other?, RenameFlags::EXCHANGE)?,
        19 | 20 => inner.and_then(|path| fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)))?,
        21 => {
            let path = file?;
            fs::remove_file(&path)?;
            fs::create_dir(&path)?;
        }
        22 => fs::set_permissions(file?, Permissions::from_mode(random.one_of(&[0o600, 0o640, 0o664])?))?,
        _ => {
            fs::set_permissions(directory?, Permissions::from_mode(random.one_of(&[0o700, 0o750, 0o2775])?))?
        }
    }
    let owner = top.metadata()?;
    for path in entries(top) {
        if path.symlink_metadata()?.uid() != owner.uid() {
            lchown(&path, Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}

/// The directory itself comes first.
fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut all = vec![directory.to_owned()];
    if directory.symlink_metadata().unwrap().is_dir() {
        let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let mut inner = Vec::from_iter(names.filter(|path| !path.ends_with(".stead-files")));
        inner.sort();
        all.extend(inner.iter().flat_map(|path| entries(path)));
    }
    all
}

/// Only the holder's directories pass their times on.
fn tree_of(top: &Path, has_times_of_directories: bool) -> BTreeMap<PathBuf, Seen> {
    let mut tree = BTreeMap::new();
    for path in entries(top).into_iter().skip(1) {
        let found = path.symlink_metadata().unwrap();
        let (mode, modified_unix_ms) = (found.mode() & 0o7777, modified_unix_ms(&found));
        let seen = if found.is_dir() {
            Seen::Directory { mode, modified_unix_ms: has_times_of_directories.then_some(modified_unix_ms) }
        } else if found.is_symlink() {
            Seen::Link(fs::read_link(&path).unwrap())
        } else {
            Seen::File { hash: blake3::hash(&fs::read(&path).unwrap()), mode, modified_unix_ms }
        };
        tree.insert(path.strip_prefix(top).unwrap().to_owned(), seen);
    }
    tree
}

#[track_caller]
fn assert_same(wanted: &BTreeMap<PathBuf, Seen>, found: &BTreeMap<PathBuf, Seen>, when: &str) {
    let paths = BTreeSet::from_iter(wanted.keys().chain(found.keys()));
    let differing = paths.into_iter().filter(|path| wanted.get(*path) != found.get(*path));
    let lines = Vec::from_iter(
        differing.map(|path| format!("{path:?} is {:?}, not {:?}", found.get(path), wanted.get(path))),
    );
    assert!(lines.is_empty(), "{when}:\n{}", lines.join("\n"));
}

impl Pair {
    pub(super) fn new() -> Self {
        let mut pair = Self { all: servers(), holder: 0 };
        pair.settle();
        pair.all.iter().for_each(|server| server.replica.store().unwrap());
        pair
    }

    pub(super) fn settle(&mut self) {
        for _ in 0..ROUNDS_TO_SETTLE {
            self.round(0);
            self.round(1);
        }
    }

    /// One server scans, and takes the other's changes.
    pub(super) fn round(&mut self, at: usize) {
        self.scan(at);
        let mut follower = self.all[at].followers.remove(&id(1 - at)).unwrap_or_default();
        let peer = |question: Question| Some(self.all[1 - at].replica.answer(&question));
        let end = Instant::now() + Duration::from_secs(60);
        follower.pull(&self.all[at].replica, (id(1 - at), &BTreeMap::new()), &peer, end);
        self.all[at].followers.insert(id(1 - at), follower);
    }

    pub(super) fn crash(&mut self, at: usize) {
        self.all[at].replica = open(at, self.all[at].directory.path());
    }

    /// The operator accepts whatever is held.
    fn scan(&mut self, at: usize) {
        let server = &mut self.all[at];
        server.replica.is_holder.store(at == self.holder, Ordering::Relaxed);
        server.replica.begin_layout();
        let scan = server.replica.scan(Braking::On).unwrap();
        assert_eq!(scan.failure, None);
        if scan.is_held {
            server.replica.scan(Braking::Off).unwrap();
        }
        if std::mem::replace(&mut server.run, server.replica.run()) != server.run {
            server.followers.clear();
        }
    }
}

/// Now and then at the edge of a chunk.
fn random_size(random: &mut Random) -> u64 {
    let edge = if random.below(12) == 0 { CHUNK_BYTES - 1 } else { 0 };
    edge + random.one_of(&[0, 1, 2, 100]).unwrap()
}

/// Often one that other files have too.
fn random_content(random: &mut Random) -> Vec<u8> {
    let mut data = vec![1; random_size(random).try_into().unwrap()];
    if random.below(2) == 0 {
        random.fill(&mut data);
    }
    data
}
