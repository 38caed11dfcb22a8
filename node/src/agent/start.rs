//! The agent's startup (identity, store, kernel, then the core) and shutdown.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use stead_proto::mesh::Observation;

use stead_proto::admin::FallbackSeen;
use stead_proto::features::forwarding::Forwarding;
use stead_proto::id::NodeId;
use stead_proto::mesh::{Event, Uplink};
use stead_proto::report::NodeFault;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::admin::{Admin, socket};
use super::assembly::{EVENTS_MAX, Parts, assemble};
use super::end::{End, outgrown, wait_for_end};
use super::endpoint::driver_queue::DriverHandle;
use super::endpoint::forwarding::Supervisor;
use super::endpoint::routing::router::RoutingInputs;
use super::endpoint::{address_conflicts, driver, link_changes, own_addresses};
use super::error::AgentError;
use super::events::report_unhealthy;
use super::flood::dead_man_timer::DeadManTimer;
use super::flood::monitor;
use super::flood::monitor::MonitorThread;
use super::flood::syn_proxy::unchecked_level;
use super::lease_thread::{LeaseThread, Network};
use super::own_node::{OwnNode, Replicated};
use super::peers::recovery_notifier::RecoveryNotifier;
use super::peers::state_sync::accepted_keys;
use super::peers::{isolation_firewall, peer_addresses, rpc, state_sync};
use super::start_features::{self, Server};
use super::start_kernel::{self, Kernel};
use super::stored::history::HistoryFile;
use super::stored::machine::META_DEADLINE;
use super::{Reload, host_shutdown};
use crate::base::clock::MachineClock;
use crate::base::config::Config;
use crate::features::{self, Calls, Context, Links, Reads};
use crate::service::Services;
use crate::transport::{Directory, Transport};
use crate::{log_events, metrics};

/// How long a leader that stops waits for a slow voter. It serves meanwhile.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(300);
/// Less than systemd waits for the agent at a shutdown.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(78);

/// What the steps of the start share.
struct Starting<'a> {
    config: &'a Config,
    node: OwnNode,
    replicated: Replicated,
    transport: Transport,
    directory: Directory,
    events: mpsc::Sender<Event>,
    links: Links,
    history_file: HistoryFile,
}

/// Runs one agent on the current runtime until it is told to stop.
pub(super) async fn run(config: &Config, reload: Reload) -> Result<(), AgentError> {
    let node = OwnNode::load(config)?;
    let listener = bind_admin_socket(&config.run_dir)?;
    crate::companion::helper::enable(&config.run_dir);
    let directory = Directory::new(accepted_keys(&node.first_view()));
    let (lease_thread, network) = LeaseThread::start(config, &node, directory.clone()).await?;
    let replicated = node.replicate(config, &network.transport).await?;
    let state = replicated.overrides.view(replicated.states.borrow().clone());
    let mut kernel = start_kernel::open(config, &node, &state);
    let (events, queued_events) = mpsc::channel(EVENTS_MAX);
    let history_file = HistoryFile::open(config.data_dir.join("history"));
    // The queue is still empty.
    let _ = events.try_send(Observation::Absent(history_file.absence()).into());
    let (transport, links) = (network.transport.clone(), Links::default());
    let starting = Starting { config, node, replicated, transport, directory, events, links, history_file };

    let mut tasks = JoinSet::new();
    let (endpoints, driver_thread) = starting.start_endpoints(&mut kernel, &mut tasks).await?;
    let uplink = link_changes::Uplink { name: config.uplink.clone(), ifindex: kernel.ifindex };
    let another_uplink = link_changes::run(uplink, endpoints.driver.clone(), starting.events.clone());
    let levels = watch::Sender::new([kernel.fixed_levels(), vec![unchecked_level()]].concat());
    let parts = starting.parts(&mut kernel, network, queued_events, endpoints, levels.subscribe())?;
    let agent = assemble(parts, &mut tasks)?;
    let lease_thread = lease_thread.run(agent.event_loop, agent.event_queue)?;
    let flood_thread = starting.start_flood_monitor(&kernel, agent.dead_man_timer, levels, &mut tasks)?;
    starting.start_peers(reload, agent.followed, agent.isolated, agent.rejected_connections, &mut tasks);
    starting.start_features(&agent.admin, agent.reads, &mut tasks);
    starting.start_admin(agent.admin, listener, &mut tasks);
    let worker = tokio::spawn(agent.worker.run(agent.worker_tasks));
    tracing::info!(
        event = %log_events::AGENT_STARTED,
        node = %starting.node.id, name = %config.name, cluster = ?starting.node.cluster, version = super::VERSION,
        "agent started"
    );
    tokio::spawn(host_shutdown::register());

    let outgrown = outgrown(starting.states());
    let ended = wait_for_end(worker, &mut tasks, another_uplink, agent.recoveries, outgrown, config).await;
    let join_threads = move || {
        let _ = (lease_thread.join(), driver_thread.join());
        flood_thread.join();
    };
    starting.shut_down(ended.as_ref().ok().copied(), tasks, join_threads).await?;
    ended.map(drop)
}

