//! The evidence bundle of an isolation: one file that can be verified without a mesh.
//!
//! The format is JSON, for readability, with bytes in hexadecimal. Signed statements keep their exact signed
//! bytes.
//!
//! **Invariant.** Nothing in a bundle is trusted until [`verify`] has checked it.

mod reader;
pub mod verify;

use serde::{Deserialize, Serialize};
use stead_proto::id::NodeId;
use stead_proto::report::Report;
use stead_proto::sign::{Signed, Statement};
use stead_proto::state::{Authority, State};

/// The version of the file format.
pub const VERSION: u32 = 1;
pub const BYTES_MAX: usize = 4 << 20;

/// All evidence for one isolation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bundle {
    /// [`VERSION`].
    pub stead_evidence: u32,
    /// The encoded genesis. Its hash is the mesh id.
    pub genesis: String,
    /// The id of the isolated node.
    pub subject: u64,
    /// The roster, reduced to what the isolation quorum needs.
    pub members: Vec<BundleMember>,
    /// The signed accusations of its peers.
    pub testimonies: Vec<SignedStatement>,
    /// The isolated node's own reports that the accusers kept as evidence.
    pub reports: Vec<SignedStatement>,
}

/// One node of the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BundleMember {
    /// The node id.
    pub id: u64,
    /// The node name.
    pub name: String,
    /// The node's public key.
    pub key: String,
    /// Whether the node has a voting role, and so counts towards the isolation quorum.
    pub judges: bool,
}

/// One signed statement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignedStatement {
    /// The signer's public key.
    pub key: String,
    /// The signed bytes.
    pub statement: String,
    /// The signature (Ed25519, RFC 8032).
    pub signature: String,
}

impl Bundle {
    /// Builds the bundle for `node`. Returns `None` unless its peers isolated it.
    #[must_use]
    pub fn of(state: &State, genesis: &[u8], node: NodeId, evidence: &[Signed<Report>]) -> Option<Self> {
        let Authority::Peers(certificate) = &state.isolations.get(&node)?.by else { return None };
        let subject = state.members.get(&node)?;
        let named = |member: &stead_proto::roster::Member| BundleMember {
            id: member.id.0,
            name: member.name.to_string(),
            key: member.key.to_string(),
            judges: member.role.votes(),
        };
        let mut reports: Vec<SignedStatement> = evidence
            .iter()
            .filter(|report| report.claimed_signer() == subject.key)
            .map(SignedStatement::of)
            .collect();
        reports.sort_by(|a, b| a.statement.cmp(&b.statement));
        reports.dedup();
        Some(Self {
            stead_evidence: VERSION,
            genesis: hex(genesis),
            subject: node.0,
            members: state.members.values().map(named).collect(),
            testimonies: certificate.accusations().iter().map(SignedStatement::of).collect(),
            reports,
        })
    }
}

impl SignedStatement {
    fn of<T: Statement>(signed: &Signed<T>) -> Self {
        Self {
            key: signed.claimed_signer().to_string(),
            statement: hex(signed.bytes()),
            signature: hex(signed.signature()),
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hexadecimal. Only the canonical lowercase form is accepted.
fn unhex(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let pair = |pair: &[u8]| match pair {
        [high, low] => Some(digit(*high)? << 4 | digit(*low)?),
        _ => None,
    };
    digits.as_bytes().chunks(2).map(pair).collect()
}
