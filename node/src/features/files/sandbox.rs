//! Starts the programs that open an application's data: `sqlite3`, and `tar` for a backup.
//!
//! **Invariant.** Such a program has no network, and no more rights than a user of the application. Of all files it can open only
//! those of that directory, and the system's programs and libraries. That last limit needs Landlock, from Linux 5.13 on.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;

use landlock::{
    ABI, Access as _, AccessFs, PathBeneath, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _,
    RulesetError, path_beneath_rules,
};
use rustix::process::{Gid, Uid};
use rustix::thread::CapabilitySet;
use stead_proto::admin::FallbackSeen;
use tokio::process::Command;

use crate::base::seccomp;
use crate::base::sys::{self, Sandbox};

const PROGRAMS: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];
const SYSTEM_FILES: [&str; 2] = ["/etc/ld.so.cache", "/dev/urandom"];
/// An archive has the names of the files' owners.
const ACCOUNTS: [&str; 3] = ["/etc/passwd", "/etc/group", "/etc/nsswitch.conf"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    ReadDatabase,
    WriteDatabase,
    /// A script that reads files, and runs no command from them. As root, it may read those of all users there.
    Archive,
}

/// The rights with which a program runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) id: u32,
    pub(super) group: u32,
    pub(super) other_groups: Vec<u32>,
}

/// A command that starts in `directory`.
pub(super) fn command(program: &str, directory: &File, user: &User, purpose: Purpose) -> io::Result<Command> {
    let paths = rules(directory, purpose).map_err(io::Error::other)?;
    let (capabilities, filter) = match purpose {
        Purpose::ReadDatabase | Purpose::WriteDatabase => (CapabilitySet::empty(), seccomp::only_files()?),
        Purpose::Archive => (CapabilitySet::DAC_READ_SEARCH, seccomp::only_unix_sockets()?.into()),
    };
    let sandbox = Sandbox {
        directory: directory.try_clone()?,
        user: Uid::from_raw(user.id),
        group: Gid::from_raw(user.group),
        other_groups: user.other_groups.iter().copied().map(Gid::from_raw).collect(),
        capabilities,
        paths,
        filter,
    };
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/bin:/bin");
    sys::start_in(sandbox, &mut command);
    Ok(command)
}

/// What `stead doctor` shows if the kernel cannot limit the files.
pub(super) fn fallback() -> Option<FallbackSeen> {
    let created = Ruleset::default().handle_access(AccessFs::ReadFile).and_then(Ruleset::create);
    if created.is_ok_and(|rules| Option::<OwnedFd>::from(rules).is_some()) {
        return None;
    }
    Some(FallbackSeen {
        part: "file sandbox".into(),
        rung: "user rights".into(),
        best: false,
        cost: "sqlite3 and tar can open all files of the application's user".into(),
        remedy: "Landlock is missing: boot Linux 5.13 or later, with `landlock` in /sys/kernel/security/lsm"
            .into(),
    })
}

/// `None` if the kernel cannot enforce them.
fn rules(directory: &File, purpose: Purpose) -> Result<Option<OwnedFd>, RulesetError> {
    let mut inside = AccessFs::ReadFile | AccessFs::ReadDir;
    if purpose == Purpose::WriteDatabase {
        inside |= AccessFs::WriteFile | AccessFs::Truncate | AccessFs::MakeReg | AccessFs::RemoveFile;
    }
    let accounts: &[&str] = if purpose == Purpose::Archive { &ACCOUNTS } else { &[] };
    let rules = Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V3))?
        .create()?
        .add_rules(path_beneath_rules(PROGRAMS, AccessFs::ReadFile | AccessFs::Execute))?
        .add_rules(path_beneath_rules(SYSTEM_FILES.iter().chain(accounts), AccessFs::ReadFile))?
        .add_rules(path_beneath_rules(["/dev/null"], AccessFs::ReadFile | AccessFs::WriteFile))?
        .add_rule(PathBeneath::new(directory, inside))?;
    Ok(rules.into())
}
