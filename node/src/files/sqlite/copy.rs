//! This server's copy of a SQLite database: its changes, its snapshot, and the taking of a peer's.
//!
//! **Invariant.** Changes that a snapshot lacks are on the disk under another name before it replaces them.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use stead_proto::files::sqlite::{Live, Origin, Version};
use tokio::runtime::Runtime;

use super::database::{Beside, Database};
use super::snapshot::{Hash, Snapshot};

const VERSIONS: &str = "versions.json";
/// Follows the database's name.
const LOST: &str = ".lost-";

pub(super) struct LocalCopy {
    pub(super) database: Database,
    /// For the versions of the snapshot.
    home: PathBuf,
    pub(super) own: Option<(Version, Arc<Snapshot>)>,
    /// The application's file, if it differs from that.
    changed: Option<Snapshot>,
    pub(super) live: Live,
}

impl LocalCopy {
    pub(super) fn open(database: Database, home: PathBuf) -> Self {
        let versions =
            fs::read(home.join(VERSIONS)).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let snapshot = database
            .tree
            .read_own(&database.beside(Beside::Snapshot))
            .and_then(|file| Snapshot::of(file).ok());
        let own = snapshot.zip(versions).and_then(|(snapshot, versions): (_, Vec<(Hash, Version)>)| {
            let (_, version) = versions.into_iter().find(|(digest, _)| *digest == snapshot.digest())?;
            Some((version, snapshot.into()))
        });
        Self { database, home, own, changed: None, live: Live::Missing }
    }

    pub(super) fn version(&self) -> Option<&Version> {
        self.own.as_ref().map(|(version, _)| version)
    }

    /// Brings [`Self::live`] up to date.
    pub(super) fn look(&mut self, runtime: &Runtime) -> io::Result<()> {
        let Some(file) = self.database.file()? else {
            self.database.close();
            (self.live, self.changed) = (Live::Missing, None);
            return Ok(());
        };
        if let Some(copy) = self.database.copy_if_written(runtime, &file)? {
            self.changed =
                Some(copy).filter(|copy| self.own.as_ref().is_none_or(|(_, own)| own.hashes != copy.hashes));
            self.live = if self.changed.is_some() { Live::Changed } else { Live::Same };
        }
        Ok(())
    }

    pub(super) fn publish(&mut self, version: Version) -> io::Result<()> {
        let Some(changed) = self.changed.take() else { return Ok(()) };
        self.adopt(version, changed, Beside::Changed)
    }

    /// `fetched` is [`Beside::Fetched`]. Stray changes replace the last such ones, so they cannot fill the disk.
    pub(super) fn take(
        &mut self,
        runtime: &Runtime,
        (version, fetched): (Version, Snapshot),
        origin: Origin,
    ) -> io::Result<()> {
        let lock = (self.live != Live::Missing).then(|| self.database.lock(runtime)).transpose()?;
        self.look(runtime)?;
        let current = match (&self.changed, &self.own) {
            _ if self.live == Live::Missing => None,
            (Some(changed), _) => Some((changed, Beside::Changed)),
            (None, own) => own.as_ref().map(|(_, own)| (&**own, Beside::Snapshot)),
        };
        let differs = current.is_none_or(|(current, _)| current.hashes != fetched.hashes);
        let mut kept = None;
        if let Some((current, which)) =
            current.filter(|_| differs && version.lacks_changes_of(self.version(), self.live))
        {
            let [a, b, c, d, ..] = current.digest();
            let is_stray = origin == Origin::Stray && !version.lacks_changes_of(self.version(), Live::Same);
            let mark =
                if is_stray { "stray".into() } else { format!("{:08x}", u32::from_be_bytes([a, b, c, d])) };
            let name = format!("{}{LOST}{mark}", self.database.name);
            current.file.sync_all()?;
            self.database.tree.link(&self.database.beside(which), &name)?;
            kept = Some(name);
        }
        drop(lock);
        if differs && let Err(error) = self.database.replace(runtime) {
            // A lock refuses it before anything is changed, and the next attempt keeps the database again.
            let _ = kept
                .filter(|_| error.to_string().contains("locked"))
                .map(|name| self.database.tree.unlink(&name));
            return Err(error);
        }
        self.changed = None;
        self.adopt(version, fetched, Beside::Fetched)
    }

    /// The name of a database that was set aside.
    pub(super) fn lost(&self) -> Option<String> {
        self.database.tree.name_that_begins(&format!("{}{LOST}", self.database.name))
    }

    /// The file has the versions of the old and the new snapshot, so that a crash leaves one that fits.
    fn adopt(&mut self, version: Version, snapshot: Snapshot, which: Beside) -> io::Result<()> {
        let old = self.own.iter().map(|(version, own)| (own.digest(), version));
        let versions =
            serde_json::to_vec(&Vec::from_iter([(snapshot.digest(), &version)].into_iter().chain(old)))?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.home)?;
        let new = self.home.join(VERSIONS).with_extension("new");
        File::create(&new).and_then(|mut file| file.write_all(&versions).and_then(|()| file.sync_all()))?;
        fs::rename(new, self.home.join(VERSIONS)).and_then(|()| File::open(&self.home)?.sync_all())?;
        snapshot.file.sync_all()?;
        self.database.tree.rename(&self.database.beside(which), &self.database.beside(Beside::Snapshot))?;
        (self.own, self.live) = (Some((version, snapshot.into())), Live::Same);
        Ok(())
    }
}
