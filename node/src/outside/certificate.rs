//! Checks the certificate that visitors get, with one TLS handshake.
//!
//! A certificate is valid if a browser would accept it for the name: unexpired, with a chain to a Mozilla
//! root. A private or self-signed certificate was never valid, so it never raises an alarm.
//!
//! Deliberately absent: revocation, and anything after the handshake.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use stead_proto::outside::Front;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::base::ciphers;

/// Checks the server's certificate for `name`. The caller sets the deadline.
pub(super) async fn of(stream: impl AsyncRead + AsyncWrite + Unpin, name: &str) -> Front {
    let roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    verify_with(roots, stream, name).await
}

async fn verify_with(roots: RootCertStore, stream: impl AsyncRead + AsyncWrite + Unpin, name: &str) -> Front {
    let provider = ciphers::provider();
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let Ok(config) = config else { return Front::Nothing };
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let Ok(name) = ServerName::try_from(name.to_owned()) else { return Front::Nothing };
    match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
        Ok(_) => Front::AsExpected,
        Err(error) => match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidCertificate(why)) => Front::Other(format!("its certificate: {why}")),
            _ => Front::Nothing,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use rustls::{ServerConfig, ServerConnection};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    // Made by `certificates/build`.
    const AUTHORITY: &[u8] = include_bytes!("certificates/authority.der");
    const KEY: &[u8] = include_bytes!("certificates/server.key.der");
    const GOOD: &[u8] = include_bytes!("certificates/good.der");
    const EXPIRED: &[u8] = include_bytes!("certificates/expired.der");

    /// The result for a client that trusts `roots` and a server with `certificate`.
    async fn checked(certificate: &'static [u8], roots: &[&'static [u8]], name: &str) -> Front {
        let provider = ciphers::provider();
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let (chain, key) = (vec![CertificateDer::from(certificate)], PrivateKeyDer::try_from(KEY).unwrap());
        let config = config.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap();
        let (here, mut there) = tokio::io::duplex(1 << 16);
        let server = tokio::spawn(async move {
            let mut server = ServerConnection::new(Arc::new(config)).unwrap();
            let mut chunk = [0; 4_096];
            loop {
                let mut out = Vec::new();
                while server.wants_write() {
                    server.write_tls(&mut out).unwrap();
                }
                // The client closes as soon as it has a result.
                if there.write_all(&out).await.is_err() {
                    return;
                }
                let read = there.read(&mut chunk).await.unwrap();
                let mut rest = &chunk[..read];
                while !rest.is_empty() {
                    server.read_tls(&mut rest).unwrap();
                    if server.process_new_packets().is_err() {
                        return;
                    }
                }
                if read == 0 {
                    return;
                }
            }
        });
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().map(|root| CertificateDer::from(*root)));
        let checked = verify_with(store, here, name).await;
        server.await.unwrap();
        checked
    }

    #[tokio::test]
    async fn only_what_a_browser_accepts_is_as_expected() {
        assert_eq!(checked(GOOD, &[AUTHORITY], "www.example.org").await, Front::AsExpected);
        let wrong = async |certificate, roots: &[&'static [u8]], name: &str, word: &str| {
            let checked = checked(certificate, roots, name).await;
            std::assert_matches!(&checked, Front::Other(why) if why.contains(word));
        };
        wrong(EXPIRED, &[AUTHORITY], "www.example.org", "expired").await;
        wrong(GOOD, &[AUTHORITY], "shop.example.org", "not valid for name").await;
        wrong(GOOD, &[], "www.example.org", "UnknownIssuer").await;
    }

    #[tokio::test]
    async fn a_non_tls_or_truncated_reply_is_inconclusive() {
        for bytes_sent in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], b"", &[22, 3, 3, 0, 9]] {
            let (here, mut there) = tokio::io::duplex(1 << 16);
            there.write_all(bytes_sent).await.unwrap();
            there.shutdown().await.unwrap();
            assert_eq!(of(here, "www.example.org").await, Front::Nothing, "{bytes_sent:?}");
            drop(there);
        }
    }
}
