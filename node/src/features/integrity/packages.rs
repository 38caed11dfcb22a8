//! The checksums that dpkg has recorded for its packages' files.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use rustix::process::{Flock, FlockType, fcntl_getlk};
use sha2::{Digest as _, Sha256};
use stead_proto::features::integrity::baseline::Item;
use stead_proto::limits::ITEM_VERSION_BYTES_MAX;

use super::files::{Md5, Stamp, stamp};
use super::places::Places;
use crate::host::Root;
use crate::host::root::canonical;

pub(super) const STATUS: &str = "/var/lib/dpkg/status";
const LOCKS: [&str; 2] = ["/var/lib/dpkg/lock-frontend", "/var/lib/dpkg/lock"];

#[derive(Debug, Default)]
pub(super) struct Packages {
    /// The checksum of each file that was asked for; `None` if two packages disagree.
    pub(super) checksums: BTreeMap<PathBuf, Option<Md5>>,
    /// The fully installed packages that have files in the built-in places, and whether one of those grants access.
    pub(super) items: BTreeMap<String, (Item, bool)>,
}

struct Wanted<'a> {
    places: &'a Places,
    files: &'a BTreeSet<&'a Path>,
    /// Those that contain a place or a file.
    directories: BTreeSet<&'a Path>,
}

/// One paragraph of the status file (dpkg-query(1)).
#[derive(Debug, Default)]
struct Package {
    name: String,
    version: String,
    architecture: String,
    is_installed: bool,
    /// With whether the present version still has it.
    conffiles: Vec<(PathBuf, Md5, bool)>,
}

/// Changes with each run of dpkg. `None` on a system without it.
pub(super) fn status(root: &Root) -> Option<Stamp> {
    root.join(STATUS).metadata().ok().as_ref().map(stamp)
}

/// Whether apt or dpkg is at work, so that files and checksums may not fit each other yet.
pub(crate) fn is_busy(root: &Root) -> bool {
    let is_held =
        |file| fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).is_ok_and(|holder| holder.is_some());
    LOCKS.iter().filter_map(|lock| root.open(lock)).any(is_held)
}

impl Packages {
    /// Reads the whole database, and keeps only what concerns these files.
    pub(super) fn read(root: &Root, places: &Places, files: &BTreeSet<&Path>) -> Self {
        let (mut all, mut package) = (Self::default(), Package::default());
        let directories =
            files.iter().copied().chain(places.all.iter().map(PathBuf::as_path)).filter_map(Path::parent);
        let wanted = Wanted { places, files, directories: directories.collect() };
        for line in lines(root, STATUS).chain([String::new()]) {
            match line.split_once(": ").unwrap_or(("", &line)) {
                ("", "") => all.add(root, &std::mem::take(&mut package), &wanted),
                ("Package", name) => package.name = name.into(),
                ("Version", version) => package.version = version.into(),
                ("Architecture", architecture) => package.architecture = architecture.into(),
                ("Status", status) => {
                    package.is_installed = status.ends_with(" installed") || status.contains(" triggers-")
                }
                _ => package.conffiles.extend(conffile(&line)),
            }
        }
        all
    }

    fn add(&mut self, root: &Root, package: &Package, wanted: &Wanted<'_>) {
        let Wanted { places, files, directories } = wanted;
        let Package { name, version, architecture, .. } = package;
        let names = [format!("{name}:{architecture}"), name.clone()];
        let list = |name: &String| format!("/var/lib/dpkg/info/{name}.md5sums");
        let name = names.iter().find(|name| root.join(list(name)).exists()).unwrap_or(name);
        // A server has 100,000 such lines, sorted by directory, and few of them matter.
        let (mut last_directory, mut matters) = (String::new(), false);
        let listed = lines(root, &list(name)).filter_map(|line| {
            let (md5, path) = line.split_at_checked(32)?;
            let directory = Path::new(path).parent()?.to_str()?;
            if directory != last_directory {
                let canonical = canonical(Path::new(directory.trim_start()));
                matters = directories.contains(canonical.as_path()) || places.contains(&canonical);
                last_directory = directory.into();
            }
            matters.then(|| Some((canonical(Path::new(path.trim_start())), parse_md5(md5)?, true)))?
        });
        let mut built_in = BTreeMap::new();
        for (path, md5, is_current) in listed.chain(package.conffiles.iter().cloned()) {
            if is_current && places.contains(&path) {
                built_in.insert(path.clone(), md5);
            }
            if files.contains(path.as_path()) {
                let known = self.checksums.entry(path).or_insert(Some(md5));
                known.take_if(|known| *known != md5);
            }
        }
        if package.is_installed && !built_in.is_empty() {
            let mut digest = Sha256::new();
            for (path, md5) in &built_in {
                digest.update([path.as_os_str().as_encoded_bytes(), b"\0", md5].concat());
            }
            // The end of a version tells upgrades apart.
            let version = format!("{version} {architecture}");
            let start = version.ceil_char_boundary(version.len().saturating_sub(ITEM_VERSION_BYTES_MAX));
            let item = Item { digest: digest.finalize().into(), version: version.split_at(start).1.into() };
            self.items.insert(name.clone(), (item, built_in.keys().any(|path| places.grants_access(path))));
        }
    }
}

fn lines(root: &Root, path: &str) -> impl Iterator<Item = String> + use<> {
    let lines =
        root.open(path).into_iter().flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    lines.map(|line| String::from_utf8_lossy(&line).into_owned())
}

/// Parses ` /etc/crontab 0123…cdef`, which `obsolete` or `remove-on-upgrade` may follow.
fn conffile(line: &str) -> Option<(PathBuf, Md5, bool)> {
    let mut words = line.strip_prefix(" /")?.split(' ');
    Some((canonical(Path::new(words.next()?)), parse_md5(words.next()?)?, words.next().is_none()))
}

fn parse_md5(text: &str) -> Option<Md5> {
    u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32).map(u128::to_be_bytes)
}
