//! Reads and replaces what Redis or Valkey has saved: its dump, and its append-only log. A snapshot is a tar archive of these files.
//!
//! **Invariant.** A snapshot has the files as a power cut could have left them, so Redis can load it. They are replaced only while
//! Redis is stopped, and an archive can name no other file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::features::files::FilePath;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::Name;
use tokio::runtime::Runtime;

use super::snapshot::{Look, Snapshot, checked};
use crate::base::clock;
use crate::base::disk::{Stamp, ensure_room};
use crate::features::files::redis::settings::{LOG_DIRECTORY, PROGRAMS, loads_log, saves_at_stop};
use crate::features::files::tree::{Tree, modified_unix_ms};
use crate::features::files::watcher::Watcher;
use crate::features::jobs::{self, CommandLine};

pub(super) const NAME: &str = "redis";
/// Redis writes a file under such a name, and then renames it.
const UNFINISHED: &str = "temp-";
const FILES_MAX: usize = 64;
/// Redis may begin another file during a copy, or be started during a replacement.
const ATTEMPTS_MAX: usize = 3;
const MODE: u16 = 0o600;
/// Asking systemd or Docker costs more than a snapshot.
const COMMAND_KEPT_FOR: Duration = Duration::from_secs(30);
/// A Redis that was last seen longer before a move has nothing to save for it.
const RAN_WITHIN_MS: u64 = 30_000;

pub(super) struct Redis {
    tree: Arc<Tree>,
    /// `None` only for a moment, while the site changes.
    pub(super) job: Option<JobTarget>,
    /// The files as they were before the last copy. Empty if they must be copied again.
    copied: Vec<(FilePath, Stamp)>,
    /// That of the job, and when it was asked for.
    command: Option<CommandLine>,
    asked_at: Option<Instant>,
    /// When it was last seen running.
    ran_unix_ms: u64,
}

/// Why Redis would start without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WrongSetting {
    IgnoresLog,
    IgnoresDump,
    NeverSaves,
}

/// In the order of a snapshot. The log grows, so it comes last, and the blocks before it need not travel again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Dump,
    Manifest,
    Log,
}

impl Redis {
    pub(super) const fn new(tree: Arc<Tree>, job: Option<JobTarget>) -> Self {
        Self { tree, job, copied: Vec::new(), command: None, asked_at: None, ran_unix_ms: 0 }
    }

    /// Copies the files to `target`, unless Redis has written nothing since the last copy.
    pub(super) fn look(&mut self, target: &str) -> io::Result<Look> {
        if self.is_running() {
            self.ran_unix_ms = clock::unix_ms();
        }
        let copied = std::mem::take(&mut self.copied);
        for _ in 0..ATTEMPTS_MAX {
            let (listed, now) = (self.list()?, clock::unix_ms());
            if listed.is_empty() {
                return Ok(Look::Missing);
            }
            if listed == copied {
                self.copied = copied;
                return Ok(Look::Unchanged);
            }
            if let Some(files) = self.open_all(&listed)? {
                let snapshot = self.pack(files, target)?;
                if listed.iter().all(|(_, stamp)| stamp.is_settled(now)) {
                    self.copied = listed;
                }
                return Ok(Look::Copied(snapshot));
            }
        }
        Err(io::Error::other("Redis keeps replacing its files"))
    }

    /// Redis saves its data when it stops. The holder starts it again by itself.
    pub(super) fn stop(&self, runtime: &Runtime) -> io::Result<()> {
        if let Some(job) = self.job.as_ref().filter(|_| self.is_running()) {
            runtime.block_on(jobs::stop_for_now(job));
        }
        if self.is_running() {
            Err(io::Error::other("Redis runs here, and cannot be stopped"))
        } else {
            Ok(())
        }
    }

