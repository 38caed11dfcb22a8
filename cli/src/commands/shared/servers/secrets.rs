//! Decides which token and password files are copied from the operator's machine to which servers.
//!
//! **Invariant.** A file is copied only from beside the site file, only into the agent's own directory, and only if no
//! server has other content under its name: then the local file may be an old or an unrelated one.

use crate::words::{hex, list};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use stead_deploy::servers::CONFIG_DIR;
use stead_deploy::servers::supplies::FoundFile;
use stead_proto::id::Name;
use zeroize::Zeroizing;

const BYTES_MAX: u64 = 64 << 10;
/// Files that stead itself writes, on a server or for an operator.
const OWN_FILES: [&str; 8] = [
    "agent.toml",
    "first-start",
    "genesis.bin",
    "mesh.toml",
    "node.key",
    "operator.key",
    "roster.bin",
    "started",
];

/// One file that the site names.
pub(super) struct Secret {
    /// Its path on the servers.
    pub(super) path: String,
    /// Its copy on this machine, or what the operator has to do because there is none.
    local: Result<LocalFile, String>,
    /// What each server that needs it has there.
    found: BTreeMap<Name, Option<FoundFile>>,
}

pub(crate) struct LocalFile {
    path: PathBuf,
    bytes: Zeroizing<Vec<u8>>,
    hash: String,
}

impl Secret {
    pub(super) fn new(
        path: &str,
        site_file: Option<&Path>,
        found: BTreeMap<Name, Option<FoundFile>>,
    ) -> Self {
        Self { path: path.into(), local: read_local(path, site_file), found }
    }

    /// The local file and its content, if this server gets them. A server that has them with a wrong mode does too.
    pub(super) fn copy_for(&self, server: &Name) -> Option<(&Path, &[u8])> {
        let local = self.local.as_ref().ok()?;
        let is_due = match self.found.get(server)? {
            None => self.differing().is_empty(),
            Some(found) => found.hash == local.hash && !found.is_private,
        };
        is_due.then_some((&local.path, &local.bytes))
    }

    pub(super) fn is_missing_on(&self, server: &Name) -> bool {
        self.found.get(server) == Some(&None)
    }

    pub(super) fn mark_copied(&mut self, server: &Name) {
        let hash = self.local.as_ref().map(|local| local.hash.clone()).unwrap_or_default();
        self.found.insert(server.clone(), Some(FoundFile { hash, is_private: true }));
    }

    pub(super) fn warning(&self) -> Option<String> {
        let (local, differing) = (self.local.as_ref().ok()?, self.differing());
        (!differing.is_empty()).then(|| {
            format!(
                "{} on {} differs from {}, and stays as it is. To replace it, move it away there, and run this command again. \
                 Keep an old password: its backups need it",
                self.path,
                list(&differing),
                local.path.display()
            )
        })
    }

    /// What the operator has to do, if a server lacks the file.
    pub(super) fn next_step(&self) -> Option<String> {
        let lacking = self.found.keys().filter(|server| self.is_missing_on(server));
        let lacking = Vec::from_iter(lacking.map(Name::as_str));
        let remedy = self.local.as_ref().err().map_or(BY_HAND, String::as_str);
        (!lacking.is_empty()).then(|| format!("{} is missing on {}. {remedy}", self.path, list(&lacking)))
    }

    fn differing(&self) -> Vec<&str> {
        let Ok(local) = &self.local else { return Vec::new() };
        let differs =
            |found: &Option<FoundFile>| found.as_ref().is_some_and(|found| found.hash != local.hash);
        self.found.iter().filter(|(_, found)| differs(found)).map(|(server, _)| server.as_str()).collect()
    }
}

const BY_HAND: &str = "Copy it there, with mode 600.";

/// The servers that need each path, from the paths that each server needs.
pub(super) fn by_path<'a>(needs: &[(&'a Name, BTreeSet<&'a str>)]) -> BTreeMap<&'a str, Vec<&'a Name>> {
    let mut servers: BTreeMap<&str, Vec<&Name>> = BTreeMap::new();
    for (server, paths) in needs {
        paths.iter().for_each(|path| servers.entry(path).or_default().push(server));
    }
    servers
}

