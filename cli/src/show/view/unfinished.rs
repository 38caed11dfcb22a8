//! What a deployment has left for the operator to do.

use crate::agreement::{Agreement, node_name};
use crate::words::{list, terminal_safe};
use std::collections::BTreeMap;
use stead_proto::state::State;

/// The first line of each version of the site that `stead deploy` applies on the way to the operator's file.
pub(crate) const INTERIM_SITE: &str =
    "# An interim version of `stead deploy`. It lacks a part of your site file, such as the firewall.\n";

/// The same for `stead protect`.
pub(crate) const PROTECT_SITE: &str =
    "# An interim version of `stead protect`. Run that command again to go on.\n";

/// Whether the first deployment has not yet applied the whole site file.
pub(crate) fn is_interim(state: &State) -> bool {
    state.site_history.last().is_some_and(|newest| newest.text.starts_with(INTERIM_SITE))
}

/// For `stead away`, because `stead protect` waits for a healthy mesh on its way.
pub(crate) fn is_being_protected(state: &State) -> bool {
    state.site_history.last().is_some_and(|newest| newest.text.starts_with(PROTECT_SITE))
}

pub(crate) fn interim_site(agreement: &Agreement<'_>) -> Option<String> {
    agreement.state().filter(|state| is_interim(state)).map(|_| {
        "The first deployment has not applied all of your site file, and the firewall is off. Run `stead deploy` \
         again, or `stead apply` with that file."
            .into()
    })
}

/// Whether a server lacks a secret file, or the deployment has stopped, perhaps for lack of a package.
pub(crate) fn lacks_supplies(agreement: &Agreement<'_>) -> bool {
    agreement.state().is_some_and(is_interim) || !missing_files(agreement).is_empty()
}

/// One line for each token or password file that some servers lack.
pub(super) fn missing_files(agreement: &Agreement<'_>) -> Vec<String> {
    let mut servers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in agreement.answers.keys() {
        let parts = agreement.status_of(*node).into_iter().flat_map(|status| &status.rungs);
        for part in parts.filter(|part| part.part == stead_node::MISSING_FILE_PART) {
            servers.entry(&part.remedy).or_default().push(node_name(agreement, *node));
        }
    }
    servers.iter().map(|(remedy, names)| format!("On {}, {}.", list(names), terminal_safe(remedy))).collect()
}
