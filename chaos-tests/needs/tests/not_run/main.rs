//! Runs after all tests of the workspace, and lists those that could not run. It has no tests of its own.

fn main() {
    // Tools call each test binary with `--list`.
    if !std::env::args().any(|argument| argument == "--list") {
        stead_test_needs::print_all();
    }
}
