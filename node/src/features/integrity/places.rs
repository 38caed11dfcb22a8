//! The places that malware changes to get in and to stay.
//!
//! A place that a later release adds shows as a change on every server, unless that release records it by itself.

use std::path::{Path, PathBuf};

use stead_proto::site::values;

use crate::host::Root;

/// Files and directories whose change may let somebody log in. `ARCH` is the multiarch directory.
const ACCESS: [&str; 5] = [
    "/etc/ld.so.preload",
    "/usr/lib/ARCH/libkeyutils.so.1",
    "/usr/lib/ARCH/security",
    "/usr/lib/openssh",
    "/usr/sbin/sshd",
];

const OTHERS: [&str; 11] = [
    // Logins.
    "/etc/ssh /etc/pam.d /etc/security /etc/sudoers /etc/sudoers.d",
    "/usr/bin/login /usr/bin/passwd /usr/bin/ssh /usr/bin/su /usr/bin/sudo",
    // What runs by itself.
    "/etc/crontab /etc/anacrontab /etc/cron.d /var/spool/cron/crontabs",
    "/etc/cron.hourly /etc/cron.daily /etc/cron.weekly /etc/cron.monthly",
    "/etc/systemd/system /etc/systemd/user /etc/systemd/system-generators /usr/local/lib/systemd",
    "/usr/lib/systemd/system /usr/lib/systemd/system-generators",
    "/etc/init.d /etc/rc.local /etc/rcS.d /etc/rc1.d /etc/rc2.d /etc/rc3.d /etc/rc4.d /etc/rc5.d",
    "/etc/profile /etc/profile.d /etc/bash.bashrc /etc/environment /etc/skel",
    // What is loaded into the kernel or into programs. XOR.DDoS hides as libudev.so.
    "/etc/modules /etc/modules-load.d /etc/modprobe.d /etc/ld.so.conf /etc/ld.so.conf.d /usr/lib/libudev.so",
    // What would show an intruder.
    "/usr/bin/ls /usr/bin/lsof /usr/bin/netstat /usr/bin/ps /usr/bin/ss /usr/bin/top",
    "/usr/bin/stead /usr/local/bin/stead /etc/stead/agent.toml",
];

/// In the home of each account that has a shell.
pub(super) const PERSONAL: [&str; 8] = [
    ".bash_login",
    ".bash_logout",
    ".bash_profile",
    ".bashrc",
    ".profile",
    ".zshrc",
    ".ssh/rc",
    ".config/systemd/user",
];

/// Malware changes them to lock the operator out.
pub(super) const UFW_RULES: [&str; 2] = ["/etc/ufw/user.rules", "/etc/ufw/user6.rules"];

/// Never part of a package, whatever the package database says.
pub(super) const PRELOAD: &str = "/etc/ld.so.preload";

/// The built-in places.
#[derive(Clone, Debug)]
pub(super) struct Places {
    pub(super) all: Vec<PathBuf>,
    access: Vec<PathBuf>,
}

impl Places {
    pub(super) fn new(root: &Root) -> Self {
        let multiarch = format!("{}-linux-gnu", std::env::consts::ARCH);
        let access = ACCESS.map(|path| PathBuf::from(path.replace("ARCH", &multiarch))).to_vec();
        let others = OTHERS.iter().flat_map(|line| line.split(' ')).map(PathBuf::from);
        // Alma and Rocky keep users' cron jobs directly in the directory in which Debian also has those of at(1).
        let cron = root.join("/etc/redhat-release").exists().then(|| "/var/spool/cron".into());
        Self { all: others.chain(cron).chain(access.clone()).collect(), access }
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.all.iter().any(|place| is_within(path, place)) || self.grants_access(path)
    }

    /// A library's link leads to a name with a longer version.
    pub(super) fn grants_access(&self, path: &Path) -> bool {
        let is_library = |place: &Path| {
            place.extension().is_some_and(|extension| extension == "1") && path.with_extension("") == place
        };
        self.access.iter().any(|place| is_within(path, place) || is_library(place))
    }
}

/// Files in these places that nothing runs, or that are checked in another way.
pub(super) fn is_skipped(path: &Path) -> bool {
    let (name, directory) =
        (path.file_name().unwrap_or_default().to_string_lossy(), path.parent().unwrap_or(path));
    // The scripts of packages leave these behind.
    let is_leftover = [".dpkg-", ".ucf-", ".pam-"].iter().any(|tool| {
        let endings = ["bak", "backup", "dist", "new", "old", "remove", "tmp"];
        name.rsplit_once(tool).is_some_and(|(_, ending)| endings.contains(&ending))
    });
    let is_of_upgrade = name
        .strip_prefix("stead.service.")
        .is_some_and(|ending| ["next", "next.new", "before", "back"].contains(&ending));
    // snapd writes these again with each update of a snap.
    let is_snap =
        directory.starts_with("/etc/systemd") && (name.starts_with("snap.") || name.starts_with("snap-"));
    let is_host_key = directory == Path::new("/etc/ssh") && name.starts_with("ssh_host_");
    let is_of_editor = name.ends_with('~') || (name.starts_with('.') && name.ends_with(".swp"));
    is_leftover
        || is_of_upgrade
        || is_snap
        || is_host_key
        || is_of_editor
        || path == Path::new("/etc/security/opasswd")
}

/// Like `Path::starts_with` for canonical paths, but fast enough for every line of every package.
fn is_within(path: &Path, place: &Path) -> bool {
    values::is_within(path.as_os_str().as_encoded_bytes(), place.as_os_str().as_encoded_bytes())
}
