//! Lists this server's release. A file is read again only if the kernel says that it has changed.
//!
//! **Invariant.** No link is followed, so the application's user cannot bring a file of root's into the release.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use stead_proto::features::release::listing::{Blob, Content, Entry, Fidelity, Listing};
use stead_proto::features::release::scope::Scope;
use stead_proto::id::Digest;
use stead_proto::limits::{RELEASE_BYTES_MAX, RELEASE_FILES_MAX, RELEASE_PATH_BYTES_MAX};

use super::accounts::Accounts;
use super::attributes::ListedAttributes;
use super::store::copy_and_hash;
use super::{Error, system};
use crate::base::disk::Stamp;
use crate::base::no_follow::{self, is_absent, open_directory, open_file};
use crate::base::{attributes, clock};

/// A directory with one of them belongs to PostgreSQL, MariaDB or MySQL. Replacing its files would destroy the database.
const DATABASE_FILES: [&str; 2] = ["PG_VERSION", "ibdata1"];

#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// By device and stamp.
    hashed: BTreeMap<(u64, Stamp), Blob>,
    /// The first entry with rights or attributes that a listing of [`Fidelity::Basic`] lacks.
    pub(super) incomplete: Option<PathBuf>,
}

struct Walk<'a> {
    scope: &'a Scope,
    fidelity: Fidelity,
    accounts: Accounts,
    earlier: &'a Scanner,
    next: Scanner,
    files: BTreeMap<Vec<u8>, Entry>,
    /// The paths of each file that has several, by device and inode.
    names: BTreeMap<(u64, u64), BTreeSet<Vec<u8>>>,
    bytes: u64,
}

impl Scanner {
    /// Blocks while it reads files.
    pub(super) async fn scan(
        &mut self,
        scope: &Scope,
        salt: Digest,
        fidelity: Fidelity,
    ) -> Result<Listing, Error> {
        let spec = &scope.spec;
        Ok(Listing {
            salt,
            fidelity,
            files: self.files(scope, fidelity)?,
            packages: system::packages(&spec.packages).await?,
            units: system::units(&spec.units).await?,
            images: system::images(&spec.images).await?,
        })
    }

    pub(super) fn files(
        &mut self,
        scope: &Scope,
        fidelity: Fidelity,
    ) -> Result<BTreeMap<Vec<u8>, Entry>, Error> {
        let (accounts, (next, files, names)) = (Accounts::read()?, Default::default());
        let mut walk = Walk { scope, fidelity, accounts, earlier: self, next, files, names, bytes: 0 };
        for top in scope.tops().map(Path::new) {
            match no_follow::open_path(top.parent().unwrap_or(top)) {
                Ok(parent) => walk.visit(&parent, top)?,
                // The site's data may lie anywhere, and has checks of its own.
                Err(error) if error.kind() == ErrorKind::NotFound || !scope.has_content_of(bytes_of(top)) => {
                }
                Err(error) if is_absent(&error) => return Err(Error::Link(top.into())),
                Err(error) => return Err(Error::at(top)(error)),
            }
        }
        walk.mark_hard_links();
        let Walk { next, files, .. } = walk;
        *self = next;
        Ok(files)
    }
}

