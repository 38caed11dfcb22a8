//! The expected SSH host keys of the nodes.
//!
//! The first key is the one that the peers see (trust on first use, as in `ssh`). After that only an operator
//! can change it.
//!
//! **Invariant.** A first key is confirmed by the signatures of enough peers to include an honest one.

use super::State;
use crate::command::Outcome;
use crate::evidence;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::isolation::Sanction;
use crate::outside::HostKey;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::Operator;
use crate::sign::Signed;

impl State {
    /// Counts the other voters of the electorate whose reports show `key` for `node`.
    #[must_use]
    pub fn count_host_key<'a>(
        &self,
        reports: impl IntoIterator<Item = &'a Report>,
        node: NodeId,
        key: HostKey,
    ) -> usize {
        let judges = self.electorate().voters;
        let sees = |report: &&Report| {
            let mut reach = report.reach.iter();
            report.from != node
                && judges.contains_key(&report.from)
                && reach.any(|(peer, reach)| *peer == node && reach.host_key() == Some(key))
        };
        reports.into_iter().filter(sees).count()
    }

    /// How many peers must confirm a first host key or a new address.
    #[must_use]
    pub fn confirmations_needed(&self) -> usize {
        self.electorate().threshold(Sanction::Isolate)
    }

    pub(super) fn learn_host_key(
        &mut self,
        node: NodeId,
        key: HostKey,
        reports: &[Signed<Report>],
    ) -> Result<Outcome, Refusal> {
        if !self.members.contains_key(&node) {
            return Err(Reason::NoSuchNode { node }.into());
        }
        if self.host_keys.contains_key(&node) {
            return Err(Reason::HostKeyKnown { node: self.name_of(node) }.into());
        }
        let verified = evidence::verified(self, reports);
        let (seen, needed) = (self.count_host_key(verified.values(), node, key), self.confirmations_needed());
        if seen < needed {
            return Err(Reason::HostKeyUnseen { seen, needed }.into());
        }
        self.host_keys.insert(node, key);
        Ok(Outcome::Done)
    }

    pub(super) fn accept_host_key(
        &mut self,
        index: u64,
        node: NodeId,
        key: HostKey,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if !self.members.contains_key(&node) {
            return Err(Reason::NoSuchNode { node }.into());
        }
        self.host_keys.insert(node, key);
        let accepted = IncidentText::HostKeyAccepted { by: by.name.clone(), key, node: self.name_of(node) };
        self.note(index, &IncidentKind::HostKey(node), unix_ms, accepted);
        Ok(Outcome::Done)
    }
}
