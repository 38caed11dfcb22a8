//! Protocol rules that a simulation can switch off, to prove that each is needed and that its loss is detected.
//!
//! **Invariant.** Without the crate feature `weaken`, every rule holds and no check remains in the program.

#[cfg(feature = "weaken")]
use core::sync::atomic::{AtomicU64, Ordering};

/// A protocol rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    // Leases.
    /// Two-voter mode starts late and ends early.
    P1,
    /// A promise names its voter configuration, and configurations change slowly.
    P2,
    /// A voter that lost its record stays silent, and never reuses an epoch that it may have promised.
    P7,
    /// That silence counts from the boot only if no agent has run since.
    P7Boot,
    /// A released or expired epoch is never requested again.
    P8,
    /// A promise is recorded before it is sent.
    P8Record,
    /// Voters do not change while the tiebreaker counts.
    P14Mode,
    /// The third vote ends a fixed time after it was requested.
    P14Expiry,
    /// Another agent's ticket is replaced only when it is stale.
    P14Wait,
    /// The tiebreaker's record is emptied only when no lease depends on it.
    P14Release,
    /// A promise for a prolonged lease is prolonged too.
    P15,
    /// An agreement counts for the length that was asked for then, not for the length that is wanted now.
    P18Echo,
    /// A shorter promise does not shorten a longer one.
    P18Longest,
    /// Three voters become one in two changes.
    P19,

    // Isolation.
    /// A certificate needs more than half of the electorate.
    Threshold,
    /// An accusation needs two kinds of evidence, or a proof.
    Conclusive,
    /// Accusations by isolated nodes do not count.
    Void,
    /// Accusations add up only if they are close in time.
    Spread,
    /// Enough nodes remain to form a quorum.
    Budget,
    /// A node accuses only after its own check.
    Look,
    /// An unhealthy node accuses no other.
    Abstain,
    /// A node that is accused of missing reports may answer.
    Rebuttal,
    /// If half of the mesh looks bad, the fault is in the network or the observer.
    Group,
    /// A node that made false accusations is ignored for a while.
    Strikes,
    /// P10: nodes other than the leader are isolated one at a time.
    One,

    // Membership and leadership.
    /// P3: before a node joins, its peers confirm that its store is current.
    RollbackCheck,
    /// P4: two different statements with one sequence number prove their author hostile.
    Equivocation,
    /// P5: the operators define the electorate, whichever nodes vote in Raft at the moment.
    Electorate,
    /// P6: a candidate's term grows by a bounded step.
    TermJump,
    /// P9: a leader needs the signatures of a majority.
    Certificate,
    /// P12: a stalled leader is rejected.
    StalledLeader,
    /// P13: of two machines with one key, the second waits; the first repeats P3 after it was alone.
    Copy,

    // Databases.
    /// A copy is awaited before the log names it.
    D1Order,
    /// The primary proves that its commits wait.
    D1Proof,
    /// A joining copy has everything from before that proof.
    D1CatchUp,
    /// A copy is awaited until it has left the log.
    D2Order,
    /// It has left only by a record that is known to be recent.
    D2Fresh,
    /// A request counts only for the revision that it names.
    D3Revision,
    /// Only a synchronous copy is promoted.
    D3Synced,
    /// A primary that has restarted needs a new entry.
    D4Entry,
    /// That entry empties the set of synchronous copies, because a promoted server waits for none.
    D4Emptied,
    /// Until then, the application cannot read from it.
    D4Closed,
    /// Data that is behind the floor is not promoted.
    D5Floor,
    /// Data of an unfinished rewind is not used.
    D5Complete,
    /// A new primary writes a checkpoint before a copy may rewind from it.
    D5Checkpoint,
    /// A copy that forgets commits after it was chosen is not promoted.
    D6Forgotten,

    // Jobs.
    /// A new holder waits until the jobs of a silent server are dead.
    JobsWait,
    /// A server says that it is idle only by a look that followed its last permit.
    JobsStopped,
    /// Frozen jobs go on only if those of no other server can run.
    JobsThaw,

    // Hostile servers.
    /// P3: a node believes only an answer that it has signed itself.
    ProvenAnswer,
    /// P12: a follower waits for every entry that is due.
    Insist,
    /// P16: a flood that the kernel holds isolates only if it lasts or returns.
    Patience,
    /// P16: a quarantine needs every accuser to have the accused's own word.
    OwnWord,
    /// P17: the token server routes to a holder only on the promises of a majority.
    ProvenHolder,

    // Nobody will come.
    /// A late copy replaces a primary that stays lost.
    LateCopy,
    /// It waits for as long as the commits that it lacks have taken.
    LateCopyWaits,
    /// A full disk counts, whether or not the operator has said that he is away.
    FullDisk,
    /// An urgent incident without an answer begins an absence.
    Silence,
    /// P19: a witness keeps its vote for an hour.
    WitnessReturns,
    /// P19: a holder under suspicion does not get the only vote.
    Suspicion,
    /// A server is checked as the holder only while it reports that it is.
    FreshHolder,
    /// Files that were set aside keep no incident open.
    Notice,
    /// A home's failures count for a day.
    HomeAgain,
    /// A machine whose MAC address is random is known by its IP address.
    SameMachine,
}

/// The rules in force for one lease or isolation quorum, so that tests in one process can differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// One bit for each [`Rule`] that is switched off.
    off: u64,
}

/// The rules that are switched off in the whole process.
#[cfg(feature = "weaken")]
static OFF: AtomicU64 = AtomicU64::new(0);

impl Rules {
    /// Every rule in force.
    pub const SOUND: Self = Self { off: 0 };

    #[cfg(feature = "weaken")]
    #[must_use]
    pub const fn without(self, rule: Rule) -> Self {
        Self { off: self.off | rule.bit() }
    }

    #[cfg(feature = "weaken")]
    pub(crate) fn has(self, rule: Rule) -> bool {
        (self.off | OFF.load(Ordering::Relaxed)) & rule.bit() == 0
    }

    #[cfg(not(feature = "weaken"))]
    pub(crate) const fn has(self, _: Rule) -> bool {
        true
    }
}

impl Rule {
    /// Whether the rule is in force in this process.
    #[must_use]
    pub fn holds(self) -> bool {
        Rules::SOUND.has(self)
    }

    /// Switches the rule off for all nodes in this process.
    #[cfg(feature = "weaken")]
    pub fn switch_off(self) {
        OFF.fetch_or(self.bit(), Ordering::Relaxed);
    }

    #[cfg(feature = "weaken")]
    #[expect(clippy::as_conversions, reason = "the number of the variant")]
    const fn bit(self) -> u64 {
        1 << self as u32
    }
}
