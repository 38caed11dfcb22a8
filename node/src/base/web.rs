//! The shared HTTP client.
//!
//! **Invariant.** All requests use rustls with ring, by default the WebPKI roots, and no proxy. Redirects are
//! not followed, because they would send the request to any host that the server names.

use std::io::{self, Read as _};
use std::time::Duration;

use ureq::http::{StatusCode, request::Builder};
use ureq::tls::{RootCerts, TlsConfig};

use super::ciphers;

/// A blocking client with a timeout of `within` per request. No HTTP status is treated as an error.
#[must_use]
pub fn client(within: Duration) -> ureq::Agent {
    client_with_roots(within, RootCerts::WebPki)
}

/// As [`client`], for a server whose certificate is from a private CA.
#[must_use]
pub fn client_with_roots(within: Duration, roots: RootCerts) -> ureq::Agent {
    let tls = TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(ciphers::provider());
    let config = ureq::Agent::config_builder()
        .timeout_global(Some(within))
        .max_redirects(0)
        .http_status_as_error(false)
        .proxy(None)
        .user_agent(concat!("stead/", env!("CARGO_PKG_VERSION")))
        .tls_config(tls.build());
    ureq::Agent::new_with_config(config.build())
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Request(#[from] ureq::http::Error),
    /// In the words of [`reason`], which contain no URL.
    #[error("{0}")]
    Unreachable(String),
    #[error("its answer is incomplete, or is not text")]
    Incomplete,
}

/// Sends a request with an optional (content type, body). Returns the status and up to `bytes_max` of the
/// response text.
///
/// # Errors
/// A message that omits the URL.
pub(crate) fn exchange(
    agent: &ureq::Agent,
    request: Builder,
    body: Option<(&str, String)>,
    bytes_max: u64,
) -> Result<(StatusCode, String), Error> {
    let answered = match body {
        Some((kind, body)) => {
            let request = request.header("content-type", kind).body(body);
            agent.run(request?)
        }
        None => agent.run(request.body(())?),
    };
    let (mut answer, mut text) =
        (answered.map_err(|error| Error::Unreachable(reason(&error)))?, String::new());
    let read = answer.body_mut().as_reader().take(bytes_max).read_to_string(&mut text);
    read.map_err(|_| Error::Incomplete)?;
    Ok((answer.status(), text))
}

/// Describes the error without the URL.
#[must_use]
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "the library adds variants, and all the rest share one message"
)]
pub fn reason(error: &ureq::Error) -> String {
    match error {
        ureq::Error::Io(error) => broken(error),
        ureq::Error::Timeout(what) => format!("no answer in time ({what})"),
        ureq::Error::HostNotFound => "cannot resolve the server's name".into(),
        ureq::Error::ConnectionFailed => "no connection".into(),
        ureq::Error::Rustls(error) => tls_reason(error),
        ureq::Error::BadUri(_) => "invalid URL".into(),
        ureq::Error::Protocol(_) | ureq::Error::Http(_) => "the server does not speak HTTP".into(),
        _ => "the request could not be sent".into(),
    }
}

/// Describes a connection error. rustls errors arrive wrapped in I/O errors.
fn broken(error: &io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error) => tls_reason(error),
        // Omits the OS error number.
        None if error.get_ref().is_none() => error.kind().to_string(),
        None => error.to_string(),
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the library adds variants, and describes the rest well")]
fn tls_reason(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidMessage(_) => "the server does not speak TLS there".into(),
        rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer) => {
            "TLS: its certificate is self-signed, from a private CA, or sent without its chain".into()
        }
        other => format!("TLS: {other}"),
    }
}
