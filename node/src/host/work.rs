//! Whether somebody is at work on this server, so that a fault may be intended.
//!
//! **Invariant.** Any program can take such a name. So the answer may only delay something, and never allows anything.

use std::fs;
use std::path::Path;
use std::time::Duration;

use stead_proto::features::placement::WAIT_MAX;

use super::Root;

/// No work is waited for any longer, because it may have been forgotten.
pub(crate) const AWAITED_FOR: Duration = Duration::from_millis(WAIT_MAX.as_ms());

const TOOLS: [&str; 6] = ["apt", "apt-get", "dpkg", "needrestart", "docker-compose", "certbot"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// Somebody is logged in by SSH.
    Login,
    /// A package manager, Compose or certbot runs. The last may stop the web server, to use its port.
    Tool,
}

pub(crate) fn under_way(root: &Root) -> Option<Work> {
    processes(root).filter_map(|process| of_process(&process.path())).max()
}

/// cron forks for each job, and writes its name in capitals there.
pub(crate) fn has_cron_job(root: &Root) -> bool {
    processes(root).any(|process| {
        let read = |name| fs::read_to_string(process.path().join(name)).unwrap_or_default();
        read("comm").starts_with("cron") && read("cmdline").contains("CRON")
    })
}

fn processes(root: &Root) -> impl Iterator<Item = fs::DirEntry> {
    let entries = fs::read_dir(root.join("/proc")).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit))
}

fn of_process(process: &Path) -> Option<Work> {
    let name = fs::read_to_string(process.join("comm")).ok()?;
    if TOOLS.contains(&name.trim_end()) {
        return Some(Work::Tool);
    }
    // The title has `USER@TERMINAL` only after a login.
    let is_login = name.starts_with("sshd") && fs::read(process.join("cmdline")).ok()?.contains(&b'@');
    is_login.then_some(Work::Login)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stranger_who_tries_to_log_in_is_not_at_work() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().into());
        for (number, name, title, work) in [
            (1, "sshd", "sshd: /usr/sbin/sshd -D [listener] 1 of 10-100 startups", None),
            (2, "sshd-session", "sshd-session: root [priv]", None),
            (3, "sshd-session", "sshd-session: ann@notty", Some(Work::Login)),
            (4, "dpkg", "dpkg", Some(Work::Tool)),
        ] {
            let process = root.join(format!("/proc/{number}"));
            fs::create_dir_all(&process).unwrap();
            fs::write(process.join("comm"), format!("{name}\n")).unwrap();
            fs::write(process.join("cmdline"), title).unwrap();
            assert_eq!(under_way(&root), work, "{title}");
        }
    }
}
