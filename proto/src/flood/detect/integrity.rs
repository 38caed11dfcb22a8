//! D8, integrity: another program changed stead's kernel programs, nft table or binary.
//!
//! | state | tick | then |
//! |---|---|---|
//! | Calm | nothing | Calm |
//! | Calm | tampered with | Suspect |
//! | Calm | 20 quiet seconds | Calm |
//! | Calm | no sensor | Blind |
//! | Suspect | nothing | Suspect |
//! | Suspect | tampered with | Suspect |
//! | Suspect | 20 quiet seconds | Calm |
//! | Suspect | no sensor | Suspect |
//! | Blind | nothing | Calm |
//! | Blind | tampered with | Suspect |
//! | Blind | 20 quiet seconds | Calm |
//! | Blind | no sensor | Blind |
//!
//! **Invariant.** It never reports `Convict`: a system upgrade or an administration tool can cause this too.

use super::level::{Level, Reading};

/// The result of comparing stead's components with what the agent installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// Unchanged.
    Ours,
    /// Changed by another program.
    Changed,
}

pub(super) fn read(integrity: Option<Integrity>) -> Reading {
    let (level, sum) = match integrity {
        None => (Level::Blind, 0),
        Some(Integrity::Ours) => (Level::Calm, 0),
        Some(Integrity::Changed) => (Level::Suspect, 1),
    };
    Reading { level, rate: 0, sum, threshold: 1 }
}

#[cfg(test)]
mod tests {
    use crate::flood::detect::Detector;
    use crate::flood::detect::test_support::{Drive, assert_table};

    #[test]
    fn the_table_in_the_docs_is_what_the_detector_does() {
        assert_table(
            include_str!("integrity.rs"),
            Detector::Integrity,
            &[
                Drive::quiet("nothing"),
                Drive::changed("tampered with"),
                Drive::calm("20 quiet seconds"),
                Drive::blind("no sensor"),
            ],
        );
    }
}
