//! The agent's startup (identity, store, kernel, then the core) and shutdown.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stead_proto::admin::FallbackSeen;
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, NodeId, PublicKey};
use stead_proto::lease::BootId;
use stead_proto::mesh::{Event, Uplink};
use stead_proto::report::{GateSeen, NodeFault};
use stead_proto::seed::Seed;
use stead_proto::state::State;
use stead_proto::time::Span;
use tokio::sync::{mpsc, oneshot, watch};

use super::Reload;
use super::admin::{recovery, socket};
use super::assembly::{EVENTS_MAX, Parts, assemble, begin_incarnation};
use super::end::{End, outgrown, wait_for_end};
use super::endpoint::addresses::gated;
use super::endpoint::forwarding::Supervisor;
use super::endpoint::routing::router::Context;
use super::endpoint::{address_conflicts, driver, link_changes, own_addresses};
use super::error::AgentError;
use super::event_loop::event_queue::EventQueue;
use super::event_loop::realtime;
use super::event_loop::run::EventLoop;
use super::events::report_unhealthy;
use super::flood::monitor;
use super::host_shutdown;
use super::peers::recovery_notifier::RecoveryNotifier;
use super::peers::rpc::{self, PeerRaftClient};
use super::peers::state_sync::accepted_keys;
use super::peers::{isolation_firewall, peer_addresses, state_sync};
use super::stored::history::HistoryFile;
use super::stored::machine::META_DEADLINE;
use super::stored::overrides::Overrides;
use super::stored::replica::{StateElectors, StateReplica};
use crate::certificates;
use crate::clock::MachineClock;
use crate::config::Config;
use crate::consensus::{Compaction, Consensus, Settings, Timing};
use crate::database::Databases;
use crate::forwarder::leases::MirroredGate;
use crate::host::{firewall, integrity, listening};
use crate::identity::Identity;
use crate::kernel::gate::{FallbackLevel, Gate, GateConfig, PacketGate};
use crate::kernel::host_addresses::HostAddresses;
use crate::kernel::reset_rule::ResetRule;
use crate::log_events;
use crate::metrics;
use crate::service::Services;
use crate::storage::{Create, SledStore, Store};
use crate::sys;
use crate::transport::{Datagram, Directory, Inbound, Inboxes, Profile, Transport};
use crate::vip::Vip;
use crate::vip::rtnl::Link;

/// Queued lease messages; any more would be stale anyway.
const DATAGRAMS_MAX: usize = 256;
const MESSAGES_MAX: usize = 64;
/// How long shutdown may take to notify the peers.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a leader that stops waits for a slow voter. It serves meanwhile.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(300);

/// The kernel facilities available for leases.
struct Kernel {
    gate: Option<Box<dyn PacketGate>>,
    /// For the task that tells the gate of this host's addresses.
    host_addresses: Option<(HostAddresses, ResetRule)>,
    vip: Option<Vip>,
    /// The uplink, if addresses can be served there.
    uplink: Option<Link>,
    /// The uplink's index, if it exists.
    ifindex: Option<u32>,
    seen: GateSeen,
    coarse: bool,
    /// Why no address can be served here, if that is so.
    unusable: Option<String>,
}

