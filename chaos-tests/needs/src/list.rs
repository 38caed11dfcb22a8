//! Lists the tests that could not run, in a file shared by all test binaries of one cargo run.

use crate::{NAMESPACES, ROOT, sys};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::{env, fs};

/// What has to be installed on Debian 12 for the programs that tests start.
const PACKAGES: [(&str, &str); 25] = [
    ("aiosmtpd", "python3-aiosmtpd"),
    ("clang-14", "clang-14 llvm-14 libbpf-dev"),
    ("dockerd", "docker.io"),
    ("git", "git"),
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("knotd", "knot"),
    ("lexicon", "lexicon"),
    ("mariadbd", "mariadb-server"),
    ("mkfs.btrfs", "btrfs-progs"),
    ("mkfs.ext4", "e2fsprogs"),
    ("named", "bind9"),
    ("nft", "nftables"),
    ("openssl", "openssl"),
    ("pdns_server", "pdns-server pdns-backend-sqlite3"),
    ("pebble", "pebble"),
    ("pg_lsclusters", "postgresql"),
    ("promtool", "prometheus"),
    ("restic", "restic"),
    ("ssh-keygen", "openssh-client"),
    ("sqlite3", "sqlite3"),
    ("sshd", "openssh-server"),
    ("systemd-analyze", "systemd"),
    ("xz", "xz-utils"),
    // A Python with the package `xarf` from PyPI, as `.ci/run` makes it.
    ("xarf-python", "python3-venv"),
];
const PREFIX: &str = "tests-not-run-";

/// Prints the tests that could not run, and deletes the list.
pub fn print_all() {
    print!("{}", table(&read()));
    for file in directory().read_dir().into_iter().flatten().flatten() {
        let name = file.file_name().to_string_lossy().into_owned();
        let Some(run) = name.strip_prefix(PREFIX) else { continue };
        // Failed runs and runs of single packages leave their files behind.
        let over = !Path::new("/proc").join(run.split('-').next().unwrap_or(run)).exists();
        if over || file.path() == path() {
            // Another user's file may not be removable, which is harmless.
            let _ = fs::remove_file(file.path());
        }
    }
}

/// Adds a test to the list, which is printed when this binary exits.
pub(crate) fn note(missing: &str, test: &str) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| sys::at_exit(print_own));
    let list = fs::File::options().create(true).append(true).open(path());
    // A single write, because other threads append too.
    let line = format!("{missing}\t{}::{test}\n", program());
    let written = list.and_then(|mut list| list.write_all(line.as_bytes()));
    written.expect("cargo's directory can be written");
}

/// The commands that install the missing programs and run all tests as root.
pub(crate) fn remedies(missing: &str) -> String {
    let missing: BTreeSet<&str> = missing.split(", ").collect();
    let packages = PACKAGES.iter().filter(|(program, _)| missing.contains(program));
    let packages: Vec<&str> = packages.map(|(_, packages)| *packages).collect();
    let mut remedies = String::new();
    if !packages.is_empty() {
        remedies += &format!("Install what is missing: sudo apt-get install {}\n", packages.join(" "));
    }
    if missing.contains(ROOT) || missing.contains(NAMESPACES) {
        remedies += "Run all tests as root: sudo -E env \"PATH=$PATH\" cargo test --workspace\n";
    }
    remedies
}

extern "C" fn print_own() {
    let own = format!("\t{}::", program());
    print!("{}", table(&read().split_inclusive('\n').filter(|line| line.contains(&own)).collect::<String>()));
}

fn read() -> String {
    fs::read_to_string(path()).unwrap_or_default()
}

/// Groups the tests by missing prerequisites and appends the remedies.
fn table(list: &str) -> String {
    let mut all: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (missing, test) in list.lines().filter_map(|line| line.split_once('\t')) {
        all.entry(missing).or_default().insert(test);
    }
    if all.is_empty() {
        return String::new();
    }
    let mut table = format!("\nNOT RUN: {} tests\n", all.values().map(BTreeSet::len).sum::<usize>());
    for (missing, tests) in &all {
        table += &format!("{} need what is missing here: {missing}\n", tests.len());
        tests.iter().for_each(|test| table += &format!("    {test}\n"));
    }
    let missing: Vec<&str> = all.into_keys().collect();
    table + &remedies(&missing.join(", ")) + "\n"
}

/// The list file, named after the PID and start time of cargo, the parent process.
fn path() -> PathBuf {
    let cargo = rustix::process::getppid().map_or(0, |cargo| cargo.as_raw_nonzero().get());
    let stat = fs::read_to_string(format!("/proc/{cargo}/stat")).unwrap_or_default();
    // Field 22 of proc(5). The second is a name in parentheses, which may have spaces.
    let began = stat.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(19)).unwrap_or_default();
    directory().join(format!("{PREFIX}{cargo}-{began}"))
}

/// `target/debug`, derived from `target/debug/deps/program-0123456789abcdef`.
fn directory() -> PathBuf {
    let program = env::current_exe().expect("the test binary exists");
    program.ancestors().nth(2).expect("the test binary is in cargo's deps directory").to_owned()
}

/// The name of this test program, without the number that cargo adds.
fn program() -> String {
    let program = env::current_exe().expect("the test binary exists");
    let name = program.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('-').map_or(name.as_ref(), |(name, _)| name).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_listed_once_by_what_they_miss_with_one_command_for_all() {
        let list = "nft\tguard::b\nnft, sshd\tlab::c\nnft\tguard::a\nnft\tguard::a\nroot\tvip::d\n";
        let told = "
NOT RUN: 4 tests
2 need what is missing here: nft
    guard::a
    guard::b
1 need what is missing here: nft, sshd
    lab::c
1 need what is missing here: root
    vip::d
Install what is missing: sudo apt-get install nftables openssh-server
Run all tests as root: sudo -E env \"PATH=$PATH\" cargo test --workspace

";
        assert_eq!(table(list), told);
        assert_eq!(table(""), "");
    }
}
