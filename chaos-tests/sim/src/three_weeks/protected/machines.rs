//! Steps the models that only the protected site has, and boots machines and agents.

use super::backup::Backup;
use super::site::{HOME, SERVERS, STANDBY, WITNESS};
use crate::models::dns::Router;
use crate::models::view::View;
use crate::three_weeks::cold::ColdApplication;
use crate::three_weeks::run::Run;
use crate::three_weeks::server::Services;
use crate::three_weeks::writes::{is_full, view};
use std::collections::BTreeMap;
use stead_proto::id::NodeId;
use stead_proto::machine::{Interface, Machine};
use stead_proto::mesh::{Event, Observation};

#[derive(Debug)]
pub(super) struct Machines {
    pub(super) backups: BTreeMap<NodeId, Backup>,
    /// The witness's.
    router: Router,
    pub(super) has_token: bool,
    /// Whether the mirror's link carries nothing.
    pub(super) is_mirror_congested: bool,
    /// When each agent that is on its way starts.
    pub(super) starts_ms: BTreeMap<NodeId, u64>,
    /// What each agent last took its machine for.
    identities: BTreeMap<NodeId, Machine>,
}

impl Run {
    pub(super) fn application(&mut self, node: NodeId) -> Option<&mut ColdApplication> {
        match &mut self.servers.get_mut(&node)?.services {
            Services::Cold(application) => Some(application),
            Services::Warm(_) => None,
        }
    }
}

impl Machines {
    pub(super) fn install(run: &mut Run) -> Self {
        for (node, server) in &mut run.servers {
            server.services = Services::Cold(Box::new(ColdApplication::new(*node, *node == HOME)));
        }
        Self {
            backups: [STANDBY, WITNESS].map(|node| (node, Backup::new(run.now_ms()))).into(),
            router: Router::new(),
            has_token: true,
            is_mirror_congested: false,
            starts_ms: BTreeMap::new(),
            identities: BTreeMap::new(),
        }
    }

    pub(super) fn deadlines_ms(&self) -> impl Iterator<Item = u64> {
        self.backups.values().filter_map(Backup::deadline_ms).chain(self.starts_ms.values().copied())
    }

    pub(super) fn step(&mut self, run: &mut Run) {
        let now_ms = run.now_ms();
        for (node, _) in Vec::from_iter(self.starts_ms.extract_if(.., |_, at_ms| *at_ms <= now_ms)) {
            self.start_agent(run, node);
        }
        for (node, other) in SERVERS.into_iter().zip(SERVERS.into_iter().rev()) {
            self.step_server(run, node, other);
        }
        self.step_upkeep(run, STANDBY);
        self.step_upkeep(run, WITNESS);
    }

    pub(super) fn start_agent(&mut self, run: &mut Run, node: NodeId) {
        let was_booting =
            run.world.hosts.get_mut(&node).is_some_and(|host| std::mem::take(&mut host.faults.is_booting));
        if let Some(server) = run.servers.get_mut(&node) {
            server.restart_agent(&mut run.rng);
            if was_booting {
                server.postgres.start_at_boot();
            }
        }
        if let Some(backup) = self.backups.get_mut(&node) {
            backup.restart_agent();
        }
        if node == WITNESS {
            self.router = Router::new();
        }
        self.identify(run, node);
        run.boot(node);
        if node == WITNESS {
            run.world.handle(node, Event::Service { name: run.name.clone(), seen: None });
        }
    }

    /// Each machine draws a new MAC address when it boots, and keeps its IP address.
    fn identify(&mut self, run: &mut Run, node: NodeId) {
        let Some(host) = run.world.hosts.get_mut(&node) else { return };
        let [.., high, low] = host.boots.to_be_bytes();
        let interface =
            Interface { mac: [2, 0, 0, 0, high, low], is_mac_random: true, address: Some(host.home) };
        let before = self.identities.insert(node, interface.machine());
        if before.is_some_and(|before| before != interface.machine()) {
            host.moved = true;
        }
    }

    fn step_server(&self, run: &mut Run, node: NodeId, other: NodeId) {
        let is_linked = !self.is_mirror_congested && run.can_talk(node, other);
        let peer = run.application(other).filter(|_| is_linked).map(|its| (other, its.mirror.version()));
        let has_visitors = run.holder() == Some(node);
        let is_served = run.fate().is_none();
        let has_tokens = self.has_token && run.can_talk(node, WITNESS);
        let (Some(host), Some(server)) = (run.world.hosts.get(&node), run.servers.get_mut(&node)) else {
            return;
        };
        server.has_token = has_tokens;
        let view = view(&run.world, node, &run.name, server);
        let (is_full, has_database) = (is_full(&run.world, node, server), server.postgres.is_running());
        let Services::Cold(application) = &mut server.services else { return };

        let decided = view.map(|view| view.decided);
        application.guard.step(host.now(run.world.now).at, decided, application.mirror.is_allowed);
        if has_visitors && application.guard.answers() && !is_full {
            application.mirror.upload();
        }
        let Some(view) = view else { return };
        let mut events = Vec::new();
        application.guard.report(has_database, &mut events);
        let has_permit = application.guard.has_permit();
        if application.mirror.is_due(&view, has_permit) {
            application.mirror.round(&view, has_permit, &peer, &mut events);
            application.report_release(&view, &mut events);
            application.rehearse(&view, is_served, &mut events);
        }
        if let Some(is_full) = application.is_full.news(is_full) {
            events.push(Observation::FullDisk(is_full).into());
        }
        for event in events {
            run.world.handle(node, event);
        }
    }

    /// The backup, and on the witness the DNS records.
    fn step_upkeep(&mut self, run: &mut Run, me: NodeId) {
        let Some(host) = run.world.hosts.get(&me) else { return };
        let Some(agent) = host.awake().filter(|_| !host.disk.state.site.endpoints.is_empty()) else { return };
        let view = View {
            me,
            now: host.now(run.world.now),
            state: &host.disk.state,
            decided: &agent.decided,
            name: &run.name,
            has_token: self.has_token,
            is_full: host.disk.full,
        };
        let mut events = Vec::new();
        if let Some(backup) = self.backups.get_mut(&me) {
            let has_dump = |source: NodeId| {
                let is_running = run.servers.get(&source).is_some_and(|server| server.postgres.is_running());
                is_running && (source == me || run.can_talk(me, source))
            };
            backup.step(&view, has_dump, &mut events);
        }
        if me == WITNESS {
            self.router.step_as_token_server(&view, &mut run.zone, &mut events);
        }
        for event in events {
            run.world.handle(me, event);
        }
    }
}

impl Run {
    /// Whether messages of one agent reach the other one.
    pub(super) fn is_heard(&self, from: NodeId, to: NodeId) -> bool {
        let is_awake = |node| self.world.hosts.get(&node).is_some_and(|host| host.awake().is_some());
        is_awake(from) && is_awake(to) && self.world.carries(from, to)
    }

    pub(super) fn can_talk(&self, one: NodeId, other: NodeId) -> bool {
        self.is_heard(one, other) && self.is_heard(other, one)
    }
}
