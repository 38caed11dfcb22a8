//! Finds the places in which this server's applications keep data: running databases, open SQLite files, and Docker's volumes.
//!
//! Deliberately absent: a search of the disks. A SQLite file that is open only during a request may be missed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use stead_proto::features::absence::stores::Store;
use stead_proto::id::NodeId;
use stead_proto::roster::bounded_text;
use stead_proto::state::State;

const STORES_MAX: usize = 64;
/// Of each process. A database is opened early, so it has a low number.
const DESCRIPTORS_MAX: usize = 256;
/// The names of processes, with their products.
const DATABASES: [(&str, &str); 4] =
    [("postgres", "PostgreSQL"), ("mariadbd", "MariaDB"), ("mysqld", "MySQL"), ("mongod", "MongoDB")];
const CACHES: [(&str, &str); 2] = [("redis-server", "Redis"), ("valkey-server", "Valkey")];
/// Where the system and stead have SQLite databases of their own.
const SYSTEM_PATHS: [&str; 12] = [
    "/run/",
    "/tmp/",
    "/usr/",
    "/var/cache/",
    "/var/log/",
    "/var/lib/PackageKit/",
    "/var/lib/crowdsec/",
    "/var/lib/dnf/",
    "/var/lib/fail2ban/",
    "/var/lib/fwupd/",
    "/var/lib/rpm/",
    "/var/lib/stead/",
];
/// Files at the top of a database server's data. Such a server is listed itself.
const DATABASE_FILES: [&str; 3] = ["PG_VERSION", "ibdata1", "WiredTiger"];
const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";

/// A mirror of this server.
struct Mirrored<'a> {
    path: &'a Path,
    exclude: &'a [String],
}

/// Blocks while it reads every process's descriptors. What a mirror copies is left out.
pub(crate) fn of_this_server(state: &State, me: NodeId) -> Vec<Store> {
    let own = state.site.files.iter().filter(|(name, _)| state.files_servers(name).contains(&me));
    let mirrors = own.filter_map(|(_, spec)| {
        Some(Mirrored { path: Path::new(&spec.path), exclude: &spec.mirror()?.exclude })
    });
    find(Path::new("/"), &Vec::from_iter(mirrors))
}