pub(crate) fn read_local(path: &str, site_file: Option<&Path>) -> Result<LocalFile, String> {
    let name = path.strip_prefix(CONFIG_DIR).and_then(|rest| rest.strip_prefix('/'));
    let name = name.filter(|name| !name.is_empty() && !name.contains('/') && !OWN_FILES.contains(name));
    let (Some(name), Some(site_file)) = (name, site_file) else { return Err(BY_HAND.into()) };
    let local = site_file.with_file_name(name);
    let is_usable = |file: std::fs::Metadata| file.is_file() && (1..=BYTES_MAX).contains(&file.len());
    if !std::fs::metadata(&local).is_ok_and(is_usable) {
        return Err(format!(
            "Save it as {} on this machine, and run `stead apply {}`.",
            local.display(),
            site_file.display()
        ));
    }
    let bytes = stead_node::base::small_file::read(&local);
    let bytes = bytes.map_err(|error| format!("Cannot read {}: {error}. {BY_HAND}", local.display()))?;
    let hash = hex(ring::digest::digest(&ring::digest::SHA256, &bytes).as_ref());
    Ok(LocalFile { path: local, bytes: bytes.into(), hash })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::name;

    const TOKEN: &str = "/etc/stead/dns.token";
    /// Of `secret`.
    const HASH: &str = "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

    /// Server `a` has `on_a`, and `b` has nothing. Beside the site file lie `dns.token` and `operator.key`.
    fn secret(path: &str, on_a: Option<(&str, bool)>) -> Secret {
        let directory = tempfile::tempdir().unwrap();
        for file in ["dns.token", "operator.key"] {
            std::fs::write(directory.path().join(file), "secret").unwrap();
        }
        let on_a = on_a.map(|(hash, is_private)| FoundFile { hash: hash.into(), is_private });
        Secret::new(
            path,
            Some(&directory.path().join("site.toml")),
            [(name("a"), on_a), (name("b"), None)].into(),
        )
    }

    fn receivers(secret: &Secret) -> Vec<&'static str> {
        ["a", "b", "w"].into_iter().filter(|server| secret.copy_for(&name(server)).is_some()).collect()
    }

    #[test]
    fn a_secret_goes_to_the_servers_that_need_it_and_lack_it_or_expose_it() {
        assert_eq!(receivers(&secret(TOKEN, None)), ["a", "b"]);
        assert_eq!(receivers(&secret(TOKEN, Some((HASH, true)))), ["b"]);
        assert_eq!(receivers(&secret(TOKEN, Some((HASH, false)))), ["a", "b"]);
    }

    #[test]
    fn a_secret_that_differs_from_a_servers_goes_nowhere_and_the_operator_is_told() {
        let secret = secret(TOKEN, Some(("another", false)));
        assert_eq!(receivers(&secret), [""; 0]);
        insta::assert_snapshot!(without_directory(&secret.warning().unwrap()), @"/etc/stead/dns.token on a differs from LOCAL_FILE and stays as it is. To replace it, move it away there, and run this command again. Keep an old password: its backups need it");
        insta::assert_snapshot!(without_directory(&secret.next_step().unwrap()), @"/etc/stead/dns.token is missing on b. Copy it there, with mode 600.");
    }

    #[test]
    fn a_local_file_that_only_shares_its_name_is_not_copied() {
        for path in [
            "/etc/mail/dns.token",
            "/etc/stead/../dns.token",
            "/etc/steady/dns.token",
            "/etc/stead/operator.key",
        ] {
            let secret = secret(path, None);
            assert_eq!(receivers(&secret), [""; 0], "{path}");
            insta::allow_duplicates! { insta::assert_snapshot!(secret.next_step().unwrap().replace(path, "FILE"), @"FILE is missing on a and b. Copy it there, with mode 600.") }
        }
    }

    #[test]
    fn a_secret_that_is_not_on_this_machine_is_a_next_step() {
        let step = secret("/etc/stead/backup.password", None).next_step().unwrap();
        insta::assert_snapshot!(without_directory(&step), @"/etc/stead/backup.password is missing on a and b. Save it as LOCAL_FILE on this machine, and run `stead apply LOCAL_FILE");
    }

    /// The temporary directory differs in each run.
    fn without_directory(text: &str) -> String {
        let temporary = std::env::temp_dir().display().to_string();
        let shown = |word| if str::starts_with(word, &temporary) { "LOCAL_FILE" } else { word };
        Vec::from_iter(text.split(' ').map(shown)).join(" ")
    }
}
