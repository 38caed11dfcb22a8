//! Prerequisites of tests, beyond Rust and a C compiler.
//!
//! A test declares them with [`needs!`]. If one is missing, the test passes early and is listed as not run:
//! after its test binary, and again at the end of `cargo test --workspace`. With [`ALL`] set it fails
//! instead.
//!
//! **Invariant.** Each run of cargo has its own list, in a file named after the cargo process.
#![allow(clippy::panic, reason = "tests fail by panicking")]

mod list;
mod port;
mod program;
mod sys;

use std::env;
use std::fs;
use std::process::Command;
use std::thread;

pub use list::print_all;
pub use port::free_port;
pub use program::write_program;

/// With this variable in the environment every test runs or fails, and simulations have their full length.
pub const ALL: &str = "STEAD_TEST_ALL";
/// Root on the machine, not only in a container or user namespace.
pub const ROOT: &str = "root";
/// Permission to create network and mount namespaces. Without root, the test reruns itself in a user
/// namespace.
pub const NAMESPACES: &str = "namespaces";

/// Returns from the calling test unless all prerequisites are met: programs, [`ROOT`], [`NAMESPACES`].
#[macro_export]
macro_rules! needs {
    ($($thing:expr),+) => {
        if !$crate::go_on(&[$($thing),+]) {
            return;
        }
    };
}

/// Whether the calling test should continue. If not, it was listed as not run, or has run in a user
/// namespace.
///
/// # Panics
/// If something is missing and [`ALL`] is set, or if the test failed in its namespace.
#[must_use]
pub fn go_on(needed: &[&str]) -> bool {
    let missing = missing(needed);
    if missing.is_empty() {
        let enclose = needed.contains(&NAMESPACES) && !may_unshare();
        if enclose {
            run_in_user_namespace(&name_of_test());
        }
        return !enclose;
    }
    assert!(!all_wanted(), "missing prerequisites for this test: {missing}\n{}", list::remedies(&missing));
    list::note(&missing, &name_of_test());
    false
}

/// The missing prerequisites, separated by commas.
#[must_use]
pub fn missing(needed: &[&str]) -> String {
    let missing: Vec<&str> = needed.iter().copied().filter(|thing| !is_there(thing)).collect();
    missing.join(", ")
}

/// Whether searches have their full length, as in `.ci/release`.
#[must_use]
pub fn is_long_run() -> bool {
    env::var_os("STEAD_TEST_LONG").is_some()
}

fn all_wanted() -> bool {
    env::var_os(ALL).is_some()
}

fn is_there(thing: &str) -> bool {
    match thing {
        ROOT => {
            may_unshare()
                && fs::read_to_string("/proc/self/uid_map").is_ok_and(|map| map.ends_with(" 4294967295\n"))
        }
        NAMESPACES => {
            may_unshare() || in_user_namespace("true").output().is_ok_and(|ran| ran.status.success())
        }
        program => env::split_paths(&path()).any(|directory| directory.join(program).exists()),
    }
}

fn may_unshare() -> bool {
    let sets = rustix::thread::capabilities(None).expect("a thread may read its own capabilities");
    sets.effective.contains(rustix::thread::CapabilitySet::SYS_ADMIN)
}

fn run_in_user_namespace(test: &str) {
    let program = env::current_exe().expect("the test binary exists");
    let mut command = in_user_namespace(&program.to_string_lossy());
    let output = command.args([test, "--exact", "--nocapture", "--test-threads=1"]).output();
    let output = output.expect("unshare was there a moment ago");
    let said = String::from_utf8_lossy(&output.stdout);
    print!("{said}");
    assert!(said.contains("1 passed"), "{test}: {}", String::from_utf8_lossy(&output.stderr));
}

fn in_user_namespace(program: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--mount", program]).env("PATH", path());
    command
}

/// Debian omits the sbin directories from the PATH of normal users.
fn path() -> String {
    env::var("PATH").unwrap_or_default() + ":/usr/local/sbin:/usr/sbin:/sbin"
}

fn name_of_test() -> String {
    thread::current().name().expect("libtest names the thread of a test after it").to_owned()
}
