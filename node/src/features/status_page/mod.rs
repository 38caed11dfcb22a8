//! The status page and its Atom feed, which every node serves on the port of `[status]`.
//!
//! **Invariant.** Requests are answered from prepared bytes, so visitors cause no work in the event loop.

mod render;
mod view;

pub use crate::base::text::uuid;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::admin::Status;
use stead_proto::features::status_page::spec::StatusPageSpec;
use stead_proto::incident::IncidentKind;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::features::{Context, blocking};
use crate::holding::{self, ChosenBy, Response, Responses, TlsKeys};
use crate::service;
use render::Files;
use view::View;

const REFRESH_EVERY: Duration = Duration::from_secs(2);
/// The timeout of the `publish` command, and the pause after a failure.
const PUBLISH_WITHIN: Duration = Duration::from_secs(60);

/// Runs until the agent ends.
pub(crate) async fn run(context: Context, keys: TlsKeys) {
    let (publication, published) = watch::channel(None);
    let directory = context.run_dir.join("status");
    tokio::join!(serve(context, keys, publication), publish(&directory, published));
}

async fn serve(
    mut context: Context,
    keys: TlsKeys,
    publication: watch::Sender<Option<(Vec<String>, Files)>>,
) {
    let (responses, mut servers) = (watch::Sender::new(responses_of(&Files::default())), JoinSet::new());
    let (mut bound, mut warned) = (None, None);
    loop {
        let is_open = bound.is_some();
        let state = context.state_where(|state| is_open || state.site.status.is_some()).await;
        if let Some((spec, status)) = state.site.status.as_ref().zip(context.status().await) {
            let files = render::files(spec, &View::of(&status));
            responses.send_replace(responses_of(&files));
            let next = publishes(spec, &status).then(|| (spec.publish.clone(), files));
            publication.send_if_modified(|last| std::mem::replace(last, next.clone()) != next);
        }
        let wanted = state.site.status.as_ref().map(|spec| spec.port);
        if wanted != bound || servers.try_join_next().is_some() {
            servers.shutdown().await;
            let listening = match wanted {
                Some(port) => listen(port, &keys, &responses, &mut servers).await,
                None => Ok(()),
            };
            bound = wanted.filter(|_| listening.is_ok());
            if let (Err(error), true) = (listening, std::mem::replace(&mut warned, wanted) != wanted) {
                tracing::warn!(%error, "cannot serve the status page: is the port of [status] in use?");
            }
        }
        context.pause(Some(REFRESH_EVERY)).await;
    }
}

async fn listen(
    port: u16,
    keys: &TlsKeys,
    responses: &watch::Sender<Arc<Responses>>,
    servers: &mut JoinSet<()>,
) -> std::io::Result<()> {
    servers.spawn(
        holding::serve_at(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)), keys, responses.subscribe())
            .await?,
    );
    match holding::serve_at(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), keys, responses.subscribe())
        .await
    {
        Ok(server) => drop(servers.spawn(server)),
        Err(error) => tracing::debug!(%error, "no status page over IPv6"),
    }
    Ok(())
}

/// The first node that is neither lost nor isolated publishes. One that has lost the others does not know the state.
fn publishes(spec: &StatusPageSpec, status: &Status) -> bool {
    let state = &status.state;
    let first = state.trusted().find(|node| state.incidents.open(&IncidentKind::NodeLost(*node)).is_none());
    !spec.publish.is_empty() && status.leader_fresh && first == Some(status.node)
}

async fn publish(directory: &Path, mut publications: watch::Receiver<Option<(Vec<String>, Files)>>) {
    while publications.changed().await.is_ok() {
        let Some((mut command, files)) = publications.borrow_and_update().clone() else { continue };
        let (begun, into) = (Instant::now(), directory.to_owned());
        command.push(directory.display().to_string());
        let published = match blocking(move || files.write(&into)).await {
            Ok(()) => service::run_to_end(&command, PUBLISH_WITHIN).await,
            Err(error) => Err(error.into()),
        };
        if let Err(why) = published {
            tracing::warn!(%why, "cannot publish the status page; trying again in a minute");
            tokio::time::sleep_until(begun + PUBLISH_WITHIN).await;
            publications.mark_changed();
        }
    }
}

fn responses_of(files: &Files) -> Arc<Responses> {
    let headers = "Cache-Control: max-age=10\r\nContent-Security-Policy: default-src 'none'; style-src 'unsafe-inline'\r\n";
    let page = Response::new("200 OK", headers, "text/html", &files.page);
    let feed = Response::new("200 OK", headers, "application/atom+xml", &files.feed);
    let named = ["", "status", render::PAGE]
        .map(|name| (name.into(), page.clone()))
        .into_iter()
        .chain([(render::FEED.into(), feed)]);
    let other = Response::new("404 Not Found", headers, "text/plain", "Not found\n");
    Arc::new(Responses { by: ChosenBy::FileName, named: named.collect(), other })
}
