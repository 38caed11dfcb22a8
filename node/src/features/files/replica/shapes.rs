//! Finds the changes of this server's [layout](crate::features::files::layout), and carries out those of the peers.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;

use stead_proto::codec;
use stead_proto::features::files::{FilePath, directories_above};

use super::{Inner, Replica};
use crate::base::disk::explain;
use crate::base::{clock, replace};
use crate::features::files::index::STORED_BYTES_MAX;
use crate::features::files::layout::{Found, Item, Layout, Observer, Removals, Shape};
use crate::features::files::messages::{Answer, Cursor};
use crate::features::files::tree::{Tree, Walk};
use crate::features::files::watcher::{Paths, Watcher};

const FILE: &str = "layout";

/// A path that cannot be brought to its version, and why.
pub(in crate::features::files) type Failure = (FilePath, io::Error);

/// An empty one, unless the stored one belongs to the index with this id.
pub(super) fn load(home: &Path, index: u64) -> Layout {
    let bytes = std::fs::read(home.join(FILE)).unwrap_or_default();
    let stored = codec::decode::<Layout>(&bytes, STORED_BYTES_MAX).ok();
    stored.filter(|layout| layout.index == index).unwrap_or_default()
}

impl Replica {
    /// From the next scan on, directories and links are copied.
    pub(in crate::features::files) fn begin_layout(&self) {
        if !self.copies_layout.swap(true, Ordering::Relaxed) {
            *self.watcher() = Watcher::default();
        }
    }

    pub(in crate::features::files) fn has_layout(&self) -> bool {
        self.inner().layout.has_begun
    }

    /// Merges a peer's items. [`Self::arrange`] then changes the disk.
    pub(in crate::features::files) fn take_items(&self, items: Vec<(FilePath, Item)>) -> Result<(), Failure> {
        let observer = self.observer(Removals::Wait);
        let mut last_news = None;
        for (path, item) in items {
            match self.take_item(&path, item, observer) {
                Ok(true) => last_news = Some(path),
                Ok(false) => {}
                Err(error) => return Err((path, error)),
            }
        }
        // After a crash, what stead has done for a peer must not look like a change of this server.
        last_news.map_or(Ok(()), |path| self.store_layout().map_err(|error| (path, error)))
    }

    /// Brings the pending paths to their versions, as far as the files allow that yet. Returns the first failure.
    pub(in crate::features::files) fn arrange(&self) -> Result<(), Failure> {
        let Ok(tree) = self.tree() else { return Ok(()) };
        let pending = self.inner().layout.pending();
        let mut failures = Vec::new();
        for path in pending.iter().rev() {
            if let Err(error) = self.clear(&tree, path) {
                failures.push((path.clone(), error));
            }
        }
        for path in pending {
            if let Err(error) = self.build(&tree, &path) {
                failures.push((path, error));
            }
        }
        let times = self.inner_mut().layout.take_times();
        if !self.is_holder.load(Ordering::Relaxed) {
            for (path, unix_ms) in times {
                tree.set_time_of_directory(&path, unix_ms);
            }
        }
        failures.into_iter().next().map_or(Ok(()), Err)
    }

    pub(super) fn answer_about_layout(&self, inner: &Inner, cursor: Cursor) -> Answer {
        let since = if cursor.run == inner.run { cursor.sequence } else { 0 };
        let (mut items, reached) = inner.layout.changes(since);
        if !self.is_holder.load(Ordering::Relaxed) {
            items.iter_mut().for_each(|(_, item)| item.modified_unix_ms = None);
        }
        let next = Cursor { run: inner.run, sequence: reached.unwrap_or(inner.index.sequence) };
        Answer::Layout { items, next }
    }

    /// A part of each scan. `walk` has all at `changed`, or all there is. Returns the first failure.
    pub(super) fn scan_layout(
        &self,
        tree: &Tree,
        changed: Option<&Paths>,
        walk: &Walk,
        retimed: Paths,
        removals: Removals,
    ) -> Option<String> {
        if !self.copies_layout.load(Ordering::Relaxed) {
            return None;
        }
        let observer = self.observer(removals);
        // A new holder speaks for all directories.
        let is_new_holder = observer.is_holder && !self.inner().was_holder;
        let mut paths = self.inner().layout.doubtful(changed.filter(|_| !is_new_holder));
        paths.extend(walk.subdirectories.iter().chain(&walk.links).cloned());
        paths.extend(changed.into_iter().flatten().filter_map(parent_of));
        paths.extend(retimed);

        let mut failure = None;
        for path in paths {
            match self.find(tree, &path) {
                Ok(found) => self.observe(&path, found, observer),
                Err(error) => failure = failure.or(Some(format!("{path}: {}", explain(&error)))),
            }
        }
        let inner = &mut *self.inner_mut();
        inner.was_holder = observer.is_holder;
        inner.layout.index = inner.index.id;
        inner.layout.has_begun = true;
        failure
    }

