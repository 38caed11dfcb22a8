//! Has a [helper](crate::companion::helper) read what another server answers to a check. If the helper fails, nothing was seen.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_proto::outside::{Front, HostKey, Question, Ssh};
use stead_proto::roster::bounded_text;
use stead_proto::service::StatusRange;
use tokio::time::timeout;

use super::CHECK_TIMEOUT;
use crate::companion::helper::{self, Kind, Service};

/// Longer than an SSH check of the most addresses.
const ANSWER_WITHIN: Duration = Duration::from_secs(120);

static HELPER: Service = Service::new(Kind::Checks);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Check {
    Ssh(Vec<SocketAddr>, Option<HostKey>),
    Front(SocketAddr, #[serde(with = "SentQuestion")] Question),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Seen {
    Ssh(Option<Ssh>, Option<IpAddr>),
    Front(#[serde(with = "SentFront")] Front),
    Nothing,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Question")]
enum SentQuestion {
    Page { path: String, host: Option<String>, expect: StatusRange },
    Certificate { name: String },
    Open,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Front")]
enum SentFront {
    AsExpected,
    Other(String),
    Closed,
    Nothing,
}

pub(super) async fn ssh_server(at: Vec<SocketAddr>, known: Option<HostKey>) -> (Option<Ssh>, Option<IpAddr>) {
    if let Seen::Ssh(shown, at) = delegate(Check::Ssh(at, known)).await { (shown, at) } else { (None, None) }
}

pub(super) async fn front(at: SocketAddr, question: Question) -> Front {
    match delegate(Check::Front(at, question)).await {
        Seen::Front(Front::Other(what)) => Front::Other(bounded_text(&what)),
        Seen::Front(front) => front,
        Seen::Ssh(..) | Seen::Nothing => Front::Nothing,
    }
}

pub(crate) fn answer_in_helper(check: Check) -> Seen {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build();
    runtime.map_or(Seen::Nothing, |runtime| runtime.block_on(run(check)))
}

async fn delegate(check: Check) -> Seen {
    if helper::is_enabled() {
        // Not a thread of the runtime, which the agent's end would wait for.
        let (sent, (sender, answer)) = (check.clone(), tokio::sync::oneshot::channel());
        let _ = std::thread::Builder::new()
            .name("stead-check".into())
            .spawn(move || sender.send(HELPER.call(&sent, ANSWER_WITHIN)).is_ok());
        match answer.await {
            Ok(Some(Ok(seen))) => return seen,
            Ok(Some(Err(_))) | Err(_) => return Seen::Nothing,
            Ok(None) => {}
        }
    }
    run(check).await
}

async fn run(check: Check) -> Seen {
    match check {
        Check::Ssh(at, known) => {
            let (shown, at) = super::ssh_server(&at, known).await;
            Seen::Ssh(shown, at)
        }
        Check::Front(at, question) => timeout(CHECK_TIMEOUT, super::front::visit(at, &question))
            .await
            .map_or(Seen::Nothing, Seen::Front),
    }
}