/// Runs one agent on the current runtime until it is told to stop.
pub(super) async fn run(config: &Config, reload: Reload) -> Result<(), AgentError> {
    let identity = Identity::load(&config.key_file)?;
    let genesis_bytes = read(&config.genesis_file)?;
    let genesis = Genesis::decode(&genesis_bytes)
        .map_err(|source| AgentError::Genesis { path: config.genesis_file.clone(), source })?;
    let cluster = genesis
        .cluster()
        .map_err(|error| AgentError::Genesis { path: config.genesis_file.clone(), source: error.into() })?;
    let (me, roster) = identify(config, &genesis, cluster, identity.public())?;
    let mut overrides = Overrides { seed: roster, recovery: None };
    make_dir(&config.run_dir)?;
    let listener =
        socket::bind(&config.run_dir).map_err(|(path, source)| AgentError::File { path, source })?;

    let state = State::begin(cluster, &genesis);
    let directory = Directory::new(accepted_keys(&overrides.view(Arc::new(state.clone()))));
    let (replica, states) = StateReplica::new(state);

    // The lease thread comes first: the transport lives on it.
    let (datagram_sender, datagrams) = mpsc::channel::<Datagram>(DATAGRAMS_MAX);
    let (message_sender, messages) = mpsc::channel::<Inbound>(MESSAGES_MAX);
    let inboxes = Inboxes { datagrams: datagram_sender, messages: message_sender };
    let (transport_sender, transport) = oneshot::channel();
    let (event_loop_sender, event_loop) = oneshot::channel::<(EventLoop, EventQueue)>();
    let (bind, keys) = (config.listen, directory.clone());
    let profile = Profile { jitter_seed: sys::random(), ..Profile::default() };
    let transport_identity = identity.clone();
    let thread = realtime::spawn(config.realtime, move || async move {
        let started = Transport::start(&transport_identity, (cluster, me), bind, keys, profile, inboxes);
        let transport = started.as_ref().ok().cloned();
        if transport_sender.send(started).is_ok()
            && let Ok((event_loop, event_queue)) = event_loop.await
        {
            event_loop.run(event_queue).await;
            // The connections live on this thread, so flush the last messages before it ends.
            if let Some(transport) = transport {
                transport.close(CLOSE_TIMEOUT).await;
            }
        }
    })
    .map_err(AgentError::Threads)?;
    let transport = transport.await.map_err(|_| AgentError::Ended("the lease thread"))??;

    let store = open_store(config, cluster, me).await?;
    overrides.recovery = recovery::resume(store.as_ref(), config, (cluster, me))?;
    let electors = StateElectors { states: states.clone(), overrides: overrides.clone() };
    let consensus =
        open_consensus(store, config, &identity, (cluster, me), (replica, electors), &transport).await?;
    consensus.set_admission_term(overrides.seed.as_ref().map_or(0, |seed| seed.term));
    let own = begin_incarnation(&consensus).await?;
    if let Some(file) = &config.first_start {
        std::fs::remove_file(file).map_err(|source| AgentError::File { path: file.clone(), source })?;
    }
    if genesis.voters().contains(&me) {
        consensus.initialize(genesis.voters().into_iter().map(|id| id.0).collect()).await?;
    }

    let ready_when = config.ready_when.at_start(own.incarnation);
    let kernel = open_kernel(config, (cluster, me), &overrides.view(states.borrow().clone()));
    let (event_sender, events) = mpsc::channel::<Event>(EVENTS_MAX);
    let (forwarding_sender, forwarding) = watch::channel(Arc::default());
    let public = config.public.clone();
    let context = Context { me, public, states: states.clone(), forwarding, events: event_sender.clone() };
    let forwarder = Supervisor::new(context.clone(), config, &identity, &instance(config, cluster));
    let (drives, driver_thread, driver_ended) =
        driver::start(kernel.uplink.as_ref(), kernel.vip, kernel.coarse, context)
            .map_err(AgentError::Threads)?;
    if kernel.ifindex.is_none() {
        report_unhealthy(&event_sender, NodeFault::UplinkMissing, true).await;
    }
    let gate_level = gate_level(&kernel.seen);
    let (level_sender, levels) = watch::channel(vec![gate_level.clone()]);
    let (services, service_events) = Services::new();
    let history_file = HistoryFile::open(config.data_dir.join("history"));
    let mut agent = assemble(Parts {
        me,
        key: identity.clone().into_key(),
        genesis: genesis_bytes.into(),
        overrides,
        states: states.clone(),
        consensus: consensus.clone(),
        own,
        run_dir: config.run_dir.clone(),
        data_dir: config.data_dir.clone(),
        boot: boot_id()?,
        election_timeout: span(config.election_timeout),
        seed: sys::random(),
        clock: Arc::new(MachineClock),
        carrier: Arc::new(transport.clone()),
        directory: directory.clone(),
        datagrams,
        messages,
        events: (event_sender.clone(), events),
        gate: kernel.gate,
        gate_seen: kernel.seen,
        uplink: kernel.unusable.map_or(Uplink::ProbeFirst, Uplink::Unusable),
        ready_when,
        machine: kernel.uplink.as_ref().map(|uplink| uplink.mac).filter(|mac| *mac != [0; 6]),
        driver: drives.clone(),
        forwarding: forwarding_sender,
        prober: services,
        levels,
        vendor: vendor(),
        history_file: history_file.clone(),
    })?;
    event_loop_sender
        .send((agent.event_loop, agent.event_queue))
        .map_err(|_| AgentError::Ended("the lease thread"))?;

    let context = monitor::MonitorContext {
        me,
        uplink: config.uplink.clone(),
        instance: instance(config, cluster),
        ifindex: kernel.ifindex,
        run_dir: config.run_dir.clone(),
        states: states.clone(),
        events: event_sender.clone(),
        dead_man_timer: agent.dead_man_timer,
        gate_level,
        levels: level_sender,
    };
    let (flood_monitor, monitor_ended) = monitor::start(context).map_err(AgentError::Threads)?;

    let peers = agent.worker.database_peers.subscribe();
    let is_shutting_down = watch::Sender::new(false);
    let databases = Databases::new(
        me,
        config,
        &identity,
        (states.clone(), peers),
        event_sender.clone(),
        is_shutting_down.subscribe(),
    );
    let files = crate::files::Context {
        me,
        data_dir: config.data_dir.join("files"),
        states: states.clone(),
        events: event_sender.clone(),
        call: rpc::bulk_calls(transport.clone(), rpc::FILES),
    };
    let backups = crate::backup::Context {
        me,
        states: states.clone(),
        events: event_sender.clone(),
        call: rpc::bulk_calls(transport.clone(), rpc::DUMP),
        catalog: agent.admin.snapshots.clone(),
        turn: Arc::default(),
    };
    agent.worker.identity = Some(identity.clone());
    let upkeep = crate::upkeep::Context {
        me,
        identity: identity.clone(),
        home: config.key_file.with_file_name(""),
        run_dir: config.run_dir.clone(),
        states: states.clone(),
        events: event_sender.clone(),
        ask: agent.admin.asker(),
    };
    let notifier = RecoveryNotifier {
        me,
        cluster,
        identity,
        states: states.clone(),
        transport: transport.clone(),
        consensus: consensus.clone(),
    };
    let (events, findings) = (event_sender.clone(), agent.admin.host.clone());
    let checker =
        integrity::Checker { me, states: states.clone(), events: events.clone(), findings: findings.clone() };
    let bans = agent.worker.bans.subscribe();
    let firewall =
        firewall::Context { states: states.clone(), bans, events, transport: transport.clone(), findings };
    let tasks = &mut agent.tasks;
    tasks.spawn(firewall::Keeper::new(firewall, config, &instance(config, cluster)).run());
    tasks.spawn(checker.run());
    tasks.spawn(listening::run(event_sender.clone()));
    if let Some(listen) = config.metrics {
        let admin = agent.admin.clone();
        tasks.spawn(metrics::serve(listen, move || {
            let admin = admin.clone();
            async move { admin.metrics().await }
        }));
    }
    tasks.spawn(crate::upkeep::missing_files::run(me, states.clone(), agent.admin.missing_files.clone()));
    tasks.spawn(notifier.run(agent.rejected_connections));
    tasks.spawn(socket::serve(listener, agent.admin));
    if let Some(uplink) = kernel.uplink {
        tasks.spawn(address_conflicts::run(me, uplink, states.clone(), event_sender.clone()));
    }
    if let Some((host_addresses, reset_rule)) = kernel.host_addresses {
        tasks.spawn(own_addresses::run(me, host_addresses, reset_rule, states.clone()));
        tasks.spawn(forwarder.run());
    }
    tasks.spawn(state_sync::services(service_events, event_sender.clone()));
    let (peer_sender, peers) = watch::channel(config.peers.clone());
    tasks.spawn(state_sync::reload(reload, peer_sender));
    tasks.spawn(peer_addresses::run(transport.clone(), peers, agent.followed));
    let connections = isolation_firewall::Connections {
        port: config.listen.port(),
        transport,
        directory,
        events: event_sender.clone(),
    };
    tasks.spawn(isolation_firewall::run(
        agent.isolated,
        states.clone(),
        instance(config, cluster),
        connections,
    ));
    tasks.spawn(certificates::run(certificates::Context {
        me,
        files_dir: config.key_file.with_file_name("certificates"),
        data_dir: config.data_dir.join("certificates"),
        states: states.clone(),
        events: event_sender.clone(),
        claims: agent.worker.certificate_claims.clone(),
        keys: agent.worker.pages.keys.clone(),
    }));
    tasks.spawn(databases.run());
    tasks.spawn(crate::status_page::run(upkeep.clone(), agent.worker.pages.keys.clone()));
    tasks.spawn(crate::upkeep::run(upkeep));
    tasks.spawn(crate::upkeep::disks::run(me, config.data_dir.clone(), states.clone()));
    tasks.spawn(crate::files::run(files, agent.file_reads));
    tasks.spawn(crate::backup::run(backups, agent.dump_reads));
    tasks.spawn(history_file.clone().keep());
    tasks.spawn(driver_ended);
    tasks.spawn(monitor_ended);
    let worker = tokio::spawn(agent.worker.run(agent.worker_tasks));
    tracing::info!(
        event = %log_events::AGENT_STARTED,
        node = %me, name = %config.name, cluster = ?cluster, version = super::VERSION, "agent started"
    );

    let outgrown = outgrown(states.clone());
    let found = link_changes::Uplink { name: config.uplink.clone(), ifindex: kernel.ifindex };
    let another_uplink = link_changes::run(found, drives, event_sender.clone());
    tokio::spawn(host_shutdown::register());
    let ended =
        wait_for_end(worker, &mut agent.tasks, another_uplink, agent.recoveries, outgrown, config).await;
    if matches!(ended, Ok(End::Shutdown)) {
        host_shutdown::leave_databases(me, states, &is_shutting_down).await;
    }
    drop(agent.tasks);
    if matches!(ended, Ok(End::Stop | End::Shutdown)) {
        consensus.announce_commits(ANNOUNCE_TIMEOUT).await;
    }
    let last = if matches!(ended, Ok(End::Restart)) { Event::Restart } else { Event::Stop };
    let _ = event_sender.send(last).await;
    let thread =
        tokio::task::spawn_blocking(move || (thread.join(), driver_thread.join(), flood_monitor.join()));
    let _ = tokio::time::timeout(META_DEADLINE, thread).await;
    consensus.shutdown().await?;
    history_file.write();
    ended.map(drop)
}

