//! Installs the keys with which the servers log in to each other, if the site has `login` under `[watch]`.

use super::server::Server;
use super::targets::ExistingMesh;
use crate::agreement::Agreement;
use crate::ask::{MeshAccess, query_all};
use crate::output::note;
use futures_util::future::join_all;
use std::time::Duration;
use stead_deploy::servers::steps::{self, Change};
use stead_deploy::servers::{Host, RemoteError};
use stead_proto::features::access::authorized_key_options;
use stead_proto::id::Name;
use stead_proto::state::State;

const ASK_WITHIN: Duration = Duration::from_millis(1_500);

/// Goes by the genesis until the agents run, so that no login is tried before its key is there.
pub(super) async fn install(
    servers: &mut [Server],
    mesh: &ExistingMesh,
    access: &MeshAccess,
) -> Vec<Result<(), RemoteError>> {
    let state = if servers.iter().any(|server| server.survey.runs_stead()) {
        Agreement::of(&query_all(access, ASK_WITHIN).await).state().cloned()
    } else {
        Some(State::begin(mesh.context.cluster, &mesh.genesis))
    };
    let Some(state) = state else { return Vec::new() };
    join_all(servers.iter_mut().map(|server| install_on(server, &state))).await
}

pub(super) async fn install_on(server: &mut Server, state: &State) -> Result<(), RemoteError> {
    if authorize(&server.target.name, &server.host, state).await? == Change::Made {
        server.changed.push("login keys");
    }
    Ok(())
}

pub(super) async fn authorize(name: &Name, host: &Host, state: &State) -> Result<Change, RemoteError> {
    let Some(user) = &state.site.watch.login else { return Ok(Change::None) };
    let lines = state.login_keys().join("\n") + "\n";
    let change = steps::authorize(host, user, &authorized_key_options(), &lines).await?;
    if change == Change::Made {
        note(&format!("{name}: installed the keys of the login checks for {user}"));
    }
    Ok(change)
}