    /// Compares the files with the settings that Redis would have at its next start.
    pub(super) fn wrong_setting(&mut self, runtime: &Runtime) -> Option<WrongSetting> {
        if self.asked_at.is_none_or(|at| at.elapsed() >= COMMAND_KEPT_FOR) {
            self.asked_at = Some(Instant::now());
            if let Some(command) = runtime.block_on(CommandLine::of(self.job.as_ref()?)) {
                self.command = Some(command);
            }
        }
        let files = self.list().ok().filter(|files| !files.is_empty())?;
        let has_log = files.iter().any(|(path, _)| Part::of(path) != Some(Part::Dump));
        let command = self.command.as_ref()?;
        match (has_log, loads_log(command)?) {
            (true, false) => Some(WrongSetting::IgnoresLog),
            (false, true) => Some(WrongSetting::IgnoresDump),
            (false, false) if !saves_at_stop(command)? => Some(WrongSetting::NeverSaves),
            (true, true) | (false, false) => None,
        }
    }

    /// Whether Redis ran until a move began, and has ended without a new dump or a log that makes up for it.
    pub(super) fn has_ended_unsaved(&self, begun_unix_ms: u64) -> bool {
        let mut saved_unix_ms = None;
        for (path, _) in self.list().unwrap_or_default() {
            if Part::of(&path) != Some(Part::Dump) {
                return false;
            }
            let dump = self.tree.about_own(&String::from_utf8_lossy(path.as_bytes()));
            saved_unix_ms = saved_unix_ms.max(Some(dump.map_or(0, |file| modified_unix_ms(&file))));
        }
        let has_run = self.ran_unix_ms.saturating_add(RAN_WITHIN_MS) >= begun_unix_ms;
        has_run && saved_unix_ms.is_some_and(|saved| saved < begun_unix_ms.min(self.ran_unix_ms))
    }

    /// Replaces the files with those of an archive beside them.
    pub(super) fn replace(&mut self, runtime: &Runtime, with: &str) -> io::Result<()> {
        self.copied.clear();
        for _ in 0..ATTEMPTS_MAX {
            self.stop(runtime)?;
            self.unpack(with)?;
            if !self.is_running() {
                return Ok(());
            }
        }
        Err(io::Error::other("Redis is started again before its files are replaced"))
    }

    /// Redis enters its directory before it reads from it. Asking Docker instead would cost more than a snapshot.
    fn is_running(&self) -> bool {
        let is_here = |process: PathBuf| {
            let name = fs::read_to_string(process.join("comm")).unwrap_or_default();
            PROGRAMS.contains(&name.trim_end())
                && match fs::metadata(process.join("cwd")) {
                    Ok(directory) => self.tree.is_top(&directory),
                    Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
                }
        };
        fs::read_dir("/proc").map_or(true, |all| all.flatten().map(|entry| entry.path()).any(is_here))
    }

    fn list(&self) -> io::Result<Vec<(FilePath, Stamp)>> {
        let mut walk = self.tree.walk(None, &mut Watcher::default());
        walk.files.retain(|(path, _)| Part::of(path).is_some());
        walk.files.sort_by_key(|(path, _)| (Part::of(path), path.clone()));
        let too_many =
            (walk.files.len() > FILES_MAX).then(|| format!("it has more than {FILES_MAX} dumps and logs"));
        walk.failure.or(too_many).map_or(Ok(walk.files), |why| Err(io::Error::other(why)))
    }

