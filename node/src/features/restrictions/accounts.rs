//! Reads this server's accounts, and takes from them what was revoked elsewhere.
//!
//! **Invariant.** A file in a user's home is written with that user's rights, so no link of his leads root anywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use stead_proto::features::restrictions::accounts::{Account, Accounts, Action, Edit, Loss};
use stead_proto::features::restrictions::is_plain_name;
use stead_proto::features::restrictions::keys::Key;
use stead_proto::features::restrictions::sshd::Logins;
use stead_proto::id::Digest;

use super::{Error, run};
use crate::base::disk::Stamp;
use crate::base::{replace, sys};
use crate::host::Root;
use crate::host::root::canonical;

const FILE_BYTES_MAX: u64 = 4 << 20;
const USERS_MAX: usize = 2_048;
const USUAL_KEY_FILES: [&str; 2] = [".ssh/authorized_keys", ".ssh/authorized_keys2"];
/// Unlike `!`, it does not make an sshd without PAM refuse the account's keys.
const NO_PASSWORD: &str = "*";
/// The numbers of people.
const PEOPLE: std::ops::Range<u32> = 1_000..60_000;
/// Their members may use sudo.
const ADMINISTRATORS: [&str; 3] = ["sudo", "admin", "wheel"];

/// By name.
#[derive(Debug, Default)]
pub(super) struct Users(BTreeMap<String, User>);

#[derive(Clone, Debug)]
struct User {
    uid: u32,
    gid: u32,
    hash: String,
    home: String,
    main_group: Option<String>,
    key_files: Vec<PathBuf>,
    account: Account,
}

impl Users {
    /// `logins` says where the keys are.
    pub(super) fn read(root: &Root, logins: Option<&Logins>) -> Self {
        let [passwd, shadow, group] =
            ["/etc/passwd", "/etc/shadow", "/etc/group"].map(|path| root.text(path, FILE_BYTES_MAX));
        let (shadow, groups) = (rows(&shadow), rows(&group));
        let mut users = BTreeMap::new();
        for row in rows(&passwd) {
            let [name, password, uid, gid, _, home, shell] = row[..] else { continue };
            let (Ok(uid), Ok(main_gid)) = (uid.parse(), gid.parse()) else { continue };
            let secrets = shadow.iter().find(|row| row.first() == Some(&name));
            let field = |place: usize| secrets.and_then(|row| row.get(place).copied());
            let hash = if password == "x" { field(1).unwrap_or("!") } else { password };
            let is_member = |row: &&Vec<&str>| {
                row.get(3).is_some_and(|members| members.split(',').any(|member| member == name))
            };
            let group_name = |row: &Vec<&str>| row.first().map(|name| (*name).to_owned());
            let key_files = key_files(logins, name, uid, home);
            let account = Account {
                password: (!hash.starts_with(['!', '*'])).then(|| Sha256::digest(hash).into()),
                expires: field(7).and_then(|day| day.parse().ok()),
                shell: shell.into(),
                groups: groups.iter().filter(is_member).filter_map(group_name).collect(),
                keys: keys_in(root, &key_files),
            };
            if is_plain_name(name) && users.len() < USERS_MAX {
                let main_group = groups.iter().find(|row| row.get(2) == Some(&gid)).and_then(group_name);
                let user = User {
                    uid,
                    gid: main_gid,
                    hash: hash.into(),
                    home: home.into(),
                    main_group,
                    key_files,
                    account,
                };
                users.entry(name.into()).or_insert(user);
            }
        }
        Self(users)
    }

    pub(super) fn accounts(&self) -> Accounts {
        self.0.iter().map(|(name, user)| (name.clone(), user.account.clone())).collect()
    }

    pub(super) fn account(&self, name: &str) -> Option<&Account> {
        self.0.get(name).map(|user| &user.account)
    }

