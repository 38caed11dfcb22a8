//! Finds the operator's own timers and cron jobs, and the code that cron runs as root.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use stead_proto::cron::{Guard, PARTLY_GUARDED, SYSTEM_CRONTAB, guard_of, is_crontab};
use stead_proto::root_code;
use stead_proto::roster::bounded_text;

use super::Root;

const JOBS_MAX: usize = 32;
const SCRIPTS_MAX: usize = 1_000;
const FILE_BYTES_MAX: u64 = 64 << 10;
const PACKAGES: &str = "/var/lib/dpkg/status";
const CRON_DIRECTORIES: [&str; 7] = [
    "/etc/cron.d",
    "/var/spool/cron",
    "/var/spool/cron/crontabs",
    "/etc/cron.hourly",
    "/etc/cron.daily",
    "/etc/cron.weekly",
    "/etc/cron.monthly",
];

/// A crontab of the operator's, or the system's own.
pub(crate) struct Crontab {
    pub(crate) path: String,
    pub(crate) text: String,
}

/// Those of packages look after the server itself, and are left out.
pub(crate) fn own_crontabs(root: &Root) -> Vec<Crontab> {
    let packages = fs::read_to_string(root.join(PACKAGES)).unwrap_or_default();
    let mut crontabs = Vec::new();
    for path in cron_files(root) {
        if is_crontab(&path) && !is_packaged(&packages, &path) {
            crontabs.push(Crontab { text: root.text(&path, FILE_BYTES_MAX), path });
        }
    }
    crontabs
}

/// A name for each that is neither a job of the site nor wholly wrapped in `stead if-holder`. Those of packages look after the server
/// itself, and are left out.
pub(super) fn find(root: &Root) -> Vec<String> {
    let timers = entries(&root.join("etc/systemd/system/timers.target.wants")).filter_map(|link| {
        let name = link.file_name()?.to_str()?.to_owned();
        let is_own = fs::read_link(&link)
            .is_ok_and(|target| !target.starts_with("/usr/lib") && !target.starts_with("/lib"));
        let is_job = root.join(format!("etc/systemd/system.control/{name}.d/stead.conf")).exists();
        (is_own && !is_job).then_some(name)
    });
    let packages = fs::read_to_string(root.join(PACKAGES)).unwrap_or_default();
    let crontabs = cron_files(root).into_iter().filter_map(|path| {
        let is_packaged = is_packaged(&packages, &path);
        let text = root.text(&path, FILE_BYTES_MAX);
        if !is_crontab(&path) {
            // Without dpkg, nothing tells whose script it is.
            return (!is_packaged && !packages.is_empty() && !text.contains("if-holder")).then_some(path);
        }
        let own_lines =
            text.lines().filter(|line| !(line.contains("run-parts") && line.contains("/etc/cron.")));
        let guards = Vec::from_iter(own_lines.filter_map(guard_of));
        if guards.contains(&Guard::Partial) {
            return Some(format!("{path}{PARTLY_GUARDED}"));
        }
        (!is_packaged && guards.contains(&Guard::Missing)).then_some(path)
    });
    timers.chain(crontabs).take(JOBS_MAX).map(|name| bounded_text(&name)).collect()
}

/// The first path for which `is_foreign` holds, of what cron runs as root. Shell scripts are followed.
pub(crate) fn foreign_code_of_root(root: &Root, is_foreign: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let (mut unread, mut seen) = (cron_files(root), BTreeSet::new());
    while let Some(path) = unread.pop().filter(|_| seen.len() < SCRIPTS_MAX) {
        if is_foreign(path.as_ref()) {
            return Some(path.into());
        }
        let named = root_code::named_in(&path, &root.text(&path, FILE_BYTES_MAX));
        unread.extend(named.into_iter().filter(|code| seen.insert(code.clone())));
    }
    None
}

/// Operators add their own lines to the system's crontab.
fn is_packaged(packages: &str, path: &str) -> bool {
    packages.contains(&format!(" {path} ")) && path != SYSTEM_CRONTAB
}

/// run-parts(8) skips a name with a dot.
fn cron_files(root: &Root) -> Vec<String> {
    let mut files = Vec::new();
    for directory in CRON_DIRECTORIES {
        let names =
            entries(&root.join(directory)).filter_map(|file| Some(file.file_name()?.to_str()?.to_owned()));
        for name in names {
            let path = format!("{directory}/{name}");
            if is_crontab(&path) || !name.contains(['.', '~']) {
                files.push(path);
            }
        }
    }
    files.push(SYSTEM_CRONTAB.into());
    files
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_operators_unguarded_jobs_are_found() {
        let root = tempfile::tempdir().unwrap();
        let path_of = |path: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            path
        };
        for (path, text) in [
            (
                "var/lib/dpkg/status",
                "Conffiles:\n /etc/cron.d/php 3f2a\n /etc/crontab 1b\n /etc/cron.daily/apt 2c\n",
            ),
            ("etc/cron.daily/apt", "apt-get clean"),
            ("etc/cron.daily/dump", "pg_dump shop"),
            ("etc/cron.daily/dump.old", "pg_dump shop"),
            ("etc/cron.d/0hourly", "01 * * * * root run-parts /etc/cron.hourly"),
            ("etc/cron.d/php", "9 * * * * root sessionclean\n"),
            ("etc/cron.d/guarded", "MAILTO=me\n# * * * * * old\n* * * * * root stead if-holder -- mail\n"),
            ("etc/crontab", "0 3 * * * root stead if-holder -- pg_dump shop | gzip > dump.gz\n"),
            ("var/spool/cron/crontabs/www-data", " @daily php invoices.php\r\n"),
            ("etc/systemd/system.control/job.timer.d/stead.conf", ""),
        ] {
            fs::write(path_of(path), text).unwrap();
        }
        for (name, directory) in [("apt.timer", "/lib"), ("job.timer", "/etc"), ("own.timer", "/etc")] {
            let link = path_of(&format!("etc/systemd/system/timers.target.wants/{name}"));
            std::os::unix::fs::symlink(format!("{directory}/systemd/system/{name}"), link).unwrap();
        }
        assert_eq!(
            find(&Root(root.path().into())),
            [
                "own.timer",
                "/var/spool/cron/crontabs/www-data",
                "/etc/cron.daily/dump",
                "/etc/crontab (partly guarded)"
            ]
        );
        fs::write(path_of("etc/crontab"), "0 3 * * * root pg_dump shop\n").unwrap();
        assert_eq!(find(&Root(root.path().into())).last().unwrap(), "/etc/crontab");
    }

    #[test]
    fn code_of_root_is_followed_through_scripts_that_call_each_other() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().into());
        fs::create_dir(root.join("etc")).unwrap();
        fs::write(root.join(SYSTEM_CRONTAB), "@daily root /first\n").unwrap();
        fs::write(root.join("first"), "#!/bin/sh\n/second\n").unwrap();
        for (command, found) in
            [("tar cf /backup .", None), ("php cron.php", Some("/srv/data/cron.php".into()))]
        {
            fs::write(root.join("second"), format!("/first\ncd /srv/data\n{command}\n")).unwrap();
            assert_eq!(foreign_code_of_root(&root, |path| path.starts_with("/srv/data")), found);
        }
    }
}