    /// `None` if Redis has begun or deleted a file meanwhile. What is open stays readable, and Redis only appends to it.
    fn open_all<'a>(&self, listed: &'a [(FilePath, Stamp)]) -> io::Result<Option<Vec<(&'a FilePath, File)>>> {
        let files = listed.iter().map(|(path, _)| Ok(self.tree.read(path)?.map(|file| (path, file))));
        let files: Option<Vec<_>> = files.collect::<io::Result<_>>()?;
        let layout = |(path, stamp): &(FilePath, Stamp)| {
            (path.clone(), (Part::of(path) == Some(Part::Manifest)).then_some(*stamp))
        };
        let is_same = self.list()?.iter().map(layout).eq(listed.iter().map(layout));
        Ok(files.filter(|_| is_same))
    }

    /// Equal files give equal archives.
    fn pack(&self, files: Vec<(&FilePath, File)>, target: &str) -> io::Result<Snapshot> {
        let sizes =
            files.iter().map(|(_, file)| Ok(file.metadata()?.len())).collect::<io::Result<Vec<_>>>()?;
        let copy = self.tree.create(target)?;
        ensure_room(&copy, checked(sizes.iter().fold(0, |sum, bytes| bytes.saturating_add(sum)))?)?;
        let mut archive = tar::Builder::new(BufWriter::new(&copy));
        for ((path, file), bytes) in files.into_iter().zip(sizes) {
            let (mut header, mut content) = (tar::Header::new_ustar(), file.take(bytes));
            header.set_size(bytes);
            header.set_mode(MODE.into());
            archive.append_data(&mut header, &*String::from_utf8_lossy(path.as_bytes()), &mut content)?;
            if content.limit() > 0 {
                return Err(io::Error::other(format!("Redis has shortened {path} during the copy")));
            }
        }
        archive.into_inner()?.flush()?;
        Snapshot::of(copy)
    }

    /// The manifest comes last, so that it never names a file that is not there yet.
    fn unpack(&self, archive: &str) -> io::Result<()> {
        let paths = self.read_archive(archive, |_, _| Ok(()))?;
        for is_manifest in [false, true] {
            self.read_archive(archive, |path, content| {
                if (Part::of(path) == Some(Part::Manifest)) != is_manifest {
                    return Ok(());
                }
                let mut partial = self.tree.begin()?;
                io::copy(content, &mut partial.file)?;
                partial.seal(self.tree.mode_for_writers().try_into().unwrap_or(MODE), clock::unix_ms())?;
                self.tree.install(&partial.staged, path).map(drop)
            })?;
        }
        let mut others = self.list()?.into_iter().filter(|(path, _)| !paths.contains(path));
        others.try_for_each(|(path, _)| self.tree.remove(&path, None))
    }

    /// Returns its paths. Fails at the first entry that is no file of Redis.
    fn read_archive(
        &self,
        archive: &str,
        mut take: impl FnMut(&FilePath, &mut dyn io::Read) -> io::Result<()>,
    ) -> io::Result<BTreeSet<FilePath>> {
        let refused = || io::Error::other("the snapshot has other files than those of Redis");
        let mut archive = tar::Archive::new(self.tree.read_own(archive).ok_or(io::ErrorKind::NotFound)?);
        let mut paths = BTreeSet::new();
        // Raw entries: an extended header could be of any size, and would be read into memory.
        for entry in archive.entries_with_seek()?.raw(true) {
            let mut entry = entry?;
            let path = FilePath::try_from(entry.path_bytes().into_owned()).map_err(|_| refused())?;
            let is_of_redis = entry.header().entry_type().is_file() && Part::of(&path).is_some();
            if !is_of_redis || paths.len() >= FILES_MAX || !paths.insert(path.clone()) {
                return Err(refused());
            }
            take(&path, &mut entry)?;
        }
        if paths.is_empty() { Err(refused()) } else { Ok(paths) }
    }
}

impl WrongSetting {
    /// Completes a sentence that begins with the server's name.
    pub(super) fn explain(self, data: &Name) -> String {
        match self {
            Self::IgnoresLog => format!(
                "would start Redis with old data: {data} has a log, but `appendonly` is off in its settings there. First run `CONFIG SET appendonly yes` on the holder, then turn it on in the settings of each server"
            ),
            Self::NeverSaves => format!(
                "would stop Redis without saving {data}: `save` and `appendonly` are off in its settings there. Turn one on. If Redis is only a cache, remove [files.{data}]"
            ),
            Self::IgnoresDump => format!(
                "would start Redis empty: {data} has no log, but `appendonly` is on in its settings there. Turn it off there, or run `CONFIG SET appendonly yes` on the holder"
            ),
        }
    }
}

