//! The cryptography provider for all TLS and QUIC connections: ring.
//!
//! rustls recommends aws-lc-rs for its post-quantum key exchange. At the same speed, it would add 2.2 MB to
//! the binary and 40 s to the first build, and recorded mesh traffic is worthless in ten years. To switch,
//! change this file and the features of rustls, quinn, ureq and lettre.

use rustls::crypto::ring::{self, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// Fastest first: some rustls releases prefer a group that is six times slower.
const KEY_EXCHANGES: [&dyn SupportedKxGroup; 3] =
    [kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];

#[must_use]
#[allow(deprecated, reason = "newer releases of rustls recommend aws-lc-rs: see above")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups: KEY_EXCHANGES.into(), ..ring::default_provider() })
}

/// `None` unless the key belongs to the chain.
pub(crate) fn certified_key(chain_pem: &str, key_pem: &str) -> Option<CertifiedKey> {
    let chain = CertificateDer::pem_slice_iter(chain_pem.as_bytes()).collect::<Result<_, _>>().ok()?;
    CertifiedKey::from_der(chain, PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).ok()?, &provider()).ok()
}
