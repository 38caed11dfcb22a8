//! Runs after the other tests of the workspace, and lists those that could not run. It has no tests of its own.

use std::path::Path;

fn main() -> std::io::Result<()> {
    // Tools call each test binary with `--list`.
    if !std::env::args().any(|argument| argument == "--list") {
        print!("{}", stead_test_needs::not_run(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.."))?);
    }
    Ok(())
}
