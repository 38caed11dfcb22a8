//! The lines of an `authorized_keys` file.

use crate::id::Digest;
use crate::outside::HostKey;
use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use base64ct::{Base64, Encoding as _};
use sha2::{Digest as _, Sha256};

/// Options that only take something away, and run nothing. All that begin with `no-` do too.
const NARROWING: [&str; 6] =
    ["restrict", "from", "expiry-time", "permitopen", "permitlisten", "verify-required"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Key<'a> {
    /// Empty if it has none.
    pub options: &'a str,
    kind: &'a str,
    digits: &'a str,
    fingerprint: HostKey,
}

impl<'a> Key<'a> {
    /// `None` for a comment, and for a line without a key.
    #[must_use]
    pub fn parse(line: &'a str) -> Option<Self> {
        let line = line.trim();
        if line.starts_with('#') {
            return None;
        }
        if let Some(key) = Self::without_options(line) {
            return Some(key);
        }
        let options = *split_outside_quotes(line, &[' ', '\t']).first()?;
        Some(Self { options, ..Self::without_options(line.strip_prefix(options)?)? })
    }

    /// As `ssh-keygen -l` and sshd's log show it.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        self.fingerprint.to_string()
    }

    /// As a baseline has it: of the options and the key, without the comment.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let line = format!("{} {} {}", self.options, self.kind, self.digits);
        Sha256::digest(Vec::from_iter(line.split_ascii_whitespace()).join(" ")).into()
    }

    fn without_options(text: &'a str) -> Option<Self> {
        let mut words = text.split_ascii_whitespace();
        let (kind, digits) = (words.next()?, words.next()?);
        // The key begins with the length of its kind, and that kind.
        let bytes = Base64::decode_vec(digits).ok()?;
        if !bytes.get(4..)?.starts_with(kind.as_bytes()) {
            return None;
        }
        Some(Self { options: "", kind, digits, fingerprint: HostKey(Sha256::digest(bytes).into()) })
    }
}

/// Whether a peer's options may be put before a key that has none.
#[must_use]
pub fn only_narrow(options: &str) -> bool {
    let is_narrowing = |option: &&str| {
        let name = option.split('=').next().unwrap_or_default().to_ascii_lowercase();
        NARROWING.contains(&name.as_str()) || (name.starts_with("no-") && name != "no-touch-required")
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-=\",.:/*?![]".contains(c);
    options.chars().all(is_plain)
        && options.matches('"').count().is_multiple_of(2)
        && split_outside_quotes(options, &[',']).iter().all(is_narrowing)
}

fn split_outside_quotes<'a>(text: &'a str, separators: &[char]) -> Vec<&'a str> {
    let mut is_quoted = false;
    let mut previous = ' ';
    let is_separator = |c: char| {
        if c == '"' && previous != '\\' {
            is_quoted = !is_quoted;
        }
        previous = c;
        !is_quoted && separators.contains(&c)
    };
    text.split(is_separator).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

    #[test]
    fn options_may_have_spaces_and_quotes() {
        let options = r#"restrict,command="echo \" a""#;
        let line = format!("{options} {KEY} ann@laptop");
        let key = Key::parse(&line).unwrap();
        assert_eq!((key.options, key.fingerprint()), (options, Key::parse(KEY).unwrap().fingerprint()));
        assert_eq!(Key::parse(&format!("# {KEY}")), None);
    }

    #[test]
    fn only_options_that_run_nothing_are_taken_from_a_peer() {
        assert!(only_narrow(r#"from="10.0.0.0/8,192.0.2.1",no-pty"#));
        for options in [
            r#"command="id""#,
            r#"from="a",environment="A=b""#,
            "cert-authority",
            "restrict\nx",
            "from=\"",
            "",
        ] {
            assert!(!only_narrow(options), "{options}");
        }
    }
}
