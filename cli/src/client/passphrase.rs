//! Where a passphrase comes from: a person at the terminal, or a file that `$STEAD_PASSPHRASE_FILE` names.
//!
//! **Invariant.** A new passphrase is asked for where somebody is there to ask: the file has that of his own key, and neither
//! a second engineer's key nor his own new passphrase is to be the same.
//!
//! Deliberately absent: a passphrase in the environment or among the arguments, where every process of the machine sees it.

use crate::operator_key::Passphrase;
use std::io::{self, IsTerminal as _};
use std::path::Path;
use zeroize::Zeroizing;

/// Names a file whose first line is the passphrase, for programs that run without a person.
const FILE: &str = "STEAD_PASSPHRASE_FILE";

/// That of an existing key.
pub(crate) fn of(key: &Path) -> Result<Passphrase, String> {
    if let Some(file) = std::env::var_os(FILE).filter(|file| !file.is_empty()) {
        return from_file(Path::new(&file));
    }
    if !io::stdin().is_terminal() {
        return Err(format!(
            "{} has a passphrase, and nobody is there to ask: let ${FILE} name a file with it",
            key.display()
        ));
    }
    ask(&format!("Passphrase of {}: ", key.display()))
}

/// A new one; none if the person wants none, or nobody is there.
pub(crate) fn new(for_what: &str) -> Result<Option<Passphrase>, String> {
    if !io::stdin().is_terminal() {
        let file = std::env::var_os(FILE).filter(|file| !file.is_empty());
        return file.map(|file| from_file(Path::new(&file))).transpose();
    }
    let first = ask(&format!("New passphrase for {for_what} (empty for none): "))?;
    if first.is_empty() {
        return Ok(None);
    }
    if ask("The same again: ")? != first {
        return Err("the passphrases differ: nothing was changed".into());
    }
    Ok(Some(first))
}

fn from_file(file: &Path) -> Result<Passphrase, String> {
    let text = std::fs::read_to_string(file).map(Zeroizing::new);
    let text = text.map_err(|error| format!("${FILE} names {}: {error}", file.display()))?;
    let first = text.lines().next().filter(|line| !line.is_empty());
    let first =
        first.ok_or_else(|| format!("${FILE} names {}, whose first line is empty", file.display()))?;
    Ok(Zeroizing::new(first.into()))
}

fn ask(question: &str) -> Result<Passphrase, String> {
    let answer = rpassword::prompt_password(question).map(Zeroizing::new);
    answer.map_err(|error| format!("no passphrase could be read from the terminal: {error}"))
}
