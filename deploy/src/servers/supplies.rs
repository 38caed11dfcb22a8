//! Puts on a server what a site needs there: packages, and files with tokens and passwords.
//!
//! **Invariant.** A secret travels only on the standard input of ssh. Neither it nor its hash is part of a command
//! line, and a file with other content is never replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::script::Script;
use super::ssh::{Host, RemoteError, quoted, words};

const SHORT: Duration = Duration::from_secs(30);
/// Another run of the package manager may have to end first.
const INSTALL: Duration = Duration::from_secs(600);
/// The agent's unit has this path; a login without a terminal may lack `sbin`.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const FUNCTIONS: &str = include_str!("supplies.sh");
const INSTALL_SCRIPT: &str = include_str!("install_packages.sh");
const SECRET_SCRIPT: &str = include_str!("place_secret.sh");

/// A file that exists on a server, and is not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundFile {
    /// SHA-256, formatted like `sha256sum`.
    pub hash: String,
    /// Whether only its owner has any access.
    pub is_private: bool,
}

/// Those of `paths` that exist and are not empty.
pub async fn find_files(
    host: &Host,
    paths: &BTreeSet<&str>,
) -> Result<BTreeMap<String, FoundFile>, RemoteError> {
    let script = Script::new(FUNCTIONS, &[]).call("find_files", &Vec::from_iter(paths.iter().copied()));
    let said = host.run("check for the files that the site needs", script.text(), &[], SHORT).await?;
    let file = |line: &str| {
        let (hash, rest) = line.split_once(' ')?;
        let (mode, path) = rest.split_once(' ')?;
        Some((path.into(), FoundFile { hash: hash.into(), is_private: mode.ends_with("00") }))
    };
    Ok(said.lines().filter_map(file).collect())
}

/// Creates a file with mode 600. If it exists with this content, only the mode is set.
pub async fn place_secret(host: &Host, path: &str, bytes: &[u8]) -> Result<(), RemoteError> {
    let script = format!("set -- {} {}\n{SECRET_SCRIPT}", quoted(path), bytes.len());
    host.run(&format!("write {path}"), &script, bytes, SHORT).await.map(drop)
}

/// Those of `programs` that are not installed.
pub async fn missing_programs(host: &Host, programs: &[&str]) -> Result<BTreeSet<String>, RemoteError> {
    let script = Script::new(FUNCTIONS, &[("PATH", PATH)]).call("missing_programs", programs);
    let said = host.run("check for the programs that the site needs", script.text(), &[], SHORT).await?;
    Ok(said.lines().map(String::from).collect())
}

/// Installs the package that has `program`, with apt or dnf.
pub async fn install(host: &Host, program: &str) -> Result<(), RemoteError> {
    let script = format!("PATH={PATH}; set -- {}\n{INSTALL_SCRIPT}", words([program, package_of(program)]));
    host.run(&format!("install {}", package_of(program)), &script, &[], INSTALL).await.map(drop)
}

/// Debian's name for the package that has `program`.
#[must_use]
pub fn package_of(program: &str) -> &str {
    if program == "nft" { "nftables" } else { program }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::script::SampleServer;
    use std::fs;
    use std::io::Write as _;
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;
    use std::process::{Command, Stdio};

    fn places(path: &Path, announced_bytes: usize, sent: &str) -> bool {
        let mut shell = Command::new("sh");
        shell.args(["-c", SECRET_SCRIPT, "sh"]).arg(path).arg(announced_bytes.to_string());
        let mut child = shell.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(sent.as_bytes()).unwrap();
        child.wait().unwrap().success()
    }

    #[test]
    fn an_empty_file_counts_as_missing() {
        let server = SampleServer::with(&[("my token", "secret"), ("empty", "")]);
        let said =
            server.run(&Script::new(FUNCTIONS, &[]), "chmod 640 my*; find_files empty 'my token' gone");
        assert_eq!(said.unwrap().split_once(' ').unwrap().1, "640 my token\n");
    }

    #[test]
    fn a_secret_arrives_whole_and_private_and_replaces_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("stead/dns.token");
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o777;

        assert!(!places(&path, 6, "sec") && !path.exists(), "the connection broke");
        assert!(places(&path, 6, "secret"));
        assert_eq!(mode(), 0o600);

        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(!places(&path, 5, "other"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "secret");
        assert!(places(&path, 6, "secret"));
        assert_eq!(mode(), 0o600);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "no partial file is left");
    }
}
