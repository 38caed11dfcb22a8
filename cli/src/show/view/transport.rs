//! A node's connection counters and refused handshakes.

use crate::json::{Refusals, Transport};
use std::collections::BTreeMap;
use stead_proto::admin::{HandshakeRefusal, TransportSeen};
use stead_proto::id::NodeId;

/// A refused node reconnects every second, so an older refusal is resolved.
const RECENT_MS: u64 = 30_000;

/// Why peers currently refuse the node, and what to do. Unknown hosts that the node itself refuses are not a
/// problem.
pub(super) fn refused(
    seen: &TransportSeen,
    heard_ms_ago: impl Fn(NodeId) -> Option<u64>,
    name_of: impl Fn(NodeId) -> String,
) -> Option<String> {
    let last = seen.last_refused_by_peer.filter(|last| last.ms_ago < RECENT_MS)?;
    // A starting agent refuses later members until it has read its log.
    let heard_since = last.peer.and_then(heard_ms_ago).is_some_and(|ms| ms < last.ms_ago);
    if last.why == HandshakeRefusal::UnknownKey && heard_since {
        return None;
    }
    let peer = last.peer.map_or_else(|| "a peer".into(), name_of);
    last.why.remedy().map(|remedy| format!("{peer} refuses this server: {remedy}"))
}

pub(super) fn transport(seen: &TransportSeen) -> Transport {
    Transport {
        refused: refusals(&seen.refused),
        refused_by_peers: refusals(&seen.refused_by_peers),
        evicted: seen.evicted,
        duplicates: seen.duplicates,
        stale: seen.stale,
        datagrams_dropped: seen.datagrams_dropped,
        oversize: seen.oversize,
        reports_dropped: seen.reports_dropped,
        busy: seen.busy,
        calls_timed_out: seen.calls_timed_out,
    }
}

fn refusals(seen: &BTreeMap<HandshakeRefusal, u64>) -> Refusals {
    let mut refusals = Refusals::default();
    for (why, count) in seen {
        let place = match why {
            HandshakeRefusal::UnknownKey => &mut refusals.unknown_key,
            HandshakeRefusal::EvictedKey => &mut refusals.evicted_key,
            HandshakeRefusal::WrongNode => &mut refusals.wrong_node,
            HandshakeRefusal::WrongMesh => &mut refusals.wrong_mesh,
            HandshakeRefusal::WrongPlane => &mut refusals.wrong_plane,
            HandshakeRefusal::Malformed => &mut refusals.malformed,
            HandshakeRefusal::Crowded => &mut refusals.crowded,
        };
        *place = *count;
    }
    refusals
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::admin::PeerRefusal;

    #[test]
    fn only_recent_refusals_by_peers_are_reported() {
        let refused = |seen: &TransportSeen| refused(seen, |_| None, |peer| peer.to_string());
        let unknown_hosts = [(HandshakeRefusal::UnknownKey, 9)].into();
        let mut seen = TransportSeen { refused: unknown_hosts, ..TransportSeen::default() };
        assert_eq!(refused(&seen), None);
        let last = PeerRefusal { peer: None, why: HandshakeRefusal::WrongMesh, ms_ago: RECENT_MS - 1 };
        seen.last_refused_by_peer = Some(last);
        assert!(refused(&seen).is_some_and(|text| text.contains("compare genesis.bin")));
        for passed in [
            PeerRefusal { ms_ago: RECENT_MS, ..last },
            PeerRefusal { why: HandshakeRefusal::Crowded, ..last },
        ] {
            seen.last_refused_by_peer = Some(passed);
            assert_eq!(refused(&seen), None);
        }
    }

    #[test]
    fn an_unknown_key_is_no_longer_reported_once_the_peer_is_heard_again() {
        let last = PeerRefusal { peer: Some(NodeId(1)), why: HandshakeRefusal::UnknownKey, ms_ago: 700 };
        let seen = TransportSeen { last_refused_by_peer: Some(last), ..TransportSeen::default() };
        let is_reported = |heard| refused(&seen, |_| Some(heard), |peer| peer.to_string()).is_some();
        assert_eq!((is_reported(900), is_reported(100)), (true, false));
    }
}
