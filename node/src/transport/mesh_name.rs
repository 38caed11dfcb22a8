//! The mesh's name in the handshake. It rejects nodes of another mesh even if their key is known here, such
//! as a clone or a server with another genesis.
//!
//! The name is sent unencrypted as the TLS server name (RFC 6066). It is part of a hash and reveals nothing.

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::fmt::Write as _;
use std::sync::Arc;
use stead_proto::id::ClusterId;

/// Bytes of the cluster ID used in the name.
const BYTES: usize = 16;

pub(super) fn mesh_name(cluster: ClusterId) -> String {
    let mut name = String::with_capacity(2 * BYTES + ".stead".len());
    for byte in cluster.0.iter().take(BYTES) {
        // Writing to a string cannot fail.
        let _ = write!(name, "{byte:02x}");
    }
    name + ".stead"
}

/// Presents this node's key only to clients that name its mesh.
#[derive(Debug)]
pub(super) struct OnlyForMesh {
    key: Arc<CertifiedKey>,
    name: String,
}

impl OnlyForMesh {
    pub(super) const fn new(key: Arc<CertifiedKey>, name: String) -> Self {
        Self { key, name }
    }
}

impl ResolvesServerCert for OnlyForMesh {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        (hello.server_name() == Some(self.name.as_str())).then(|| self.key.clone())
    }

    fn only_raw_public_keys(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::ServerName;

    #[test]
    fn a_mesh_name_is_a_host_name_and_differs_from_mesh_to_mesh() {
        let (one, other) = (mesh_name(ClusterId([0xa5; 32])), mesh_name(ClusterId([0xa6; 32])));
        assert_eq!(one, "a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5a5.stead");
        assert!(one != other && ServerName::try_from(one).is_ok());
    }
}
