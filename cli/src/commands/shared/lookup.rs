//! Errors for a name that the mesh does not know.

use crate::exit::Failure;
use stead_proto::id::Name;
use stead_proto::site::backup::BackupSpec;

pub(crate) fn no_such_endpoint(state: &stead_proto::state::State, endpoint: &Name) -> Failure {
    let known: Vec<&str> = state.site.endpoints.keys().map(Name::as_str).collect();
    Failure::Usage(unknown("endpoint", endpoint.as_str(), &known))
}

pub(crate) fn no_such_node(state: &stead_proto::state::State, node: &Name) -> Failure {
    let known: Vec<&str> = state.members.values().map(|member| member.name.as_str()).collect();
    Failure::Usage(unknown("server", node.as_str(), &known))
}

pub(crate) fn backup_named<'s>(
    state: &'s stead_proto::state::State,
    name: &Name,
) -> Result<&'s BackupSpec, Failure> {
    let known: Vec<&str> = state.site.backups.keys().map(Name::as_str).collect();
    state.site.backups.get(name).ok_or_else(|| Failure::Usage(unknown("backup", name.as_str(), &known)))
}

pub(crate) fn unknown(kind: &str, name: &str, known: &[&str]) -> String {
    if known.is_empty() {
        return format!("there is no {kind} {name}: the mesh has no {kind}s");
    }
    match crate::document::nearest(name, &known.iter().copied().collect()) {
        Some(near) => format!("there is no {kind} {name}; did you mean {near}?"),
        None => format!("there is no {kind} {name}; there are: {}", known.join(", ")),
    }
}
