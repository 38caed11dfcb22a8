//! Finds the operator's own timers and cron jobs. Those of packages look after the server itself, and are left out.

use std::fs;
use std::path::{Path, PathBuf};

use stead_proto::cron::{Guard, PARTLY_GUARDED, guard_of};
use stead_proto::roster::bounded_text;

const JOBS_MAX: usize = 32;
const CRONTABS: [&str; 3] = ["etc/cron.d", "var/spool/cron", "var/spool/cron/crontabs"];
const SYSTEM_CRONTAB: &str = "etc/crontab";

/// A name for each that is neither a job of the site nor wholly wrapped in `stead if-holder`. `root` is `/`, except in tests.
pub(super) fn find(root: &Path) -> Vec<String> {
    let timers = entries(&root.join("etc/systemd/system/timers.target.wants")).filter_map(|link| {
        let name = link.file_name()?.to_str()?.to_owned();
        let is_own = fs::read_link(&link)
            .is_ok_and(|target| !target.starts_with("/usr/lib") && !target.starts_with("/lib"));
        let is_job = root.join(format!("etc/systemd/system.control/{name}.d/stead.conf")).exists();
        (is_own && !is_job).then_some(name)
    });
    let packaged = fs::read_to_string(root.join("var/lib/dpkg/status")).unwrap_or_default();
    let files = CRONTABS.iter().flat_map(|directory| entries(&root.join(directory)));
    let crontabs = files.chain([root.join(SYSTEM_CRONTAB)]).filter_map(|file| {
        let path = format!("/{}", file.strip_prefix(root).ok()?.display());
        let is_packaged = packaged.contains(&format!(" {path} "))
            || path.ends_with("/0hourly")
            || path.ends_with(SYSTEM_CRONTAB);
        let text = fs::read(&file).ok()?;
        let guards = Vec::from_iter(String::from_utf8_lossy(&text).lines().filter_map(guard_of));
        if guards.contains(&Guard::Partial) {
            return Some(format!("{path}{PARTLY_GUARDED}"));
        }
        (!is_packaged && guards.contains(&Guard::Missing)).then_some(path)
    });
    timers.chain(crontabs).take(JOBS_MAX).map(|name| bounded_text(&name)).collect()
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
            ("var/lib/dpkg/status", "Conffiles:\n /etc/cron.d/php 3f2a\n"),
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
            find(root.path()),
            ["own.timer", "/var/spool/cron/crontabs/www-data", "/etc/crontab (partly guarded)"]
        );
    }
}
