//! Validates `[release]`.

use super::scope::Scope;
use super::spec::ReleaseSpec;
use crate::limits::{RELEASE_NAMES_MAX, TEXT_BYTES_MAX};
use crate::site::Site;
use crate::site::values::is_within;
use crate::site::values::{is_plain_path, is_word};
use alloc::{collections::BTreeSet, format, string::String};

/// What belongs to one server alone, or to its system. No path of a release may be one of them, or lie above or below one.
const OWN_PATHS: &str = "/bin /boot /dev /proc /run /sbin /sys /usr/bin /usr/local/bin/stead /usr/sbin \
    /etc/fstab /etc/group /etc/gshadow /etc/hostname /etc/machine-id /etc/netplan /etc/network /etc/passwd /etc/shadow /etc/ssh \
    /etc/stead/agent.toml /etc/stead/node.key /etc/systemd/system/stead.service /etc/mysql /etc/postgresql \
    /var/lib/dpkg /var/lib/mysql /var/lib/postgresql /var/lib/stead";
/// A sync restarts its units. These have the agent, the operator's way in, or a database.
const OWN_UNITS: [&str; 7] = ["stead", "ssh", "sshd", "docker", "mariadb", "mysql", "postgresql"];
/// Beginnings of paths. This only catches mistakes: all that `follow` does not name needs a signature.
const ORDERS: &str = "/etc/apache2 /etc/apt /etc/cron /etc/docker /etc/letsencrypt /etc/logrotate /etc/nginx /etc/pam /etc/php \
    /etc/profile /etc/security /etc/sudoers /etc/supervisor /etc/systemd /etc/tmpfiles /lib /usr/lib/systemd /usr/local/bin \
    /usr/local/sbin /var/lib/stead /var/lib/systemd /var/spool";

type Check<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    let Some(scope) = Scope::of(site) else { return };
    let ReleaseSpec { paths, ignore, packages, units, images, reload, .. } = &scope.spec;
    let follow = site.release.as_ref().and_then(|release| release.follow.clone()).unwrap_or_default();
    if [paths, packages, units, images].iter().all(|names| names.is_empty()) {
        report_error(
            "release".into(),
            "name at least one of `paths`, `packages`, `units` and `images`".into(),
        );
    }
    let mut report_error = |key: &str, text| report_error(format!("release.{key}"), text);
    let lists: [(&str, &BTreeSet<String>, Check<'_>); 8] = [
        ("paths", paths, &|path| path_problem(&scope, path)),
        ("ignore", ignore, &pattern_problem),
        ("packages", packages, &package_problem),
        ("units", units, &unit_problem),
        ("images", images, &image_problem),
        ("follow.paths", &follow.paths, &|path| followed_problem(&scope, path)),
        ("follow.images", &follow.images, &|name| {
            (!images.contains(name)).then(|| "add it to `images` too".into())
        }),
        ("follow.except", &follow.except, &exception_problem),
    ];
    for (key, names, problem_of) in lists {
        if names.len() > RELEASE_NAMES_MAX {
            report_error(key, format!("{} entries; at most {RELEASE_NAMES_MAX}", names.len()));
            continue;
        }
        for (name, problem) in names.iter().filter_map(|name| Some((name, problem_of(name)?))) {
            report_error(key, format!("{name:?}: {problem}"));
        }
    }
    reload.iter().for_each(|reload| reload.check(&mut report_error));
    if let Some(name) = site.databases.iter().find(|(_, spec)| !spec.is_direct).filter(|_| site.rehearses()) {
        report_error(
            "rehearse",
            format!("a rehearsal has no relay; give database {} `relay = false`, or remove this key", name.0),
        );
    }
}

fn followed_problem(scope: &Scope, path: &str) -> Option<String> {
    if !is_plain_path(path) || !scope.spec.paths.iter().any(|top| is_within(path, top)) {
        return Some("write one of `paths`, or an absolute path below one".into());
    }
    is_read_by_root(path)
        .then(|| "root reads this as an order, so it needs your signature; remove it here".into())
}

/// Whether a path is, has or lies in one of the places from which the system itself takes orders.
#[must_use]
pub fn is_read_by_root(path: &str) -> bool {
    ORDERS.split_whitespace().any(|start| path.starts_with(start) || is_within(start, path))
        || path.strip_prefix("/root").is_some_and(|rest| rest.is_empty() || rest.starts_with("/."))
        || path.contains("/.config/systemd")
}

fn exception_problem(pattern: &str) -> Option<String> {
    let is_pattern = pattern.starts_with('/') && pattern_problem(pattern).is_none();
    (!is_pattern).then(|| "write an absolute path; only its last part may have a `*`".into())
}

fn path_problem(scope: &Scope, path: &str) -> Option<String> {
    if !is_plain_path(path) {
        return Some("write an absolute path of letters, digits and - _ . @ +".into());
    }
    let overlaps = |own: &&str| is_within(own.as_bytes(), path) || is_within(path.as_bytes(), own);
    if let Some(own) = OWN_PATHS.split_whitespace().find(overlaps) {
        return Some(format!(
            "{own} belongs to each server alone; name only what belongs to your application"
        ));
    }
    scope
        .ignores(path.as_bytes())
        .then(|| "`ignore` or another section covers this path; remove it here".into())
}

fn pattern_problem(pattern: &str) -> Option<String> {
    let (directory, name) = pattern.rsplit_once('/').unwrap_or(("", pattern));
    let is_pattern = pattern.len() <= TEXT_BYTES_MAX
        && (directory.is_empty() || is_plain_path(directory))
        && !matches!(name, "" | "." | "..")
        && name.matches('*').count() <= 1
        && !name.contains(char::is_control);
    (!is_pattern).then(|| {
        "write an absolute path, or a name such as \"*.cache\"; only the last part may have a `*`".into()
    })
}

/// apt reads a `-` at the end as an order to remove the package.
fn package_problem(name: &str) -> Option<String> {
    (!is_name(name, "+-.") || name.ends_with('-') || name.contains(char::is_uppercase))
        .then(|| "write the name of a Debian package, such as \"php-fpm\"".into())
}

fn unit_problem(unit: &str) -> Option<String> {
    let stem = unit.split(['.', '@']).next().unwrap_or_default();
    if !is_word(unit) || !unit.contains('.') || stem.is_empty() {
        return Some("write a unit's name, such as \"shop.service\"".into());
    }
    OWN_UNITS.contains(&stem).then(|| "a sync must not restart this unit; name its package instead".into())
}

fn image_problem(name: &str) -> Option<String> {
    (!is_name(name, "_-./:")).then(|| "write an image with its tag, such as \"shop:latest\"".into())
}

fn is_name(text: &str, others: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || others.contains(letter))
}
