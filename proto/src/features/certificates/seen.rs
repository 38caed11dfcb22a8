//! What a node reports about its TLS certificates.

use crate::id::{ClusterId, Name, NodeId};
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// One certificate on one node. Times are by the CA's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSeen {
    pub name: Name,
    pub condition: Condition,
    pub expires_unix_s: Option<u64>,
    /// When the next order is due.
    pub renews_unix_s: Option<u64>,
    /// Why the last order or reload failed.
    pub error: Option<String>,
    /// Why this node cannot revoke the certificate of an isolated peer.
    pub revocation_error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The node has none for these names yet, and orders one.
    Pending,
    Valid,
    /// The node has none for these names, and an order has failed.
    Missing,
    /// It expires soon, and should have been renewed.
    Expiring {
        days_left: u64,
    },
    Expired,
    /// The files are new, but the application's reload fails.
    NotLoaded,
    /// certbot's certificate has names that the site lacks. The error lists them. Only a site with `certbot` gets this.
    NewNames,
}

/// A certificate, with proof that the reporting node has its key. Peers keep it, to revoke it after an
/// isolation. Without the proof, a hostile node could have another node's certificate revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateClaim {
    pub name: Name,
    /// The certificate without its chain, in DER.
    #[serde(with = "serde_bytes")]
    pub leaf: Vec<u8>,
    /// The signature of [`CertificateClaim::statement`] by the certificate's key.
    #[serde(with = "serde_bytes")]
    pub proof: Vec<u8>,
}

impl CertificateClaim {
    /// Names the node, so that no other node can reuse the proof.
    #[must_use]
    pub fn statement(cluster: ClusterId, node: NodeId) -> String {
        format!("stead certificate claim v1 {cluster} {}", node.0)
    }
}

impl Condition {
    /// The value in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Valid => "valid",
            Self::Missing => "missing",
            Self::Expiring { .. } => "expiring",
            Self::Expired => "expired",
            Self::NotLoaded => "not-loaded",
            Self::NewNames => "new-names",
        }
    }
}

impl CertificateSeen {
    /// What an operator must attend to, as a sentence that follows the node's name.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let name = &self.name;
        let what = match self.condition {
            Condition::Pending | Condition::Valid => return self.revocation_error.clone(),
            Condition::Missing => format!("cannot get the certificate {name}"),
            Condition::Expiring { days_left: 0 | 1 } => {
                format!("has not renewed the certificate {name}, which expires within two days")
            }
            Condition::Expiring { days_left } => {
                format!("has not renewed the certificate {name}, which expires in {days_left} days")
            }
            Condition::Expired => format!("has not renewed the certificate {name}, which has expired"),
            Condition::NotLoaded => {
                format!("has a new certificate {name}, but cannot reload the application")
            }
            Condition::NewNames => format!(
                "has a certificate of certbot with names that the other servers cannot serve. \
                 Add them to `names` in [certificate.{name}], and to the endpoint's `aliases`"
            ),
        };
        Some(self.error.iter().fold(what, |what, error| format!("{what}: {error}")))
    }
}
