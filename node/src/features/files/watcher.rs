//! Tells which paths of a directory may have changed (inotify(7)), so that a scan need not look at all.
//!
//! **Invariant.** A directory is watched before it is listed, so no change falls between the two. Whenever an event may be missing, the
//! watcher is blind, and stays so.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::MaybeUninit;
use std::ops::Bound;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use stead_proto::features::files::{FilePath, directories_above};
use stead_proto::limits::FILES_MAX;

use crate::base::no_follow::is_absent;

const EVENTS: WatchFlags = WatchFlags::CREATE
    .union(WatchFlags::DELETE)
    .union(WatchFlags::MOVE)
    .union(WatchFlags::MODIFY)
    .union(WatchFlags::CLOSE_WRITE)
    .union(WatchFlags::ATTRIB)
    .union(WatchFlags::ONLYDIR)
    .union(WatchFlags::DONT_FOLLOW)
    .union(WatchFlags::EXCL_UNLINK);
/// The numbers of statfs(2) for NFS, SMB, CIFS, SMB2, Ceph, 9p and FUSE. Other machines change those without an event here.
const REMOTE: [u32; 7] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x0102_1997, 0x6573_5546];

/// Each path stands for all that is below it too.
pub(super) type Paths = BTreeSet<FilePath>;

/// The default one is blind.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    inotify: Option<OwnedFd>,
    /// By watch descriptor. Each path is relative, and empty or with a slash at its end.
    directories: BTreeMap<i32, Vec<u8>>,
    changed: Paths,
    /// Those of them that nobody is still writing, as far as is known.
    finished: Paths,
    /// If it keeps them apart: the directories that have only got another time.
    retimed: Option<Paths>,
}

impl Watcher {
    pub(super) fn new() -> Self {
        Self { inotify: inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok(), ..Self::default() }
    }

    /// To this one, a new time of a directory is no reason to look at all that is in it.
    pub(super) fn with_times_apart() -> Self {
        Self { retimed: Some(Paths::new()), ..Self::new() }
    }

    /// Up to the last look at the events.
    pub(super) fn take_retimed(&mut self) -> Paths {
        self.retimed.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// `inner` is the path of `directory` within the top one.
    pub(super) fn watch(&mut self, directory: &Path, inner: &[u8]) {
        let Some(inotify) = &self.inotify else { return };
        let is_remote = rustix::fs::statfs(directory)
            .is_ok_and(|disk| u32::try_from(disk.f_type).is_ok_and(|kind| REMOTE.contains(&kind)));
        let slash: &[u8] = if inner.is_empty() { b"" } else { b"/" };
        // The path of the top directory is a link in /proc.
        let path = if inner.is_empty() { directory.join(".") } else { directory.into() };
        match inotify::add_watch(inotify, path, EVENTS).map_err(io::Error::from) {
            Ok(watch) if !is_remote => drop(self.directories.insert(watch, [inner, slash].concat())),
            Err(error) if is_absent(&error) => {}
            Ok(_) | Err(_) => *self = Self::default(),
        }
    }

    pub(super) fn is_blind(&mut self) -> bool {
        self.read_events();
        self.inotify.is_none()
    }

    /// Since the last call. `None` if it is blind.
    pub(super) fn take_changed(&mut self) -> Option<Paths> {
        self.read_events();
        self.finished.clear();
        self.inotify.is_some().then(|| std::mem::take(&mut self.changed))
    }

    /// Files that were closed or moved in, and new directories. They stay among the changed ones.
    pub(super) fn take_finished(&mut self) -> Paths {
        self.read_events();
        std::mem::take(&mut self.finished)
    }

    fn read_events(&mut self) {
        let Some(inotify) = &self.inotify else { return };
        let mut buffer = [MaybeUninit::uninit(); 16_384];
        let mut reader = inotify::Reader::new(inotify, &mut buffer);
        // A writer that never rests must not keep this thread here.
        for _ in 0..FILES_MAX {
            let event = match reader.next() {
                Err(Errno::AGAIN) => return,
                Ok(event) if !event.events().intersects(ReadFlags::QUEUE_OVERFLOW | ReadFlags::UNMOUNT) => {
                    event
                }
                Ok(_) | Err(_) => break,
            };
            let (kinds, name) = (event.events(), event.file_name().map(std::ffi::CStr::to_bytes));
            if kinds.contains(ReadFlags::IGNORED) {
                self.directories.remove(&event.wd());
            }
            let Some((directory, name)) = self.directories.get(&event.wd()).zip(name) else { continue };
            let Ok(path) = FilePath::try_from([directory, name].concat()) else { continue };
            if kinds == ReadFlags::MODIFY | ReadFlags::ISDIR
                && let Some(retimed) = &mut self.retimed
            {
                retimed.insert(path);
                continue;
            }
            if kinds.intersects(ReadFlags::CLOSE_WRITE | ReadFlags::MOVED_TO)
                || kinds.contains(ReadFlags::CREATE | ReadFlags::ISDIR)
            {
                self.finished.insert(path.clone());
            }
            if self.changed.insert(path) && self.changed.len() > FILES_MAX {
                break;
            }
        }
        *self = Self::default();
    }
}

/// Whether one of `paths` is a directory above this one.
pub(super) fn is_below(paths: &Paths, path: &[u8]) -> bool {
    directories_above(path).any(|above| paths.contains(above))
}

/// The entry of this path, and those in a directory of that name.
pub(super) fn at_or_below<'a, T>(
    all: &'a BTreeMap<FilePath, T>,
    top: &'a FilePath,
) -> impl Iterator<Item = (&'a FilePath, &'a T)> {
    let start = [top.as_bytes(), b"/"].concat();
    let later = all.range::<[u8], _>((Bound::Included(start.as_slice()), Bound::Unbounded));
    let below = later.take_while(move |(path, _)| path.as_bytes().starts_with(&start));
    all.get_key_value(top).into_iter().chain(below)
}
