//! This server's restic repository for one backup, and its copies outside the mesh.
//!
//! **Invariant.** Only a snapshot with the tag `complete`, `base`, `log` or `set-aside` counts. It gets that tag after its source has
//! confirmed the end, because restic also saves what it has read if the agent dies.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde::Deserialize;
use stead_proto::features::backup::offsite::key_variables;
use stead_proto::features::backup::spec::BackupSpec;
use stead_proto::features::backup::{Archive, Piece, SetAside, Snapshot};
use stead_proto::features::database::Position;
use stead_proto::id::Name;
use stead_proto::site::Site;
use tokio::process::Command;
use tokio::task::block_in_place;
use zeroize::Zeroizing;

use super::error::Error;
use super::leftovers::{self, Repair};
use super::program::Program;
use crate::api::unix_ms;
use crate::base::replace;

const COMPLETE: &str = "complete";
const PARTIAL: &str = "partial";
const BASE: &str = "base";
const LOG: &str = "log";
const SET_ASIDE: &str = "set-aside";
/// The name of the only file in a base or a log.
const PIECE_FILE: &str = "data.tar";
/// Each night reads another random part, so all data is read within weeks.
const CHECK: [&str; 2] = ["check", "--read-data-subset=15%"];
const SHORT_ID_BYTES: usize = 8;
/// Begins the tag with the time of a snapshot's data, in Unix milliseconds.
pub(super) const AT: &str = "at=";
/// Beside the repository, during a run.
const RUNNING: &str = "running";
/// Also beside it, while its index may name packs that are gone.
const NEEDS_INDEX: &str = "needs-index";

#[derive(Debug)]
pub struct Repository {
    /// Holds the repository, and whatever else belongs to this backup.
    pub(super) directory: PathBuf,
    spec: BackupSpec,
    /// The name of the only file in each snapshot.
    pub(super) file: &'static str,
}

/// All snapshots of a repository.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The oldest first.
    pub complete: Vec<Snapshot>,
    pub archive: Archive,
    /// The oldest first.
    pub set_aside: Vec<SetAside>,
    /// The IDs of those that were interrupted.
    pub(super) partial: Vec<String>,
    /// How many stead did not make.
    pub(super) foreign: u32,
}

/// An item of `restic snapshots --json`.
#[derive(Deserialize)]
pub(super) struct Listed {
    pub(super) short_id: String,
    pub(super) time: String,
    pub(super) tags: Option<Vec<String>>,
}