    /// Those that somebody could log in to, each with its main group and all others.
    pub(super) fn with_all_groups(&self) -> Vec<(String, BTreeSet<String>)> {
        let mut all = Vec::new();
        for (name, User { uid, main_group, account, .. }) in &self.0 {
            let has_credential = account.password.is_some() || !account.keys.is_empty();
            if has_credential || PEOPLE.contains(uid) || account.has_full_shell() {
                all.push((name.clone(), account.groups.iter().chain(main_group).cloned().collect()));
            }
        }
        all
    }

    pub(super) fn is_administrator(&self, root: &Root, name: &str) -> bool {
        let Some(user) = self.0.get(name) else { return false };
        let entries = root.join("/etc/sudoers.d").read_dir().into_iter().flatten().flatten();
        let mut files = entries
            .map(|entry| Path::new("/etc/sudoers.d").join(entry.file_name()))
            .chain(["/etc/sudoers".into()]);
        let allows_all =
            |line: &str| line.split_whitespace().next() == Some(name) && line.trim_end().ends_with("ALL");
        user.uid == 0
            || ADMINISTRATORS.iter().any(|group| user.account.groups.contains(*group))
            || files.any(|path| root.text(path, FILE_BYTES_MAX).lines().any(allows_all))
    }

    /// The baseline's name for what `name` has lost, and when its file was changed.
    pub(super) fn item_and_time(&self, root: &Root, name: &str, loss: &Loss) -> (String, u64) {
        // A file that is gone has changed its directory.
        let changed = |path: &Path| {
            let existing = path.ancestors().find_map(|path| root.join(path).metadata().ok());
            existing.map_or(0, |file| Stamp::of(&file).changed_unix_ms())
        };
        let file = match loss {
            Loss::Key(key) | Loss::KeyOptions { key, .. } => {
                let files = self.0.get(name).into_iter().flat_map(|user| &user.key_files);
                let (present, missing): (Vec<_>, Vec<_>) = files.partition(|path| root.join(path).exists());
                let candidates = if present.is_empty() { missing } else { present };
                let Some(path) = candidates.into_iter().max_by_key(|path| changed(path)) else {
                    return (format!("account {name}"), changed(Path::new("/etc/shadow")));
                };
                return (format!("{} key {key}", path.display()), changed(path));
            }
            Loss::Account | Loss::Shell(_) => "/etc/passwd",
            Loss::Password | Loss::OldPassword(_) | Loss::Expiry(_) => "/etc/shadow",
            Loss::Group(_) => "/etc/group",
        };
        (format!("account {name}"), changed(Path::new(file)))
    }

    /// What the items of the baseline will be after each of `edits`.
    pub(super) fn items_after(&self, root: &Root, edits: &[Edit]) -> Vec<(String, Option<Digest>)> {
        let mut users = self.0.clone();
        let mut items = Vec::new();
        for Edit { user: name, action } in edits {
            let Some(user) = users.get_mut(name) else { continue };
            match action {
                Action::RemoveKey(key) => {
                    items.extend(
                        user.key_files.iter().map(|path| (format!("{} key {key}", path.display()), None)),
                    );
                }
                Action::SetKeyOptions { key, .. } => {
                    for path in &user.key_files {
                        let text = edited(&root.text(path, FILE_BYTES_MAX), action);
                        let found =
                            text.lines().filter_map(Key::parse).find(|found| found.fingerprint() == *key);
                        items
                            .extend(found.map(|found| {
                                (format!("{} key {key}", path.display()), Some(found.digest()))
                            }));
                    }
                }
                Action::RemovePassword => {
                    user.hash = NO_PASSWORD.into();
                    items.extend([(format!("account {name}"), None), user.item(name)]);
                }
                Action::SetShell(shell) => {
                    user.account.shell.clone_from(shell);
                    items.push(user.item(name));
                }
                Action::LeaveGroup(group) => items.push((format!("group {group} member {name}"), None)),
                Action::Expire(_) => {}
            }
        }
        items
    }

