//! Asks sshd what is in effect, and gives it the drop-in.
//!
//! **Invariant.** sshd has checked a drop-in before it is put in place, so it always starts.

use std::collections::BTreeSet;
use std::fs::DirBuilder;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use stead_proto::features::restrictions::sources::{Range, classes, mentions};
use stead_proto::features::restrictions::sshd::{
    ByAddress, Client, HEADING, Logins, OWN_SETTINGS_HOST, Settings,
};

use super::accounts::Users;
use super::{Error, run};
use crate::base::replace::{self, Replacement};
use crate::host::Root;

/// It is read first, and the first `Match` block with a setting wins.
pub(super) const DROP_IN: &str = "/etc/ssh/sshd_config.d/00-stead.conf";
const PROGRAM: &str = "/usr/sbin/sshd";
const SETTINGS: &str = "/etc/ssh/sshd_config";
/// sshd refuses even to print its settings without it. With socket activation, it is missing until the first login.
const RUN_DIRECTORY: &str = "/run/sshd";
const FILE_BYTES_MAX: u64 = 1 << 20;
const INCLUDES_MAX: usize = 256;
const CLASSES_MAX: usize = 256;
/// Stands for every user who is not asked about.
const OTHER_USER: &str = "stead-no-such-user";
/// The modules of PAM that a distribution sets up, and that refuse nobody who has a valid account.
const USUAL_MODULES: &str = "unix deny permit cap nologin env faildelay faillock localuser sepermit succeed_if usertype sss systemd_home";

/// Which settings are asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    InEffect,
    WithoutDropIn,
}

/// All that sshd's answers depend on. They are asked for anew when it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Inputs {
    /// The main file first.
    files: Vec<(PathBuf, String)>,
    /// With their groups.
    users: Vec<(String, BTreeSet<String>)>,
    checks: BTreeSet<String>,
}

impl Inputs {
    pub(super) fn read(root: &Root, users: &Users) -> Self {
        Self::of(root, Path::new(SETTINGS), users.with_all_groups())
    }

    pub(super) fn of(root: &Root, settings: &Path, users: Vec<(String, BTreeSet<String>)>) -> Self {
        let files = settings_files(root, settings);
        Self { checks: checks(root, &files), files, users }
    }

    /// `None` on a server without sshd. Blocks.
    pub(super) fn logins(&self, view: View) -> Result<Option<Logins>, Error> {
        let Some((settings, _)) = self.files.first().filter(|_| Path::new(PROGRAM).exists()) else {
            return Ok(None);
        };
        make_run_directory();
        let files =
            self.files.iter().filter(|(path, _)| view == View::InEffect || path != Path::new(DROP_IN));
        let lines = files.flat_map(|(_, text)| active_lines(text));
        let mentioned =
            lines.filter(|line| !line.to_ascii_lowercase().starts_with("listenaddress")).flat_map(mentions);
        let classes = classes(mentioned);
        if classes.len() > CLASSES_MAX {
            return Err(Error::TooManyAddresses("the settings of sshd"));
        }
        let general = ask(settings, OTHER_USER, Ipv4Addr::UNSPECIFIED.into(), 22, view)?;
        let ports = ports_in(&general);
        let port = ports.first().copied().unwrap_or(22);
        let by_address = |user: &str, groups: &BTreeSet<String>| -> Result<ByAddress, Error> {
            let of_class = |class: &Range| {
                let client = Client { user, groups, address: class.middle() };
                Ok((*class, Settings::parse(&ask(settings, user, client.address, port, view)?, client)))
            };
            classes.iter().map(of_class).collect()
        };
        let others = by_address(OTHER_USER, &BTreeSet::new())?;
        let mut logins = Logins { ports, others, checks: self.checks.clone(), ..Logins::default() };
        for (user, groups) in &self.users {
            let settings = by_address(user, groups)?;
            if settings != logins.others {
                logins.users.insert(user.clone(), settings);
            }
        }
        Ok(Some(logins))
    }
}

/// What the drop-in has to contain for these `Match` blocks; `None` if it does so already, or need not exist.
pub(super) fn changed_drop_in(blocks: &str) -> Option<String> {
    let wanted = format!("{HEADING}{blocks}");
    match std::fs::read_to_string(DROP_IN) {
        Ok(present) => (present != wanted).then_some(wanted),
        Err(_) => (!blocks.is_empty()).then_some(wanted),
    }
}

