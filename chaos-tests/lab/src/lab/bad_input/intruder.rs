//! A QUIC client that sends any bytes with any key on any plane, as a modified agent could.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use quinn::crypto::rustls::QuicClientConfig;
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::sign::any_eddsa_type;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme, sign::CertifiedKey};
use stead_deploy::lab::{Lab, LabHost};
use stead_proto::id::ClusterId;

/// An Ed25519 private key up to its seed (RFC 8410 §7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
/// How long a handshake may take.
const SOON: Duration = Duration::from_secs(5);
/// A connection counts as ignored or accepted after this time.
const SETTLE_TIME: Duration = Duration::from_secs(2);

pub struct Intruder {
    seed: [u8; 32],
    mesh: String,
    endpoint: quinn::Endpoint,
}

impl Intruder {
    /// Creates a client for `mesh` with the key derived from `seed`. Needs a tokio runtime.
    pub fn at(lab: &Lab, place: LabHost, seed: [u8; 32], mesh: ClusterId) -> anyhow::Result<Self> {
        let socket = lab.namespace(place)?.run(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))??;
        let config = quinn::EndpointConfig::default();
        let endpoint = quinn::Endpoint::new(config, None, socket, Arc::new(quinn::TokioRuntime))?;
        let name: String = mesh.0.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        Ok(Self { seed, mesh: name + ".stead", endpoint })
    }

    /// Connects with the protocol `alpn`.
    ///
    /// # Errors
    /// If the handshake is rejected or times out.
    pub async fn connect(&self, to: SocketAddr, alpn: &[u8]) -> anyhow::Result<quinn::Connection> {
        let connecting = self.endpoint.connect_with(client_config(&self.seed, alpn)?, to, &self.mesh)?;
        Ok(tokio::time::timeout(SOON, connecting).await.context("no answer to a handshake")??)
    }

    /// Connects and waits until the peer rejects or closes the connection.
    ///
    /// # Errors
    /// If it does neither.
    pub async fn refused(&self, to: SocketAddr, alpn: &[u8]) -> anyhow::Result<quinn::ConnectionError> {
        let connecting = self.endpoint.connect_with(client_config(&self.seed, alpn)?, to, &self.mesh)?;
        let connection = match tokio::time::timeout(SOON, connecting).await.context("silence")? {
            Ok(connection) => connection,
            Err(error) => return Ok(error),
        };
        // A TLS client learns only after the handshake whether its key was accepted.
        tokio::time::timeout(SOON, connection.closed())
            .await
            .map_err(|_| anyhow!("the connection was accepted"))
    }
}

impl Intruder {
    /// Whether the peer accepts this key and keeps the connection open.
    pub async fn is_let_in(&self, to: SocketAddr, alpn: &[u8]) -> bool {
        let Ok(Ok(connecting)) =
            client_config(&self.seed, alpn).map(|config| self.endpoint.connect_with(config, to, &self.mesh))
        else {
            return false;
        };
        let Ok(Ok(connection)) = tokio::time::timeout(SETTLE_TIME, connecting).await else { return false };
        tokio::time::timeout(SETTLE_TIME, connection.closed()).await.is_err()
    }
}

/// The seed in a key file.
///
/// # Errors
/// If the file cannot be read or is malformed.
pub fn seed_in(file: &Path) -> anyhow::Result<[u8; 32]> {
    let text = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let digits = text.trim().rsplit(':').next().context("no key")?;
    let byte = |i: usize| {
        let pair = digits.get(2 * i..2 * i + 2).context("the key is too short")?;
        Ok(u8::from_str_radix(pair, 16)?)
    };
    let bytes = (0..32).map(byte).collect::<anyhow::Result<Vec<u8>>>()?;
    bytes.try_into().map_err(|_| anyhow!("the key is too short"))
}

fn client_config(seed: &[u8; 32], alpn: &[u8]) -> anyhow::Result<quinn::ClientConfig> {
    let pkcs8 = [PKCS8_PREFIX, seed].concat();
    let key = any_eddsa_type(&PrivatePkcs8KeyDer::from(pkcs8.as_slice()))?;
    let spki = key.public_key().context("no public key")?.to_vec();
    let shown = Arc::new(CertifiedKey::new(vec![CertificateDer::from(spki)], key));
    let mut config = rustls::ClientConfig::builder_with_provider(stead_node::base::ciphers::provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyServer))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(shown)));
    config.alpn_protocols = vec![alpn.to_vec()];
    Ok(quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config)?)))
}

/// Accepts every server: only the agent's checks are under test.
#[derive(Debug)]
struct AcceptAnyServer;

impl ServerCertVerifier for AcceptAnyServer {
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
        Err(Error::General("TLS 1.3 only".into()))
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
