//! Runs the core's slow tasks, such as proposals, elections, membership changes and holding pages.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stead_proto::codec;
use stead_proto::command::{Command, Outcome};
use stead_proto::dns::Dns;
use stead_proto::features::access::AccessCheck;
use stead_proto::features::fence::FenceOrder;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::features::notify::{Notification, Undelivered};
use stead_proto::features::pages::fetch::{Fetch, Fetched};
use stead_proto::id::{Digest, NodeId};
use stead_proto::lease::tiebreaker::{Swap, Swapped};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::memory::{Memories, Memory};
use stead_proto::mesh::Observation;
use stead_proto::mesh::{Event, StoredIsolation, Task};
use stead_proto::outside::ExternalCheck;
use stead_proto::state::State;
use stead_proto::time::Instant;
use tokio::sync::{mpsc, watch};

use crate::agent::endpoint::holding_pages::{Pages, Wanted};
use crate::agent::peers::{carrier::Carrier, rpc};
use crate::agent::stored::history::HistoryFile;
use crate::agent::stored::machine::{MACHINE_KEY, Machine, rejoin};
use crate::base::clock;
use crate::base::identity::Identity;
use crate::consensus::Consensus;
use crate::features::{Links, fence, jobs, notify, pages};
use crate::{dns, log_events, outside, service};

const PROPOSAL_DEADLINE: Duration = Duration::from_secs(2);
/// How long fencing may take: providers are slow, and another node tries a little later.
const FENCE_WITHIN: Duration = Duration::from_secs(60);

pub(crate) struct Worker {
    pub(crate) consensus: Arc<Consensus>,
    pub(crate) carrier: Arc<dyn Carrier>,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) states: watch::Receiver<Arc<State>>,
    pub(crate) joined: Arc<AtomicBool>,
    /// `None` if the machine cannot be identified.
    pub(crate) machine: Option<Machine>,
    /// When the agent had read its store.
    pub(crate) started: Instant,
    pub(crate) pages: Pages,
    pub(crate) links: Links,
    /// For logins to the other servers. `None` in simulations, which have no sshd and no web server.
    pub(crate) identity: Option<Identity>,
    pub(crate) data_dir: PathBuf,
    pub(crate) history_file: HistoryFile,
    /// Written to the store by [`persist`](crate::agent::stored::persist).
    pub(crate) memories: watch::Sender<Memories>,
    pub(crate) stored_isolations: watch::Sender<Vec<StoredIsolation>>,
}

impl Worker {
    /// Runs tasks until the event loop ends. Returns the recorded position if the agent must restart because
    /// the server was restored from an old image.
    pub(crate) async fn run(mut self, tasks: mpsc::Receiver<Task>) -> Option<Memory> {
        let (pages, (wanted_pages, orders)) =
            (std::mem::take(&mut self.pages), watch::channel(Wanted::new()));
        // On a busy server, a page takes seconds to show. A takeover must not wait for that.
        tokio::join!(self.run_tasks(tasks, wanted_pages), pages.follow(orders)).0
    }