/// Blocks.
pub(super) fn write_drop_in(text: &str) -> Result<(), Error> {
    make_run_directory();
    let path = Path::new(DROP_IN);
    let failed = || Error::of(format!("write {DROP_IN}"));
    std::fs::create_dir_all(path.with_file_name("")).map_err(failed())?;
    let mut replacement = Replacement::of(path);
    std::io::Write::write_all(replacement.create(0o644).map_err(failed())?, text.as_bytes())
        .map_err(failed())?;
    let trial = Path::new(RUN_DIRECTORY).with_file_name("stead-sshd-trial");
    let including = format!("Include {}\nInclude {SETTINGS}\n", replacement.temporary().display());
    replace::file(&trial, replace::PRIVATE, including.as_bytes()).map_err(failed())?;
    let checked = run(PROGRAM, &["-t", "-f", &trial.to_string_lossy()], "");
    let _ = std::fs::remove_file(&trial);
    checked?;
    replacement.commit().map_err(failed())
}

/// Logins that are open stay. Blocks.
pub(super) fn reload() -> Result<(), Error> {
    let reload = |unit| run("systemctl", &["try-reload-or-restart", unit], "");
    reload("ssh.service").or_else(|_| reload("sshd.service")).map(drop)
}

fn make_run_directory() {
    // If that fails, sshd says so.
    let _ = DirBuilder::new().mode(0o755).create(RUN_DIRECTORY);
}

fn ask(settings: &Path, user: &str, from: IpAddr, port: u16, view: View) -> Result<String, Error> {
    let host = match view {
        View::InEffect => from.to_string(),
        View::WithoutDropIn => OWN_SETTINGS_HOST.into(),
    };
    let client = format!("user={user},host={host},addr={from},laddr={},lport={port}", public_address());
    run(PROGRAM, &["-T", "-f", &settings.to_string_lossy(), "-C", &client], "")
}

/// That of the default route. Connecting a UDP socket sends nothing.
fn public_address() -> IpAddr {
    let of_route = || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9))?;
        socket.local_addr()
    };
    of_route().map_or(Ipv4Addr::UNSPECIFIED.into(), |at| at.ip())
}

fn ports_in(printed: &str) -> BTreeSet<u16> {
    let addresses = printed.lines().filter_map(|line| line.strip_prefix("listenaddress "));
    addresses.filter_map(|address| address.split(' ').next()?.rsplit(':').next()?.parse().ok()).collect()
}

/// The main file, and those that it includes.
fn settings_files(root: &Root, main: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    let mut waiting = vec![main.to_owned()];
    while let Some(path) = waiting.pop().filter(|_| files.len() < INCLUDES_MAX) {
        let text = root.text(&path, FILE_BYTES_MAX);
        for line in active_lines(&text) {
            let mut words = line.split([' ', '\t', '=', '"']).filter(|word| !word.is_empty());
            if words.next().is_some_and(|keyword| keyword.eq_ignore_ascii_case("include")) {
                waiting.extend(words.flat_map(|pattern| expand(root, &Path::new("/etc/ssh").join(pattern))));
            }
        }
        files.push((path, text));
    }
    files
}

/// A `*` may stand in the file's name.
fn expand(root: &Root, pattern: &Path) -> BTreeSet<PathBuf> {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy();
    let Some((start, end)) = name.split_once('*') else { return [pattern.into()].into() };
    let entries = root.join(pattern.with_file_name("")).read_dir().into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let matching =
        names.filter(|name| name.starts_with(start) && name.ends_with(end) && !name.starts_with('.'));
    matching.map(|name| pattern.with_file_name(name)).collect()
}

/// What can refuse a login that sshd's settings allow.
fn checks(root: &Root, settings_files: &[(PathBuf, String)]) -> BTreeSet<String> {
    let mut checks = BTreeSet::new();
    let mut add_lines = |path: &str, is_wanted: &dyn Fn(&str) -> bool| {
        let text = root.text(path, FILE_BYTES_MAX);
        for line in active_lines(&text).filter(|line| is_wanted(line)) {
            checks.insert(format!("`{}` in {path}", Vec::from_iter(line.split_whitespace()).join(" ")));
        }
    };
    let has_unusual_module = |line: &str| {
        let module = line.split_once("pam_").and_then(|(_, rest)| rest.split_once(".so"));
        (line.starts_with("auth") || line.starts_with("account"))
            && module.is_some_and(|(module, _)| !USUAL_MODULES.split(' ').any(|usual| usual == module))
    };
    for path in ["/etc/pam.d/sshd", "/etc/pam.d/common-auth", "/etc/pam.d/common-account"] {
        add_lines(path, &has_unusual_module);
    }
    // A ban of one address would otherwise close the standby to all.
    add_lines("/etc/hosts.deny", &|line| {
        line.split_once(':').is_some_and(|(daemons, clients)| {
            (daemons.contains("sshd") || daemons.contains("ALL")) && clients.contains("ALL")
        })
    });
    add_lines("/etc/security/access.conf", &|line| line.starts_with('-'));
    for (_, text) in settings_files {
        let revoking = active_lines(text).filter(|line| line.to_ascii_lowercase().starts_with("revokedkeys"));
        checks.extend(revoking.map(|line| format!("`{line}` in the settings of sshd")));
    }
    checks
}

fn active_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}