fn find(root: &Path, mirrors: &[Mirrored<'_>]) -> Vec<Store> {
    let mut stores = BTreeSet::new();
    for process in entries(&root.join("proc")) {
        let Ok(group) = fs::read_to_string(process.join("cgroup")) else { continue };
        if group.contains("/stead-rehearsal.service/") {
            continue;
        }
        let last = group.trim_end().rsplit('/').next().unwrap_or_default();
        let unit = Some(last).filter(|last| last.ends_with(".service"));
        let is_in_container =
            last.starts_with("docker-") || last.starts_with("libpod-") || group.contains("/docker/");
        // What a person has started by hand is not the site, and stead's own servers prove backups.
        if !is_in_container
            && (unit.is_none_or(|unit| unit == "stead.service") || !is_on_this_machine(root, &process))
        {
            continue;
        }
        // With the container, so that two of one product stay two.
        let server = server(&process, unit)
            .filter(|_| mirrors.is_empty() || !has_mirrored_database(&process, mirrors));
        stores.extend(server.map(|store| (store, is_in_container.then(|| last.to_owned()))));
        if !is_in_container {
            stores.extend(
                entries(&process.join("fd"))
                    .take(DESCRIPTORS_MAX)
                    .filter_map(|descriptor| sqlite(&descriptor))
                    .filter(|path| !is_mirrored(path, mirrors))
                    .map(|path| (Store::Sqlite(bounded_text(&path.to_string_lossy())), None)),
            );
        }
    }
    stores.extend(
        entries(&root.join("var/lib/docker/volumes"))
            .filter_map(|volume| Some((self::volume(&volume.join("_data"))?, None))),
    );
    stores.into_iter().map(|(store, _)| store).take(STORES_MAX).collect()
}

pub(super) fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// A system container has units of its own.
fn is_on_this_machine(root: &Path, process: &Path) -> bool {
    fs::read_link(process.join("ns/pid")).ok() == fs::read_link(root.join("proc/self/ns/pid")).ok()
}

fn server(process: &Path, unit: Option<&str>) -> Option<Store> {
    let (name, unit) = (fs::read_to_string(process.join("comm")).ok()?, unit.map(bounded_text));
    let product = |all: &[(&str, &str)]| {
        all.iter().find(|(known, _)| *known == name.trim_end()).map(|(_, product)| (*product).into())
    };
    match product(&DATABASES) {
        Some(product) => Some(Store::Database { product, unit }),
        None => Some(Store::Cache { product: product(&CACHES)?, unit }),
    }
}

/// A database server works in the directory of its data, or has a file open there.
fn has_mirrored_database(process: &Path, mirrors: &[Mirrored<'_>]) -> bool {
    let open = entries(&process.join("fd")).take(DESCRIPTORS_MAX).flat_map(fs::read_link);
    let directories = open.map(|file| file.with_file_name("")).chain(fs::read_link(process.join("cwd")));
    let mut seen_from_here =
        directories.filter_map(|path| Some(process.join("root").join(path.strip_prefix("/").ok()?)));
    seen_from_here.find(|path| has_database(path)).is_some_and(|data| is_mirrored(&data, mirrors))
}

fn has_database(directory: &Path) -> bool {
    DATABASE_FILES.iter().any(|file| directory.join(file).exists())
}

/// It goes by inodes, because a container has other paths, and may have mounted something else within the mirror.
fn is_mirrored(path: &Path, mirrors: &[Mirrored<'_>]) -> bool {
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let copies = |mirror: &Mirrored<'_>, inner: &Path| {
        let on_server = mirror.path.join(inner);
        !mirror.exclude.iter().any(|excluded| inner.starts_with(excluded))
            && on_server.canonicalize().is_ok_and(|real| real == on_server)
            && inode(&on_server) == inode(path)
    };
    let mut endings = path.ancestors().flat_map(|above| path.strip_prefix(above));
    endings.any(|inner| mirrors.iter().any(|mirror| copies(mirror, inner)))
}

fn sqlite(descriptor: &Path) -> Option<PathBuf> {
    let path = fs::read_link(descriptor).ok()?;
    let text = path.to_str().filter(|text| text.starts_with('/') && !text.contains("/.stead-"))?;
    // Opening a device or a pipe could block, and reading some files of the kernel consumes them.
    let is_plain =
        !["/dev/", "/proc/", "/sys/"].iter().chain(&SYSTEM_PATHS).any(|system| text.starts_with(system));
    let mut header = [0; SQLITE_HEADER.len()];
    (is_plain && fs::metadata(&path).ok()?.is_file())
        .then(|| File::open(&path).ok())??
        .read_exact(&mut header)
        .ok()?;
    (header == *SQLITE_HEADER).then_some(path)
}

fn volume(data: &Path) -> Option<Store> {
    let is_in_use = entries(data).next().is_some() && !has_database(data);
    is_in_use.then(|| Store::Volume(bounded_text(&data.to_string_lossy())))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_server_is_covered_only_by_a_mirror_that_copies_its_data() {
        let directory = tempfile::tempdir().unwrap();
        let at = |path: &str| directory.path().canonicalize().unwrap().join(path);
        ["1/root", "volume/db", "other/db"].iter().for_each(|path| fs::create_dir_all(at(path)).unwrap());
        fs::write(at("volume/db/WiredTiger"), "").unwrap();
        symlink(at("volume"), at("1/root/data")).unwrap();
        symlink("/data/db", at("1/cwd")).unwrap();
        for (path, excluded, is_covered) in
            [("volume", "log", true), ("volume", "db", false), ("other", "log", false)]
        {
            let mirror = Mirrored { path: &at(path), exclude: &[excluded.into()] };
            assert_eq!(has_mirrored_database(&at("1"), &[mirror]), is_covered, "{path} without {excluded}");
        }
    }

    #[test]
    fn servers_of_units_and_containers_are_found_and_so_are_volumes_with_files() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        for (number, name, group) in [
            (1, "mariadbd", "0::/system.slice/mariadb.service"),
            (2, "postgres", "0::/system.slice/docker-3f2a.scope"),
            (3, "postgres", "0::/system.slice/docker-3f2a.scope"),
            (4, "postgres", "0::/system.slice/stead.service"),
            (5, "mysqld", "0::/user.slice/session-2.scope"),
            (6, "redis-server", "0::/system.slice/redis-server.service"),
            (7, "nginx", "0::/system.slice/nginx.service"),
            (8, "postgres", "0::/system.slice/docker-77c1.scope"),
        ] {
            write(&format!("proc/{number}/comm"), &format!("{name}\n"));
            write(&format!("proc/{number}/cgroup"), &format!("{group}\n"));
        }
        write("var/lib/docker/volumes/uploads/_data/photo.jpg", "");
        write("var/lib/docker/volumes/db/_data/PG_VERSION", "17");
        fs::create_dir_all(root.path().join("var/lib/docker/volumes/empty/_data")).unwrap();
        assert_eq!(
            find(root.path(), &[]),
            [
                Store::Database { product: "MariaDB".into(), unit: Some("mariadb.service".into()) },
                Store::Database { product: "PostgreSQL".into(), unit: None },
                Store::Database { product: "PostgreSQL".into(), unit: None },
                Store::Cache { product: "Redis".into(), unit: Some("redis-server.service".into()) },
                Store::Volume(format!("{}/var/lib/docker/volumes/uploads/_data", root.path().display())),
            ]
        );
    }
}
