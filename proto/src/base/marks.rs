//! Coverage marks: rare branches that are counted in simulations, to find those that no run reaches.
//!
//! Tests assert that each mark is hit sometimes, whereas an invariant must always hold.
//!
//! **Invariant.** Without the crate feature `weaken` nothing is counted; nothing ever depends on a count.

macro_rules! marks {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A rare branch.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[cfg_attr(not(feature = "weaken"), allow(unreachable_pub, reason = "only simulations read it"))]
        pub enum Mark {
            $($(#[$doc])* $name,)*
        }

        #[cfg(feature = "weaken")]
        impl Mark {
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

marks! {
    /// A promise expired and was renewed under the same epoch, because no node had requested the next.
    RenewedAfterTheEnd,
    /// A renewal was refused because the endpoint has a new address that the holder does not know yet.
    NotRenewedElsewhere,
    /// A lease was refused because the address may still be served as another endpoint.
    AddressNotFreeYet,
    /// A holder stepped down for the node that a newer plan names.
    SteppedAside,
    /// An agent stopped for a restart, and kept its lease.
    KeptForRestart,
    /// Only the holder votes, because a server is lost.
    VotesAlone,
    /// A node serves alone, in two-voter mode.
    HoldsAlone,
    /// A leader transferred leadership to a voter that reaches more peers.
    LeadershipTransferred,
    /// A stalled leader was rejected.
    LeaderRejected,
    /// A rejected leader was accepted again because no other node was elected.
    LeaderReaccepted,
    /// A node was refused as leader because it is demoted.
    DemotedLeader,
    /// Two conflicting reports of one node were found (equivocation).
    Contradicted,
    /// A node answered a challenge about its missing reports.
    Rebutted,
    /// An accusation could not be confirmed.
    AccusedInVain,
    /// An accusation was not checked because its sender made too many false ones.
    NotFollowed,
    /// An unhealthy node discarded its own evidence.
    Abstained,
    /// So many nodes looked faulty at once that the network is the likelier cause.
    BlamedNetwork,
    /// Some demotions were cancelled because they would have left no majority.
    DemotionsVoid,
    /// Accusations were dropped because their sender was isolated.
    WitnessIsolated,
    /// A node learned of its own isolation and stopped.
    IsolatedItself,
    /// A quarantine began or ended.
    Quarantined,
    /// A server that was restored from an old image rejoined.
    Rejoined,
    /// A holder could not point its domain to itself.
    RoutingFailed,
    /// The incident about that was closed, because visitors reach the holder again.
    RoutingRecovered,
    /// A forwarder was reported as unable to reach a peer.
    ForwarderUnreachable,
    /// A server that has just become healthy diverted a part of its visitors to the others.
    SlowStart,
    /// A copy of a database replaced the primary.
    DatabaseTakenOver,
    /// A primary that had restarted was promoted again.
    DatabaseResumed,
    /// A primary stopped to hand over to another server.
    DatabaseSwitchedOver,
    /// A copy with commits that the primary lacks was rewound.
    CopyRewound,
}

#[cfg(feature = "weaken")]
mod counts {
    use super::Mark;
    use core::sync::atomic::{AtomicU64, Ordering};

    static HITS: [AtomicU64; Mark::ALL.len()] = [const { AtomicU64::new(0) }; Mark::ALL.len()];

    impl Mark {
        pub(crate) fn hit(self) {
            if let Some(hits) = self.count() {
                hits.fetch_add(1, Ordering::Relaxed);
            }
        }

        /// How often this branch was taken in this process.
        #[must_use]
        pub fn hits(self) -> u64 {
            self.count().map_or(0, |hits| hits.load(Ordering::Relaxed))
        }

        fn count(self) -> Option<&'static AtomicU64> {
            HITS.get(Self::ALL.iter().position(|mark| *mark == self)?)
        }
    }
}

#[cfg(not(feature = "weaken"))]
impl Mark {
    #[expect(clippy::unused_self, reason = "`self` is used with the feature `weaken`")]
    pub(crate) const fn hit(self) {}
}
