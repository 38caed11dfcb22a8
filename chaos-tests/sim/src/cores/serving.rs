//! Steps the models on every server, under the faults of the run. An application writes to every primary that lets it in.
//!
//! **Invariant.** The newest primary has every acknowledged commit.

use super::companions::{Companions, Server};
use super::features::{DATABASE_SERVERS, has_domain};
use super::host::BEGAN_UNIX_MS;
use super::world::{SimEvent, World};
use crate::mesh::fixtures::{home, web, www};
use crate::models::TICK_MS;
use crate::models::database::Source;
use crate::models::view::View;
use std::collections::BTreeMap;
use stead_proto::features::database::spec::Alone;
use stead_proto::features::forwarding::{Admission, Route};
use stead_proto::id::{Name, NodeId};
use stead_proto::mesh::Now;

const MS: u64 = 1_000_000;

impl World {
    pub(super) fn step_companions(&mut self) {
        self.after(TICK_MS * MS, SimEvent::Companions);
        let (mut all, name) = (std::mem::take(&mut self.companions), web());
        all.servers.retain(|node, _| self.hosts.contains_key(node));
        for host in self.hosts.values() {
            let server = all.servers.entry(host.id).or_insert_with(|| Server::new(host, &mut self.rng));
            server.follow(host, &mut self.rng);
        }
        let sources = self.replicate(&mut all, &name);
        for (node, server) in &mut all.servers {
            let Some(view) = self.view(*node, &name) else { continue };
            let (mut events, site) = (Vec::new(), &view.state.site);
            let reaches = |peer| self.links(*node, peer);
            if has_domain(site) {
                server.router.step(&view, &mut all.zone, &mut events);
            }
            if site.endpoints.values().any(|spec| spec.forward.is_some()) {
                server.forwarder.step(&view, reaches, &mut events);
            }
            server.postgres.step(&view, self.source_for(*node, &name, &sources), reaches, &mut events);
            events.into_iter().for_each(|event| self.handle(*node, event));
        }
        self.companions = all;
    }

    /// Takes one commit from each open primary to its copies and back. Databases and relays need no agent for that.
    fn replicate(&mut self, all: &mut Companions, name: &Name) -> Vec<Source> {
        let is_full = |node: &NodeId| self.hosts.get(node).is_some_and(|host| host.disk.full);
        for (node, server) in &mut all.servers {
            if server.postgres.open_for().is_some() && !is_full(node) {
                server.postgres.write();
            }
        }
        let sources: Vec<Source> =
            all.servers.iter().filter_map(|(node, server)| server.postgres.source(*node)).collect();
        let mut copies: BTreeMap<NodeId, BTreeMap<NodeId, u64>> = BTreeMap::new();
        for (node, server) in &mut all.servers {
            let source = self.source_for(*node, name, &sources);
            if let Some((source, lsn)) = source.zip(server.postgres.follow(source, is_full(node))) {
                copies.entry(source.node).or_default().insert(*node, lsn);
            }
        }
        for (node, server) in &mut all.servers {
            let commit = server.postgres.confirm(copies.remove(node).unwrap_or_default());
            let Some(epoch) = server.postgres.open_for() else { continue };
            all.epoch = all.epoch.max(epoch);
            if let Some(commit) = commit {
                all.acknowledged.add(commit);
                all.writes += 1;
            }
        }
        for (node, server) in &all.servers {
            let log = server.postgres.log().filter(|_| server.postgres.open_for() == Some(all.epoch));
            let lost = log.map_or(0, |log| all.acknowledged.missing_in(log));
            if lost > 0 {
                self.checker
                    .fail("commits_stay", format!("the primary {node} lacks {lost} acknowledged commits"));
            }
        }
        sources
    }

    /// The primary to which the relay of `node` leads.
    fn source_for<'a>(&self, node: NodeId, name: &Name, sources: &'a [Source]) -> Option<&'a Source> {
        let record = self.hosts.get(&node)?.disk.state.databases.get(name);
        sources.iter().find(|source| source.admits(node, record) && self.links(node, source.node))
    }

    /// Whether a companion reaches that of a peer. They outlive their agents, but not their machines.
    pub(crate) fn links(&self, node: NodeId, peer: NodeId) -> bool {
        let has_power =
            self.hosts.get(&peer).is_some_and(|host| host.agent.is_some() || host.tmpfs.is_some());
        has_power && !self.cut.contains(&(node, peer)) && !self.cut.contains(&(peer, node))
    }

    /// `None` while the agent is down or paused.
    fn view<'a>(&'a self, me: NodeId, name: &'a Name) -> Option<View<'a>> {
        let host = self.hosts.get(&me)?;
        Some(View {
            me,
            now: Now { at: host.clock.local(self.now), unix_ms: BEGAN_UNIX_MS + self.now / MS },
            state: &host.disk.state,
            decided: &host.awake()?.decided,
            name,
            // What keeps a server from claiming a shared address keeps it from changing the domain.
            has_token: !host.faults.refuses,
            is_full: host.disk.full,
        })
    }

    /// Whether the domain, if there is one, lists the holder, and every server that forwards knows a server for its visitors.
    pub(super) fn routes_visitors(&self) -> Result<(), String> {
        let Some(spec) = self.state.site.endpoints.get(&www()).filter(|spec| spec.domain().is_some()) else {
            return Ok(());
        };
        let holder = self.checker.holder(spec.address).ok_or("no server holds the domain")?;
        // The model of the DNS service follows each holder, so a token server's decision is checked too.
        let server = self.state.token_server().and_then(|node| self.hosts.get(&node)?.agent.as_ref());
        let destination = server.map(|agent| agent.decided.destinations.get(&www()).map(|it| it.holder));
        if destination.is_some_and(|destination| destination != Some(holder)) {
            return Err(format!("{holder} holds the domain, and the token server routes to {destination:?}"));
        }
        let listed = self.companions.zone.latest();
        if !listed.is_some_and(|listed| listed.contains(&home(holder))) {
            return Err(format!("{holder} holds the domain, which lists {listed:?}"));
        }
        for host in self.hosts.values().filter(|host| host.id != holder && spec.forward.is_some()) {
            let routes = host.agent.as_ref().map(|agent| &agent.decided.forwarding.table.routes);
            // Where all serve, a server that has seen the holder demoted rightly prefers the others for some minutes.
            let has_server = |route: &Route| {
                let may_serve = |node: &NodeId| spec.is_served_by_all() || *node == holder;
                route.admission == Admission::Open
                    || route.weights.iter().any(|(node, weight)| *weight > 0 && may_serve(node))
            };
            if !routes.and_then(|routes| routes.values().next()).is_some_and(has_server) {
                return Err(format!("{} does not forward to the holder {holder}: {routes:?}", host.id));
            }
        }
        Ok(())
    }

    /// Whether the database must work again by itself. If the only server with all commits was isolated, it needs an operator.
    pub(super) fn must_write(&self) -> bool {
        let Some(record) = self.state.databases.get(&web()) else { return false };
        let remains = |node: &NodeId| self.hosts.contains_key(node);
        let has_copy = DATABASE_SERVERS.iter().filter(|node| remains(node)).count() > 1;
        (remains(&record.primary) || record.synced.iter().any(remains))
            && (has_copy || self.features.database == Some(Alone::Write))
    }
}