    async fn run_tasks(
        self,
        mut tasks: mpsc::Receiver<Task>,
        wanted_pages: watch::Sender<Wanted>,
    ) -> Option<Memory> {
        while let Some(task) = tasks.recv().await {
            match task {
                Task::Propose { proposal, command } => self.propose(proposal, *command),
                Task::Insist { leader, command } => self.insist(leader, *command),
                Task::Campaign { highest_term } => self.campaign(highest_term),
                Task::ReloadState => self.reload_state(),
                Task::Check(check) => self.run_check(check),
                Task::CheckAccess(check) => self.check_access(check),
                Task::FetchPage(fetch) => self.fetch_page(*fetch),
                Task::FindDeployment { jobs, had } => self.find_deployment(jobs, had),
                Task::Notify(notification) => self.notify(*notification),
                Task::RememberCertificate { node, claim } => {
                    self.links.certificate_claims.offer(node, *claim)
                }
                Task::DatabasePeers(peers) => {
                    self.links.database_peers.send_if_modified(|all| all.update(peers));
                }
                Task::Jobs(orders) => drop(self.links.jobs.send_replace(orders)),
                Task::SendLastChanges(handovers) => drop(self.links.handovers.send_replace(handovers)),
                Task::Write(endpoints) => drop(self.links.held.send_replace(endpoints)),
                Task::Ban(bans) => drop(self.links.bans.send_replace(bans)),
                Task::AppendHistory(sample) => self.history_file.add(&sample),
                Task::RejectAsLeaders(nodes) => {
                    if !nodes.is_empty() {
                        tracing::warn!(?nodes, "these servers are not accepted as leaders for now");
                    }
                    self.consensus.reject_as_leaders(nodes.into_iter().map(|node| node.0).collect());
                }
                Task::Distrust(node) => self.consensus.distrust(node.0),
                Task::Swap { dns, host, swap } => self.swap(*dns, host, swap),
                Task::Fence(order) => self.fence(order),
                Task::SetMembership { voters, learners } => {
                    let raw =
                        |ids: std::collections::BTreeSet<NodeId>| ids.into_iter().map(|id| id.0).collect();
                    match self.consensus.set_membership(&raw(voters), &raw(learners)) {
                        Ok(progress) => tracing::debug!(?progress, "membership"),
                        Err(error) => tracing::debug!(%error, "membership"),
                    }
                }
                Task::AcceptTerm { term, node } => {
                    tracing::info!(%node, term, "another voter is at a higher term: a new election follows");
                    self.consensus.admit(term, node.0);
                }
                Task::HoldingPage { endpoint, spec, on } => wanted_pages.send_modify(|wanted| {
                    if on {
                        wanted.insert(endpoint, *spec);
                    } else {
                        wanted.remove(&endpoint);
                    }
                }),
                Task::StoreMemories(memories) => drop(self.memories.send_replace(memories)),
                Task::StoreIsolations(stored_isolations) => {
                    drop(self.stored_isolations.send_replace(stored_isolations));
                }
                Task::Join => {
                    tracing::info!(
                        event = %log_events::AGENT_JOINED, took_us = clock::us_since(self.started),
                        "the other servers confirm that the data of this one is current: it has joined"
                    );
                    self.joined.store(true, Ordering::Release);
                    self.remember_machine();
                }
                Task::Withdraw => {
                    tracing::warn!(
                        event = %log_events::AGENT_WITHDRAWN,
                        "cannot reach a majority of the servers: this one neither votes nor serves until it can"
                    );
                    self.joined.store(false, Ordering::Release);
                }
                Task::Rejoin(beyond) => match rejoin(&self.consensus, &beyond).await {
                    Ok(()) => {
                        tracing::warn!(
                            event = %log_events::AGENT_RESTORED,
                            "this server was restored from an old image, or lost data: restarting, to copy what is missing from the \
                              others"
                        );
                        return Some(beyond);
                    }
                    Err(error) => {
                        tracing::error!(%error, "cannot record that this server was restored from an old image");
                        break;
                    }
                },
            }
        }
        None
    }

    /// Stores this machine's identity, so that a cloned disk can be detected.
    fn remember_machine(&self) {
        let (consensus, machine) = (self.consensus.clone(), self.machine);
        let Some(bytes) = machine.and_then(|machine| codec::encode(&machine, COMMAND_FRAME_BYTES_MAX).ok())
        else {
            return;
        };
        tokio::spawn(async move {
            if let Err(error) = consensus.meta_put(MACHINE_KEY, &bytes).await {
                tracing::warn!(%error, "cannot store on which machine this server runs");
            }
        });
    }

    fn propose(&self, proposal: u64, command: Command) {
        let (consensus, events) = (self.consensus.clone(), self.events.clone());
        let version = self.states.borrow().version;
        tokio::spawn(async move {
            #[cfg(feature = "hostile")]
            if crate::agent::hostile::censor().is_some() {
                let _ = events.send(Event::Proposed { proposal, done: false }).await;
                return;
            }
            let done = match command.encode_for(version) {
                Err(error) => {
                    tracing::error!(%error, ?command, "cannot encode a change; report this as a bug");
                    false
                }
                Ok(bytes) => match consensus.propose(bytes, PROPOSAL_DEADLINE).await {
                    Ok((index, outcome)) => is_carried_out(index, &command, &outcome),
                    Err(error) => {
                        tracing::debug!(%error, "a proposal failed");
                        false
                    }
                },
            };
            let _ = events.send(Event::Proposed { proposal, done }).await;
        });
    }

    fn insist(&self, leader: NodeId, command: Command) {
        let (carrier, version) = (self.carrier.clone(), self.states.borrow().version);
        tokio::spawn(async move { rpc::insist(&*carrier, leader, &command, version).await });
    }

    fn run_check(&self, check: ExternalCheck) {
        let events = self.events.clone();
        tokio::spawn(async move {
            let _ = events.send(Event::Checked(outside::run_check(check).await)).await;
        });
    }

    fn check_access(&self, check: AccessCheck) {
        let (Some(identity), events) = (self.identity.clone(), self.events.clone()) else { return };
        tokio::spawn(async move {
            let _ =
                events.send(Event::AccessChecked(outside::check_access(check, identity.key()).await)).await;
        });
    }

    fn fetch_page(&self, fetch: Fetch) {
        if self.identity.is_none() {
            return;
        }
        let (state, events) = (self.states.borrow().clone(), self.events.clone());
        let data_dir = self.data_dir.clone();
        tokio::spawn(async move {
            let result = pages::fetch(&state.site, &fetch, &data_dir).await;
            let _ = events.send(Observation::Page(Box::new(Fetched { fetch, result })).into()).await;
        });
    }