impl Part {
    fn of(path: &FilePath) -> Option<Self> {
        let path = std::str::from_utf8(path.as_bytes()).ok()?;
        let (directory, name) = path.split_once('/').unwrap_or((LOG_DIRECTORY, path));
        let is_finished = directory == LOG_DIRECTORY && !name.contains('/') && !name.starts_with(UNFINISHED);
        match name.rsplit_once('.').filter(|_| is_finished)?.1 {
            "rdb" => Some(Self::Dump),
            "manifest" => Some(Self::Manifest),
            "aof" => Some(Self::Log),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::files::databases::redis_dump::have_same_keys;
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixStream;
    use std::path::Path;
    use std::process::{Child, Command, Stdio};
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use stead_proto::features::files::spec::Intake;
    use stead_test_attribute::needs;

    const ARCHIVE: &str = ".stead-redis.changed";

    #[needs("redis-server")]
    #[test]
    fn each_snapshot_loads_and_has_all_earlier_writes_while_redis_rewrites_its_log() {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (mut server, mut from, to) =
            (Server::start(source.path()), redis(source.path()), redis(target.path()));
        assert!(from.is_running());
        let (count, has_ended) = (AtomicU64::new(0), AtomicBool::new(false));
        let counts = std::thread::scope(|scope| {
            scope.spawn(|| {
                for round in (0..2_000_000).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                    count.store(server.ask("INCR n")[1..].parse().unwrap(), Ordering::Relaxed);
                    if round % 200 == 0 {
                        server.ask("BGREWRITEAOF");
                    }
                }
            });
            let counts = Vec::from_iter((0..12).map(|_| {
                let before = count.load(Ordering::Relaxed);
                from.look(ARCHIVE).unwrap();
                fs::copy(source.path().join(ARCHIVE), target.path().join(ARCHIVE)).unwrap();
                to.unpack(ARCHIVE).unwrap();
                (before, Server::start(target.path()).ask("INCRBY n 0")[1..].parse::<u64>().unwrap())
            }));
            has_ended.store(true, Ordering::Relaxed);
            counts
        });
        assert!(counts.iter().all(|(before, copied)| copied >= before) && counts[11].0 > 0, "{counts:?}");
    }

    #[needs("redis-server")]
    #[test]
    fn a_dump_without_a_changed_key_is_no_change() {
        let directory = tempfile::tempdir().unwrap();
        let mut server = Server::start(directory.path());
        server.ask("CONFIG SET appendonly no");
        fs::remove_dir_all(directory.path().join(LOG_DIRECTORY)).unwrap();
        let mut snapshot_after = |command| {
            server.ask(command);
            server.ask("SAVE");
            let Look::Copied(snapshot) = redis(directory.path()).look(ARCHIVE).unwrap() else {
                panic!("no dump")
            };
            snapshot
        };
        let first = snapshot_after("SET n 12");
        // The dump names the memory in use, which this changes.
        let again = snapshot_after("EVAL \"return 1\" 0");
        let changed = snapshot_after("SET n 21");

        assert_ne!(first.digest, again.digest);
        assert!(have_same_keys(&first.file, &again.file));
        assert!(!have_same_keys(&first.file, &changed.file));
    }

    #[test]
    fn unpacked_files_give_the_same_snapshot_and_other_files_stay() {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::create_dir(source.path().join(LOG_DIRECTORY)).unwrap();
        for file in ["dump.rdb", "temp-7.rdb", "appendonlydir/a.manifest", "appendonlydir/a.1.incr.aof"] {
            fs::write(source.path().join(file), file).unwrap();
        }
        ["old.aof", "users.acl"].iter().for_each(|file| fs::write(target.path().join(file), "").unwrap());
        let digest = |directory| match redis(directory).look(ARCHIVE).unwrap() {
            Look::Copied(snapshot) => snapshot.digest,
            other @ (Look::Missing | Look::Unchanged) => panic!("{other:?}"),
        };
        let sent = digest(source.path());
        fs::copy(source.path().join(ARCHIVE), target.path().join(ARCHIVE)).unwrap();

        redis(target.path()).unpack(ARCHIVE).unwrap();

        assert_eq!(digest(target.path()), sent);
        let is_there = ["old.aof", "temp-7.rdb", "users.acl"].map(|file| target.path().join(file).exists());
        assert_eq!(is_there, [false, false, true]);
    }

    #[test]
    fn a_redis_that_ran_until_a_move_must_leave_a_new_dump_or_a_log() {
        for (files, ran_unix_s, is_loss) in [
            (&[("dump.rdb", 1)][..], 499, true),
            (&[("dump.rdb", 1), ("temp-7.rdb", 501)], 502, true),
            (&[("dump.rdb", 1)], 100, false),
            (&[("dump.rdb", 498)], 497, false),
            (&[("dump.rdb", 501)], 502, false),
            (&[("appendonly.aof", 1), ("dump.rdb", 1)], 499, false),
        ] {
            let directory = tempfile::tempdir().unwrap();
            for (name, unix_s) in files {
                let written_at = std::time::UNIX_EPOCH + Duration::from_secs(*unix_s);
                File::create(directory.path().join(name)).unwrap().set_modified(written_at).unwrap();
            }
            let redis = Redis { ran_unix_ms: ran_unix_s * 1_000, ..redis(directory.path()) };
            assert_eq!(redis.has_ended_unsaved(500_000), is_loss, "{files:?}");
        }
    }

    #[test]
    fn a_hostile_archive_changes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        for (name, kind) in [
            ("../dump.rdb", tar::EntryType::Regular),
            ("/etc/dump.rdb", tar::EntryType::Regular),
            ("redis.conf", tar::EntryType::Regular),
            ("modules/dump.rdb", tar::EntryType::Regular),
            (".stead-redis.rdb", tar::EntryType::Regular),
            ("first.rdb", tar::EntryType::Regular),
            ("dump.rdb", tar::EntryType::Symlink),
            ("dump.rdb", tar::EntryType::GNULongName),
        ] {
            let mut archive = tar::Builder::new(File::create(directory.path().join(ARCHIVE)).unwrap());
            for (name, kind) in [("first.rdb", tar::EntryType::Regular), (name, kind)] {
                let mut header = tar::Header::new_ustar();
                header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
                header.set_entry_type(kind);
                header.set_size(0);
                header.set_cksum();
                archive.append(&header, io::empty()).unwrap();
            }
            archive.finish().unwrap();
            let error = redis(directory.path()).unpack(ARCHIVE).unwrap_err();
            assert!(error.to_string().contains("other files"), "{name}: {error}");
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "{name}");
        }
    }

    fn redis(directory: &Path) -> Redis {
        Redis::new(Tree::open(directory, Intake { root: true, ..Intake::default() }).unwrap().into(), None)
    }

    /// It is killed when it is dropped.
    struct Server(Child, BufReader<UnixStream>);

    impl Server {
        fn start(directory: &Path) -> Self {
            let mut command = Command::new("redis-server");
            command.args("--port 0 --unixsocket socket --appendonly yes --appendfsync no".split(' '));
            let mut child = command.current_dir(directory).stdout(Stdio::piped()).spawn().unwrap();
            let log = BufReader::new(child.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
            let log = Vec::from_iter(log.take_while(|line| !line.to_lowercase().contains("ready to accept")));
            let mut rest = child.stdout.take().unwrap();
            std::thread::spawn(move || io::copy(&mut rest, &mut io::sink()));
            let socket = UnixStream::connect(directory.join("socket")).unwrap_or_else(|_| panic!("{log:#?}"));
            Self(child, BufReader::new(socket))
        }

        fn ask(&mut self, command: &str) -> String {
            self.1.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
            (&mut self.1).lines().next().unwrap().unwrap()
        }
    }

    impl Drop for Server {
        fn drop(&mut self) {
            self.0.kill().unwrap();
            self.0.wait().unwrap();
        }
    }
}
