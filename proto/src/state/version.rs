//! Raises the mesh version, and rejects data of a newer version.
//!
//! **Invariant.** The version never decreases. It rises only to one that every non-isolated member has
//! recently signed that it can read. In a mesh of version N, every release treats data that needs N + 1 as
//! unreadable.

use super::State;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::limits::READY_ENTRIES_MAX;
use crate::readiness::Readiness;
use crate::reason::Refusal;
use crate::sign::{SignError, Signed, Statement};
use alloc::{collections::BTreeMap, vec::Vec};

impl State {
    /// The statement, if its signature is valid and all members can read it.
    ///
    /// # Errors
    /// The [`SignError`] that a member on the oldest release would return.
    pub fn verify<T: Statement>(&self, signed: &Signed<T>) -> Result<T, SignError> {
        signed.verify_in(self.cluster, self.version)
    }

    /// The newest version that all trusted members can read, if `ready` has a fresh statement from each.
    #[must_use]
    pub fn readable_by_all(&self, index: u64, ready: &[Signed<Readiness>]) -> Option<MeshVersion> {
        let mut versions = BTreeMap::new();
        for signed in ready {
            // Accept any encoding version: the signer can read what it wrote.
            let Ok(word) = signed.verify(self.cluster) else { continue };
            let is_fresh = index.saturating_sub(word.applied) <= READY_ENTRIES_MAX;
            let is_own =
                self.members.get(&word.node).is_some_and(|member| member.key == signed.claimed_signer());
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
            // The same outcome as on a member that cannot decode the command.
            Some(_) | None => Err(Refusal::Unreadable),
        }
    }
}
