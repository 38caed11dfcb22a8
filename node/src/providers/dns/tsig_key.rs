//! Parses the TSIG key file for RFC 2136 updates.
//!
//! | file | written by |
//! |---|---|
//! | `key "stead" { algorithm hmac-sha256; secret "…"; };` | `tsig-keygen` of BIND |
//! | `- id: stead`, `algorithm: hmac-sha256`, `secret: …` | `keymgr -t` of Knot |
//! | `hmac-sha256:stead:…`, or `stead:…` | people, for `nsupdate -y` |

use std::str::FromStr as _;

use domain::tsig::{Algorithm, Key, KeyName};
use domain::utils::base64;
use zeroize::Zeroizing;

/// The default if the file names no algorithm.
const ALGORITHM: Algorithm = Algorithm::Sha256;

/// Reads the key. Errors describe the expected format and never contain the secret.
pub(super) fn read(path: &str) -> Result<Key, String> {
    let text = crate::secret_file::read(path)?;
    parse(&text).map_err(|why| format!("{path}: {why}"))
}

fn parse(text: &str) -> Result<Key, String> {
    let comment = |line: &&str| !line.trim_start().starts_with(['#', '/']);
    let lines: Vec<&str> = text.trim_start_matches('\u{feff}').lines().filter(comment).collect();
    let (lines, is_space) = (lines.join("\n"), |c: char| c.is_whitespace() || "{};\"'".contains(c));
    let words: Vec<&str> = lines.split(is_space).filter(|word| !word.is_empty()).collect();
    let after = |wanted: &[&str]| {
        let is_wanted = |word: &&str| wanted.iter().any(|wanted| word.eq_ignore_ascii_case(wanted));
        words.get(words.iter().position(is_wanted)? + 1).copied()
    };
    let (algorithm, name, secret) = match words.as_slice() {
        [one] => match one.split(':').collect::<Vec<_>>().as_slice() {
            [name, secret] => (None, *name, *secret),
            [algorithm, name, secret] => (Some(*algorithm), *name, *secret),
            _ => return Err(unreadable()),
        },
        _ => {
            let name = after(&["id:"]).or_else(|| after(&["key"])).ok_or_else(unreadable)?;
            let secret = after(&["secret", "secret:"]).ok_or_else(unreadable)?;
            (after(&["algorithm", "algorithm:"]), name, secret)
        }
    };
    let algorithm = match algorithm {
        None => ALGORITHM,
        Some(word) => {
            let known = Algorithm::from_str(&word.to_ascii_lowercase());
            known.map_err(|_| format!("unsupported algorithm {word:?}; create a key for hmac-sha256"))?
        }
    };
    let name =
        KeyName::from_str(name).map_err(|error| format!("{name:?} is not a valid key name: {error}"))?;
    let secret: Result<Vec<u8>, _> = base64::decode(secret);
    let secret = Zeroizing::new(secret.map_err(|_| "the secret is not valid Base64".to_owned())?);
    Key::new(algorithm, &secret, name, None, None).map_err(|error| error.to_string())
}

fn unreadable() -> String {
    "no TSIG key found; use the output of `tsig-keygen stead`, or hmac-sha256:NAME:SECRET".into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "mZ1hC8Y0vWdb5z8bT1e5Yk0cQwq3lGHqj1H3m6N2X0s=";

    fn read_as(text: &str) -> Result<(String, Algorithm), String> {
        parse(text).map(|key| (key.name().to_string(), key.algorithm()))
    }

    #[test]
    fn a_key_is_read_as_every_tool_writes_it() {
        let bind = format!("key \"stead\" {{\n\talgorithm hmac-sha256;\n\tsecret \"{SECRET}\";\n}};\n");
        let knot = format!(
            "# hmac-sha512:stead:{SECRET}\nkey:\n  - id: stead\n    algorithm: hmac-sha512\n    secret: {SECRET}\n"
        );
        for (text, algorithm) in [
            (bind.clone(), Algorithm::Sha256),
            (bind.replace('\n', "\r\n"), Algorithm::Sha256),
            (format!("\u{feff}{}", bind.replace('\n', " ")), Algorithm::Sha256),
            (knot, Algorithm::Sha512),
            (format!("HMAC-SHA256:stead:{SECRET}\n\n"), Algorithm::Sha256),
            (format!("stead:{SECRET}"), Algorithm::Sha256),
        ] {
            assert_eq!(read_as(&text), Ok(("stead".into(), algorithm)), "{text}");
        }
    }

    #[test]
    fn errors_for_invalid_keys_do_not_leak_the_secret() {
        for text in ["", "\n", SECRET, "key stead { algorithm hmac-sha256; };", "a:b:c:d"] {
            assert_eq!(read_as(text), Err(unreadable()), "{text}");
        }
        let md5 = read_as(&format!("hmac-md5:stead:{SECRET}")).unwrap_err();
        assert!(md5.contains("hmac-md5") && !md5.contains(SECRET), "{md5}");
        let broken = read_as("stead:s3cret!").unwrap_err();
        assert!(broken.contains("Base64") && !broken.contains("s3cret"), "{broken}");
    }
}
