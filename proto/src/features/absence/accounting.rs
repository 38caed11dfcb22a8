//! `[accounting]`: all that runs or holds data on the holder belongs to the site, or the operator has left it out.

use super::stores::Store;
use crate::codec::versions::MeshVersion;
use crate::features::database::spec::Installation;
use crate::limits::TEXT_BYTES_MAX;
use crate::site::Site;
use crate::site::values::is_within;
use alloc::{collections::BTreeSet, format, string::String};
use serde::{Deserialize, Serialize};

pub const SINCE: MeshVersion = MeshVersion(20);
/// That a server names at a time.
pub const PARTS_MAX: usize = 32;
const LEAVE_OUT_MAX: usize = 256;

/// Each directory in these and in the homes is accounted for.
pub const PARENTS: &str = "/srv /opt /var/www / /var /var/local /var/opt /mnt /media /usr/local /usr/local/etc /usr/local/lib /usr/local/share";
/// Except those of the system, of Docker and of the provider: by their names, and by their paths.
pub const SYSTEM_NAMES: &str =
    "lost+found snap containerd cni stead digitalocean google aws amazon microsoft";
pub const SYSTEM_PATHS: &str = "/bin /boot /dev /efi /etc /home /lib /lib32 /lib64 /libx32 /media /mnt /opt /proc /root /run /sbin /srv \
    /sys /tmp /usr /var /usr/local/bin /usr/local/etc /usr/local/include /usr/local/lib /usr/local/sbin /usr/local/share /usr/local/src \
    /usr/local/share/ca-certificates /usr/local/share/fonts /usr/local/share/man /var/backups /var/cache /var/crash /var/db /var/lib \
    /var/local /var/log /var/mail /var/metrics /var/opt /var/spool /var/tmp /var/www";
/// So is each directory of a user in `/var/lib`, unless its name begins with one of these.
pub const SYSTEM_STATE: &str = "apt docker containerd mysql mariadb postgresql systemd nginx stead chrony ntp postfix exim4 polkit snapd \
    landscape tpm fwupd unbound bind colord dhcpcd apache2 caddy update-notifier";
/// In the home of a user who runs a service, the hidden directories count too, and those in these.
pub const HIDDEN_PARENTS: &str = ".config .local .local/share";
/// Except these, which are caches, or belong to the tools of a login.
const HIDDEN_OF_LOGIN: &str = ".cache .npm .ssh .gnupg .docker .pki .ansible .vim .vscode-server .cursor-server .pm2 .config/systemd \
    .config/procps .config/htop .config/configstore .local/state .local/share/nano";
/// Where Podman and a rootless Docker keep containers and volumes. A relative path is in each home.
pub const OTHER_ENGINES: &str = "/var/lib/containers .local/share/containers .local/share/docker";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounting {
    /// As [`Part::label`] names them. A path stands for all below it.
    pub leave_out: BTreeSet<String>,
}

/// Something on a server that runs, holds data, or answers visitors.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Part {
    Container(String),
    Unit(String),
    /// A directory, a volume or a file.
    Path(String),
    /// A name in the settings of a web server or proxy.
    Host(String),
}

impl Part {
    /// `None` for a server in a container, which is accounted for by its name and its volumes.
    #[must_use]
    pub fn of_store(store: &Store) -> Option<Self> {
        match store {
            Store::Database { unit, .. } | Store::Cache { unit, .. } => unit.clone().map(Self::Unit),
            Store::Sqlite(path) => Some(Self::Path(path.clone())),
            Store::Volume(_) => None,
        }
    }

    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::Container(name) => format!("container {name}"),
            Self::Unit(name) | Self::Path(name) | Self::Host(name) => name.clone(),
        }
    }
}

impl Accounting {
    #[must_use]
    pub fn leaves_out(&self, label: &str) -> bool {
        super::waivers::names(&self.leave_out, label)
    }

    pub(crate) fn check(&self, report_error: &mut impl FnMut(String, String)) {
        let is_invalid = |label: &String| label.is_empty() || label == "/" || label.len() > TEXT_BYTES_MAX;
        if self.leave_out.len() > LEAVE_OUT_MAX || self.leave_out.iter().any(is_invalid) {
            let text = format!(
                "write at most {LEAVE_OUT_MAX} paths, units, containers or names, as `stead status` shows them"
            );
            report_error("accounting.leave_out".into(), text);
        }
    }
}

