//! The per-server state and the mesh connection that deployment and upgrade share.

use super::architectures::Machine;
use super::program::Program;
use super::targets::{ExistingMesh, Target};
use crate::ask::MeshAccess;
use crate::commands::shared::servers::Reached;
use crate::context::{Context, context_file};
use crate::exit::Failure;
use crate::{operator_key, passphrase};
use std::path::Path;
use std::sync::Arc;
use stead_deploy::servers::{Host, RemoteError, Survey};
use stead_proto::state::State;

pub(crate) struct Server {
    pub(crate) target: Target,
    pub(crate) host: Host,
    pub(crate) survey: Survey,
    /// The one for its architecture.
    pub(crate) program: Arc<Program>,
    pub(crate) changed: Vec<&'static str>,
}

impl Server {
    pub(crate) fn reached(&self) -> Reached<'_> {
        Reached {
            name: &self.target.name,
            role: self.target.role,
            host: &self.host,
            runs_agent: self.survey.runs_stead(),
        }
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.survey.fact("program") != self.program.hash
    }

    pub(super) fn machine(&self) -> Machine {
        let Target { name, role, .. } = &self.target;
        Machine { name: name.clone(), role: *role, architecture: self.survey.fact("machine").into() }
    }

    /// The server with its present role. `None` if it was removed or isolated, and must get no secret.
    pub(crate) fn as_member(&self, state: Option<&State>) -> Option<Reached<'_>> {
        let Some(state) = state else { return Some(self.reached()) };
        let member = state.member_named(self.target.name.as_str())?;
        (!state.is_isolated(member.id)).then(|| Reached { role: member.role, ..self.reached() })
    }
}

pub(crate) fn context(existing: &ExistingMesh, directory: &Path) -> Result<MeshAccess, Failure> {
    let context: Context = existing.context.clone();
    let operator = operator_key::load(&context.operator_key, passphrase::of)
        .map_err(|error| Failure::Failed(format!("{}: {error}", context_file(directory).display())))?;
    Ok(MeshAccess::Network { context, operator: Arc::new(operator) })
}

/// Collects the results of a step that may have changed some servers.
pub(super) fn all<T>(results: Vec<Result<T, RemoteError>>) -> Result<Vec<T>, Failure> {
    gather(results, "The other servers are done. Run the same command again to continue.")
}

/// Collects the results of a step that precedes any change.
pub(super) fn all_before_changes<T>(results: Vec<Result<T, RemoteError>>) -> Result<Vec<T>, Failure> {
    gather(results, "Nothing was changed.")
}

fn gather<T>(results: Vec<Result<T, RemoteError>>, then: &str) -> Result<Vec<T>, Failure> {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if errors.is_empty() {
        return Ok(values);
    }
    errors.push(then.into());
    Err(Failure::Failed(errors.join("\n")))
}
