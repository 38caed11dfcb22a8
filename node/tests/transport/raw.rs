//! What a modified agent could do: its own key, any plane, raw streams. Written against rustls and not against the code under test.

use super::{LOOPBACK, MESH_NAME, Node, SOON};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ConnectionError, Endpoint};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme, sign::CertifiedKey};
use std::sync::Arc;

pub(super) async fn raw_connection(
    n: u8,
    to: &Node,
    alpn: &[u8],
) -> Result<quinn::Connection, ConnectionError> {
    raw_connection_to(MESH_NAME, n, to, alpn).await
}

pub(super) async fn raw_connection_to(
    mesh: &str,
    n: u8,
    to: &Node,
    alpn: &[u8],
) -> Result<quinn::Connection, ConnectionError> {
    let config = client_config([n; 32], alpn);
    let endpoint = Endpoint::client(LOOPBACK.parse().unwrap()).unwrap();
    let connecting = endpoint.connect_with(config, to.transport.local_addr().unwrap(), mesh).unwrap();
    tokio::time::timeout(SOON, connecting).await.expect("an answer in time")
}

pub(super) async fn closed(connection: &quinn::Connection) -> ConnectionError {
    tokio::time::timeout(SOON, connection.closed()).await.expect("closed in time")
}

fn client_config(seed: [u8; 32], alpn: &[u8]) -> quinn::ClientConfig {
    let pkcs8 = [&b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20"[..], &seed].concat();
    let key = any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8.as_slice())).unwrap();
    let spki = key.public_key().unwrap().to_vec();
    let shown = Arc::new(CertifiedKey::new(vec![CertificateDer::from(spki)], key));
    let mut config = rustls::ClientConfig::builder_with_provider(stead_node::base::ciphers::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Anybody))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(shown)));
    config.alpn_protocols = vec![alpn.to_vec()];
    quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).unwrap()))
}

#[derive(Debug)]
struct Anybody;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        unreachable!("TLS 1.3 only")
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