impl Walk<'_> {
    fn visit(&mut self, parent: &File, path: &Path) -> Result<(), Error> {
        if !self.scope.has(bytes_of(path)) {
            return Ok(());
        }
        if self.files.len() == RELEASE_FILES_MAX || bytes_of(path).len() > RELEASE_PATH_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        match self.read(parent, path) {
            // It has just been removed.
            Err(error) if is_absent(&error) => Ok(()),
            read => read.map_err(Error::at(path)),
        }
    }

    /// Sockets, pipes and devices are left out.
    fn read(&mut self, parent: &File, path: &Path) -> io::Result<()> {
        let name = path.file_name().unwrap_or_default();
        let place = no_follow::path_of(parent).join(name);
        let found = place.symlink_metadata()?;
        let is_privileged = found.is_file() && found.mode() & 0o6000 != 0;
        // The site's data has its own way to the other servers.
        let mut has_details =
            (is_privileged || attributes::has_any(&place)) && self.scope.has_content_of(bytes_of(path));
        if has_details && self.fidelity == Fidelity::Basic {
            self.next.incomplete.get_or_insert_with(|| path.into());
            has_details = false;
        }
        if found.is_dir() {
            let directory = open_directory(parent, name.as_bytes())?;
            self.read_directory(&directory, path)?;
            return if has_details { self.add_attributes(path, &directory) } else { Ok(()) };
        }
        if DATABASE_FILES.iter().any(|file| name == *file) {
            return Err(io::Error::other(Error::Database(path.with_file_name(""))));
        }
        if found.is_symlink() {
            self.add(path, Content::Link(fs::read_link(place)?.into_os_string().into_vec()), &found);
        } else if found.is_file() {
            self.bytes = self.bytes.saturating_add(found.len());
            if self.bytes > RELEASE_BYTES_MAX {
                return Err(io::Error::other(Error::TooLarge));
            }
            let known = self.earlier.hashed.get(&(found.dev(), Stamp::of(&found))).copied();
            let began_unix_ms = clock::unix_ms();
            let read = match known {
                Some(blob) => Some((blob, found)),
                None => hash(parent, name, found.len())?,
            };
            let Some((blob, found)) = read else { return Ok(()) };
            if Stamp::of(&found).is_settled(began_unix_ms) {
                self.next.hashed.insert((found.dev(), Stamp::of(&found)), blob);
            }
            self.add(path, Content::File(blob), &found);
            // Otherwise the application's user could give his content the capabilities of another file.
            let is_same = |now: Metadata| (now.dev(), Stamp::of(&now)) == (found.dev(), Stamp::of(&found));
            if has_details
                && let Some(file) = open_file(parent, name.as_bytes())?
                && is_same(file.metadata()?)
            {
                self.add_attributes(path, &file)?;
            }
        }
        Ok(())
    }

    fn read_directory(&mut self, directory: &File, path: &Path) -> io::Result<()> {
        self.add(path, Content::Directory, &directory.metadata()?);
        if self.scope.has_content_of(bytes_of(path)) {
            // One descriptor for each level is enough.
            let names = fs::read_dir(no_follow::path_of(directory))?.map(|entry| Ok(entry?.file_name()));
            for name in names.take(2 * RELEASE_FILES_MAX).collect::<io::Result<Vec<_>>>()? {
                self.visit(directory, &path.join(name)).map_err(io::Error::other)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, content: Content, found: &Metadata) {
        let (user, group) = if self.scope.has_numbered_owner(bytes_of(path)) {
            (found.uid().to_string(), found.gid().to_string())
        } else {
            (self.accounts.users.name_of(found.uid()), self.accounts.groups.name_of(found.gid()))
        };
        let entry = Entry {
            mode: found.mode() & self.fidelity.mode_bits(&content),
            content,
            user,
            group,
            modified_unix_s: found.mtime().try_into().unwrap_or_default(),
            details: None,
        };
        if found.is_file() && found.nlink() > 1 && self.fidelity == Fidelity::Full {
            self.names.entry((found.dev(), found.ino())).or_default().insert(bytes_of(path).into());
        }
        self.files.insert(bytes_of(path).into(), entry);
    }

    fn add_attributes(&mut self, path: &Path, file: &File) -> io::Result<()> {
        let listed =
            ListedAttributes::encode(attributes::read(file)?, &self.accounts).map_err(io::Error::other)?;
        if let Some(entry) = self.files.get_mut(bytes_of(path)).filter(|_| !listed.is_empty()) {
            entry.details.get_or_insert_default().attributes = listed;
        }
        Ok(())
    }

    fn mark_hard_links(&mut self) {
        for mut names in std::mem::take(&mut self.names).into_values() {
            let first_name = names.pop_first().unwrap_or_default();
            let Some(first) = self.files.get(&first_name).cloned() else { continue };
            for name in names {
                // It may have changed between two looks.
                if let Some(entry) =
                    self.files.get_mut(&name).filter(|entry| entry.could_be_linked_to(&first))
                {
                    entry.details.get_or_insert_default().first_name = Some(first_name.clone());
                }
            }
        }
    }
}

/// The metadata is that of the file that was read, which may have taken the place of another.
fn hash(parent: &File, name: &OsStr, bytes_max: u64) -> io::Result<Option<(Blob, Metadata)>> {
    let Some(file) = open_file(parent, name.as_bytes())? else { return Ok(None) };
    let found = file.metadata()?;
    let blob = copy_and_hash(file.take(bytes_max), io::sink())?;
    Ok((blob.bytes == found.len()).then_some((blob, found)))
}

fn bytes_of(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}
