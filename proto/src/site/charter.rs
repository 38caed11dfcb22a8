//! `[charter]`.

use crate::codec::versions::is_default;
use crate::id::Name;
use serde::{Deserialize, Serialize};

/// The membership policy: the changes that may happen without an operator. Signed as part of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembershipPolicy {
    /// How long a voter may be unreachable before it loses its vote; 0 = for ever.
    pub demote_after_ms: u32,
    /// How long it must be reachable and caught up to get its vote back.
    pub promote_after_ms: u32,
    /// Automatic changes never leave fewer voters than this.
    pub voters_min: u8,
    /// Whether, of exactly two voters, the holder may go on alone when the other one is lost.
    pub pair: bool,
    /// Whether the mesh may demote and isolate a node without an operator.
    pub isolate: bool,
    /// The endpoint whose DNS record is the third vote of exactly two voters. It replaces `pair`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tiebreaker: Option<Name>,
    /// See [`MembershipPolicy::isolate_after`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub isolate_after_ms: Option<u32>,
    /// Whether only the holder votes while one of three voters is lost (rule P19).
    #[serde(default, skip_serializing_if = "is_default")]
    pub last_server: bool,
}

impl MembershipPolicy {
    /// How long after a server's first flood a flood isolates it. Until then it is only in quarantine.
    #[must_use]
    pub fn isolate_after(&self) -> crate::time::Span {
        crate::time::Span::from_ms(self.isolate_after_ms.unwrap_or(600_000).into())
    }
}

impl Default for MembershipPolicy {
    fn default() -> Self {
        Self {
            demote_after_ms: 600_000,
            promote_after_ms: 30_000,
            voters_min: 3,
            pair: true,
            isolate: true,
            tiebreaker: None,
            isolate_after_ms: None,
            last_server: false,
        }
    }
}