/// How the core reaches the tasks that serve endpoints.
struct Endpoints {
    driver: DriverHandle,
    forwarding: watch::Sender<Arc<Forwarding>>,
    services: Services,
}

impl Starting<'_> {
    fn states(&self) -> watch::Receiver<Arc<State>> {
        self.replicated.states.clone()
    }

    /// Starts the driver of addresses and routes, the forwarder and the health checks.
    async fn start_endpoints(
        &self,
        kernel: &mut Kernel,
        tasks: &mut JoinSet<()>,
    ) -> Result<(Endpoints, JoinHandle<()>), AgentError> {
        let (Self { config, node, events, .. }, me) = (self, self.node.id);
        let forwarding = watch::Sender::default();
        let inputs = RoutingInputs {
            me,
            public: config.public.clone(),
            data_dir: config.data_dir.clone(),
            states: self.states(),
            forwarding: forwarding.subscribe(),
            events: events.clone(),
        };
        if let Some((host_addresses, reset_rule)) = kernel.host_addresses.take() {
            tasks.spawn(own_addresses::run(me, host_addresses, reset_rule, self.states()));
            tasks.spawn(Supervisor::new(inputs.clone(), config, &node.identity, &node.instance).run());
        }
        let (driver, thread, ended) =
            driver::start(kernel.uplink.as_ref(), kernel.vip.take(), kernel.coarse, inputs)
                .map_err(AgentError::Threads)?;
        tasks.spawn(ended);
        if let Some(uplink) = kernel.uplink.clone() {
            tasks.spawn(address_conflicts::run(me, uplink, self.states(), events.clone()));
        }
        if kernel.ifindex.is_none() {
            report_unhealthy(events, NodeFault::UplinkMissing, true).await;
        }
        let (mut services, verdicts) = Services::new();
        services.follow_endpoints(self.links.held.subscribe());
        tasks.spawn(state_sync::services(verdicts, events.clone()));
        Ok((Endpoints { driver, forwarding, services }, thread))
    }

    fn parts(
        &self,
        kernel: &mut Kernel,
        network: Network,
        queued_events: mpsc::Receiver<Event>,
        endpoints: Endpoints,
        levels: watch::Receiver<Vec<FallbackSeen>>,
    ) -> Result<Parts<Services>, AgentError> {
        let Self { config, node, replicated, .. } = self;
        Ok(Parts {
            me: node.id,
            key: node.identity.clone().into_key(),
            identity: Some(node.identity.clone()),
            links: self.links.clone(),
            genesis: node.genesis_bytes.clone(),
            overrides: replicated.overrides.clone(),
            states: self.states(),
            consensus: replicated.consensus.clone(),
            joined: replicated.joined.clone(),
            own: replicated.own.clone(),
            run_dir: config.run_dir.clone(),
            data_dir: config.data_dir.clone(),
            boot: replicated.boot,
            boot_before: replicated.boot_before,
            election_timeout: span(config.election_timeout),
            seed: crate::base::random::number(),
            clock: Arc::new(MachineClock),
            carrier: Arc::new(network.transport),
            directory: self.directory.clone(),
            datagrams: network.datagrams,
            messages: network.messages,
            events: (self.events.clone(), queued_events),
            gate: kernel.gate.take(),
            gate_seen: kernel.seen.clone(),
            uplink: kernel.unusable.clone().map_or(Uplink::ProbeFirst, Uplink::Unusable),
            ready_when: config.ready_when.at_start(replicated.own.incarnation),
            machine: kernel.machine(),
            mac: kernel.mac(),
            driver: endpoints.driver,
            forwarding: endpoints.forwarding,
            prober: endpoints.services,
            levels,
            vendor: vendor(),
            history_file: self.history_file.clone(),
        })
    }

    fn start_flood_monitor(
        &self,
        kernel: &Kernel,
        dead_man_timer: DeadManTimer,
        levels: watch::Sender<Vec<FallbackSeen>>,
        tasks: &mut JoinSet<()>,
    ) -> Result<MonitorThread, AgentError> {
        let inputs = monitor::MonitorContext {
            me: self.node.id,
            uplink: self.config.uplink.clone(),
            instance: self.node.instance.clone(),
            ifindex: kernel.ifindex,
            run_dir: self.config.run_dir.clone(),
            states: self.states(),
            events: self.events.clone(),
            dead_man_timer,
            fixed_levels: kernel.fixed_levels(),
            levels,
        };
        let (thread, ended) = monitor::start(inputs).map_err(AgentError::Threads)?;
        tasks.spawn(ended);
        Ok(thread)
    }

    /// Starts what finds the peers, blocks the isolated ones, and tells lost ones of a recovery.
    fn start_peers(
        &self,
        reload: Reload,
        followed: watch::Receiver<Arc<State>>,
        isolated: watch::Receiver<BTreeSet<NodeId>>,
        rejected_connections: mpsc::Receiver<SocketAddr>,
        tasks: &mut JoinSet<()>,
    ) {
        let Self { config, node, transport, .. } = self;
        let (configured_sender, configured) = watch::channel(config.peers.clone());
        tasks.spawn(state_sync::reload(reload, configured_sender));
        tasks.spawn(peer_addresses::run(transport.clone(), configured, followed));
        let connections = isolation_firewall::Connections {
            port: config.listen.port(),
            transport: transport.clone(),
            directory: self.directory.clone(),
            events: self.events.clone(),
        };
        tasks.spawn(isolation_firewall::run(isolated, self.states(), node.instance.clone(), connections));
        let notifier = RecoveryNotifier {
            me: node.id,
            cluster: node.cluster,
            identity: node.identity.clone(),
            states: self.states(),
            transport: transport.clone(),
            consensus: self.replicated.consensus.clone(),
        };
        tasks.spawn(notifier.run(rejected_connections));
    }

    fn start_features(&self, admin: &Admin, reads: Reads, tasks: &mut JoinSet<()>) {
        let Self { config, node, transport, .. } = self;
        let context = Context {
            me: node.id,
            home: config.key_file.with_file_name(""),
            data_dir: config.data_dir.clone(),
            run_dir: config.run_dir.clone(),
            states: self.states(),
            events: self.events.clone(),
            ask: admin.asker(),
        };
        let calls = Calls {
            dumps: rpc::bulk_calls(transport.clone(), rpc::DUMP),
            files: rpc::bulk_calls(transport.clone(), rpc::FILES),
            release: rpc::bulk_calls(transport.clone(), rpc::RELEASE),
        };
        let server = Server { config, identity: &node.identity, transport, instance: &node.instance, calls };
        start_features::start(&context, server, &self.links, reads, tasks);
    }

    /// Starts what answers root and a collector of metrics on this machine, and keeps the history for reports.
    fn start_admin(&self, admin: Admin, listener: UnixListener, tasks: &mut JoinSet<()>) {
        if let Some(listen) = self.config.metrics {
            let admin = admin.clone();
            tasks.spawn(metrics::serve(listen, move || {
                let admin = admin.clone();
                async move { admin.metrics().await }
            }));
        }
        tasks.spawn(socket::serve(listener, admin));
        tasks.spawn(self.history_file.clone().keep());
    }

    /// `end` is `None` after an error.
    async fn shut_down(
        &self,
        end: Option<End>,
        tasks: JoinSet<()>,
        join_threads: impl FnOnce() + Send + 'static,
    ) -> Result<(), AgentError> {
        let consensus = &self.replicated.consensus;
        if matches!(end, Some(End::Shutdown)) {
            features::database::shutdown::leave(self.node.id, self.states(), &self.links.is_shutting_down)
                .await;
        }
        let is_leaving = matches!(end, Some(End::Stop | End::Shutdown));
        let state = self.states().borrow().clone();
        let has_jobs = state.site.services.values().any(|service| service.job.is_some());
        if is_leaving && (has_jobs || state.site.files.values().any(|spec| spec.writer().is_some())) {
            // The features must still stop the jobs, and send the last changes. The core ends by itself afterwards.
            consensus.announce_commits(ANNOUNCE_TIMEOUT).await;
            let _ = self.events.send(Event::Stop).await;
            let _ = tokio::time::timeout(HANDED_OVER_WITHIN, self.events.closed()).await;
        }
        drop(tasks);
        if is_leaving {
            consensus.announce_commits(ANNOUNCE_TIMEOUT).await;
        }
        let last = if matches!(end, Some(End::Restart)) { Event::Restart } else { Event::Stop };
        let _ = self.events.send(last).await;
        let joined = tokio::task::spawn_blocking(join_threads);
        let _ = tokio::time::timeout(META_DEADLINE, joined).await;
        consensus.shutdown().await?;
        self.history_file.write();
        Ok(())
    }
}

fn bind_admin_socket(run_dir: &Path) -> Result<UnixListener, AgentError> {
    std::fs::create_dir_all(run_dir).map_err(|source| AgentError::File { path: run_dir.into(), source })?;
    socket::bind(run_dir).map_err(|(path, source)| AgentError::File { path, source })
}

fn vendor() -> String {
    let vendor = std::fs::read_to_string("/sys/class/dmi/id/sys_vendor").unwrap_or_default();
    stead_proto::roster::bounded_text(vendor.trim())
}

fn span(duration: Duration) -> Span {
    Span::from_ns(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}
