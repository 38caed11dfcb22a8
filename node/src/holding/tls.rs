//! The certificates with which the holding page answers TLS. A running page uses a renewed one at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use stead_proto::features::certificates::spec::covers;
use stead_proto::id::Name;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::base::ciphers;

/// This node's certificates. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct TlsKeys(watch::Sender<BTreeMap<Name, Entry>>);

#[derive(Debug)]
struct Entry {
    hosts: Vec<String>,
    key: Arc<CertifiedKey>,
}

impl TlsKeys {
    pub fn insert(&self, name: Name, hosts: Vec<String>, key: Arc<CertifiedKey>) {
        self.0.send_modify(|all| drop(all.insert(name, Entry { hosts, key })));
    }

    pub fn remove(&self, name: &Name) {
        self.0.send_modify(|all| drop(all.remove(name)));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(super) fn acceptor(&self) -> Option<TlsAcceptor> {
        if self.is_empty() {
            return None;
        }
        let config = ServerConfig::builder_with_provider(ciphers::provider())
            .with_safe_default_protocol_versions()
            .expect("ring has ciphers for every version");
        Some(Arc::new(config.with_no_client_auth().with_cert_resolver(Arc::new(self.clone()))).into())
    }
}

impl ResolvesServerCert for TlsKeys {
    /// A client that names no known host gets the first certificate.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (all, host) = (self.0.borrow(), hello.server_name().unwrap_or_default());
        let named = all.values().find(|entry| entry.hosts.iter().any(|pattern| covers(pattern, host)));
        named.or_else(|| all.values().next()).map(|entry| entry.key.clone())
    }
}
