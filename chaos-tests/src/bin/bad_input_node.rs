//! `stead` on a restricted host: without some capabilities, without nft, or with a tiny disk.
//!
//! `stead agent --config <mesh>/<node>/agent.toml` reads its restrictions from `<mesh>/../handicap-<node>`,
//! one per line (see [`chaos_tests::bad_input::Restriction`]). The product is otherwise unchanged.

use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    if let Err(error) = chaos_tests::bad_input::restrictions::apply_configured(&arguments) {
        eprintln!("cannot apply the host restrictions: {error:#}");
        return ExitCode::FAILURE;
    }
    stead::main()
}