impl Repository {
    #[must_use]
    pub fn of(site: &Site, name: &Name, spec: &BackupSpec) -> Self {
        let file = if site.files.contains_key(&spec.of) { "dump.tar" } else { "dump.sql" };
        Self { directory: Path::new(&spec.directory).join(name.as_str()), spec: spec.clone(), file }
    }

    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.directory.join("repository")
    }

    /// # Errors
    /// If restic, the repository or its password is missing.
    pub async fn list(&self) -> Result<Listing, Error> {
        parse_listing(&self.run(&["snapshots", "--json", "--no-lock"]).await?)
    }

    /// Starts a program that prints a snapshot's dump. It takes no lock, so it never holds up a backup.
    ///
    /// # Errors
    /// If restic is missing.
    pub fn read(&self, snapshot: &Snapshot) -> Result<Program, Error> {
        self.print(&snapshot.id, self.file)
    }

    pub(super) fn read_piece(&self, piece: &Piece) -> Result<Program, Error> {
        self.print(&piece.id, PIECE_FILE)
    }

    /// Must succeed before anything is written or deleted there.
    pub(super) fn make_directories(&self) -> Result<(), Error> {
        [Path::new(&self.spec.directory), &self.directory].into_iter().try_for_each(make_directory)
    }

    /// Clears what an interrupted run has left, and marks a new one. Follow with [`Self::end_run`].
    pub(super) async fn begin_run(&self) -> Result<(), Error> {
        self.make_directories()?;
        let (running, needs_index) = (self.directory.join(RUNNING), self.directory.join(NEEDS_INDEX));
        let interrupted_since = fs::metadata(&running).and_then(|mark| mark.modified()).ok();
        let path = self.path();
        let repair = block_in_place(|| leftovers::remove_torn(&path, interrupted_since));
        if repair.map_err(Error::at(&path))? == Repair::RebuildIndex {
            replace::private_file(&needs_index, b"".as_slice()).map_err(Error::at(&needs_index))?;
        }
        if needs_index.exists() {
            self.prepare().await?;
            self.run(&["rebuild-index"]).await?;
            fs::remove_file(&needs_index).map_err(Error::at(&needs_index))?;
        }
        // On a full disk, the dump says what to do.
        let _ = replace::private_file(&running, b"".as_slice());
        Ok(())
    }

    pub(super) fn end_run(&self) {
        // If it stays, the next run reads a few packs more.
        let _ = fs::remove_file(self.directory.join(RUNNING));
    }

    /// Creates what is missing, and removes the locks of processes that have ended.
    pub(super) async fn prepare(&self) -> Result<(), Error> {
        self.make_directories()?;
        let path = self.path();
        let cleared = block_in_place(|| {
            leftovers::undo_half_creation(&path)?;
            if leftovers::is_unused() {
                leftovers::remove_locks(&path)?;
                leftovers::remove_temporary(&path)?;
            }
            Ok(())
        });
        cleared.map_err(Error::at(&path))?;
        if !self.path().join("config").exists() {
            self.run(&["init"]).await?;
        }
        if fs::read_dir(self.path().join("locks")).is_ok_and(|mut locks| locks.next().is_some()) {
            self.run(&["unlock"]).await?;
        }
        Ok(())
    }

    /// Starts a program that stores its input. Follow with [`Self::complete`].
    pub(super) fn write(&self) -> Result<Program, Error> {
        self.store(self.file)
    }

    /// Follow with [`Self::complete_piece`].
    pub(super) fn write_piece(&self) -> Result<Program, Error> {
        self.store(PIECE_FILE)
    }

    pub(super) async fn complete(
        &self,
        writer: Program,
        unix_ms: u64,
        bytes: u64,
        from: &str,
    ) -> Result<(), Error> {
        self.tag(writer, &format!("{COMPLETE},bytes={bytes},from={from},{AT}{unix_ms}")).await
    }

    /// Restic chooses the ID.
    pub(super) async fn complete_set_aside(&self, writer: Program, archive: &SetAside) -> Result<(), Error> {
        let SetAside { snapshot: Snapshot { unix_ms, bytes, from, .. }, notice_hash } = archive;
        self.tag(writer, &format!("{SET_ASIDE},bytes={bytes},from={from},{AT}{unix_ms},notice={notice_hash}"))
            .await
    }

    /// Restic chooses the ID.
    pub(super) async fn complete_piece(&self, writer: Program, piece: &Piece) -> Result<(), Error> {
        let Piece { unix_ms, bytes, lineage, begin, end, .. } = piece;
        let text = |Position { timeline, lsn }: &Position| format!("{timeline}-{lsn}");
        let kind = end.as_ref().map_or(BASE.into(), |end| format!("{LOG},end={}", text(end)));
        self.tag(
            writer,
            &format!("{kind},begin={},at={unix_ms},bytes={bytes},lineage={lineage}", text(begin)),
        )
        .await
    }

    pub(super) async fn check(&self) -> Result<(), Error> {
        self.run(&CHECK).await.map(drop)
    }

    /// Removes these snapshots, and the dumps that the site no longer wants.
    pub(super) async fn expire(&self, ids: &[String]) -> Result<(), Error> {
        self.forget(ids).await?;
        let (keep, last) = (self.spec.keep, self.spec.keep_last());
        let policy = format!(
            "forget --tag={COMPLETE} --group-by= --keep-within={}h --keep-last={last} --keep-daily={} --keep-monthly={}",
            keep.within_ms.div_ceil(3_600_000),
            keep.daily,
            keep.monthly
        );
        self.run(&Vec::from_iter(policy.split(' '))).await?;
        self.run(&["prune"]).await.map(drop)
    }

    /// Removes these snapshots, and frees what interrupted dumps have left. It needs hardly any room, so it works on a full disk.
    pub(super) async fn tidy(&self, ids: &[String]) -> Result<(), Error> {
        self.forget(ids).await?;
        self.run(&["prune", "--max-repack-size=0"]).await.map(drop)
    }

    /// How much of the repository these snapshots do not need.
    pub(super) async fn bytes_beyond(&self, ids: &[String]) -> Result<u64, Error> {
        #[derive(Deserialize)]
        struct Stats {
            total_size: u64,
        }
        let mut arguments = vec!["stats", "--json", "--no-lock", "--mode=raw-data"];
        arguments.extend(ids.iter().map(String::as_str));
        let Stats { total_size } = serde_json::from_slice(&self.run(&arguments).await?)?;
        Ok(block_in_place(|| leftovers::packed_bytes(&self.path())).saturating_sub(total_size))
    }

    /// Copies snapshots into the repository `below` a location. Nothing there is ever deleted, except locks.
    pub(super) async fn copy(&self, ids: &[String], location: &str, below: &str) -> Result<(), Error> {
        if location.starts_with('/') {
            // Restic would create it, although a disk that is not mounted is the likely cause.
            fs::metadata(location).map_err(Error::at(location))?;
        }
        let credentials =
            self.spec.credentials_file.as_deref().map(read_secret).transpose()?.unwrap_or_default();
        let run = async |verb: &str, arguments: &[String]| {
            let mut restic = self.restic(Path::new(&format!("{location}/{below}")))?;
            self.as_source(restic.arg(verb).args(arguments)).envs(key_variables(&credentials));
            Program::start(&mut restic)?.finish().await.map(drop)
        };
        let Err(error) = run("copy", ids).await else { return Ok(()) };
        if run("init", &["--copy-chunker-params".into()]).await.is_ok() {
            return run("copy", ids).await;
        }
        // A program that was interrupted there may have left its lock.
        let mut unlock = self.restic(Path::new(&format!("{location}/{below}")))?;
        match Program::start(unlock.arg("unlock").envs(key_variables(&credentials)))?.finish().await {
            Ok(_) => run("copy", ids).await,
            Err(_) => Err(error),
        }
    }

    /// Makes it the repository from which `restic copy` reads.
    pub(super) fn as_source<'c>(&self, restic: &'c mut Command) -> &'c mut Command {
        restic.arg("--from-repo").arg(self.path()).args(["--from-password-file", &self.spec.password_file])
    }

    fn print(&self, id: &str, file: &str) -> Result<Program, Error> {
        Program::start(self.restic(&self.path())?.args(["dump", "--no-lock", id, file]))
    }

    fn store(&self, file: &str) -> Result<Program, Error> {
        let arguments =
            ["backup", "--json", "--quiet", "--stdin", "--stdin-filename", file, "--tag", PARTIAL];
        Program::start(self.restic(&self.path())?.args(arguments))
    }

    async fn tag(&self, writer: Program, tags: &str) -> Result<(), Error> {
        self.run(&["tag", "--set", tags, &stored_id(writer).await?]).await.map(drop)
    }

    async fn forget(&self, ids: &[String]) -> Result<(), Error> {
        if ids.is_empty() {
            return Ok(());
        }
        Program::start(self.restic(&self.path())?.arg("forget").args(ids))?.finish().await.map(drop)
    }

    async fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, Error> {
        Program::start(self.restic(&self.path())?.args(arguments))?.finish().await
    }

    fn restic(&self, repository: &Path) -> Result<Command, Error> {
        let mut restic = Command::new("restic");
        configure(&mut restic, &self.spec.password_file, &self.directory)?;
        restic.args(["--no-cache", "--repo"]).arg(repository);
        Ok(restic)
    }
}

