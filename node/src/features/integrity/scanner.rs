//! One scan of the server: the files that packages may own, then accounts, keys and profiles.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use stead_proto::features::integrity::baseline::{Item, PACKAGE};
use stead_proto::features::integrity::comparison::{Found, Scan};
use stead_proto::features::integrity::spec::IntegrityPolicy;
use stead_proto::id::Digest;
use stead_proto::limits::ITEM_NAME_BYTES_MAX;
use stead_proto::outside::HostKey;
use stead_proto::time::{Instant, Span};

use super::accounts::{self, Account};
use super::files::{Entry, Files, Md5, SYSTEM, Stamp, USER, changed_unix_ms, unread};
use super::packages::{self, Packages};
use super::places::{PERSONAL, PRELOAD, Places, UFW_RULES};
use crate::host::Root;
use crate::host::root::canonical;

/// How long a running package manager may delay the checks of the files that it may write.
const BUSY_FOR_MAX: Span = Span::from_ms(3_600_000);
/// Leaves room for a fingerprint after the path.
const KEY_FILE_BYTES_MAX: usize = ITEM_NAME_BYTES_MAX - 55;

#[derive(Debug)]
pub(super) struct Scanner {
    pub(super) files: Files,
    places: Places,
    packages: Packages,
    /// The state of dpkg's database and a digest of all files, when `packages` was read.
    packages_for: Option<(Option<Stamp>, Digest)>,
    /// The last scan of the files that packages may own.
    system: Option<Scan>,
    /// The files that a new account gets.
    skeleton: BTreeSet<Md5>,
    /// Since when the package manager has been running.
    pub(super) busy_since: Option<Instant>,
}

impl Scanner {
    pub(super) fn new(root: Root) -> Self {
        let (places, files, packages) = (Places::new(&root), Files::new(root), Packages::default());
        Self {
            files,
            places,
            packages,
            packages_for: None,
            system: None,
            skeleton: BTreeSet::new(),
            busy_since: None,
        }
    }

    /// Blocks. `None` while the package manager delays the first scan.
    pub(super) fn scan(&mut self, policy: &IntegrityPolicy, now: Instant) -> Option<Scan> {
        self.files.begin_scan();
        self.files.watch(Path::new(packages::STATUS));
        let waits = |scanner: &mut Self| {
            let is_busy = packages::is_busy(&scanner.files.root);
            scanner.busy_since = is_busy.then(|| scanner.busy_since.unwrap_or(now));
            scanner.busy_since.is_some_and(|since| now.since(since) < BUSY_FOR_MAX)
        };
        if !waits(self) {
            let status = packages::status(&self.files.root);
            let entries = self.list_system(policy, status.is_some());
            if !waits(self) && packages::status(&self.files.root) == status {
                self.judge_system(&entries, status);
            }
        }
        let mut scan = self.system.clone()?;
        self.scan_access(&mut scan);
        self.files.end_scan();
        Some(scan)
    }

    /// Without dpkg, an upgrade could not be told from an attack, so the distribution's part of `/usr` is left out.
    fn list_system(&mut self, policy: &IntegrityPolicy, has_dpkg: bool) -> Vec<Entry> {
        let is_checked =
            |path: &Path| has_dpkg || !path.starts_with("/usr") || path.starts_with("/usr/local");
        let built_in = self.places.all.iter().filter(|place| *place != Path::new(PRELOAD)).cloned();
        let mut entries = Vec::new();
        for place in built_in.filter(|place| is_checked(place)) {
            entries.extend(
                self.files.list(&place, SYSTEM).into_iter().filter(|entry| is_checked(&entry.target)),
            );
        }
        for place in &policy.watch {
            entries.extend(self.files.list(&canonical(Path::new(place)), SYSTEM));
        }
        entries
    }

    fn judge_system(&mut self, entries: &[Entry], status: Option<Stamp>) {
        let mut digest = Sha256::new();
        for Entry { target, content, .. } in entries {
            digest.update(target.as_os_str().as_encoded_bytes());
            digest.update(content.sha256);
        }
        let wanted_for = (status, digest.finalize().into());
        let before = self.packages_for.replace(wanted_for);
        if before != Some(wanted_for) {
            let targets = entries.iter().map(|entry| entry.target.as_path()).collect();
            self.packages = Packages::read(&self.files.root, &self.places, &targets);
        }
        let mut scan = Scan::default();
        self.skeleton.clear();
        for entry in entries {
            let (recorded, name) =
                (self.packages.checksums.get(&entry.target), name(&entry.path, ITEM_NAME_BYTES_MAX));
            if entry.path.starts_with("/etc/skel") {
                self.skeleton.insert(entry.content.md5);
            }
            let grants_access = self.places.grants_access(&entry.path);
            // A link may enable a packaged unit, but not put another program in the place of sshd.
            let is_in_place = !grants_access || self.places.grants_access(&entry.target);
            if recorded == Some(&Some(entry.content.md5)) && is_in_place {
                scan.pristine.insert(name);
            } else {
                scan.found
                    .insert(name, Found { is_packaged: recorded.is_some(), ..of_file(entry, grants_access) });
            }
        }
        for (package, (item, grants_access)) in &self.packages.items {
            let found =
                Found { item: item.clone(), unix_ms: 0, grants_access: *grants_access, is_packaged: true };
            scan.found.insert(name(format!("{PACKAGE}{package}"), ITEM_NAME_BYTES_MAX), found);
        }
        if let Some(earlier) = &self.system {
            scan.follow(earlier, before.is_some_and(|(earlier, _)| earlier != status));
        }
        self.system = Some(scan);
    }

