//! The site's databases: one task for each copy on this server, and the relay that leads to their primaries.
//!
//! `stead_proto::features::database` makes the decisions.
//!
//! **Invariant.** The relay has a keeper's decision about access before that keeper acts. After a start of the
//! agent, the relay keeps its old table until every keeper has decided, so no session is cut.

mod admission;
mod bypass;
mod census;
mod confirmed;
mod container;
mod curtain;
mod directories;
mod disk;
mod drain;
mod engine;
mod error;
mod fingerprint;
mod inputs;
mod keeping;
mod known;
mod mariadb;
mod password;
mod peers;
mod postgres;
mod previous;
mod program;
pub mod relay;
mod room;
mod session;
pub(crate) mod shutdown;
mod start_hook;
mod startup;
mod stops;
mod upkeep;

pub(crate) use directories::DataDirectories;
pub(crate) use engine::{dump_command, survey};
pub(crate) use peers::Peers;
pub(crate) use postgres::programs_of;
pub use session::Session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_proto::features::database::relay::{RelayActivity, RelayRoute, RelayTable, Target};
use stead_proto::features::database::{DatabaseSeen, DatabasesSeen};
use stead_proto::id::{Name, NodeId};
use stead_proto::limits::DATABASES_MAX;
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};

use super::Context;
use crate::base::config::Config;
use crate::base::identity::Identity;
use crate::companion::handle::Handle;
use crate::log_events;
use keeping::{Shared, Update};
use password::Password;
use relay::Relay;

/// How often the relay is asked for its state.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Relays connect within a second or two.
const UNREACHED_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Databases {
    context: Context,
    shared: Shared,
    updates: mpsc::Receiver<Update>,
    relay: Handle<Relay>,
    /// The last table, when it was sent, and the answer.
    sent: Option<(RelayTable, Instant, std::io::Result<RelayActivity>)>,
    activity: watch::Sender<RelayActivity>,
    unreached_since: BTreeMap<NodeId, Instant>,
    tasks: JoinSet<()>,
    copies: BTreeMap<Name, LocalCopy>,
}

struct LocalCopy {
    task: AbortHandle,
    /// `None` until the keeper's first step.
    seen: Option<DatabaseSeen>,
    /// With the epoch for which it was decided.
    target: Option<(u64, Target)>,
    is_published: bool,
}

impl Databases {
    pub(crate) fn new(
        context: Context,
        config: &Config,
        identity: &Identity,
        peers: watch::Receiver<Peers>,
        is_shutting_down: watch::Receiver<bool>,
        held: watch::Receiver<BTreeSet<Name>>,
    ) -> Self {
        let (update_sender, updates) = mpsc::channel(DATABASES_MAX);
        let activity = watch::Sender::default();
        let (me, password) = (context.me, Arc::new(Password::of(context.me, identity)));
        Self {
            context,
            shared: Shared {
                password,
                peers,
                activity: activity.subscribe(),
                is_shutting_down,
                held,
                updates: update_sender,
            },
            updates,
            relay: Handle::new(me, config, identity, log_events::RELAY_STARTED),
            sent: None,
            activity,
            unreached_since: BTreeMap::new(),
            tasks: JoinSet::new(),
            copies: BTreeMap::new(),
        }
    }

    /// Idle until this server has joined a mesh that has a database.
    pub(crate) async fn run(mut self) {
        let mut is_open = self.shared.peers.changed().await.is_ok();
        let mut applied = None;
        while is_open {
            let state = self.context.states.borrow_and_update().clone();
            self.match_tasks(&state);
            self.instruct_relay(&state).await;
            drop(applied.take());
            if !state.site.databases.is_empty() && state.is_server(self.context.me) {
                let seen = Box::new(self.seen(&state));
                self.context.publish(Observation::Databases(seen)).await;
            }
            tokio::select! {
                Some(update) = self.updates.recv() => {
                    if let Some(copy) = self.copies.get_mut(&update.name) {
                        (copy.seen, copy.target) = (Some(update.seen), update.target);
                        copy.is_published = update.is_published;
                    }
                    applied = Some(update.applied);
                }
                changed = self.context.states.changed() => is_open = changed.is_ok(),
                changed = self.shared.peers.changed() => is_open = changed.is_ok(),
                () = tokio::time::sleep(CHECK_EVERY), if !state.site.databases.is_empty() => {}
            }
        }
        std::future::pending().await
    }

    /// A keeper ends by itself when its server or its database leaves the site.
    fn match_tasks(&mut self, state: &State) {
        while self.tasks.try_join_next().is_some() {}
        self.copies.retain(|_, copy| !copy.task.is_finished());
        for name in state.site.databases.keys() {
            if state.database_servers(name).contains(&self.context.me) && !self.copies.contains_key(name) {
                let task =
                    self.tasks.spawn(keeping::run(self.context.clone(), self.shared.clone(), name.clone()));
                self.copies
                    .insert(name.clone(), LocalCopy { task, seen: None, target: None, is_published: true });
            }
        }
    }

