//! The per-server state and the mesh connection that deployment and upgrade share.

use super::targets::{ExistingMesh, Target, context_file};
use crate::ask::MeshAccess;
use crate::context::Context;
use crate::exit::Failure;
use crate::{operator_key, passphrase};
use std::path::Path;
use std::sync::Arc;
use stead_deploy::servers::{Host, Survey};

pub(crate) struct Server {
    pub(crate) target: Target,
    pub(crate) host: Host,
    pub(crate) survey: Survey,
    pub(crate) changed: Vec<&'static str>,
    /// Token files that the server needs and does not have yet.
    pub(crate) missing: Vec<String>,
}

pub(crate) fn context(existing: &ExistingMesh, directory: &Path) -> Result<MeshAccess, Failure> {
    let context: Context = existing.context.clone();
    let operator = operator_key::load(&context.operator_key, passphrase::of)
        .map_err(|error| Failure::Failed(format!("{}: {error}", context_file(directory).display())))?;
    Ok(MeshAccess::Network { context, operator: Arc::new(operator) })
}
