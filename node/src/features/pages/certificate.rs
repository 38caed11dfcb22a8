//! Judges the certificate of a finished handshake, so that a page with a bad one can still be fetched and compared.

use std::sync::LazyLock;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConnection, Error, RootCertStore};
use stead_proto::features::pages::fetch::Certificate;

use crate::base::ciphers;

/// Where Debian and Red Hat keep the CAs of a server, among them the private ones of its operator.
const BUNDLES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

static BROWSER_ROOTS: LazyLock<RootCertStore> =
    LazyLock::new(|| RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() });

/// `None` if `host` is an address.
pub(super) fn judge(connection: &ClientConnection, host: &str) -> Option<Certificate> {
    let name = ServerName::try_from(host).ok().filter(|name| matches!(name, ServerName::DnsName(_)))?;
    let chain = connection.peer_certificates()?;
    Some(match judge_with(&BROWSER_ROOTS, chain, &name) {
        Certificate::UnknownCa => judge_with(&own_roots(), chain, &name),
        known @ (Certificate::Valid | Certificate::Expired | Certificate::OtherName) => known,
    })
}

fn judge_with(roots: &RootCertStore, chain: &[CertificateDer<'_>], name: &ServerName<'_>) -> Certificate {
    let Some((leaf, intermediates)) = chain.split_first() else { return Certificate::UnknownCa };
    let Ok(leaf) = ParsedCertificate::try_from(leaf) else { return Certificate::UnknownCa };
    if verify_server_name(&leaf, name).is_err() {
        return Certificate::OtherName;
    }
    let algorithms = ciphers::provider().signature_verification_algorithms.all;
    match verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, UnixTime::now(), algorithms)
    {
        Ok(()) => Certificate::Valid,
        Err(Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => Certificate::Expired,
        Err(_) => Certificate::UnknownCa,
    }
}

/// Read each time, so that a new CA counts on all servers at once.
fn own_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    let bundle = BUNDLES.iter().find_map(|path| std::fs::read(path).ok()).unwrap_or_default();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&bundle).flatten());
    roots
}

#[cfg(test)]
mod tests {
    use super::*;

    const AUTHORITY: &[u8] = include_bytes!("../../outside/certificates/authority.der");
    const GOOD: &[u8] = include_bytes!("../../outside/certificates/good.der");
    const EXPIRED: &[u8] = include_bytes!("../../outside/certificates/expired.der");

    #[test]
    fn name_and_expiry_are_judged_also_without_a_known_ca() {
        let mut private = RootCertStore::empty();
        private.add(AUTHORITY.into()).unwrap();
        for (roots, leaf, name, expected) in [
            (&private, GOOD, "www.example.org", Certificate::Valid),
            (&BROWSER_ROOTS, GOOD, "www.example.org", Certificate::UnknownCa),
            (&BROWSER_ROOTS, GOOD, "shop.example.org", Certificate::OtherName),
            (&BROWSER_ROOTS, EXPIRED, "www.example.org", Certificate::Expired),
            (&private, b"no certificate", "www.example.org", Certificate::UnknownCa),
        ] {
            assert_eq!(judge_with(roots, &[leaf.into()], &name.try_into().unwrap()), expected, "{name}");
        }
    }
}