    fn find_deployment(&self, started: Vec<JobTarget>, had: Option<Digest>) {
        let (comparisons, events) = (self.links.comparisons.clone(), self.events.clone());
        tokio::spawn(async move {
            let is_deployed =
                jobs::has_stopped_job(&started).await || comparisons.is_just_deployed(had).await;
            let _ = events.send(Observation::Deployed(is_deployed).into()).await;
        });
    }

    fn notify(&self, notification: Notification) {
        let events = self.events.clone();
        tokio::spawn(async move {
            let (to, title, key) =
                (notification.to.clone(), notification.title.clone(), notification.key.clone());
            let begun = clock::now();
            let failed = notify::deliver(notification).await.err();
            let took_us = clock::us_since(begun);
            match &failed {
                None => {
                    tracing::info!(event = %log_events::NOTICE_SENT, %to, title, key, took_us, "delivered a notification")
                }
                Some(Undelivered { why, .. }) => {
                    tracing::warn!(
                        event = %log_events::NOTICE_FAILED,
                        %to, title, key, why, took_us, "cannot deliver a notification"
                    )
                }
            }
            let _ = events.send(Event::Notified { to, failed }).await;
        });
    }

    fn swap(&self, service: Dns, host: String, swap: Swap) {
        let events = self.events.clone();
        tokio::task::spawn_blocking(move || {
            let result = dns::swap(&service, &host, &swap).unwrap_or_else(|failure| {
                tracing::warn!(
                    event = %log_events::TIEBREAKER_FAILED,
                    host, %failure, "cannot ask the tiebreaker: while this lasts, the site needs both voters"
                );
                Swapped::Unknown
            });
            if result == Swapped::Done && swap.takes_vote() {
                tracing::warn!(
                    event = %log_events::TIEBREAKER_WON,
                    host, "the other voter does not confirm the lease: the tiebreaker lets this server serve alone"
                );
            }
            let _ = events.blocking_send(Event::Swapped { swap, result });
        });
    }

    fn fence(&self, order: FenceOrder) {
        let events = self.events.clone();
        tokio::spawn(async move {
            let (node, epoch, command) = (order.node, order.epoch, order.command.clone());
            tracing::warn!(
                event = %log_events::NODE_FENCED,
                %node, epoch, ?command, "fencing an isolated server"
            );
            let begun = clock::now();
            let steps = tokio::task::spawn_blocking(move || fence::run(&order, FENCE_WITHIN));
            let ran = if command.is_empty() {
                None
            } else {
                service::run_to_end(&command, FENCE_WITHIN).await.err().map(|error| error.to_string())
            };
            let asked = match steps.await {
                Ok(done) => done.err().map(|error| error.to_string()),
                Err(crashed) => Some(crashed.to_string()),
            };
            let failed = ran.into_iter().chain(asked).reduce(|one, other| format!("{one}; {other}"));
            if let Some(why) = &failed {
                tracing::error!(
                    event = %log_events::FENCE_FAILED,
                    %node, epoch, why, took_us = clock::us_since(begun), "cannot fence the isolated server"
                );
            }
            let _ = events.send(Event::Fenced { node, epoch, failed }).await;
        });
    }

    fn reload_state(&self) {
        let consensus = self.consensus.clone();
        tokio::spawn(async move {
            match consensus.reload_state().await {
                Ok(from) => tracing::warn!(
                    event = %log_events::STATE_RELOADED, from,
                    "this server's data differed from that of most others, and was replaced by theirs"
                ),
                Err(error) => {
                    tracing::warn!(%error, "the data of this server differs from that of the others, and could not be replaced yet")
                }
            }
        });
    }

    fn campaign(&self, highest_term: u64) {
        let consensus = self.consensus.clone();
        tokio::spawn(async move {
            tracing::info!(event = %log_events::ELECTION, "a majority has lost contact with the leader: starting an election");
            if let Err(error) = consensus.campaign(highest_term).await {
                tracing::error!(%error, "cannot start an election");
            }
        });
    }
}

fn is_carried_out(index: u64, command: &Command, outcome: &[u8]) -> bool {
    match codec::decode::<Outcome>(outcome, COMMAND_FRAME_BYTES_MAX) {
        Ok(Outcome::Done | Outcome::Site(_)) => {
            tracing::debug!(index, ?command, "committed");
            true
        }
        Ok(Outcome::Refused(refusal)) => {
            tracing::warn!(index, %refusal, ?command, "the mesh refused a change that this server proposed");
            false
        }
        Err(error) => {
            tracing::error!(index, %error, "unreadable outcome");
            false
        }
    }
}
