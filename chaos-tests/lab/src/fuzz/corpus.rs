//! The corpus: inputs that reach unique code, or that once broke a parser.
//!
//! One file per target, with one base64 input per line.

use anyhow::Context as _;
use base64ct::{Base64, Encoding as _};
use std::fs;
use std::path::Path;

/// The inputs of a target.
///
/// # Errors
/// If the corpus file is missing or malformed.
pub fn of(target: &str) -> anyhow::Result<Vec<Vec<u8>>> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus").join(target);
    let text = fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let input =
        |line: &str| Base64::decode_vec(line).map_err(|error| anyhow::anyhow!("{target}: {line}: {error}"));
    text.lines().map(input).collect()
}

/// Encodes an input as a corpus line.
#[must_use]
pub fn line(input: &[u8]) -> String {
    Base64::encode_string(input)
}
