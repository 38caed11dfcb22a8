//! `stead` itself, built together with the tests that start it, and with the lab's flooder.

use chaos_tests::flood::{FLOODER, flooder};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    if arguments.get(1).is_some_and(|word| word == FLOODER) {
        flooder::main(&arguments)
    } else {
        stead::main()
    }
}