    async fn instruct_relay(&mut self, state: &State) {
        let table = self.table(state);
        let is_known =
            |(sent, at, _): &(RelayTable, Instant, _)| *sent == table && at.elapsed() < CHECK_EVERY;
        let is_undecided = self.sent.is_none() && self.copies.values().any(|copy| copy.seen.is_none());
        if is_undecided || self.sent.as_ref().is_some_and(is_known) {
            return;
        }
        let answer = if table.routes.is_empty() {
            self.relay.stop().await;
            Ok(RelayActivity::default())
        } else {
            self.relay.send(&table).await
        };
        let activity = RelayActivity { sessions: 0, ..answer.as_ref().ok().cloned().unwrap_or_default() };
        self.activity.send_if_modified(|before| std::mem::replace(before, activity) != *before);
        self.sent = Some((table, Instant::now(), answer));
    }

    fn table(&self, state: &State) -> RelayTable {
        let me = self.context.me;
        let route = |(name, record): (&Name, &stead_proto::features::database::Record)| {
            let target = self.copies.get(name).and_then(|copy| copy.target.clone());
            let mut target = target.filter(|(epoch, _)| *epoch == record.epoch).map(|(_, target)| target);
            // The relay of an earlier release could not read these.
            if let Some(target) = target.as_mut().filter(|_| !self.relay.is_current()) {
                target.access.keeps_sessions = false;
                target.access.quarantined.clear();
            }
            let spec = state.site.databases.get(name)?;
            Some((
                spec.port,
                RelayRoute {
                    engine: spec.engine(),
                    primary: record.primary,
                    epoch: record.epoch,
                    target,
                    network: spec.installation.network(),
                    is_published: spec.is_direct
                        && self.copies.get(name).is_none_or(|copy| copy.is_published),
                },
            ))
        };
        let takes_part = state.is_server(me) && !state.is_isolated(me);
        let peers = self.shared.peers.borrow();
        RelayTable {
            peers: peers
                .iter()
                .filter(|(node, _)| !state.is_isolated(**node))
                .map(|(node, peer)| (*node, peer.contact))
                .collect(),
            routes: state.databases.iter().filter(|_| takes_part).filter_map(route).collect(),
        }
    }

    fn seen(&mut self, state: &State) -> DatabasesSeen {
        let copies = self.copies.iter().filter_map(|(name, copy)| Some((name.clone(), copy.seen.clone()?)));
        DatabasesSeen {
            copies: copies.collect(),
            relay_key: self.relay.key,
            relay_port: self.relay.port(),
            relay_problem: self.relay_problem(state).as_deref().map(bounded_text),
            verifier: self.shared.password.verifier_in(&state.site),
        }
    }

    /// Completes a sentence that begins with this server's name.
    fn relay_problem(&mut self, state: &State) -> Option<String> {
        let activity = match &self.sent.as_ref()?.2 {
            Ok(activity) => activity,
            Err(why) => return Some(format!("cannot relay database sessions: {why}")),
        };
        let mut targets = self.copies.values().filter_map(|copy| copy.target.as_ref());
        if !self.relay.is_current() && targets.any(|(_, target)| !target.access.quarantined.is_empty()) {
            return Some(
                "has a relay of an earlier release, which ignores a quarantine. Restart the application, so that the relay is replaced".into(),
            );
        }
        let peers = self.shared.peers.borrow();
        let unreached = peers.iter().filter(|(node, peer)| {
            peer.seen.is_some() && !state.databases.is_empty() && !activity.connected.contains(node)
        });
        let since = |node: &NodeId| self.unreached_since.get(node).copied().unwrap_or_else(Instant::now);
        self.unreached_since = unreached.map(|(node, _)| (*node, since(node))).collect();
        if let Some(port) = activity.taken.first() {
            return Some(format!(
                "cannot offer the database on {}",
                if state.site.databases.values().any(|spec| spec.port == *port) {
                    format!("127.0.0.1:{port}: the port is in use. Choose another `port`")
                } else {
                    format!(
                        "port {port} of its containers' network: another program listens there on all addresses"
                    )
                }
            ));
        }
        let (node, _) = self.unreached_since.iter().find(|(_, since)| since.elapsed() >= UNREACHED_AFTER)?;
        let (peer, port) = (state.name_of(*node), peers.get(node)?.contact?.at.port());
        Some(format!("cannot reach the databases of {peer}: open UDP port {port} between them"))
    }
}