    /// Blocks.
    pub(super) fn edit(&self, Edit { user: name, action }: &Edit) -> Result<(), Error> {
        let Some(user) = self.0.get(name) else { return Ok(()) };
        let usermod = |option: &str, value: &str| run("usermod", &[option, value, "--", name], "").map(drop);
        match action {
            Action::RemoveKey(_) | Action::SetKeyOptions { .. } => {
                user.key_files.iter().try_for_each(|path| user.edit_keys(path, action))
            }
            Action::RemovePassword => usermod("--password", NO_PASSWORD),
            Action::SetShell(shell) => usermod("--shell", shell),
            Action::Expire(day) => {
                run("chage", &["--expiredate", &day.to_string(), "--", name], "").map(drop)
            }
            Action::LeaveGroup(group) => run("gpasswd", &["--delete", name, "--", group], "").map(drop),
        }
    }
}

impl User {
    fn item(&self, name: &str) -> (String, Option<Digest>) {
        let Self { hash, uid, gid, home, account, .. } = self;
        let digest = Sha256::digest(format!("{hash}:{uid}:{gid}:{home}:{}", account.shell));
        (format!("account {name}"), Some(digest.into()))
    }

    fn edit_keys(&self, path: &Path, action: &Action) -> Result<(), Error> {
        let Ok(file) = path.metadata() else { return Ok(()) };
        // Root may keep the keys of an account that must not change them, but then in a directory that only root can change.
        let is_of_root =
            path.ancestors().all(|part| part.symlink_metadata().is_ok_and(|found| found.uid() == 0));
        let rights = if is_of_root { (0, 0) } else { (self.uid, self.gid) };
        let rewrite = || {
            let text = Root("/".into()).text(path, FILE_BYTES_MAX);
            let wanted = edited(&text, action);
            if wanted == text {
                Ok(())
            } else {
                replace::file(&path.canonicalize()?, file.mode() & 0o644, wanted.as_bytes())
            }
        };
        sys::with_file_rights_of(rights, rewrite)
            .flatten()
            .map_err(Error::of(format!("write {}", path.display())))
    }
}

fn key_files(logins: Option<&Logins>, name: &str, uid: u32, home: &str) -> Vec<PathBuf> {
    let settings = logins.and_then(|logins| logins.settings(Some(name), Ipv4Addr::UNSPECIFIED.into()));
    let patterns =
        settings.map_or_else(|| USUAL_KEY_FILES.to_vec(), |settings| settings.key_files().collect());
    let expand =
        |pattern: &str| pattern.replace("%h", home).replace("%u", name).replace("%U", &uid.to_string());
    patterns.into_iter().map(|pattern| canonical(&Path::new(home).join(expand(pattern)))).collect()
}

/// Of two lines for one key, one without options counts.
fn keys_in(root: &Root, files: &[PathBuf]) -> BTreeMap<String, String> {
    let mut keys: BTreeMap<String, String> = BTreeMap::new();
    for path in files {
        for key in root.text(path, FILE_BYTES_MAX).lines().filter_map(Key::parse) {
            let options = keys.entry(key.fingerprint()).or_insert_with(|| key.options.into());
            if key.options.is_empty() {
                options.clear();
            }
        }
    }
    keys
}

/// The text of a file of keys after `action`. Every other line stays as it is.
fn edited(text: &str, action: &Action) -> String {
    let mut edited = String::new();
    for line in text.split_inclusive('\n') {
        let found = Key::parse(line);
        let is_about = |key: &String| found.is_some_and(|found| found.fingerprint() == *key);
        if matches!(action, Action::RemoveKey(key) if is_about(key)) {
            continue;
        }
        if let Action::SetKeyOptions { key, options } = action
            && is_about(key)
            && found.is_some_and(|found| found.options.is_empty())
        {
            edited += &format!("{options} ");
        }
        edited += line;
    }
    edited
}

fn rows(text: &str) -> Vec<Vec<&str>> {
    text.lines().map(|line| line.split(':').collect()).collect()
}