fn read(path: &Path) -> Result<Vec<u8>, AgentError> {
    std::fs::read(path).map_err(|source| AgentError::File { path: path.into(), source })
}

/// This node's ID, and its admission roster if it is not in the genesis.
fn identify(
    config: &Config,
    genesis: &Genesis,
    cluster: ClusterId,
    key: PublicKey,
) -> Result<(NodeId, Option<Seed>), AgentError> {
    if let Some(member) = genesis.members.iter().find(|m| m.name == config.name && m.key == key) {
        return Ok((member.id, None));
    }
    let not_a_member = || AgentError::Stranger { name: config.name.clone() };
    let path = config.roster_file.as_ref().ok_or_else(not_a_member)?;
    let seed = Seed::decode(&read(path)?, cluster)
        .map_err(|source| AgentError::Seed { path: path.clone(), source })?;
    let me = seed.id_of(&config.name, &key).ok_or_else(not_a_member)?;
    Ok((me, Some(seed)))
}

fn make_dir(path: &Path) -> Result<(), AgentError> {
    std::fs::create_dir_all(path).map_err(|source| AgentError::File { path: path.into(), source })
}

async fn open_store(config: &Config, cluster: ClusterId, me: NodeId) -> Result<Arc<dyn Store>, AgentError> {
    let (dir, create) =
        (config.data_dir.clone(), if config.create { Create::IfAbsent } else { Create::Never });
    let opened = tokio::task::spawn_blocking(move || SledStore::open(&dir, cluster, me.0, create)).await;
    let opened = opened.map_err(|_| AgentError::Ended("a disk operation"))?;
    Ok(Arc::new(opened.map_err(|error| AgentError::opening(config, error.into()))?))
}

