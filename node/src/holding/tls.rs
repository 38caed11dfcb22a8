//! The certificates with which the holding page answers TLS. A running page uses a renewed one at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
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
    pem: Pem,
    key: Arc<CertifiedKey>,
}

/// One certificate as text.
#[derive(Clone, Serialize, Deserialize)]
pub struct Pem {
    pub hosts: Vec<String>,
    pub chain: String,
    pub key: String,
}

impl std::fmt::Debug for Pem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.hosts.fmt(f)
    }
}

impl TlsKeys {
    /// Ignores one that cannot be read.
    pub fn insert(&self, name: Name, pem: Pem) {
        if let Some(key) = ciphers::certified_key(&pem.chain, &pem.key) {
            self.0.send_modify(|all| drop(all.insert(name, Entry { pem, key: key.into() })));
        }
    }

    pub(super) fn all(&self) -> BTreeMap<Name, Pem> {
        self.0.borrow().iter().map(|(name, entry)| (name.clone(), entry.pem.clone())).collect()
    }

    pub(super) fn replace_all(&self, all: BTreeMap<Name, Pem>) {
        self.0.send_modify(BTreeMap::clear);
        all.into_iter().for_each(|(name, pem)| self.insert(name, pem));
    }

    /// Ends at the first change after this call.
    pub(super) fn changed(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.0.subscribe();
        async move { drop(changes.changed().await) }
    }

    pub fn remove(&self, name: &Name) {
        self.0.send_modify(|all| drop(all.remove(name)));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        let config = ServerConfig::builder_with_provider(ciphers::provider())
            .with_safe_default_protocol_versions()
            .expect("ring has ciphers for every version");
        Arc::new(config.with_no_client_auth().with_cert_resolver(Arc::new(self.clone()))).into()
    }
}

impl ResolvesServerCert for TlsKeys {
    /// A client that names no known host gets the first certificate.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let (all, host) = (self.0.borrow(), hello.server_name().unwrap_or_default());
        let named = all.values().find(|entry| entry.pem.hosts.iter().any(|pattern| covers(pattern, host)));
        named.or_else(|| all.values().next()).map(|entry| entry.key.clone())
    }
}