impl Site {
    /// Whether the part would be on the standby too.
    #[must_use]
    pub fn covers(&self, part: &Part) -> bool {
        let is_job = |name: &String| {
            let mut jobs = self.services.values().filter_map(|service| service.job.as_ref());
            jobs.any(|job| job.target.name() == name)
        };
        match part {
            Part::Container(name) => is_job(name) || self.has_database_in(name),
            Part::Unit(name) => {
                is_job(name) || self.release.iter().any(|release| release.units.contains(name))
            }
            Part::Path(path) => self.copied_paths().any(|copied| is_within(path, copied)),
            Part::Host(name) => self
                .endpoints
                .values()
                .flat_map(|spec| spec.hosts())
                .any(|host| host.eq_ignore_ascii_case(name)),
        }
    }

    /// Those of the release and of the files.
    pub fn copied_paths(&self) -> impl Iterator<Item = &str> {
        let of_release = self.release.iter().flat_map(|release| &release.paths);
        of_release.chain(self.files.values().map(|spec| &spec.path)).map(String::as_str)
    }

    #[must_use]
    pub fn has_database_in(&self, container: &str) -> bool {
        self.database_containers().any(|name| name == container)
    }

    /// The containers that run all the time on the holder: those of the databases and of the jobs.
    pub fn lasting_containers(&self) -> impl Iterator<Item = &str> {
        self.database_containers().chain(self.job_containers())
    }

    fn database_containers(&self) -> impl Iterator<Item = &str> {
        self.databases.values().filter_map(|spec| match &spec.installation {
            Installation::Container(name) => Some(name.as_str()),
            Installation::Bridged(bridged) => Some(&bridged.container),
            Installation::Unit(_) | Installation::Directory { .. } | Installation::MySql => None,
        })
    }
}

/// The paths in a home that are not accounted for as hidden directories.
pub fn hidden_exceptions() -> impl Iterator<Item = &'static str> {
    [HIDDEN_PARENTS, HIDDEN_OF_LOGIN, OTHER_ENGINES].into_iter().flat_map(str::split_whitespace)
}

/// Whether a directory in one of the [`PARENTS`] is none of the operator's.
#[must_use]
pub fn is_of_system(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    name.starts_with('.')
        || SYSTEM_NAMES.split_whitespace().any(|known| known == name)
        || SYSTEM_PATHS.split_whitespace().any(|known| known == path)
}

/// Whether Traefik or Caddy reads host names from a container's label with this key.
#[must_use]
pub fn is_label_of_hosts(key: &str) -> bool {
    key.ends_with(".rule") || key == "caddy"
}

/// The host names in such a label, or in a line of a web server's settings.
pub fn hosts_in(text: &str) -> impl Iterator<Item = String> {
    let is_host = |word: &&str| {
        let last = word.rsplit_once('.').map_or("", |(_, last)| last);
        last.len() > 1
            && !word.starts_with('.')
            && last.bytes().all(|letter| letter.is_ascii_alphabetic())
            && word.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-.".contains(&letter))
    };
    let words = text.split(['`', '"', ',', ';', ' ', '\t']);
    let without_scheme = words.map(|word| word.split_once("://").map_or(word, |(_, rest)| rest));
    let without_port = without_scheme.map(|word| word.split_once(':').map_or(word, |(host, _)| host));
    without_port.filter(is_host).map(str::to_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn host_names_are_found_in_rules_and_settings() {
        let found = |text| Vec::from_iter(hosts_in(text)).join(" ");
        assert_eq!(
            found("Host(`A.example.org`) && PathPrefix(`/a.b`) || Host(`b.org`)"),
            "a.example.org b.org"
        );
        assert_eq!(
            found("example.org\twww.example.org *.example.org .example.org _ 10.0.0.1;"),
            "example.org www.example.org"
        );
        assert_eq!(found("https://example.org:8443, :80 {"), "example.org");
    }

    #[test]
    fn only_a_path_leaves_out_what_is_below_it() {
        let accounting = Accounting { leave_out: ["/srv/old".into(), "container a".into()].into() };
        let all = ["/srv/old", "/srv/old/a", "/srv/older", "container a", "container a/b"];
        assert_eq!(all.map(|label| accounting.leaves_out(label)), [true, true, false, true, false]);
    }
}
