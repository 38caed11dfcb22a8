//! Server addresses. An operator sets them on admission. Afterwards they follow what the peers observe.
//!
//! **Invariant.** An address changes only if enough peers to include an honest one have signed that the
//! server is connected from the new address and shows its SSH host key there, and none sees it at an old one.
//! A stolen node key alone changes nothing. The old address is dropped, because another host may have it now.

use super::State;
use crate::codec::versions::MeshVersion;
use crate::command::Outcome;
use crate::evidence;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::sign::Signed;
use core::net::{IpAddr, SocketAddr};

impl State {
    /// Whether the mesh version supports address changes.
    #[must_use]
    pub fn knows_new_addresses(&self) -> bool {
        self.version >= MeshVersion(2)
    }

    /// Counts the other voters of the electorate that see `node` and its host key at the new `address`.
    /// Returns 0 if any of them sees it at an address in the roster.
    #[must_use]
    pub fn count_new_address<'a>(
        &self,
        reports: impl IntoIterator<Item = &'a Report>,
        node: NodeId,
        address: IpAddr,
    ) -> usize {
        let judges = self.electorate().voters;
        let sees = |report: &Report| {
            let reach = report.reach_of(node)?;
            let at = reach.at.filter(|_| report.from != node && judges.contains_key(&report.from))?;
            Some((*reach, at))
        };
        let key = self.host_keys.get(&node);
        let mut count = 0;
        for (reach, at) in reports.into_iter().filter_map(sees) {
            if self.members.get(&node).is_some_and(|member| member.has_address(at)) {
                return 0;
            }
            let shown_at = reach.looked.and_then(|looked| looked.at);
            let is_it = key.is_some() && reach.host_key().as_ref() == key && shown_at == Some(address);
            count += usize::from(at == address && is_it);
        }
        count
    }

    pub(super) fn learn_address(
        &mut self,
        index: u64,
        node: NodeId,
        address: IpAddr,
        reports: &[Signed<Report>],
    ) -> Result<Outcome, Refusal> {
        let verified = evidence::verified(self, reports);
        let unix_ms = verified.values().map(|report| report.unix_ms).max().unwrap_or_default();
        let (seen, needed) =
            (self.count_new_address(verified.values(), node, address), self.confirmations_needed());
        let member = self.members.get_mut(&node).ok_or(Reason::NoSuchNode { node })?;
        if seen < needed {
            return Err(Reason::AddressUnseen { seen, needed }.into());
        }
        let port = member.addresses.first().map_or(0, SocketAddr::port);
        member.addresses = alloc::vec![SocketAddr::new(address, port)];
        let moved = IncidentText::AddressChanged { node: member.name.clone(), address };
        self.note(index, &IncidentKind::Roster, unix_ms, moved);
        Ok(Outcome::Done)
    }
}
