//! The state of routing visitors to an endpoint's holder through a DNS service or the provider of a floating
//! IP.

use crate::codec::versions::is_default;
use crate::id::Name;
use crate::plan::Epoch;
use crate::text::bounded_text;
use alloc::{format, string::String};
use serde::{Deserialize, Serialize};

/// One node's routing state for one endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingSeen {
    pub endpoint: Name,
    /// The epoch of the takeover, if the node is the holder.
    pub epoch: Option<Epoch>,
    pub progress: Progress,
    /// Whether the name points to the holder's own address, because the provider does not route the floating IP.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_fallback: bool,
}

/// The progress of a routing change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// The node does not hold the endpoint, and could route visitors to itself.
    Ready,
    /// The change is requested, and not complete.
    Pending,
    /// New visitors reach the node: every name server of the zone returns its address, or the provider routes the floating IP to it.
    Active {
        since_unix_ms: u64,
        /// The time from the takeover until the change was active.
        took_ms: u64,
        /// Until when resolvers may still return the former holder's address.
        old_until_unix_ms: u64,
    },
    /// The service or the provider fails for this node, with the reason; it may work for another one. The node retries.
    Unable(String),
    /// A failure that another holder would not mend, with the reason. The node retries.
    Blocked(String),
}

impl RoutingSeen {
    /// The state of the main name together with that of the alias `host`. An endpoint is as far as its last name.
    ///
    /// An alias never makes a holder [`Progress::Unable`]: a handover would put the other names' visitors at risk.
    #[must_use]
    pub fn with_alias(self, host: &str, alias: Option<&Self>) -> Self {
        let named = |why: &str| bounded_text(&format!("{host}: {why}"));
        let alias = alias.filter(|alias| alias.epoch == self.epoch).map(|alias| &alias.progress);
        let progress = match (self.progress, alias) {
            (main @ (Progress::Unable(_) | Progress::Blocked(_)), _) => main,
            (_, Some(Progress::Unable(why))) if self.epoch.is_none() => Progress::Unable(named(why)),
            (_, Some(Progress::Unable(why) | Progress::Blocked(why))) => Progress::Blocked(named(why)),
            (Progress::Ready, Some(Progress::Ready)) => Progress::Ready,
            (
                Progress::Active { since_unix_ms, took_ms, old_until_unix_ms },
                Some(Progress::Active { since_unix_ms: since, took_ms: took, old_until_unix_ms: old_until }),
            ) => Progress::Active {
                since_unix_ms: since_unix_ms.max(*since),
                took_ms: took_ms.max(*took),
                old_until_unix_ms: old_until_unix_ms.max(*old_until),
            },
            (Progress::Ready | Progress::Pending | Progress::Active { .. }, _) => Progress::Pending,
        };
        Self { progress, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{Blocked, Pending, Ready, Unable};
    use super::*;

    #[test]
    fn an_alias_delays_or_blocks_and_never_costs_the_holder_its_endpoint() {
        let seen = |plan: Option<u64>, progress| RoutingSeen {
            endpoint: "www".parse().unwrap(),
            epoch: plan.map(|plan| Epoch { plan, rank: 0 }),
            progress,
            is_fallback: false,
        };
        let active = |ms| Progress::Active { since_unix_ms: ms, took_ms: ms, old_until_unix_ms: ms };
        for (plan, main, alias, expected) in [
            (Some(2), active(1), Some(seen(Some(2), active(5))), active(5)),
            (Some(2), active(1), Some(seen(Some(1), active(5))), Pending),
            (Some(2), active(1), Some(seen(Some(2), Unable("no".into()))), Blocked("b.net: no".into())),
            (Some(2), Unable("x".into()), Some(seen(Some(2), active(5))), Unable("x".into())),
            (None, Ready, None, Pending),
            (None, Ready, Some(seen(None, Ready)), Ready),
            (None, Ready, Some(seen(None, Unable("no".into()))), Unable("b.net: no".into())),
        ] {
            assert_eq!(seen(plan, main).with_alias("b.net", alias.as_ref()).progress, expected);
        }
    }
}
