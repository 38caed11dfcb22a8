//! The `stead` binary. All code is in the library, so that tests can embed it.

use std::process::ExitCode;

fn main() -> ExitCode {
    stead::main()
}
