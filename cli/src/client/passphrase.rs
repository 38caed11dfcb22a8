//! Reads a passphrase from the terminal or from the file in `$STEAD_PASSPHRASE_FILE`.
//!
//! **Invariant.** On a terminal, a new passphrase is always prompted for. The file holds the operator's
//! current passphrase, which must not be reused for a changed passphrase or for another operator's key.
//!
//! Deliberately absent: passphrases in environment variables or arguments, where other processes can see
//! them.

use crate::operator_key::Passphrase;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use zeroize::Zeroizing;

/// For unattended use: names a file whose first line is the passphrase.
const FILE: &str = "STEAD_PASSPHRASE_FILE";

/// The passphrase of an existing key.
pub(crate) fn of(key: &Path) -> Result<Passphrase, String> {
    if let Some(file) = std::env::var_os(FILE).filter(|file| !file.is_empty()) {
        return from_file(Path::new(&file));
    }
    if !io::stdin().is_terminal() {
        return Err(format!(
            "{} needs a passphrase, but there is no terminal: set ${FILE} to a file that contains it",
            key.display()
        ));
    }
    ask(&format!("Passphrase for {}: ", key.display()))
}

/// A new passphrase. `None` if the input is empty, or if there is neither a terminal nor a file.
pub(crate) fn new(for_what: &str) -> Result<Option<Passphrase>, String> {
    if !io::stdin().is_terminal() {
        let file = std::env::var_os(FILE).filter(|file| !file.is_empty());
        return file.map(|file| from_file(Path::new(&file))).transpose();
    }
    let first = ask(&format!("New passphrase for {for_what} (empty for none): "))?;
    if first.is_empty() {
        return Ok(None);
    }
    if ask("Repeat the passphrase: ")? != first {
        return Err("the passphrases differ: nothing was changed".into());
    }
    Ok(Some(first))
}

fn from_file(file: &Path) -> Result<Passphrase, String> {
    let text = stead_node::base::small_file::read_to_string(file).map(Zeroizing::new);
    let text = text.map_err(|error| format!("cannot read {} (from ${FILE}): {error}", file.display()))?;
    let first = text.lines().next().filter(|line| !line.is_empty());
    let first =
        first.ok_or_else(|| format!("the first line of {} (from ${FILE}) is empty", file.display()))?;
    Ok(Zeroizing::new(first.into()))
}

fn ask(question: &str) -> Result<Passphrase, String> {
    let answer = rpassword::prompt_password(question).map(Zeroizing::new);
    answer.map_err(|error| format!("cannot read the passphrase from the terminal: {error}"))
}
