//! Rare turns of the decisions, counted while a mesh is simulated: one that no run ever takes is one that no run has tried.
//!
//! What is asserted of them is that they happen sometimes, as against an invariant, which holds always.
//!
//! **Invariant.** Without the crate feature `weaken` nothing is counted; nothing ever depends on a count.

macro_rules! marks {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A rare turn.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[cfg_attr(not(feature = "weaken"), allow(unreachable_pub, reason = "only simulations read it"))]
        pub enum Mark {
            $($(#[$doc])* $name,)*
        }

        #[cfg(feature = "weaken")]
        impl Mark {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

marks! {
    /// A holder's lease lapsed, and it got the same epoch again because nobody had asked for the next.
    RenewedAfterTheEnd,
    /// A holder that does not know that its endpoint went elsewhere asks in vain for the old address.
    NotRenewedElsewhere,
    /// An address is not given out yet, for it may still be served under another endpoint's name.
    AddressNotFreeYet,
    /// A holder steps aside for the one that a newer plan wants.
    SteppedAside,
    /// A node serves alone, in two-voter mode.
    HoldsAlone,
    /// A leader made way for a voter that hears more of the others.
    GaveWay,
    /// A leader was forsaken for what it left undone.
    Forsaken,
    /// Whoever forsook a leader came back to it, since nobody else led.
    ForsakenInVain,
    /// A node is no leader for being demoted.
    DemotedLeader,
    /// Two reports that cannot both be honest were put side by side.
    Contradicted,
    /// A node answered why it had been silent.
    Rebutted,
    /// Somebody accused another one, and nobody else saw anything.
    AccusedInVain,
    /// Somebody had accused in vain so often that nobody looks any more.
    NotFollowed,
    /// A node that was not well itself kept to itself what it saw.
    Abstained,
    /// So many looked bad at once that it is rather the network.
    BlamedNetwork,
    /// More nodes were demoted than a majority can bear, so that some are not.
    DemotionsVoid,
    /// The words of a witness ended with his isolation.
    WitnessIsolated,
    /// A node heard of its own isolation, and stopped.
    Quarantined,
    /// A server that was restored from an old image rejoined.
    Rejoined,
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

        /// How often this turn was taken in this process.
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
    #[expect(clippy::unused_self, reason = "with the feature it matters which one")]
    pub(crate) const fn hit(self) {}
}
