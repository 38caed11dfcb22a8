//! The directory `release` beside the agent's data.
//!
//! | name | content |
//! |---|---|
//! | `salt` | that of this server's listings |
//! | `blobs/DIGEST` | listings, files and images: those of the kept releases, or else of the last one, and of a sync under way |
//! | `saved-images` | the blob that this server has made of each image, by name and ID |
//! | `networks` | those of Docker that a standby makes again after a prune |
//! | `change` | since when this server differs from the release of its last sync |
//! | `rehearsals` | the last result |
//! | `rehearsal`, `rehearsal-failure`, `rehearsal-job-faults` | the order of the last rehearsal, and what it has found |
//! | `installation`, `journal` | exist while a release is installed and tested |
//! | `staging/replaced` | what the last sync has replaced, under its whole path |
//!
//! **Invariant.** Bytes get the name of a blob only if they have its digest, whoever has sent them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ring::digest::{Context, SHA256};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_proto::codec;
use stead_proto::features::release::listing::{Blob, Listing};
use stead_proto::features::release::scope::Scope;
use stead_proto::features::release::{Basis, Stored};
use stead_proto::id::Digest;
use stead_proto::limits::LISTING_BYTES_MAX;
use stead_proto::site::Site;

use super::{Error, image_archive, system};
use crate::base::text::hex;
use crate::base::{disk, no_follow, replace};

const SALT: &str = "salt";
const SAVED_IMAGES: &str = "saved-images";
/// For the archive of an image, which may take a minute to read.
const CHECK_AGAIN_AFTER: Duration = Duration::from_secs(3_600);
const BUFFER_BYTES: usize = 64 * 1024;
/// A small file takes a whole block.
pub(super) const BLOCK_BYTES: u64 = 4_096;

#[derive(Clone, Debug)]
pub(super) struct Store(pub(super) PathBuf);

impl Store {
    /// Makes one if there is none.
    pub(super) fn salt(&self) -> Result<Digest, Error> {
        if let Ok(Some(salt)) = self.read(SALT) {
            return Ok(salt);
        }
        let mut salt = Digest::default();
        crate::base::random::fill(&mut salt).map_err(Error::at(self.0.join(SALT)))?;
        self.set_salt(salt).map(|()| salt)
    }

    pub(super) fn set_salt(&self, salt: Digest) -> Result<(), Error> {
        self.write(SALT, &salt)
    }