pub(super) fn configure(restic: &mut Command, password_file: &str, directory: &Path) -> Result<(), Error> {
    read_secret(password_file)?;
    restic.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).current_dir("/");
    // Its temporary files belong on the disk whose room is watched, and it gets one processor.
    restic.env("TMPDIR", directory).env("GOMAXPROCS", "1").args(["--password-file", password_file]);
    Ok(())
}

/// Ends the input of `restic backup --json`, and returns the short ID of its snapshot.
pub(super) async fn stored_id(writer: Program) -> Result<String, Error> {
    #[derive(Deserialize)]
    struct Summary {
        snapshot_id: String,
    }
    let output = writer.finish().await?;
    let last = output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    let Summary { snapshot_id } = serde_json::from_slice(last)?;
    Ok(snapshot_id.chars().take(SHORT_ID_BYTES).collect())
}

/// A dump can run programs during its proof, so they must not be able to read this.
pub(super) fn read_secret(path: &str) -> Result<Zeroizing<String>, Error> {
    if fs::metadata(path).map_err(Error::at(path))?.mode() & 0o077 != 0 {
        return Err(Error::OpenSecret(path.into()));
    }
    fs::read_to_string(path).map(Zeroizing::new).map_err(Error::at(path))
}

/// The scratch server's user must be able to pass through it, and nobody may put links into it.
fn make_directory(path: &Path) -> Result<(), Error> {
    if !path.exists() {
        if let Some(parent) = path.parent() {
            make_directory(parent)?;
        }
        let made =
            fs::create_dir(path).and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o711)));
        made.map_err(Error::at(path))?;
    }
    let found = fs::metadata(path).map_err(Error::at(path))?;
    if found.uid() != rustix::process::geteuid().as_raw() || found.mode() & 0o022 != 0 {
        return Err(Error::OpenDirectory(path.into()));
    }
    Ok(())
}

