//! The ends of incidents about logins and open ports. `State::access_lines` begins them.

use crate::features::access::LoginResult;
use crate::id::NodeId;
use crate::incident_text::IncidentText;
use crate::inventory::Inventory;
use crate::state::State;

/// The closing line of an incident about logins, or `None` while the result is unknown.
pub(crate) fn login_ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    if state.site.watch.login.is_none() {
        return Some(IncidentText::LoginUnchecked);
    }
    let login = state.judge_access(node, inventory.live_reports()).login;
    (login == Some(LoginResult::Works)).then_some(IncidentText::LoginWorks)
}

/// The same for an incident about ports.
pub(crate) fn ports_ending(state: &State, inventory: &Inventory, node: NodeId) -> Option<IncidentText> {
    state.judge_access(node, inventory.live_reports()).open.map(|_| IncidentText::PortsNamed)
}
