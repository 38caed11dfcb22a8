//! Raising the mesh version, and what members of an older release make of what is newer.
//!
//! **Invariant.** The version never falls, and rises only to what every member that is not isolated has lately signed to read. In a
//! mesh of version N whatever needs N + 1 is treated by every release as one treats it that cannot read it.

use super::State;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::limits::READY_ENTRIES_MAX;
use crate::readiness::Readiness;
use crate::reason::Refusal;
use crate::sign::{SignError, Signed, Statement};
use alloc::{collections::BTreeMap, vec::Vec};

impl State {
    /// The statement, if its signature holds and all members can read it.
    ///
    /// # Errors
    /// [`SignError`], as a member of the oldest release would come to it.
    pub fn verify<T: Statement>(&self, signed: &Signed<T>) -> Result<T, SignError> {
        signed.verify_in(self.cluster, self.version)
    }

    /// The version that all members read, if each of them is among those who say so.
    #[must_use]
    pub fn readable_by_all(&self, index: u64, ready: &[Signed<Readiness>]) -> Option<MeshVersion> {
        let mut versions = BTreeMap::new();
        for signed in ready {
            // In whatever version it is written: who signed it reads it.
            let Ok(word) = signed.verify(self.cluster) else { continue };
            let is_fresh = index.saturating_sub(word.applied) <= READY_ENTRIES_MAX;
            let is_own = self.members.get(&word.node).is_some_and(|it| it.key == signed.claimed_signer());
            if is_fresh && is_own {
                versions.insert(word.node, word.version);
            }
        }
        let all: Option<Vec<MeshVersion>> = self.trusted().map(|node| versions.get(&node).copied()).collect();
        all?.into_iter().min()
    }

    pub(super) fn raise(&mut self, index: u64, ready: &[Signed<Readiness>]) -> Result<Outcome, Refusal> {
        match self.readable_by_all(index, ready) {
            Some(version) if version > self.version => {
                self.version = version;
                Ok(Outcome::Done)
            }
            // What a member says that cannot read the command.
            Some(_) | None => Err(Refusal::Unreadable),
        }
    }
}
