//! Wakes the checks when something in a watched place changes (inotify(7)).
//!
//! A scan names its places before it reads them, so no change falls between the two. A watch that cannot be added
//! only delays the finding until the next full scan.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use tokio::io::unix::AsyncFd;

const NAMES: WatchFlags = WatchFlags::CREATE.union(WatchFlags::DELETE).union(WatchFlags::MOVE);
const CONTENT: WatchFlags = WatchFlags::MODIFY.union(WatchFlags::CLOSE_WRITE);

#[derive(Debug)]
pub(super) struct Watcher {
    inotify: Option<AsyncFd<OwnedFd>>,
    /// By watch descriptor: the names that matter there, or `None` for all.
    wanted: BTreeMap<i32, Option<BTreeSet<OsString>>>,
    /// Those of the scan before.
    earlier: BTreeSet<i32>,
}

impl Watcher {
    pub(super) fn new() -> Self {
        let inotify =
            inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).map_err(std::io::Error::from);
        let inotify = inotify.and_then(crate::base::sys::await_reads).inspect_err(|error| {
            tracing::warn!(%error, "cannot watch files, so a change is found only after a minute: raise fs.inotify.max_user_instances");
        });
        Self { inotify: inotify.ok(), wanted: BTreeMap::new(), earlier: BTreeSet::new() }
    }

    pub(super) fn begin_scan(&mut self) {
        self.take_events();
        self.earlier = std::mem::take(&mut self.wanted).into_keys().collect();
    }

    pub(super) fn end_scan(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        for unused in self.earlier.iter().filter(|watch| !self.wanted.contains_key(watch)) {
            let _already_gone = inotify::remove_watch(inotify, *unused);
        }
    }

    /// Watches a file, or all entries of a directory.
    pub(super) fn watch_content(&mut self, path: &Path) {
        if let Some(watch) = self.add(path, NAMES | CONTENT) {
            self.wanted.insert(watch, None);
        }
    }

    /// Watches a name in the nearest directory that exists. Writes to other files there cost nothing.
    pub(super) fn watch_name(&mut self, path: &Path) {
        for (directory, name) in path.ancestors().filter_map(|path| path.parent().zip(path.file_name())) {
            if let Some(watch) = self.add(directory, NAMES | WatchFlags::ONLYDIR) {
                let names = self.wanted.entry(watch).or_insert_with(|| Some(BTreeSet::new()));
                names.iter_mut().for_each(|names| names.extend([name.into()]));
                return;
            }
        }
    }

    /// Completes when something has changed since the last scan began.
    pub(super) async fn changed(&self) {
        let Some(inotify) = &self.inotify else { return std::future::pending().await };
        while let Ok(mut ready) = inotify.readable().await {
            ready.clear_ready();
            if self.take_events() {
                return;
            }
        }
        std::future::pending().await
    }

    fn add(&self, path: &Path, events: WatchFlags) -> Option<i32> {
        inotify::add_watch(self.inotify.as_ref()?, path, events | WatchFlags::MASK_ADD).ok()
    }

    /// Returns whether one of them matters.
    fn take_events(&self) -> bool {
        let Some(inotify) = &self.inotify else { return false };
        let (mut buffer, mut matters) = ([MaybeUninit::uninit(); 4_096], false);
        let mut reader = inotify::Reader::new(inotify, &mut buffer);
        while let Ok(event) = reader.next() {
            let name = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()));
            matters |= match (self.wanted.get(&event.wd()), name) {
                (Some(Some(names)), Some(name)) => names.contains(name),
                (Some(_), _) => true,
                (None, _) => event.events().contains(ReadFlags::QUEUE_OVERFLOW),
            };
        }
        matters
    }
}
