//! An operator's key file, with or without a passphrase.
//!
//! Without a passphrase, the format is that of a node key (`stead_node::base::identity`). With one, it is encrypted
//! PKCS#8 in PEM (RFC 5958, RFC 8018; scrypt and AES), which `openssl pkey -in operator.key` can read.
//!
//! **Invariant.** Key files are readable only by their owner and are replaced atomically.

use ed25519::KeypairBytes;
use pkcs8::{DecodePrivateKey as _, EncodePrivateKey as _, LineEnding};
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use stead_node::base::identity::{Identity, IdentityError};
use stead_node::base::replace::Replacement;
use zeroize::Zeroizing;

const PEM_HEADER: &str = "-----BEGIN ENCRYPTED PRIVATE KEY-----";
/// Several times the size of a real key file.
const FILE_BYTES_MAX: u64 = 4_096;

pub(crate) type Passphrase = Zeroizing<String>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("wrong passphrase for {0}, or the file is damaged")]
    Passphrase(PathBuf),
    #[error("{0}")]
    Ask(String),
    #[error("cannot write the key file {path}: {source}")]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot encrypt the key: {0}")]
    Encrypt(pkcs8::Error),
}

/// Reads a key file. Calls `ask` if it is encrypted.
pub(crate) fn load(
    path: &Path,
    ask: impl FnOnce(&Path) -> Result<Passphrase, String>,
) -> Result<Identity, KeyError> {
    match Identity::load(path) {
        Err(IdentityError::Format { .. }) if is_encrypted(path) => {
            decrypt(path, &ask(path).map_err(KeyError::Ask)?)
        }
        identity => Ok(identity?),
    }
}

pub(crate) fn is_encrypted(path: &Path) -> bool {
    text(path).is_some_and(|text| text.starts_with(PEM_HEADER))
}

/// Generates a key. Fails if the file exists.
pub(crate) fn create(path: &Path, passphrase: Option<&Passphrase>) -> Result<Identity, KeyError> {
    let Some(passphrase) = passphrase else { return Ok(Identity::create(path)?) };
    let identity = Identity::generate()?;
    write(path, &encrypted(&identity, passphrase)?)
        .map_err(|source| KeyError::Write { path: path.into(), source })?;
    Ok(identity)
}

/// Changes or removes the passphrase of a key file.
pub(crate) fn protect(
    path: &Path,
    identity: &Identity,
    passphrase: Option<&Passphrase>,
) -> Result<(), KeyError> {
    let replacement = Replacement::of_shared(path);
    let written = match passphrase {
        Some(passphrase) => write(replacement.temporary(), &encrypted(identity, passphrase)?),
        None => identity.write_new(replacement.temporary()),
    };
    written
        .and_then(|()| replacement.commit())
        .map_err(|source| KeyError::Write { path: path.into(), source })
}

fn text(path: &Path) -> Option<Zeroizing<String>> {
    let mut text = Zeroizing::new(String::new());
    io::Read::read_to_string(&mut io::Read::take(File::open(path).ok()?, FILE_BYTES_MAX), &mut text).ok()?;
    Some(text)
}

fn decrypt(path: &Path, passphrase: &Passphrase) -> Result<Identity, KeyError> {
    let text = text(path).unwrap_or_default();
    let pair = KeypairBytes::from_pkcs8_encrypted_pem(&text, passphrase.as_bytes())
        .map_err(|_| KeyError::Passphrase(path.into()))?;
    Ok(Identity::from_seed(Zeroizing::new(pair.secret_key)))
}

fn encrypted(identity: &Identity, passphrase: &Passphrase) -> Result<Zeroizing<String>, KeyError> {
    let pair = KeypairBytes { secret_key: **identity.seed(), public_key: None };
    pair.to_pkcs8_encrypted_pem(passphrase.as_bytes(), LineEnding::LF).map_err(KeyError::Encrypt)
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    sync_directory(path)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    fn word(text: &str) -> Passphrase {
        Zeroizing::new(text.into())
    }

    fn no_terminal(_: &Path) -> Result<Passphrase, String> {
        Err("no terminal".into())
    }

    #[test]
    fn a_key_stays_the_same_under_any_passphrase() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("operator.key");
        let public = create(&path, Some(&word("quiet harbour"))).unwrap().public();
        let load_with = |text: &str| load(&path, |_| Ok(word(text)));
        assert_eq!(load_with("quiet harbour").unwrap().public(), public);
        assert!(matches!(load_with("loud harbour"), Err(KeyError::Passphrase(_))));
        assert!(matches!(load(&path, no_terminal), Err(KeyError::Ask(_))));

        let identity = load_with("quiet harbour").unwrap();
        protect(&path, &identity, Some(&word("other"))).unwrap();
        assert!(load_with("quiet harbour").is_err());
        assert_eq!(load_with("other").unwrap().public(), public);
        protect(&path, &identity, None).unwrap();
        assert!(!is_encrypted(&path));
        assert_eq!(load(&path, no_terminal).unwrap().public(), public);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn an_encrypted_key_that_others_may_read_is_refused_and_none_is_overwritten() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("operator.key");
        create(&path, Some(&word("x"))).unwrap();
        assert!(matches!(create(&path, Some(&word("x"))), Err(KeyError::Write { .. })));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let refused = load(&path, |_| Ok(word("x")));
        assert!(matches!(refused, Err(KeyError::Identity(IdentityError::Exposed { .. }))));
    }
}