    /// What no package writes, and is therefore checked even during an upgrade.
    fn scan_access(&mut self, scan: &mut Scan) {
        let (accounts, items) = accounts::read(&mut self.files);
        let modules = self.files.root.text("/proc/modules", SYSTEM.file_bytes_max);
        let mut add = |item, digest, unix_ms| {
            scan.found.insert(name(item, ITEM_NAME_BYTES_MAX), found(digest, unix_ms, false))
        };
        let unix_ms = self.last_change(&accounts::FILES);
        for (item, digest) in items {
            add(item, digest, unix_ms);
        }
        for module in foreign_modules(&modules) {
            add(format!("module {module}"), Digest::default(), 0);
        }
        for path in UFW_RULES {
            if let Some(digest) = ufw_rules(&self.files.text(path, SYSTEM)) {
                add(path.into(), digest, self.last_change(&[path]));
            }
        }
        for entry in self.files.list(Path::new(PRELOAD), SYSTEM) {
            scan.found.insert(name(&entry.path, ITEM_NAME_BYTES_MAX), of_file(&entry, true));
        }
        for path in accounts::key_files(&self.files, &accounts) {
            scan.found.remove(&name(&path, ITEM_NAME_BYTES_MAX));
            scan.found.extend(self.keys(&path));
        }
        let homes: BTreeSet<&PathBuf> =
            accounts.iter().filter(|account| account.has_shell).map(|Account { home, .. }| home).collect();
        for place in homes.into_iter().flat_map(|home| PERSONAL.map(|name| home.join(name))) {
            for entry in self.files.list(&place, USER) {
                let name = name(&entry.path, ITEM_NAME_BYTES_MAX);
                scan.found.insert(name.clone(), of_file(&entry, false));
                if self.skeleton.contains(&entry.content.md5) {
                    scan.from_skeleton.insert(name);
                }
            }
        }
    }

    fn last_change(&self, paths: &[&str]) -> u64 {
        let all = paths.iter().filter_map(|path| self.files.root.join(path).metadata().ok());
        all.map(|metadata| changed_unix_ms(&metadata)).max().unwrap_or(0)
    }

    fn keys(&mut self, path: &Path) -> BTreeMap<String, Found> {
        let text = self.files.text(path, USER);
        let Ok(metadata) = self.files.root.join(self.files.root.resolve(path)).metadata() else {
            return BTreeMap::new();
        };
        let (file, keys) = (name(path, KEY_FILE_BYTES_MAX), accounts::keys(&text));
        if metadata.len() > USER.file_bytes_max || keys.len() > USER.entries_max {
            return [(file, of_file(&unread(path, &metadata), true))].into();
        }
        let unix_ms = changed_unix_ms(&metadata);
        keys.into_iter()
            .map(|(key, digest)| (format!("{file} key {key}"), found(digest, unix_ms, true)))
            .collect()
    }
}

/// The loaded modules that are not part of the kernel's source, or not signed. The kernel marks them `(O)` and `(E)`. A signed live
/// patch, `(OK)`, comes from the distribution.
fn foreign_modules(modules: &str) -> impl Iterator<Item = &str> {
    let is_foreign = |line: &&str| {
        line.rsplit_once('(').is_some_and(|(_, taints)| {
            taints.contains('E') || (taints.contains('O') && !taints.contains('K'))
        })
    };
    modules.lines().filter(is_foreign).filter_map(|line| line.split(' ').next())
}

/// A digest of the rules that ufw was given, if any. Those that refuse one source are left out: fail2ban adds them.
fn ufw_rules(text: &str) -> Option<Digest> {
    let is_ban =
        |rule: &str| rule.contains(" -s ") && (rule.contains("-j DROP") || rule.contains("-j REJECT"));
    let rules =
        text.lines().filter(|line| line.starts_with("-A ") && line.contains("-user-input ") && !is_ban(line));
    Some(String::from_iter(rules)).filter(|rules| !rules.is_empty()).map(|rules| Sha256::digest(rules).into())
}

fn of_file(entry: &Entry, grants_access: bool) -> Found {
    found(entry.content.sha256, entry.content.changed_unix_ms, grants_access)
}

const fn found(digest: Digest, unix_ms: u64, grants_access: bool) -> Found {
    Found { item: Item { digest, version: String::new() }, unix_ms, grants_access, is_packaged: false }
}

/// A name that is safe to print, and different for different paths.
fn name(path: impl AsRef<Path>, bytes_max: usize) -> String {
    let bytes = path.as_ref().as_os_str().as_encoded_bytes();
    let text = bytes.escape_ascii().to_string();
    if text.len() <= bytes_max {
        return text;
    }
    let digest = HostKey(Sha256::digest(bytes).into()).to_string();
    format!("{}~{}", text.split_at(bytes_max - 23).0, digest.split_at(digest.len() - 22).1)
}
