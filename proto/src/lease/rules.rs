//! Which of the lease's rules are in force: all of them, except in a test that proves that each matters.
//!
//! **Invariant.** Without the crate feature `weaken` there is exactly one value, [`Rules::SOUND`].

/// The rules in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// P1: two-voter mode starts late and ends early.
    pub(crate) pair: bool,
    /// P2: agreements carry a configuration, and configurations follow each other slowly.
    pub(crate) membership: bool,
    /// P7: a voter that forgot stays silent, and what it may have agreed to is burned.
    pub(crate) silence: bool,
    /// P8: a released or lapsed epoch is never asked for again.
    pub(crate) burning: bool,
    /// P8: a promise is recorded before it is given.
    pub(crate) recording: bool,
    /// P14: voters do not change while the tiebreaker counts.
    pub(crate) vote_mode: bool,
    /// P14: the third vote ends a fixed time after it was requested.
    pub(crate) vote_expiry: bool,
    /// P14: another agent's ticket is replaced only when it is stale.
    pub(crate) vote_wait: bool,
    /// P14: the record is emptied only when no lease depends on it.
    pub(crate) vote_release: bool,
}

impl Rules {
    /// Every rule in force.
    pub const SOUND: Self = Self {
        pair: true,
        membership: true,
        silence: true,
        burning: true,
        recording: true,
        vote_mode: true,
        vote_expiry: true,
        vote_wait: true,
        vote_release: true,
    };
}

/// A rule of DESIGN §11 that a test may switch off.
#[cfg(feature = "weaken")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Two-voter mode.
    P1,
    /// Lease and membership.
    P2,
    /// Silence after a restart without a record.
    P7,
    /// Released and lapsed epochs are burned.
    P8,
    /// The other half of P8: promises are recorded first.
    P8Record,
    /// Voters do not change while the tiebreaker counts.
    P14Mode,
    /// The third vote counts from its request.
    P14Expiry,
    /// Only a stale ticket is replaced.
    P14Wait,
    /// The record is emptied after the last lease.
    P14Release,
}

#[cfg(feature = "weaken")]
impl Rules {
    /// The same rules without `rule`. For tests only.
    #[must_use]
    pub const fn without(self, rule: Rule) -> Self {
        match rule {
            Rule::P1 => Self { pair: false, ..self },
            Rule::P2 => Self { membership: false, ..self },
            Rule::P7 => Self { silence: false, ..self },
            Rule::P8 => Self { burning: false, ..self },
            Rule::P8Record => Self { recording: false, ..self },
            Rule::P14Mode => Self { vote_mode: false, ..self },
            Rule::P14Expiry => Self { vote_expiry: false, ..self },
            Rule::P14Wait => Self { vote_wait: false, ..self },
            Rule::P14Release => Self { vote_release: false, ..self },
        }
    }
}
