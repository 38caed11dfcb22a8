//! Logins from the journal, for an sshd that records none in `wtmp` and `btmp`, as that of Debian 13.
//!
//! **Invariant.** A client chooses only the user name in a line. The address is therefore read from the line's end, or from a line
//! whose user exists. Only entries of root's sshd count, by fields that journald adds itself.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::process::Command;

use stead_proto::features::integrity::logins::Session;
use stead_proto::report::inspection::Login;

use super::Root;
use crate::base::program::{self, Output};

const PROGRAMS: [&str; 3] =
    ["/usr/sbin/sshd", "/usr/lib/openssh/sshd-session", "/usr/libexec/openssh/sshd-session"];
const PROGRAM_BYTES_MAX: u64 = 8 << 20;
/// A large journal is read only for so many seconds, from its newest entry on.
const READ_WITHIN: Duration = Duration::from_secs(3);

/// A login that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Accepted {
    pub(crate) user: String,
    pub(crate) from: IpAddr,
    /// Its fingerprint; `None` for a password.
    pub(crate) key: Option<String>,
    pub(crate) unix_ms: u64,
}

/// Whether this server has an sshd that does not know `btmp`.
pub(super) fn is_needed(root: &Root) -> bool {
    let programs = PROGRAMS.map(|path| root.text(path, PROGRAM_BYTES_MAX));
    programs.iter().any(|bytes| !bytes.is_empty())
        && !programs.iter().any(|bytes| bytes.contains("/var/log/btmp"))
}

/// The newest first. Blocks.
pub(super) fn successful() -> Vec<Login> {
    messages(&["--grep=^Accepted ", "--lines=256"]).lines().filter_map(success).collect()
}

/// The newest first, whatever the sshd. Blocks.
pub(crate) fn accepted() -> Vec<Accepted> {
    let read = |line: &str| {
        let Login { user, from, unix_ms } = success(line)?;
        // A certificate's line goes on with the key of its authority.
        let key = line.split(' ').find(|word| word.starts_with("SHA256:")).map(String::from);
        Some(Accepted { user, from: from?, key, unix_ms })
    };
    messages(&["--grep=^Accepted ", "--lines=256"]).lines().filter_map(read).collect()
}

/// The sources of the failed logins of the last `seconds`, the newest first. Blocks.
pub(super) fn failed(seconds: u64) -> Vec<IpAddr> {
    messages(&[&format!("--since=-{seconds}s"), "--lines=8192"]).lines().filter_map(failure).collect()
}

/// Those of this boot, whatever the sshd. One whose end is unknown counts only while its process lives. Blocks.
pub(crate) fn sessions(root: &Root) -> Vec<Session> {
    let lines = messages(&[
        "--boot",
        r"--grep=^Accepted |^pam_unix\(sshd:session\): session closed ",
        "--lines=4096",
    ]);
    read_sessions(&lines, |process| root.text(format!("/proc/{process}/comm"), 16).starts_with("sshd"))
}

fn read_sessions(lines: &str, is_alive: impl Fn(u32) -> bool) -> Vec<Session> {
    let mut ends = BTreeMap::new();
    let read = |line: &str| {
        let (head, message) = line.split_once("]: ")?;
        let process: u32 = head.rsplit_once('[')?.1.parse().ok()?;
        let unix_ms = head.split(' ').next()?.replace('.', "").parse::<u64>().ok()? / 1_000;
        let words = Vec::from_iter(message.split(' '));
        let ["Accepted", method, "for", user, .., last] = *words else {
            ends.insert(process, unix_ms);
            return None;
        };
        let end = ends.remove(&process).or_else(|| is_alive(process).then_some(u64::MAX))?;
        Some(Session {
            user: user.into(),
            key: (method == "publickey").then(|| last.into()),
            unix_ms: unix_ms..=end,
        })
    };
    lines.lines().filter_map(read).collect()
}

/// Lines such as `1790000000.123456 web1 sshd-session[7]: MESSAGE`.
fn messages(selection: &[&str]) -> String {
    let mut command = Command::new("journalctl");
    command.args(["--quiet", "--reverse", "--output=short-unix"]).args(selection);
    command.args(["_UID=0", "_COMM=sshd", "_COMM=sshd-session"]);
    match program::run_blocking(&mut command, "", READ_WITHIN) {
        Ok(Output { stdout, .. }) | Err(program::Error::Timeout { stdout, .. }) => stdout,
        Err(program::Error::Start { .. } | program::Error::Wait(_)) => String::new(),
    }
}

fn success(line: &str) -> Option<Login> {
    let (head, message) = line.split_once("]: ")?;
    let ["Accepted", _method, "for", user, "from", from, ..] = *message.split(' ').collect::<Vec<_>>() else {
        return None;
    };
    let seconds: u64 = head.split('.').next()?.parse().ok()?;
    Some(Login { user: user.into(), from: address(from), unix_ms: seconds.checked_mul(1_000)? })
}

/// What sshd would record in `btmp`: an unknown user, or a wrong password.
fn failure(line: &str) -> Option<IpAddr> {
    let (_, message) = line.split_once("]: ")?;
    let is_password = ["Failed password for ", "Failed keyboard-interactive/pam for "]
        .iter()
        .any(|start| message.starts_with(start));
    let message =
        if is_password { message.strip_suffix(" ssh2")? } else { message.strip_prefix("Invalid user ")? };
    let [_port, "port", from, "from", ..] = *message.rsplit(' ').collect::<Vec<_>>() else { return None };
    address(from)
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse::<IpAddr>().ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_lasts_until_its_process_closes_it() {
        let lines = "9.000000 web1 sshd[7]: pam_unix(sshd:session): session closed for user ann
8.000000 web1 sshd[8]: Accepted password for root from 192.0.2.9 port 2 ssh2
7.250000 web1 sshd[7]: Accepted publickey for ann from 192.0.2.9 port 1 ssh2: ED25519 SHA256:abc
6.000000 web1 sshd[6]: Accepted publickey for killed from 192.0.2.9 port 1 ssh2: ED25519 SHA256:abc";
        let root = Session { user: "root".into(), key: None, unix_ms: 8_000..=u64::MAX };
        let ann = Session { user: "ann".into(), key: Some("SHA256:abc".into()), unix_ms: 7_250..=9_000 };
        assert_eq!(read_sessions(lines, |process| process == 8), [root, ann]);
    }

    #[test]
    fn a_user_name_cannot_pass_for_an_address_or_a_login() {
        let line = |message: &str| format!("1790000000.5 web1 sshd-session[7]: {message}");
        let (real, name) = (address("192.0.2.9"), "x]: Accepted key for root from 198.51.100.1 port 1");
        for message in [
            format!("Invalid user {name} from 192.0.2.9 port 40000"),
            format!("Failed password for invalid user {name} from 192.0.2.9 port 40000 ssh2"),
        ] {
            assert_eq!((failure(&line(&message)), success(&line(&message))), (real, None));
        }
        let accepted = line("Accepted publickey for ann from 192.0.2.9 port 40000 ssh2: ED25519 SHA256:abc");
        assert_eq!(
            success(&accepted),
            Some(Login { user: "ann".into(), from: real, unix_ms: 1_790_000_000_000 })
        );
        assert_eq!(failure(&accepted), None);
    }
}
