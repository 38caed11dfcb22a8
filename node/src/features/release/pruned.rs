//! Gives a standby back what `docker system prune` takes from it: the stopped containers, their images and their networks.
//!
//! **Invariant.** It only adds what is missing, and images only from the approved release.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_proto::features::release::listing::Listing;
use stead_proto::features::release::scope::Scope;
use stead_proto::id::NodeId;
use stead_proto::state::State;

use super::scans::in_background;
use super::store::Store;
use super::{Error, Server, definitions, image_archive, system};
use crate::base::container_definition::DIRECTORY;
use crate::log_events;

const LOOK_EVERY: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(120);
/// The names of the networks that Compose would not make again, as of when no container was missing.
const NETWORKS: &str = "networks";

pub(super) async fn run(server: &Server) {
    let (mut context, me) = (server.context.clone(), server.context.me);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let state = context
            .state_where(|state| state.releases.approved.is_some() && !containers(state, me).is_empty())
            .await;
        let store = server.store.clone();
        if !state.is_syncing()
            && let Err(error) = in_background(async move || restore(&store, &state, me).await).await
        {
            tracing::warn!(event = %log_events::SYNC_FAILED, %error, "cannot make sure that this standby has its containers");
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

/// Those that wait here for a takeover. On the holder, the operator may be making them anew.
fn containers(state: &State, me: NodeId) -> Vec<&str> {
    let waiting = state.plans.iter().filter(|(name, plan)| {
        state.site.starts_once(name) && plan.seats.iter().skip(1).any(|seat| seat.node == me)
    });
    waiting.flat_map(|(name, _)| state.site.containers_of(name)).collect()
}

async fn restore(store: &Store, state: &State, me: NodeId) -> Result<(), Error> {
    // A prune takes the containers first, so these are still all if the next list is.
    let networks = external_networks().await?;
    let present = system::run("docker", ["ps", "--all", "--format={{.Names}}"]).await?;
    let known: BTreeSet<String> = store.read(NETWORKS)?.unwrap_or_default();
    if containers(state, me).iter().all(|name| present.lines().any(|line| line == *name)) {
        return if networks == known { Ok(()) } else { store.write(NETWORKS, &networks) };
    }
    let Some((scope, release)) = Scope::of(&state.site).zip(state.releases.approved) else { return Ok(()) };
    if scope.spec.reload.is_none() && !scope.has(DIRECTORY.as_bytes()) {
        return Ok(());
    }
    let (_, wanted) = store.permitted_listing(&state.site, release)?;
    load_missing_images(store, &wanted).await?;
    for name in known.difference(&networks) {
        system::run("docker", ["network", "create", "--", name]).await?;
    }
    let reload = scope.spec.reload.as_ref().map(|reload| reload.command()).unwrap_or_default();
    if let Some((program, arguments)) = reload.split_first() {
        system::run(program, arguments.iter().map(String::as_str).collect::<Vec<_>>()).await?;
    }
    definitions::make_containers(&state.site).await?;
    tracing::info!(event = %log_events::RELEASE_INSTALLED, order = release.index, "made the missing containers again");
    Ok(())
}

async fn external_networks() -> Result<BTreeSet<String>, Error> {
    let format = r#"--format={{if not (.Label "com.docker.compose.network")}}{{.Name}}{{end}}"#;
    let names = system::run("docker", ["network", "ls", "--filter=type=custom", format]).await?;
    Ok(names.split_whitespace().map(String::from).collect())
}

async fn load_missing_images(store: &Store, wanted: &Listing) -> Result<(), Error> {
    for (name, image) in &wanted.images {
        if system::find_image(name).await?.is_some() {
            continue;
        }
        let archive = store.path_of(&image.archive.ok_or(Error::Foreign)?.digest);
        image_archive::check(&archive, name)?;
        system::load_image(&archive).await?;
        let loaded = system::images(&[name.clone()].into()).await?;
        if loaded.get(name).is_none_or(|loaded| loaded.digest != image.digest) {
            return system::name_image(name, None).await.and(Err(Error::Foreign));
        }
    }
    Ok(())
}