    /// Between two scans: the peers must hear of a directory no later than of its files, or they would make it as their own.
    pub(super) fn glance_at_layout(&self, tree: &Tree, walk: &Walk) {
        if !self.has_layout() {
            return;
        }
        let observer = self.observer(Removals::Wait);
        let above_files = walk.files.iter().flat_map(|(path, _)| directories_above(path.as_bytes()));
        let mut paths = Paths::from_iter(above_files.filter_map(|above| above.to_vec().try_into().ok()));
        paths.extend(walk.subdirectories.iter().cloned());
        for path in paths {
            // The next scan reports a failure.
            if let Ok(found) = self.find(tree, &path) {
                self.observe(&path, found, observer);
            }
        }
    }

    pub(super) fn store_layout(&self) -> io::Result<()> {
        if self.inner().layout.is_stored || !self.has_layout() {
            return Ok(());
        }
        // Otherwise a directory that a power cut takes would count as removed, on all servers.
        self.sync()?;
        self.inner_mut().layout.forget_removals(clock::unix_ms());
        let bytes = codec::encode(&self.inner().layout, STORED_BYTES_MAX).map_err(io::Error::other)?;
        replace::private_file(&self.home.join(FILE), bytes.as_slice())?;
        let layout = &mut self.inner_mut().layout;
        layout.is_stored = true;
        layout.has_own_news = false;
        Ok(())
    }

    /// Returns whether it has brought a new version.
    fn take_item(&self, path: &FilePath, item: Item, observer: Observer) -> io::Result<bool> {
        if !item.entry().is_plausible(observer.unix_ms) {
            return Err(io::Error::other("its version is from the future. Check the servers' clocks"));
        }
        if item.shape.as_ref().is_some_and(|shape| !self.is_copied(path, shape)) {
            return Err(io::Error::other("it is a link that leads out of the directory, or to a script"));
        }
        if !self.inner_mut().layout.make_room_for(path) {
            return Err(io::Error::other("there are too many directories and links. Move caches elsewhere"));
        }
        let is_news = self.inner().layout.is_news(path, &item, observer.unix_ms);
        if is_news {
            // The application may have made something there since the last scan.
            let found = self.find(&*self.tree()?, path)?;
            self.observe(path, found, observer);
        }
        let Inner { layout, index, .. } = &mut *self.inner_mut();
        layout.merge(path, item, observer.unix_ms, &mut index.sequence);
        Ok(is_news)
    }

    /// Removes a link or an empty directory that should not be there.
    fn clear(&self, tree: &Tree, path: &FilePath) -> io::Result<()> {
        let Some(wanted) = self.wanted(path) else { return Ok(()) };
        let Some(present) = self.find(tree, path)?.shape else { return Ok(()) };
        let may_stay = wanted
            .is_some_and(|wanted| wanted == present || (wanted.is_directory() && present.is_directory()));
        if may_stay {
            return Ok(());
        }
        self.inner_mut().layout.prepare_for(path);
        if tree.remove_shape(path, &present)? {
            self.inner_mut().is_unsynced = true;
        }
        Ok(())
    }

    fn build(&self, tree: &Tree, path: &FilePath) -> io::Result<()> {
        if let Some(Some(wanted)) = self.wanted(path)
            && self.find(tree, path)?.shape.as_ref() != Some(&wanted)
        {
            self.inner_mut().layout.prepare_for(path);
            if tree.make_shape(path, &self.arriving_shape(wanted))? {
                self.inner_mut().is_unsynced = true;
            }
        }
        let shape = self.find(tree, path)?.shape;
        self.inner_mut().layout.settle(path, shape);
        Ok(())
    }

    /// The outer `None` is for a path about which no server has said anything.
    fn wanted(&self, path: &FilePath) -> Option<Option<Shape>> {
        self.inner().layout.item(path).map(|item| item.shape.clone())
    }

    /// stead must be able to fill a directory. Like a file, it is writable for all only if the site allows that.
    fn arriving_shape(&self, sent: Shape) -> Shape {
        let Shape::Directory { mode } = sent else { return sent };
        let allowed = if self.receiver.rules.executable { 0o3777 } else { 0o3775 };
        Shape::Directory { mode: mode & allowed | 0o700 }
    }

    fn find(&self, tree: &Tree, path: &FilePath) -> io::Result<Found> {
        let mut found = tree.shape_at(path)?;
        found.shape.take_if(|shape| !self.is_copied(path, shape));
        Ok(found)
    }

    fn is_copied(&self, path: &FilePath, shape: &Shape) -> bool {
        shape.is_copied(self.path.as_os_str().as_bytes(), path)
    }

    fn observe(&self, path: &FilePath, found: Found, observer: Observer) {
        let Inner { layout, index, .. } = &mut *self.inner_mut();
        layout.observe(path, found, observer, &mut index.sequence);
    }

    fn observer(&self, removals: Removals) -> Observer {
        let is_holder = self.is_holder.load(Ordering::Relaxed);
        Observer { me: self.me, is_holder, unix_ms: clock::unix_ms(), removals }
    }
}

fn parent_of(path: &FilePath) -> Option<FilePath> {
    directories_above(path.as_bytes()).next_back()?.to_vec().try_into().ok()
}
