//! Errors for a name or an ID that the mesh does not know.

use crate::exit::Failure;
use stead_proto::features::backup::spec::BackupSpec;
use stead_proto::id::Name;
use stead_proto::incident::Incident;
use stead_proto::state::State;

pub(crate) fn incident(state: &State, id: u64) -> Result<&Incident, Failure> {
    let missing = || Failure::Failed(format!("there is no incident {id}; `stead incidents` lists all"));
    state.incidents.get(id).ok_or_else(missing)
}

pub(crate) fn no_such_endpoint(state: &State, endpoint: &Name) -> Failure {
    let known: Vec<&str> = state.site.endpoints.keys().map(Name::as_str).collect();
    Failure::Usage(unknown("endpoint", endpoint.as_str(), &known))
}

pub(crate) fn no_such_node(state: &State, node: &Name) -> Failure {
    let known: Vec<&str> = state.members.values().map(|member| member.name.as_str()).collect();
    Failure::Usage(unknown("server", node.as_str(), &known))
}

/// `None` for the offsite backup.
pub(crate) fn backup_named<'s>(
    state: &'s stead_proto::state::State,
    name: &Name,
) -> Result<Option<&'s BackupSpec>, Failure> {
    let known = state.site.backup_names();
    if !known.contains(name) {
        return Err(Failure::Usage(unknown(
            "backup",
            name.as_str(),
            &Vec::from_iter(known.iter().map(Name::as_str)),
        )));
    }
    Ok(state.site.backups.get(name))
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
