//! Prerequisites of tests, beyond Rust and a C compiler, and how strict a test run is.
//!
//! A test declares its prerequisites with the attribute `needs` of `stead-test-attribute`. If one is missing, the test is compiled as
//! ignored, and `cargo test --workspace` ends with a list of such tests. With [`ALL`] set it fails instead.
//!
//! **Invariant.** A test that did not run is never counted as passed.
#![allow(clippy::panic, reason = "tests fail by panicking")]

mod list;
mod port;
mod prerequisite;
mod program;
mod time_limit;

use std::env;
use std::process::Command;
use std::thread;

pub use list::{not_run, remedies};
pub use port::free_port;
pub use prerequisite::{NAMESPACES, RELEASE_TIER, ROOT, is_known, missing, program_directories};
pub use program::write_program;
pub use time_limit::{time_limit, time_limit_ms};

/// With this variable in the environment, a test whose prerequisite is missing fails.
pub const ALL: &str = "STEAD_TEST_ALL";
/// With this variable in the environment, tests that need root do not run.
pub const WITHOUT_ROOT: &str = "STEAD_TEST_WITHOUT_ROOT";

/// Whether searches have their full length, as in `.ci/release`.
#[must_use]
pub fn is_long_run() -> bool {
    env::var_os("STEAD_TEST_LONG").is_some()
}

/// Why a test with these prerequisites cannot run now. `None` if it can, or must try.
#[must_use]
pub fn reason_not_to_run(needed: &[&str]) -> Option<String> {
    if needed.contains(&RELEASE_TIER) {
        return Some("part of .ci/release".into());
    }
    if env::var_os(WITHOUT_ROOT).is_some() && needed.contains(&ROOT) {
        return Some("part of .ci/run".into());
    }
    let missing = if env::var_os(ALL).is_some() { Vec::new() } else { missing(needed) };
    (!missing.is_empty()).then(|| format!("needs {}", missing.join(", ")))
}

/// The first step of a test with prerequisites. False if the test has passed in a user namespace instead.
///
/// # Panics
/// If something is missing, or if the test failed in its namespace.
#[must_use]
pub fn go_on(needed: &[&str]) -> bool {
    let missing = missing(needed);
    assert!(missing.is_empty(), "this test needs {}\n{}", missing.join(", "), remedies(&missing));
    let enclose = needed.contains(&NAMESPACES) && !prerequisite::may_unshare();
    if enclose {
        let test = thread::current();
        let program = env::current_exe().expect("the test binary exists");
        run_alone(
            prerequisite::in_user_namespace(&program),
            test.name().expect("libtest names a test's thread"),
        );
    }
    !enclose
}

fn run_alone(mut program: Command, test: &str) {
    let output =
        program.args([test, "--exact", "--include-ignored", "--nocapture", "--test-threads=1"]).output();
    let output = output.expect("unshare was there a moment ago");
    let said = String::from_utf8_lossy(&output.stdout);
    print!("{said}");
    assert!(said.contains("1 passed"), "{test}: {}", String::from_utf8_lossy(&output.stderr));
}
