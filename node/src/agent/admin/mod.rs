//! Answers operator requests: over QUIC, over the local socket (root), or forwarded by a peer.
//!
//! **Invariant.** Only a signature authorises a change, never the connection. An operator command enters the
//! log with its signature, and `apply` validates it on every node. Commands with an unknown key, a bad
//! signature or a used serial number never reach the log, so outsiders cannot fill it.

mod forecast;
pub(super) mod recovery;
pub(super) mod socket;
pub(super) mod submission;

use std::sync::Arc;
use std::time::Duration;

use stead_proto::admin::{Answer, FallbackSeen, Request};
use stead_proto::codec::versions::MeshVersion;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Observation};
use stead_proto::recovery::Part;
use stead_proto::site::tokens::TokenUse;
use stead_proto::state::State;
use tokio::sync::{mpsc, oneshot, watch};

use super::event_loop::event_queue::StatusQuery;
use super::peers::carrier::Carrier;
use super::peers::rpc;
use super::stored::history::HistoryFile;
use crate::consensus::Consensus;
use crate::features::{self, Links};
use crate::metrics;

const STATUS_DEADLINE: Duration = Duration::from_secs(2);
/// A change of a challenge is several requests to a DNS service.
const CHALLENGE_DEADLINE: Duration = Duration::from_secs(60);

/// A request's origin, which decides whether it may be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Requester {
    /// An operator, or root on this machine.
    Operator,
    /// A peer forwarded the request, so it is not forwarded again.
    Peer(NodeId),
}

/// The handler for admin requests.
#[derive(Clone)]
pub(super) struct Admin {
    pub(super) me: NodeId,
    pub(super) consensus: Arc<Consensus>,
    pub(super) carrier: Arc<dyn Carrier>,
    pub(super) state: watch::Receiver<Arc<State>>,
    pub(super) queries: mpsc::Sender<StatusQuery>,
    pub(super) events: mpsc::Sender<Event>,
    /// The encoded genesis.
    pub(super) genesis: Arc<[u8]>,
    /// Each component's fallback level, published by the flood monitor.
    pub(super) levels: watch::Receiver<Vec<FallbackSeen>>,
    pub(super) vendor: String,
    pub(super) history_file: HistoryFile,
    /// Receives this node's role in a recovery, which makes the agent restart.
    pub(super) recoveries: mpsc::Sender<Part>,
    pub(super) links: Links,
    pub(super) data_dir: std::path::PathBuf,
}

impl Admin {
    pub(super) async fn answer(&self, requester: Requester, request: Request) -> Answer {
        match request {
            Request::Status => self.status().await,
            Request::StatusOf(node) if node == self.me => self.status().await,
            Request::StatusOf(node) if requester == Requester::Operator => {
                let passed =
                    rpc::forward(&*self.carrier, node, &Request::Status, self.version(), STATUS_DEADLINE);
                passed.await.unwrap_or_else(|error| unavailable(format!("{node} does not answer: {error}")))
            }
            Request::StatusOf(node) => unavailable(format!("this node is not {node}")),
            Request::Genesis => Answer::Genesis(self.genesis.to_vec()),
            Request::History(since_unix_ms) => Answer::History(self.history_file.since(since_unix_ms)),
            Request::Submit(signed) => self.submit(requester, signed).await,
            Request::Witness(signed) if requester != Requester::Operator => {
                self.track_and_submit(signed).await
            }
            Request::Witness(_) => unavailable("only nodes may send this request".into()),
            Request::Snapshots(backup) => {
                Answer::Snapshots(self.links.snapshots.borrow().get(&backup).cloned().unwrap_or_default())
            }
            Request::Survey(installation) if requester == Requester::Operator => {
                let cluster = self.state.borrow().cluster;
                let survey = Box::pin(crate::features::database::survey(&installation, cluster)).await;
                survey.map_or_else(|error| unavailable(error.to_string()), Answer::Survey)
            }
            Request::Inspect if requester == Requester::Operator => {
                let host = self.links.findings.clone();
                let inspection = tokio::task::spawn_blocking(move || Box::new(host.inspect())).await;
                inspection.map_or_else(|error| unavailable(error.to_string()), Answer::Inspection)
            }
            Request::Forecast if requester == Requester::Operator => {
                let state = self.state.borrow().clone();
                let forecast = Box::pin(forecast::of(self.me, self.data_dir.clone(), state)).await;
                if let Ok(forecast) = &forecast {
                    // `stead status` then says the same.
                    let _ =
                        self.events.try_send(Observation::Unaccounted(forecast.unaccounted.clone()).into());
                }
                forecast.map_or_else(
                    |error| unavailable(error.to_string()),
                    |forecast| Answer::Forecast(Box::new(forecast)),
                )
            }
            Request::Release(other) if requester == Requester::Operator => {
                let comparison = self.links.comparisons.compare_with(other).await.map(Box::new);
                comparison.map_or_else(
                    || unavailable("this node cannot compare releases now".into()),
                    Answer::Release,
                )
            }
            Request::Undo(name, undo) if requester == Requester::Operator => {
                let data_dir = self.data_dir.clone();
                let preview = tokio::task::spawn_blocking(move || {
                    features::files::preview_undo(&data_dir, &name, undo)
                })
                .await;
                preview.map_or_else(|error| unavailable(error.to_string()), Answer::Undo)
            }
            Request::UseToken(certificate, wanted) => {
                let (uses, state) = (self.links.token_uses.clone(), self.state.borrow().clone());
                let (Requester::Peer(peer), true) = (requester, state.token_server() == Some(self.me)) else {
                    return unavailable(
                        "only nodes may send this request, and only to the token server".into(),
                    );
                };
                match tokio::task::spawn_blocking(move || uses.grant(&state, peer, &certificate, wanted))
                    .await
                {
                    Ok(used) => {
                        used.map_or_else(|failure| unavailable(failure.to_string()), Answer::TokenUsed)
                    }
                    Err(error) => unavailable(error.to_string()),
                }
            }
            Request::Secrets => {
                let Requester::Peer(peer) = requester else {
                    return unavailable("only nodes may send this request".into());
                };
                let (me, state) = (self.me, self.state.borrow().clone());
                let files =
                    features::blocking(move || features::rebuild::secrets::hand_over(&state, me, peer)).await;
                files.map_or_else(|error| unavailable(error.to_string()), Answer::Secrets)
            }
            Request::Restrictions => {
                if !matches!(requester, Requester::Peer(_)) {
                    return unavailable("only nodes may send this request".into());
                }
                let published = self.links.restrictions.borrow().clone();
                published.map_or_else(
                    || unavailable("this node has only just started".into()),
                    Answer::Restrictions,
                )
            }
            Request::Survey(_)
            | Request::Inspect
            | Request::Forecast
            | Request::Release(_)
            | Request::Undo(..) => unavailable("only operators may send this request".into()),
            Request::Remains => self.log_summary(),
            Request::Recover(signed) => self.recover(signed).await,
        }
    }

