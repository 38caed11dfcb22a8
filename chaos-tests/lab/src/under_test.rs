//! `stead` with what the lab adds to it: a flooder, a legitimate client, and restricted hosts.
//!
//! `stead agent --config <mesh>/<node>/agent.toml` reads its restrictions from `<mesh>/../handicap-<node>`, one per line (see
//! [`crate::bad_input::Restriction`]). The product is otherwise unchanged.

use crate::bad_input::restrictions;
use crate::flood::{CLIENT, FLOODER, flooder, honest};
use std::ffi::OsString;
use std::process::ExitCode;

/// Runs what the arguments of this process name.
pub fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let words: Vec<String> = arguments.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Err(error) = restrictions::apply_configured(&words) {
        eprintln!("cannot apply the host restrictions: {error:#}");
        return ExitCode::FAILURE;
    }
    match words.get(1).map(String::as_str) {
        Some(FLOODER) => flooder::main(&arguments),
        Some(CLIENT) => honest::main(&arguments),
        Some(_) | None => stead::main(),
    }
}
