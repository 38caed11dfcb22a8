//! The files that the application reads, and the agent's notes about them.
//!
//! ```text
//! fullchain.pem, privkey.pem, and so on    ─▶ .current/…        .current ─▶ .a or .b
//! ```
//!
//! **Invariant.** Key and chain match at every moment, also after a power cut: one rename switches all files.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use serde::{Serialize, de::DeserializeOwned};
use stead_proto::features::certificates::seen::CertificateClaim;
use stead_proto::id::{ClusterId, Name, NodeId};
use zeroize::Zeroizing;

use super::error::Error;
use super::x509::Leaf;
use crate::base::ciphers;
use crate::base::replace::{self, Replacement};
#[cfg(target_os = "linux")]
use crate::holding::Pem;

pub(super) const CHAIN: &str = "fullchain.pem";
const KEY: &str = "privkey.pem";
/// Both in one file, for HAProxy.
const COMBINED: &str = "combined.pem";
/// The two parts of the chain, so that the directory can stand in for one of certbot.
const LEAF: &str = "cert.pem";
const ISSUERS: &str = "chain.pem";
const END_OF_LEAF: &str = "-----END CERTIFICATE-----";
const CURRENT: &str = ".current";

/// A chain and the key that belongs to it.
pub(super) struct Pair {
    chain_pem: String,
    key_pem: Zeroizing<String>,
    pub(super) leaf: Leaf,
    pub(super) key: Arc<CertifiedKey>,
}

/// Where one certificate is installed.
#[derive(Debug)]
pub(super) struct Directory {
    pub(super) path: PathBuf,
    pub(super) group: Option<String>,
}

impl Pair {
    pub(super) fn parse(chain_pem: String, key_pem: String) -> Option<Self> {
        let key_pem = Zeroizing::new(key_pem);
        let key = Arc::new(ciphers::certified_key(&chain_pem, &key_pem)?);
        Some(Self { leaf: Leaf::parse(key.cert.first()?)?, chain_pem, key_pem, key })
    }

    #[cfg(target_os = "linux")]
    pub(super) fn pem(&self) -> Pem {
        Pem { hosts: self.leaf.names.clone(), chain: self.chain_pem.clone(), key: self.key_pem.to_string() }
    }

    pub(super) fn claim(&self, name: &Name, cluster: ClusterId, node: NodeId) -> Option<CertificateClaim> {
        let schemes = ciphers::provider().signature_verification_algorithms.supported_schemes();
        let statement = CertificateClaim::statement(cluster, node);
        let proof = self.key.key.choose_scheme(&schemes)?.sign(statement.as_bytes()).ok()?;
        Some(CertificateClaim { name: name.clone(), leaf: self.key.cert.first()?.to_vec(), proof })
    }
}

impl Directory {
    /// The installed pair, whoever wrote it. `None` if it is absent or damaged.
    pub(super) fn read(&self) -> Result<Option<Pair>, Error> {
        let read = |file| match fs::read(self.path.join(file)) {
            Ok(bytes) => Ok(String::from_utf8(bytes).ok()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::file(self.path.join(file))(error)),
        };
        Ok(read(CHAIN)?.zip(read(KEY)?).and_then(|(chain, key)| Pair::parse(chain, key)))
    }

    pub(super) fn install(&self, pair: &Pair) -> Result<(), Error> {
        let group = self.group.as_deref().map(group_id).transpose()?;
        let is_linked = |file| fs::read_link(self.path.join(file)).is_ok_and(|to| to.starts_with(CURRENT));
        // An operator's files become links one by one, so their content must not change meanwhile.
        let adopted = if is_linked(CHAIN) && is_linked(KEY) { None } else { self.read()? };
        adopted
            .iter()
            .chain([pair])
            .try_for_each(|pair| self.switch_to(pair, group))
            .map_err(Error::file(&self.path))
    }

    fn switch_to(&self, pair: &Pair, group: Option<u32>) -> io::Result<()> {
        let uses_a = fs::read_link(self.path.join(CURRENT)).is_ok_and(|to| to == Path::new(".a"));
        let next = Path::new(if uses_a { ".b" } else { ".a" });
        let directory = self.path.join(next);
        crate::base::disk::ensure_own_parents(&directory)?;
        make_dir(&directory)?;
        let combined = Zeroizing::new(format!("{}\n{}", pair.chain_pem.trim_end(), *pair.key_pem));
        let (leaf, issuers) = pair.chain_pem.split_once(END_OF_LEAF).unwrap_or_default();
        let leaf = format!("{leaf}{END_OF_LEAF}\n");
        let files: [(&str, &str); 5] = [
            (CHAIN, &pair.chain_pem),
            (KEY, &pair.key_pem),
            (COMBINED, &combined),
            (LEAF, &leaf),
            (ISSUERS, issuers.trim_start()),
        ];
        for (file, text) in files {
            write(&directory.join(file), text.as_bytes(), group)?;
        }
        replace::link(&self.path.join(CURRENT), next)?;
        files
            .iter()
            .try_for_each(|(file, _)| replace::link(&self.path.join(file), &Path::new(CURRENT).join(file)))
    }
}

/// Reads what [`store`] wrote. A missing or damaged file counts as empty.
pub(super) fn load<T: DeserializeOwned + Default>(path: &Path) -> T {
    crate::base::disk::read_json(path).unwrap_or_default()
}

pub(super) fn store(path: &Path, value: &impl Serialize) -> Result<(), Error> {
    let store = || {
        path.parent().map_or(Ok(()), make_dir)?;
        write(path, &serde_json::to_vec(value)?, None)
    };
    store().map_err(Error::file(path))
}

fn group_id(group: &str) -> Result<u32, Error> {
    let id = |line: &str| line.strip_prefix(group)?.strip_prefix(':')?.split(':').nth(1)?.parse().ok();
    let listed = || fs::read_to_string("/etc/group").ok()?.lines().find_map(id);
    group.parse().ok().or_else(listed).ok_or_else(|| Error::Group(group.into()))
}

/// The agent's umask would keep the application's user out of new directories.
fn make_dir(path: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    fs::create_dir_all(path)?;
    missing.iter().try_for_each(|path| fs::set_permissions(path, Permissions::from_mode(0o755)))
}

fn write(path: &Path, bytes: &[u8], group: Option<u32>) -> io::Result<()> {
    let mut replacement = Replacement::of(path);
    let file = replacement.create(replace::PRIVATE)?;
    if group.is_some() {
        fchown(&*file, None, group)?;
        file.set_permissions(Permissions::from_mode(0o640))?;
    }
    file.write_all(bytes)?;
    replacement.commit()
}
