//! Who can log in: accounts, privileged groups and SSH keys.
//!
//! Each is an item of its own, so that a finding names it. A file that is written again with the same content, another
//! order or other comments is no change. Nor is an account that has no way to log in, such as a new service's.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base64ct::{Base64, Encoding as _};
use sha2::{Digest as _, Sha256};
use stead_proto::id::Digest;
use stead_proto::outside::HostKey;

use super::files::{Files, SYSTEM};
use crate::host::root::canonical;

pub(super) const FILES: [&str; 3] = ["/etc/passwd", "/etc/shadow", "/etc/group"];
/// Their members are root, or can become it.
const PRIVILEGED: [&str; 8] = ["admin", "disk", "docker", "lxd", "root", "shadow", "sudo", "wheel"];
/// sshd's default for `AuthorizedKeysFile`.
const KEY_FILES: [&str; 2] = [".ssh/authorized_keys", ".ssh/authorized_keys2"];

#[derive(Debug)]
pub(super) struct Account {
    pub(super) name: String,
    uid: String,
    pub(super) home: PathBuf,
    pub(super) has_shell: bool,
}

/// All accounts, and the items for those that are root or have a password, and for privileged groups.
pub(super) fn read(files: &mut Files) -> (Vec<Account>, Vec<(String, Digest)>) {
    let [passwd, shadow, group] = FILES.map(|path| files.text(path, SYSTEM));
    // Of two lines for one name, the first counts.
    let hashes: BTreeMap<&str, &str> =
        rows(&shadow).rev().filter_map(|row| Some((*row.first()?, *row.get(1)?))).collect();
    let (mut accounts, mut items) = (Vec::new(), Vec::new());
    let privileged =
        Vec::from_iter(rows(&group).filter(|row| row.first().is_some_and(|name| PRIVILEGED.contains(name))));
    for row in rows(&passwd) {
        let [name, password, uid, gid, _, home, shell] = row[..] else { continue };
        let password = if password == "x" { hashes.get(name).copied().unwrap_or("!") } else { password };
        let is_privileged =
            uid.parse() == Ok(0_u32) || privileged.iter().any(|group| group.get(2) == Some(&gid));
        if is_privileged || !password.starts_with(['!', '*']) {
            items.push((
                format!("account {name}"),
                Sha256::digest([password, uid, gid, home, shell].join(":")).into(),
            ));
        }
        let has_shell = !["nologin", "false", "sync"].iter().any(|program| shell.ends_with(program));
        accounts.push(Account {
            name: name.into(),
            uid: uid.into(),
            home: canonical(Path::new(home)),
            has_shell,
        });
    }
    for row in privileged {
        let [name, _, _, members] = row[..] else { continue };
        let members = members.split(',').map(str::trim).filter(|member| !member.is_empty());
        items.extend(members.map(|member| (format!("group {name} member {member}"), Digest::default())));
    }
    (accounts, items)
}

/// The files in which sshd looks for keys: the usual ones, and those that its configuration names.
pub(super) fn key_files(files: &Files, accounts: &[Account]) -> BTreeSet<PathBuf> {
    let included = files.root.join("/etc/ssh/sshd_config.d").read_dir().into_iter().flatten().flatten();
    let included = included
        .take(SYSTEM.entries_max)
        .map(|entry| Path::new("/etc/ssh/sshd_config.d").join(entry.file_name()));
    let configs = Vec::from_iter(
        included.chain(["/etc/ssh/sshd_config".into()]).map(|path| files.root.text(path, 1 << 20)),
    );
    let named = configs.iter().flat_map(|config| config.lines()).flat_map(|line| {
        let mut words = line.split([' ', '\t', '=', '"']).filter(|word| !word.is_empty());
        let is_named = words.next().is_some_and(|key| key.eq_ignore_ascii_case("AuthorizedKeysFile"));
        words.take_while(move |word| is_named && !word.starts_with('#') && *word != "none")
    });
    let patterns: BTreeSet<&str> = named.chain(KEY_FILES).collect();
    let of_account = |Account { name, uid, home, .. }: &Account| {
        let expand = |pattern: &&str| {
            pattern.replace("%h", &home.to_string_lossy()).replace("%u", name).replace("%U", uid)
        };
        Vec::from_iter(patterns.iter().map(|pattern| canonical(&home.join(expand(pattern)))))
    };
    accounts.iter().flat_map(of_account).collect()
}

/// The fingerprint of each key in an `authorized_keys` file, with a digest of the key and its options.
pub(super) fn keys(text: &str) -> BTreeMap<String, Digest> {
    let mut lines: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        // The key is the first word outside of quotes that decodes to a length and the word before it.
        let mut is_quoted = false;
        let key = words.windows(2).enumerate().find_map(|(place, pair)| {
            let [kind, key] = pair else { return None };
            let is_outside = !is_quoted;
            is_quoted ^= kind.replace("\\\"", "").matches('"').count() % 2 == 1;
            let blob = Base64::decode_vec(key)
                .ok()
                .filter(|blob| blob.get(4..).is_some_and(|rest| rest.starts_with(kind.as_bytes())))?;
            is_outside.then(|| (blob, words.get(..place + 2).unwrap_or_default().join(" ")))
        });
        // A line that is not understood here may still be understood by sshd.
        let (blob, without_comment) = key.unwrap_or_else(|| (line.into(), line.into()));
        lines.entry(HostKey(Sha256::digest(blob).into()).to_string()).or_default().insert(without_comment);
    }
    lines
        .into_iter()
        .map(|(key, lines)| (key, Sha256::digest(Vec::from_iter(lines).join("\n")).into()))
        .collect()
}

fn rows(text: &str) -> impl DoubleEndedIterator<Item = Vec<&str>> {
    text.lines().map(|line| line.split(':').collect())
}