async fn open_consensus(
    store: Arc<dyn Store>,
    config: &Config,
    identity: &Identity,
    (cluster, me): (ClusterId, NodeId),
    (replica, electors): (StateReplica, StateElectors),
    transport: &Transport,
) -> Result<Arc<Consensus>, AgentError> {
    let settings = Settings {
        dir: config.data_dir.clone(),
        cluster,
        me: me.0,
        create: if config.create { Create::IfAbsent } else { Create::Never },
        timing: Timing { heartbeat: config.heartbeat, election_timeout: config.election_timeout },
        compaction: Compaction::default(),
        key: Arc::new(identity.clone().into_key()),
        electors: Arc::new(electors),
        clock: Arc::new(MachineClock),
    };
    let opened =
        Consensus::open_on(store, settings, replica, PeerRaftClient(Arc::new(transport.clone()))).await;
    Ok(Arc::new(opened.map_err(|error| AgentError::opening(config, error))?))
}

fn boot_id() -> Result<BootId, AgentError> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    let text =
        std::fs::read_to_string(path).map_err(|source| AgentError::File { path: path.into(), source })?;
    let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
    // A boot id that is the same at each boot would make stale lease records pass for fresh ones.
    let number = u128::from_str_radix(&digits, 16).map_err(|_| AgentError::File {
        path: path.into(),
        source: std::io::Error::other(
            "no boot ID: cannot distinguish current lease records from those of an earlier boot",
        ),
    })?;
    Ok(BootId(number.to_be_bytes()))
}