    pub(super) fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Error> {
        match fs::read(self.0.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(codec::decode(&bytes.map_err(Error::at(self.0.join(name)))?, usize::MAX)?)),
        }
    }

    pub(super) fn write(&self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let (path, bytes) = (self.0.join(name), codec::encode(value, usize::MAX)?);
        replace::private_file(&path, bytes.as_slice()).map_err(Error::at(&path))
    }

    /// It stays removed after a loss of power.
    pub(super) fn remove(&self, name: &str) -> Result<(), Error> {
        match fs::remove_file(self.0.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => {
                removed.and_then(|()| File::open(&self.0)?.sync_all()).map_err(Error::at(self.0.join(name)))
            }
        }
    }

    pub(super) fn path_of(&self, digest: &Digest) -> PathBuf {
        self.blobs().join(hex(digest))
    }

    pub(super) fn listing(&self, blob: Blob) -> Result<Listing, Error> {
        let mut bytes = Vec::new();
        self.copy_out(blob, &mut bytes).map_err(Error::at(self.path_of(&blob.digest)))?;
        Ok(codec::decode(&bytes, LISTING_BYTES_MAX)?)
    }

    /// The listing of a release, if this server may install that.
    pub(super) fn permitted_listing(&self, site: &Site, release: Stored) -> Result<(Scope, Listing), Error> {
        let wanted = self.listing(release.listing)?;
        let scope = Scope::of(site).filter(|scope| release.permits(scope, &wanted)).ok_or(Error::Foreign)?;
        if !release.is_signed() {
            let follow = site.release.as_ref().and_then(|spec| spec.follow.clone()).unwrap_or_default();
            if let Some(what) =
                super::unsigned::objection(&scope, &follow, &self.signed_listing(release)?, &wanted)
            {
                return Err(Error::Unsigned(what));
            }
        }
        Ok((scope, wanted))
    }

    /// That of the release itself, or of its basis.
    pub(super) fn signed_listing(&self, release: Stored) -> Result<Listing, Error> {
        let Basis { fingerprint, listing } = release.signed();
        Some(self.listing(listing)?)
            .filter(|signed| signed.fingerprint() == fingerprint)
            .ok_or(Error::Foreign)
    }

    pub(super) fn lacking(&self, mut blobs: BTreeSet<Blob>) -> BTreeSet<Blob> {
        // After a loss of power, a blob may be shorter.
        blobs
            .retain(|blob| !self.path_of(&blob.digest).metadata().is_ok_and(|file| file.len() == blob.bytes));
        blobs
    }

    /// Those that it lacks. Fails unless there is room for them.
    pub(super) fn reserve(&self, blobs: BTreeSet<Blob>) -> Result<BTreeSet<Blob>, Error> {
        let blobs = self.lacking(blobs);
        self.ensure_room(blobs.iter().map(|blob| blob.bytes.next_multiple_of(BLOCK_BYTES)).sum())?;
        Ok(blobs)
    }

    /// Reads exactly the blob's length.
    pub(super) fn add(&self, blob: Blob, from: impl Read) -> Result<(), Error> {
        let partial = self.blobs().join("partial");
        let copied = File::create(&partial).and_then(|file| copy_and_hash(from.take(blob.bytes), file));
        if copied.map_err(Error::at(self.blobs()))? != blob {
            return Err(Error::Changed);
        }
        fs::rename(&partial, self.path_of(&blob.digest)).map_err(Error::at(self.blobs()))
    }

    /// Takes those of `lacking` that lie below `top`, under the paths of this listing. For this server's own files, `top` is empty.
    pub(super) fn add_files(
        &self,
        top: &str,
        listing: &Listing,
        lacking: &mut BTreeSet<Blob>,
    ) -> Result<(), Error> {
        for (path, entry) in &listing.files {
            let Some(blob) = entry.blob().filter(|blob| lacking.contains(blob)) else { continue };
            let path = [top.as_bytes(), path].concat();
            let path = Path::new(OsStr::from_bytes(&path));
            let file = no_follow::open_path(path.parent().unwrap_or(path)).and_then(|parent| {
                no_follow::open_file(&parent, path.file_name().unwrap_or_default().as_bytes())
            });
            match file.ok().flatten().map(|file| self.add(blob, file)) {
                Some(Ok(())) => drop(lacking.remove(&blob)),
                None | Some(Err(Error::Changed)) => {}
                Some(Err(error)) => return Err(error),
            }
        }
        Ok(())
    }

    /// Makes the archives of the images that this server has already. Another version of Docker may make other bytes, and those stay lacking.
    pub(super) async fn add_own_images(&self, own: &Listing, wanted: &Listing, lacking: &mut BTreeSet<Blob>) {
        for (name, image) in &wanted.images {
            let is_here = own.images.get(name).is_some_and(|own| own.digest == image.digest);
            if let Some(archive) = image.archive.filter(|archive| is_here && lacking.contains(archive))
                && let Ok(made) = self.add_image(name, archive.bytes).await
            {
                lacking.remove(&made);
            }
        }
    }

    /// Copies this server's release, and returns the listing of the copy.
    pub(super) async fn add_release(&self, mut own: Listing) -> Result<Blob, Error> {
        let mut lacking = self.reserve(own.blobs())?;
        self.add_files("", &own, &mut lacking)?;
        if !lacking.is_empty() {
            return Err(Error::Changed);
        }
        let earlier: BTreeMap<(String, String), Blob> =
            self.read(SAVED_IMAGES).ok().flatten().unwrap_or_default();
        let mut saved = BTreeMap::new();
        for (name, image) in &mut own.images {
            let (id, bytes) = system::find_image(name).await?.ok_or(Error::Changed)?;
            let key = (name.clone(), id);
            let archive = match earlier.get(&key).filter(|blob| self.is_whole(**blob).unwrap_or(false)) {
                Some(blob) => *blob,
                None => self.add_image(name, bytes).await?,
            };
            if system::find_image(name).await?.is_none_or(|(id, _)| id != key.1) {
                return Err(Error::Changed);
            }
            image.archive = Some(archive);
            saved.insert(key, archive);
        }
        self.write(SAVED_IMAGES, &saved)?;
        let bytes = codec::encode(&own, LISTING_BYTES_MAX)?;
        let listing = blob_of(&bytes);
        self.add(listing, bytes.as_slice())?;
        self.sync().map(|()| listing)
    }

    /// A damaged one would fail each sync. Its time of modification tells when it was last read.
    fn is_whole(&self, blob: Blob) -> io::Result<bool> {
        let file = File::open(self.path_of(&blob.digest))?;
        let about = file.metadata()?;
        if !about.modified()?.elapsed().is_ok_and(|age| age < CHECK_AGAIN_AFTER) {
            self.copy_out(blob, io::sink())?;
            file.set_modified(SystemTime::now())?;
        }
        Ok(about.len() == blob.bytes)
    }

    /// A damaged blob is deleted, so that the next sync fetches it again.
    pub(super) fn copy_out(&self, blob: Blob, to: impl Write) -> io::Result<()> {
        let path = self.path_of(&blob.digest);
        if copy_and_hash(File::open(&path)?, to)? == blob {
            return Ok(());
        }
        fs::remove_file(path)?;
        Err(io::Error::new(ErrorKind::InvalidData, "its stored copy is damaged. Try again"))
    }

    pub(super) fn sync(&self) -> Result<(), Error> {
        File::open(self.blobs())
            .and_then(|blobs| Ok(rustix::fs::syncfs(blobs)?))
            .map_err(Error::at(self.blobs()))
    }

    /// Deletes all that does not belong to these releases. Of a basis, only the listing is needed.
    pub(super) fn keep_only(&self, releases: &[Stored]) {
        let mut kept = BTreeSet::new();
        for release in releases {
            let content = self.listing(release.listing).unwrap_or_default().blobs();
            let blobs = content.into_iter().chain([release.listing, release.signed().listing]);
            kept.extend(blobs.map(|blob| self.path_of(&blob.digest)));
        }
        for path in fs::read_dir(self.blobs()).into_iter().flatten().flatten().map(|entry| entry.path()) {
            if !kept.contains(&path) {
                // What stays only takes room.
                let _ = fs::remove_file(path);
            }
        }
    }

    async fn add_image(&self, name: &str, bytes: u64) -> Result<Blob, Error> {
        let partial = self.blobs().join("partial");
        self.ensure_room(bytes)?;
        system::save_image(name, &partial).await?;
        image_archive::clear_times(&partial).map_err(Error::at(&partial))?;
        let keep = |blob: Blob| fs::rename(&partial, self.path_of(&blob.digest)).map(|()| blob);
        let kept = File::open(&partial).and_then(|file| copy_and_hash(file, io::sink())).and_then(keep);
        kept.map_err(Error::at(&partial))
    }

    fn ensure_room(&self, bytes: u64) -> Result<(), Error> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(self.blobs());
        made.and_then(|()| disk::ensure_room(&File::open(self.blobs())?, bytes))
            .map_err(Error::at(self.blobs()))
    }

    fn blobs(&self) -> PathBuf {
        self.0.join("blobs")
    }
}

pub(super) fn blob_of(bytes: &[u8]) -> Blob {
    copy_and_hash(bytes, io::sink()).expect("memory can be read")
}

pub(super) fn copy_and_hash(mut from: impl Read, mut to: impl Write) -> io::Result<Blob> {
    let (mut hash, mut bytes, mut buffer) = (Context::new(&SHA256), 0, vec![0; BUFFER_BYTES]);
    loop {
        let length = from.read(&mut buffer)?;
        if length == 0 {
            return Ok(Blob { digest: hash.finish().as_ref().try_into().map_err(io::Error::other)?, bytes });
        }
        let (part, _) = buffer.split_at(length);
        hash.update(part);
        to.write_all(part)?;
        bytes += u64::try_from(length).unwrap_or_default();
    }
}