    /// For tasks that ask this node for its status, or a peer for anything.
    pub(super) fn asker(&self) -> features::Ask {
        let admin = self.clone();
        Arc::new(move |node, request| {
            let admin = admin.clone();
            Box::pin(async move {
                if node == admin.me {
                    return admin.status().await;
                }
                let asks_service = matches!(request, Request::UseToken(_, TokenUse::Challenge { .. }));
                let within = if asks_service { CHALLENGE_DEADLINE } else { STATUS_DEADLINE };
                let passed = rpc::forward(&*admin.carrier, node, &request, admin.version(), within);
                passed.await.unwrap_or_else(|error| unavailable(error.to_string()))
            })
        })
    }

    /// The version that all members can read.
    pub(super) fn version(&self) -> MeshVersion {
        self.state.borrow().version
    }

    /// This node's metrics, or `None` while the agent is busy.
    pub(super) async fn metrics(&self) -> Option<String> {
        match self.status().await {
            Answer::Status(status) => Some(metrics::of_node(&status)),
            Answer::Committed { .. }
            | Answer::Refused(_)
            | Answer::Unavailable { .. }
            | Answer::Genesis(_)
            | Answer::Remains(_)
            | Answer::Recovers(_)
            | Answer::History(_)
            | Answer::Snapshots(_)
            | Answer::Inspection(_)
            | Answer::Forecast(_)
            | Answer::Secrets(_)
            | Answer::Release(_)
            | Answer::Undo(_)
            | Answer::TokenUsed(_)
            | Answer::Restrictions(_)
            | Answer::Survey(_) => None,
        }
    }

    pub(super) async fn status(&self) -> Answer {
        let (reply, answer) = oneshot::channel();
        let asked = self.queries.try_send(StatusQuery { reply });
        let answer = tokio::time::timeout(STATUS_DEADLINE, answer);
        match (asked, answer.await) {
            (Ok(()), Ok(Ok(mut status))) => {
                status.transport = self.carrier.seen();
                status.rungs = self.levels.borrow().clone();
                status.rungs.extend_from_slice(&self.links.missing_files.borrow());
                status.rungs.extend(crate::features::files::sandbox_fallback(&status.own));
                status.rungs.extend(self.links.comparisons.incomplete(&status.own));
                status.vendor.clone_from(&self.vendor);
                Answer::Status(status)
            }
            (Ok(()) | Err(_), _) => unavailable("the agent is busy".into()),
        }
    }
}

pub(super) fn unavailable(why: String) -> Answer {
    Answer::Unavailable { why, unknown: false }
}
