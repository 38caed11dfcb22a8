//! Steps the models on all servers, and follows one write from the holder's application to the copies of the database.

use super::run::Run;
use super::server::Server;
use crate::cores::world::World;
use crate::models::database::Source;
use crate::models::view::View;
use std::collections::BTreeMap;
use stead_proto::id::{Name, NodeId};

impl Run {
    /// The holder's application begins a commit. Returns the primary that has taken it.
    pub(super) fn write(&mut self, holder: NodeId) -> Option<NodeId> {
        let state = &self.world.hosts.get(&holder)?.disk.state;
        let record = state.databases.get(&self.name)?;
        let is_direct = state.site.databases.get(&self.name)?.is_direct;
        let primary = if is_direct { holder } else { record.primary };
        let server = self.servers.get_mut(&primary).filter(|_| self.world.links(holder, primary))?;
        if is_full(&self.world, primary, server) {
            return None;
        }
        let epoch = server.postgres.open_for().filter(|epoch| is_direct || *epoch == record.epoch)?;
        if epoch > self.checked {
            self.checked = epoch;
            let log = server.postgres.log()?;
            let missing = self.acknowledged.missing_in(log);
            if missing > 0 {
                self.outcome.writes_lost += missing;
                self.lost.push(std::mem::replace(&mut self.acknowledged, log.clone()));
            }
        }
        server.postgres.write();
        Some(primary)
    }

    /// Returns the primary that has acknowledged a commit.
    pub(super) fn step_servers(&mut self) -> Option<NodeId> {
        let sources: Vec<Source> =
            self.servers.iter().filter_map(|(node, server)| server.postgres.source(*node)).collect();
        let acknowledged_by = self.replicate(&sources);
        let mut events = Vec::new();
        for (node, server) in &mut self.servers {
            let Some(view) = view(&self.world, *node, &self.name, server) else { continue };
            let reaches = |peer| self.world.links(*node, peer);
            server.step(&view, &mut self.zone, reaches, &mut events);
            let reaches_database = |peer| reaches(peer) && !self.is_congested;
            let source = sources
                .iter()
                .find(|source| source.admits(*node, view.record()) && reaches_database(source.node));
            server.postgres.step(&view, source, reaches_database, &mut events);
            for event in events.drain(..) {
                self.world.handle(*node, event);
            }
        }
        acknowledged_by
    }

    /// Databases and relays need no agent for this.
    fn replicate(&mut self, sources: &[Source]) -> Option<NodeId> {
        let mut copies: BTreeMap<NodeId, BTreeMap<NodeId, u64>> = BTreeMap::new();
        for (node, server) in &mut self.servers {
            let Some(host) = self.world.hosts.get(node) else { continue };
            let is_linked = |source: &Source| {
                !self.is_congested
                    && self.world.links(*node, source.node)
                    && self.world.links(source.node, *node)
            };
            let record = host.disk.state.databases.get(&self.name);
            let source = sources.iter().find(|source| source.admits(*node, record) && is_linked(source));
            let is_full = is_full(&self.world, *node, server);
            if let Some((source, lsn)) = source.zip(server.postgres.follow(source, is_full)) {
                copies.entry(source.node).or_default().insert(*node, lsn);
            }
        }
        let mut acknowledged_by = None;
        for (node, server) in &mut self.servers {
            let commit = server.postgres.confirm(copies.remove(node).unwrap_or_default());
            let Some((commit, epoch)) = commit.zip(server.postgres.open_for()) else { continue };
            if epoch < self.checked {
                self.world
                    .checker
                    .fail("one_primary", format!("{node} acknowledges a commit after its successor"));
            }
            self.acknowledged.add(commit);
            self.outcome.writes += 1;
            acknowledged_by = Some(*node);
        }
        acknowledged_by
    }
}

/// `None` while the agent is down or paused, or has no site.
pub(super) fn view<'a>(world: &'a World, me: NodeId, name: &'a Name, server: &Server) -> Option<View<'a>> {
    let host = world.hosts.get(&me).filter(|host| !host.disk.state.site.endpoints.is_empty())?;
    let (now, state, decided) = (host.now(world.now), &*host.disk.state, &host.awake()?.decided);
    Some(View {
        me,
        now,
        state,
        decided,
        name,
        has_token: server.has_token,
        is_full: is_full(world, me, server),
    })
}

pub(super) fn is_full(world: &World, node: NodeId, server: &Server) -> bool {
    server.is_data_full || world.hosts.get(&node).is_some_and(|host| host.disk.full)
}
