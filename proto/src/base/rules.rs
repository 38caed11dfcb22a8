//! Rules that simulations switch off, to see that each is needed and that they would notice.
//!
//! **Invariant.** Without the crate feature `weaken` nothing can switch them off.

/// A rule, with its number in DESIGN §11.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// P3: nodes ask what the others remember of them before they take part.
    Recall,
    /// P4: two statements for one place of a chain convict their author.
    Contradiction,
    /// P5: those judge whom the operators named, however few of them vote just now.
    Charter,
    /// P6: no candidate's term leaps.
    Leap,
    /// P9: nobody leads without a majority's signatures.
    Certificate,
    /// P12: a leader that leaves things undone is forsaken.
    Neglect,
    /// P13: of two machines with one key the second one waits, and the first one asks once it was alone.
    Copy,
}

#[cfg(feature = "weaken")]
static OFF: core::sync::atomic::AtomicU8 = core::sync::atomic::AtomicU8::new(0);

#[cfg(feature = "weaken")]
impl Rule {
    const fn bit(self) -> u8 {
        match self {
            Self::Recall => 1,
            Self::Contradiction => 2,
            Self::Certificate => 4,
            Self::Neglect => 8,
            Self::Charter => 16,
            Self::Leap => 32,
            Self::Copy => 64,
        }
    }

    /// From now on nobody in this process keeps it.
    pub fn switch_off(self) {
        OFF.fetch_or(self.bit(), core::sync::atomic::Ordering::Relaxed);
    }

    /// Whether it is kept.
    #[must_use]
    pub fn holds(self) -> bool {
        OFF.load(core::sync::atomic::Ordering::Relaxed) & self.bit() == 0
    }
}

#[cfg(not(feature = "weaken"))]
impl Rule {
    /// Whether it is kept.
    #[must_use]
    #[expect(clippy::unused_self, reason = "with the feature it matters which one")]
    pub const fn holds(self) -> bool {
        true
    }
}