fn parse_listing(json: &[u8]) -> Result<Listing, Error> {
    let mut listing = Listing::default();
    for listed in serde_json::from_slice::<Option<Vec<Listed>>>(json)?.unwrap_or_default() {
        if let Some(snapshot) = listed.as_complete() {
            listing.complete.push(snapshot);
        } else if let Some(piece) = listed.as_piece() {
            listing.archive.0.push(piece);
        } else if let Some(archive) = listed.as_set_aside() {
            listing.set_aside.push(archive);
        } else if listed.tag(PARTIAL) == Some("") {
            listing.partial.push(listed.short_id);
        } else {
            listing.foreign += 1;
        }
    }
    listing.set_aside.sort_by_key(|archive| archive.snapshot.unix_ms);
    listing.complete.sort_by_key(|snapshot| snapshot.unix_ms);
    listing.archive.0.sort_by_key(|piece| piece.unix_ms);
    Ok(listing)
}

impl Listed {
    pub(super) fn as_complete(&self) -> Option<Snapshot> {
        self.as_snapshot(COMPLETE)
    }

    fn as_set_aside(&self) -> Option<SetAside> {
        Some(SetAside { snapshot: self.as_snapshot(SET_ASIDE)?, notice_hash: self.tag("notice=")?.into() })
    }

    fn as_snapshot(&self, kind: &str) -> Option<Snapshot> {
        self.tag(kind).filter(|rest| rest.is_empty())?;
        Some(Snapshot {
            id: self.short_id.clone(),
            unix_ms: self.data_unix_ms()?,
            bytes: self.tag("bytes=")?.parse().ok()?,
            from: self.tag("from=")?.into(),
        })
    }

    /// Older snapshots have only restic's own time.
    pub(super) fn data_unix_ms(&self) -> Option<u64> {
        self.tag(AT).and_then(|at| at.parse().ok()).or_else(|| unix_ms(&self.time))
    }

    fn as_piece(&self) -> Option<Piece> {
        let position = |start| {
            let (timeline, lsn) = self.tag(start)?.split_once('-')?;
            Some(Position { timeline: timeline.parse().ok()?, lsn: lsn.parse().ok()? })
        };
        let number = |start| self.tag(start)?.parse().ok();
        Some(Piece {
            id: self.short_id.clone(),
            unix_ms: number("at=")?,
            bytes: number("bytes=")?,
            lineage: number("lineage=")?,
            begin: position("begin=")?,
            end: if self.tag(BASE) == Some("") { None } else { Some(position("end=")?) },
        })
    }

