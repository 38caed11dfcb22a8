//! Parses the TSIG key file for RFC 2136 updates.
//!
//! | file | written by |
//! |---|---|
//! | `key "stead" { algorithm hmac-sha256; secret "…"; };` | `tsig-keygen` of BIND |
//! | `- id: stead`, `algorithm: hmac-sha256`, `secret: …` | `keymgr -t` of Knot |
//! | `hmac-sha256:stead:…`, or `stead:…` | people, for `nsupdate -y` |

use crate::base::secret_file;
use std::str::FromStr as _;

use domain::tsig::{Algorithm, Key, KeyName};
use domain::utils::base64;
use zeroize::Zeroizing;

/// The default if the file names no algorithm.
const ALGORITHM: Algorithm = Algorithm::Sha256;

#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("no TSIG key found; use the output of `tsig-keygen stead`, or hmac-sha256:NAME:SECRET")]
    NoKey,
    #[error("unsupported algorithm {0:?}; create a key for hmac-sha256")]
    Algorithm(String),
    #[error("{name:?} is not a valid key name: {source}")]
    Name { name: String, source: domain::base::name::FromStrError },
    #[error("the secret is not valid Base64")]
    Base64,
    #[error(transparent)]
    Key(#[from] domain::tsig::NewKeyError),
}

/// Reads the key. Errors describe the expected format and never contain the secret.
pub(super) fn read(path: &str) -> Result<Key, secret_file::Error> {
    let text = secret_file::read(path)?;
    parse(&text).map_err(|why| secret_file::Error::invalid(path, why))
}

fn parse(text: &str) -> Result<Key, KeyError> {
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
            _ => return Err(KeyError::NoKey),
        },
        _ => {
            let name = after(&["id:"]).or_else(|| after(&["key"])).ok_or(KeyError::NoKey)?;
            let secret = after(&["secret", "secret:"]).ok_or(KeyError::NoKey)?;
            (after(&["algorithm", "algorithm:"]), name, secret)
        }
    };
    let algorithm = match algorithm {
        None => ALGORITHM,
        Some(word) => {
            let known = Algorithm::from_str(&word.to_ascii_lowercase());
            known.map_err(|_| KeyError::Algorithm(word.into()))?
        }
    };
    let name = KeyName::from_str(name).map_err(|source| KeyError::Name { name: name.into(), source })?;
    let secret: Result<Vec<u8>, _> = base64::decode(secret);
    let secret = Zeroizing::new(secret.map_err(|_| KeyError::Base64)?);
    Key::new(algorithm, &secret, name, None, None).map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "mZ1hC8Y0vWdb5z8bT1e5Yk0cQwq3lGHqj1H3m6N2X0s=";

    fn read_as(text: &str) -> Result<(String, Algorithm), KeyError> {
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
            assert_eq!(read_as(&text).unwrap(), ("stead".into(), algorithm), "{text}");
        }
    }

    #[test]
    fn errors_for_invalid_keys_do_not_leak_the_secret() {
        for text in ["", "\n", SECRET, "key stead { algorithm hmac-sha256; };", "a:b:c:d"] {
            assert!(matches!(read_as(text), Err(KeyError::NoKey)), "{text}");
        }
        let md5 = read_as(&format!("hmac-md5:stead:{SECRET}")).unwrap_err().to_string();
        assert!(md5.contains("hmac-md5") && !md5.contains(SECRET), "{md5}");
        let broken = read_as("stead:s3cret!").unwrap_err().to_string();
        assert!(broken.contains("Base64") && !broken.contains("s3cret"), "{broken}");
    }
}
