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
        let record = self.world.hosts.get(&holder)?.disk.state.databases.get(&self.name)?;
        let host =
            self.world.hosts.get(&record.primary).filter(|host| host.agent.is_some() && !host.disk.full)?;
        let postgres = &mut self.servers.get_mut(&host.id)?.postgres;
        let epoch = postgres.open_for().filter(|epoch| *epoch == record.epoch)?;
        if epoch != std::mem::replace(&mut self.checked, epoch) {
            self.outcome.writes_lost =
                self.outcome.writes_lost.max(self.acknowledged.missing_in(postgres.log()?));
        }
        postgres.write();
        Some(host.id)
    }

    /// Returns the primary that has acknowledged a commit.
    pub(super) fn step_servers(&mut self) -> Option<NodeId> {
        let (up, mut events) = (self.up(), Vec::new());
        let sources: Vec<Source> =
            up.iter().filter_map(|node| self.servers.get(node)?.postgres.source(*node)).collect();
        let mut copies: BTreeMap<NodeId, BTreeMap<NodeId, u64>> = BTreeMap::new();
        for (node, server) in &mut self.servers {
            let Some(view) = view(&self.world, *node, &self.name, server) else { continue };
            let source = sources.iter().find(|source| source.admits(view.me, view.record()));
            if let Some((source, lsn)) = source.zip(server.postgres.follow(source, view.is_full)) {
                copies.entry(source.node).or_default().insert(*node, lsn);
            }
        }
        let mut acknowledged_by = None;
        for (node, server) in &mut self.servers {
            let Some(view) = view(&self.world, *node, &self.name, server) else { continue };
            let commit = server.postgres.confirm(copies.remove(node).unwrap_or_default());
            if let Some(commit) = commit.filter(|_| server.postgres.open_for().is_some()) {
                // A former primary may not acknowledge what its successor lacks.
                self.outcome.writes_lost += u64::from(server.postgres.open_for() < Some(self.checked));
                self.acknowledged.add(commit);
                (self.outcome.writes, acknowledged_by) = (self.outcome.writes + 1, Some(*node));
            }
            server.step(&view, &mut self.zone, &up, &mut events);
            let source = sources.iter().find(|source| source.admits(view.me, view.record()));
            server.postgres.step(&view, source, |peer| up.contains(&peer), &mut events);
            events.drain(..).for_each(|event| self.world.handle(*node, event));
        }
        acknowledged_by
    }
}

/// `None` while the server is off, or has no site.
fn view<'a>(world: &'a World, me: NodeId, name: &'a Name, server: &Server) -> Option<View<'a>> {
    let host = world.hosts.get(&me).filter(|host| !host.disk.state.site.endpoints.is_empty())?;
    let (now, state, decided) = (host.now(world.now), &*host.disk.state, &host.agent.as_ref()?.decided);
    Some(View { me, now, state, decided, name, has_token: server.has_token, is_full: host.disk.full })
}
