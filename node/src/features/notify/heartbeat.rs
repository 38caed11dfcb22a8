//! Pings the outside monitors while the site works.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use stead_proto::features::notify::Secret;
use stead_proto::features::notify::heartbeat::sender;
use stead_proto::id::Name;
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use tokio::time::Instant;
use ureq::http::StatusCode;

use super::{DELIVER_WITHIN, secret};
use crate::base::{secret_file, web};
use crate::features::Context;

/// How soon a ping follows a takeover, a repair, or one that has failed.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// No message contains the URL.
#[derive(Debug, thiserror::Error)]
enum PingError {
    #[error(transparent)]
    Url(#[from] secret_file::Error),
    #[error(transparent)]
    Request(#[from] web::Error),
    #[error("the monitor answered {0}")]
    Refused(StatusCode),
    #[error("no answer in time")]
    Timeout,
}

pub(crate) async fn run(mut context: Context) {
    let (mut due, mut results) = (BTreeMap::<Name, Instant>::new(), BTreeMap::new());
    loop {
        let me = context.me;
        let state = context
            .state_where(|state| {
                !results.is_empty() || (state.is_server(me) && !state.site.heartbeats.is_empty())
            })
            .await;
        let (heartbeats, before) = (&state.site.heartbeats, results.clone());
        let is_sender = context
            .status()
            .await
            .is_some_and(|status| sender(&state.site, &status.fresh_reports()) == Some(me));
        results.retain(|name, _| is_sender && heartbeats.contains_key(name));
        due.retain(|name, _| heartbeats.contains_key(name));
        let now = Instant::now();
        let is_due = |name: &Name| {
            is_sender && (!results.contains_key(name) || due.get(name).is_none_or(|due| *due <= now))
        };
        let pings = heartbeats.iter().filter(|(name, _)| is_due(name));
        for (name, heartbeat, result) in
            join_all(pings.map(async |(name, it)| (name, it, ping(it.url.clone()).await))).await
        {
            if result.is_ok() {
                // Early rather than late, because the monitor counts the delay.
                due.insert(
                    name.clone(),
                    now + Duration::from_millis(heartbeat.every_ms.into()).saturating_sub(LOOK_EVERY),
                );
            }
            results.insert(name.clone(), result.err().map(|why| bounded_text(&why.to_string())));
        }
        if results != before {
            context.publish(Observation::Pings(results.clone())).await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

async fn ping(url: Secret) -> Result<(), PingError> {
    let sent = tokio::task::spawn_blocking(move || {
        let url = secret::read(&url)?;
        let answer = web::client(DELIVER_WITHIN).get(url.as_str()).call();
        let status = answer.map_err(|error| web::Error::Unreachable(web::reason(&error)))?.status();
        if status.is_success() { Ok(()) } else { Err(PingError::Refused(status)) }
    });
    // The system's resolver has no deadline.
    let ended = tokio::time::timeout(2 * DELIVER_WITHIN, sent).await.ok().and_then(Result::ok);
    ended.unwrap_or(Err(PingError::Timeout))
}