fn open_kernel(config: &Config, (cluster, me): (ClusterId, NodeId), state: &State) -> Kernel {
    let uplink = link_changes::find(&config.uplink);
    let vip = Vip::open()
        .inspect_err(|error| tracing::warn!(%error, "cannot configure addresses: netlink is not available"))
        .ok();
    let wanted = config.gate.as_deref().and_then(level_named);
    let mut seen = GateSeen { rung: "none".into(), slack_ms: 0, shortfalls: Vec::new() };
    let ifindex = uplink.as_ref().map(|link| link.ifindex);
    let Some(uplink_ifindex) = ifindex else {
        let missing = format!("the uplink {} does not exist: no address can be served", config.uplink);
        tracing::error!("{missing}");
        seen.shortfalls.push(stead_proto::roster::bounded_text(&missing));
        return Kernel {
            gate: None,
            host_addresses: None,
            vip,
            uplink,
            ifindex,
            seen,
            coarse: false,
            unusable: Some(missing),
        };
    };
    let unusable = missing_capability(&config.uplink);
    if let Some(missing) = &unusable {
        tracing::error!("{missing}");
        seen.shortfalls.push(stead_proto::roster::bounded_text(missing));
    }
    let instance = instance(config, cluster);
    let gated = gated(state, me);
    let (addresses, reset_rule) = (gated.keys().copied().collect(), ResetRule::of(&instance));
    let notes = Some(config.run_dir.join("gate"));
    match Gate::open(&GateConfig { uplink_ifindex, instance, addresses, notes, wanted }) {
        Ok((mut gate, fallback_reasons)) => {
            for (address, ports) in gated.iter().filter(|(_, ports)| !ports.is_empty()) {
                if let Err(error) = gate.bind(*address, ports) {
                    tracing::error!(%error, ?ports, "cannot protect ports in the kernel");
                }
            }
            let level = gate.level();
            seen.rung = level.to_string();
            seen.slack_ms = u32::try_from(level.slack_ms()).unwrap_or(u32::MAX);
            let texts = fallback_reasons.iter().map(|s| stead_proto::roster::bounded_text(&s.to_string()));
            seen.shortfalls.extend(texts);
            for reason in &fallback_reasons {
                tracing::warn!("{reason}");
            }
            tracing::info!(rung = %level, "lease gate");
            Kernel {
                host_addresses: gate.take_host_addresses().map(|host_addresses| (host_addresses, reset_rule)),
                gate: Some(Box::new(MirroredGate::new(gate, gated, &config.run_dir))),
                vip,
                uplink,
                ifindex,
                seen,
                coarse: level == FallbackLevel::Lifetime,
                unusable,
            }
        }
        Err(error) => {
            tracing::error!(%error, "the kernel cannot enforce leases, so this server cannot serve addresses");
            let why = stead_proto::roster::bounded_text(&error.to_string());
            seen.shortfalls.push(why.clone());
            Kernel {
                gate: None,
                host_addresses: None,
                vip,
                uplink: None,
                ifindex,
                seen,
                coarse: false,
                unusable: Some(why),
            }
        }
    }
}

/// The stable name of this agent's kernel objects.
fn instance(config: &Config, cluster: ClusterId) -> String {
    format!("{:?}-{}", cluster, config.name).replace('…', "")
}

/// A message if this process lacks the capability to configure addresses.
fn missing_capability(uplink: &str) -> Option<String> {
    let may = rustix::thread::capabilities(None)
        .is_ok_and(|sets| sets.effective.contains(rustix::thread::CapabilitySet::NET_ADMIN));
    (!may).then(|| {
        format!(
            "CAP_NET_ADMIN is missing: cannot add addresses to {uplink}, so this node serves no vip \
             endpoint (it still votes and runs health checks); run the agent as root or give its unit \
             AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW"
        )
    })
}

fn vendor() -> String {
    let vendor = std::fs::read_to_string("/sys/class/dmi/id/sys_vendor").unwrap_or_default();
    stead_proto::roster::bounded_text(vendor.trim())
}

/// The lease gate's fallback level, for the status.
fn gate_level(seen: &GateSeen) -> FallbackSeen {
    FallbackSeen {
        part: "lease gate".into(),
        rung: seen.rung.clone(),
        best: seen.shortfalls.is_empty(),
        cost: if seen.slack_ms == 0 {
            String::new()
        } else {
            format!("an address may answer for {} ms after its lease", seen.slack_ms)
        },
        remedy: stead_proto::roster::bounded_text(&seen.shortfalls.join("; ")),
    }
}

/// The fallback level that `gate` in agent.toml selects.
fn level_named(word: &str) -> Option<FallbackLevel> {
    match word {
        "tcx" => Some(FallbackLevel::Tcx),
        "clsact" => Some(FallbackLevel::Clsact),
        "nft" => Some(FallbackLevel::Nft),
        "lifetime" => Some(FallbackLevel::Lifetime),
        _ => None,
    }
}

fn span(duration: Duration) -> Span {
    Span::from_ns(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}
