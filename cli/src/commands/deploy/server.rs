//! What `deploy` and its upgrade know of a server, and how they reach the mesh.

use crate::ask::Way;
use crate::context::Context;
use crate::deployment::{Begun, Target, context_file};
use crate::exit::Failure;
use crate::{operator_key, passphrase};
use std::path::Path;
use std::sync::Arc;
use stead_deploy::servers::{Host, Survey};

/// A server at work.
pub(crate) struct Server {
    pub(crate) target: Target,
    pub(crate) host: Host,
    pub(crate) survey: Survey,
    pub(crate) changed: Vec<&'static str>,
    /// Tokens that the site needs and that are not there.
    pub(crate) missing: Vec<String>,
}

pub(crate) fn context(begun: &Begun, directory: &Path) -> Result<Way, Failure> {
    let context: Context = begun.context.clone();
    let operator = operator_key::load(&context.operator_key, passphrase::of)
        .map_err(|error| Failure::Failed(format!("{}: {error}", context_file(directory).display())))?;
    Ok(Way::Network { context, operator: Arc::new(operator) })
}