    /// The rest of the tag that begins so.
    pub(super) fn tag(&self, start: &str) -> Option<&str> {
        self.tags.iter().flatten().find_map(|tag| tag.strip_prefix(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::backup::spec::{Keep, Proof};
    use stead_test_attribute::needs;

    #[needs("restic")]
    #[tokio::test(flavor = "multi_thread")]
    async fn a_repository_whose_creation_was_interrupted_is_made_anew() {
        let (_directory, repository) = new_repository();
        repository.prepare().await.unwrap();
        fs::remove_file(repository.path().join("config")).unwrap();
        back_up(&repository, b"first", 7).await;
        assert_eq!(repository.list().await.unwrap().complete[0].unix_ms, 7);
    }

    #[needs("restic")]
    #[tokio::test(flavor = "multi_thread")]
    async fn a_run_after_a_power_cut_clears_its_half_written_files_and_keeps_the_earlier_snapshot() {
        let (_directory, repository) = new_repository();
        back_up(&repository, b"first", 1).await;
        repository.end_run();
        back_up(&repository, b"second", 2).await;
        let tear = "for file in $(find data index -type f -newer ../running); do truncate -s 20 $file; done
            touch snapshots/$(printf %064d 7)";
        assert!(
            std::process::Command::new("sh")
                .args(["-ec", tear])
                .current_dir(repository.path())
                .status()
                .unwrap()
                .success()
        );

        back_up(&repository, b"second", 3).await;
        repository.run(&["check", "--read-data"]).await.unwrap();
        let mut dumps = Vec::new();
        for snapshot in repository.list().await.unwrap().complete {
            dumps.push(repository.read(&snapshot).unwrap().finish().await.unwrap());
        }
        assert_eq!(dumps, [b"first".as_slice(), b"second"]);
    }

    #[needs("restic")]
    #[tokio::test(flavor = "multi_thread")]
    async fn the_room_that_old_snapshots_take_is_known_before_they_go() {
        let (_directory, repository) = new_repository();
        let mut random = vec![0; 1 << 20];
        blake3::Hasher::new().finalize_xof().fill(&mut random);
        back_up(&repository, &random, 1).await;
        back_up(&repository, b"small", 2).await;
        let ids =
            Vec::from_iter(repository.list().await.unwrap().complete.into_iter().map(|snapshot| snapshot.id));
        assert!(repository.bytes_beyond(&ids).await.unwrap() < 10_000);
        assert!(repository.bytes_beyond(&ids[1..]).await.unwrap() >= 1 << 20);
    }

    fn new_repository() -> (tempfile::TempDir, Repository) {
        let directory = tempfile::tempdir().unwrap();
        let password = directory.path().join("password");
        replace::private_file(&password, b"secret".as_slice()).unwrap();
        let spec = BackupSpec {
            of: "main".parse().unwrap(),
            servers: Vec::new(),
            locations: Vec::new(),
            every_ms: 3_600_000,
            keep: Keep { within_ms: 0, daily: 0, monthly: 0 },
            directory: directory.path().join("backups").display().to_string(),
            password_file: password.display().to_string(),
            credentials_file: None,
            proof: Proof { on: Vec::new(), at_minute: 0, database: String::new(), query: None, least: 1 },
            point_in_time_ms: 0,
        };
        (directory, Repository::of(&Site::default(), &spec.of, &spec))
    }

    /// The run does not end.
    async fn back_up(repository: &Repository, dump: &[u8], unix_ms: u64) {
        repository.begin_run().await.unwrap();
        repository.prepare().await.unwrap();
        let mut writer = repository.write().unwrap();
        writer.write(dump).await.unwrap();
        repository.complete(writer, unix_ms, dump.len().try_into().unwrap(), "web2").await.unwrap();
    }

    #[test]
    fn only_complete_snapshots_count() {
        let json = r#"[
            {"short_id": "b", "time": "1970-01-01T01:00:02.5+01:00", "tags": ["complete", "bytes=7", "from=web2"]},
            {"short_id": "a", "time": "1970-01-01T00:00:01Z", "tags": ["from=web1", "bytes=6", "complete"]},
            {"short_id": "f", "time": "", "tags": ["log", "end=2-9", "begin=1-5", "at=8", "bytes=3", "lineage=4"]},
            {"short_id": "g", "time": "", "tags": ["base", "begin=1-5", "at=7", "bytes=3", "lineage=4"]},
            {"short_id": "h", "time": "", "tags": ["set-aside", "from=web1", "at=9", "bytes=3", "notice=5e"]},
            {"short_id": "c", "time": "1970-01-01T00:00:03Z", "tags": ["partial"]},
            {"short_id": "d", "time": "1970-01-01T00:00:04Z", "tags": ["partially"]},
            {"short_id": "e", "time": "1970-01-01T00:00:05Z"}
        ]"#;
        let listing = parse_listing(json.as_bytes()).unwrap();
        let complete = listing
            .complete
            .iter()
            .map(|snapshot| (snapshot.id.as_str(), snapshot.unix_ms, snapshot.bytes, snapshot.from.as_str()));
        assert_eq!(Vec::from_iter(complete), [("a", 1_000, 6, "web1"), ("b", 2_500, 7, "web2")]);
        assert_eq!(listing.archive.resume_at(4), Some(Position { timeline: 2, lsn: 9 }));
        let snapshot = Snapshot { id: "h".into(), unix_ms: 9, bytes: 3, from: "web1".into() };
        assert_eq!(listing.set_aside, [SetAside { snapshot, notice_hash: "5e".into() }]);
        assert_eq!((listing.partial, listing.foreign), (vec!["c".to_owned()], 2));
        assert_eq!(parse_listing(b"null").unwrap(), Listing::default());
    }
}
