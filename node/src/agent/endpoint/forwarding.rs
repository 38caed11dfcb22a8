//! Keeps the forwarder running, and gives it and the kernel the core's decisions.
//!
//! **Invariant.** A running forwarder is adopted. One of another build is replaced only when it has no
//! connection. Its answers are bounded like a peer's, because it reads from the network.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use stead_proto::forward::{Activity, ForwarderSeen, Forwarding, Table};
use stead_proto::id::PublicKey;
use stead_proto::limits::ADDRESSES_MAX;
use stead_proto::mesh::Event;
use stead_proto::roster::bounded_text;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::own_addresses::addresses_of_others;
use super::routing::router::Context;
use crate::config::Config;
use crate::forwarder::control::{self, Setup};
use crate::identity::Identity;
use crate::kernel::divert::{Divert, Rules};
use crate::vip::own_addresses;
use crate::{log_events, sys};

/// Still this build after an upgrade has replaced the file.
const PROGRAM: &str = "/proc/self/exe";
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The retry interval after repeated failures.
const AGAIN_AFTER: Duration = Duration::from_secs(5);
/// A forwarder that takes longer is hung, and is killed.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Supervisor {
    context: Context,
    setup: Setup,
    key: PublicKey,
    uplink: String,
    divert: Divert,
    running: Option<Running>,
}

struct Running {
    control: UnixStream,
    /// A pidfd.
    process: std::os::fd::OwnedFd,
    /// `None` until it has said so.
    build: Option<String>,
}

impl Supervisor {
    pub(crate) fn new(context: Context, config: &Config, identity: &Identity, instance: &str) -> Self {
        let seed = identity.derive("forwarder");
        let key = Identity::from_seed(seed.clone()).public();
        let listen = SocketAddr::new(config.listen.ip(), config.listen.port().saturating_add(1));
        let file = std::fs::metadata(PROGRAM).map(|file| (file.ino(), file.mtime())).ok();
        let build = format!("{file:?} {listen} {key}");
        let setup = Setup { me: context.me, seed: *seed, listen, run_dir: config.run_dir.clone(), build };
        Self {
            context,
            setup,
            key,
            uplink: config.uplink.clone(),
            divert: Divert::of(instance),
            running: None,
        }
    }

    /// Idle until the core's first decision, and while no endpoint is forwarded.
    pub(crate) async fn run(mut self) {
        let (mut pause, mut told) = (Duration::MAX, None::<ForwarderSeen>);
        while !matches!(timeout(pause, self.context.forwarding.changed()).await, Ok(Err(_))) {
            let wanted = self.context.forwarding.borrow_and_update().clone();
            let seen = if wanted.table.routes.is_empty() {
                self.stop().await;
                block_in_place(|| self.divert.remove());
                None
            } else {
                Some(self.apply(&wanted).await)
            };
            let [before, problem] = [&told, &seen].map(|seen| seen.as_ref()?.problem.as_ref());
            if let Some(why) = problem.filter(|_| problem != before) {
                tracing::warn!(event = %log_events::FORWARDER_FAILED, why, "this server cannot forward visitors");
            }
            pause = match (&seen, before.and(problem)) {
                (None, _) => Duration::MAX,
                (Some(_), None) => CHECK_EVERY,
                (Some(_), Some(_)) => AGAIN_AFTER,
            };
            if seen != told {
                told.clone_from(&seen);
                // An error means that the core has ended.
                let _ = self.context.events.send(Event::Forwarder(seen.map(Box::new))).await;
            }
        }
        std::future::pending().await
    }

    async fn apply(&mut self, wanted: &Forwarding) -> ForwarderSeen {
        let (own, public) = (own_addresses().unwrap_or_default(), self.context.own_addresses());
        let table = Table { local: in_dial_order(&own, &public), ..wanted.table.clone() };
        let answer = self.send(&table).await;
        let mut activity = answer.as_ref().cloned().unwrap_or_default();
        activity.connected.retain(|node| table.peers.contains_key(node));
        let port = self.setup.listen.port();
        let rules = Rules {
            uplink: self.uplink.clone(),
            // A server that is alone refuses visitors, so that their browsers try the next address.
            forwarder: Some(port).filter(|_| !activity.connected.is_empty()),
            ports: wanted.diverted_percent.clone(),
            proxy_ports: table.routes.values().filter_map(|route| route.proxy_port).collect(),
            own,
            peers: addresses_of_others(self.context.me, &self.context.states.borrow()),
        };
        let installed = block_in_place(|| self.divert.ensure(rules));
        let problem =
            answer.err().map(|error| error.to_string()).or(installed.err()).map(|why| bounded_text(&why));
        ForwarderSeen {
            key: self.key,
            port,
            public: public.into_iter().take(ADDRESSES_MAX).collect(),
            problem,
            unreachable: BTreeSet::new(),
            activity,
        }
    }

    /// Sends a table to the forwarder. Starts a new one if there is none, or if it is hung or outdated.
    async fn send(&mut self, table: &Table) -> io::Result<Activity> {
        if let Ok(activity) = self.exchange(table).await {
            let build = self.running.as_ref().and_then(|running| running.build.as_ref());
            if build == Some(&self.setup.build) || activity.open > 0 {
                return Ok(activity);
            }
        }
        self.stop().await;
        timeout(ANSWER_WITHIN, start(&self.setup)).await??;
        tracing::info!(event = %log_events::FORWARDER_STARTED, port = self.setup.listen.port(), "the forwarder has started");
        self.exchange(table).await
    }

    async fn exchange(&mut self, table: &Table) -> io::Result<Activity> {
        let running = match &mut self.running {
            Some(running) => running,
            none @ None => none.insert(Running::find(&self.setup).await?),
        };
        let answer = async {
            if running.build.is_none() {
                running.build = Some(control::read(&mut running.control).await?);
            }
            control::write(&mut running.control, table).await?;
            control::read(&mut running.control).await
        };
        timeout(ANSWER_WITHIN, answer).await?
    }

    /// Ends the forwarder, if there is one, and waits until its ports are free.
    async fn stop(&mut self) {
        // It ends instead of answering an empty table.
        let _ = timeout(CHECK_EVERY, self.exchange(&Table::default())).await;
        let Some(Ok(process)) = self.running.take().map(|running| sys::await_reads(running.process)) else {
            return;
        };
        if timeout(CHECK_EVERY, process.readable()).await.is_err() {
            let _ = pidfd_send_signal(&process, Signal::KILL);
            let _ = timeout(ANSWER_WITHIN, process.readable()).await;
        }
    }
}

impl Running {
    async fn find(setup: &Setup) -> io::Result<Self> {
        let control = control::connect(&setup.run_dir).await?;
        let pid = control.peer_cred()?.pid().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { control, process: pidfd_open(pid, PidfdFlags::empty())?, build: None })
    }
}

async fn start(setup: &Setup) -> io::Result<()> {
    let mut command = Command::new(PROGRAM);
    command.arg0("stead").arg("forwarder").env_clear();
    sys::use_service_defaults(&mut command);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    tokio::spawn(async move { child.wait().await });
    input.write_all(&serde_json::to_vec(setup)?).await?;
    drop(input);
    match BufReader::new(output).lines().next_line().await? {
        Some(why) if why.is_empty() => Ok(()),
        why => Err(io::Error::other(why.unwrap_or_else(|| "its process ended at the start".into()))),
    }
}

/// First the addresses at which visitors arrive: the public ones, or behind NAT those of the default route.
fn in_dial_order(own: &BTreeSet<IpAddr>, public: &BTreeSet<IpAddr>) -> Vec<IpAddr> {
    let source = |any: IpAddr, far: IpAddr| {
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // This only looks up the route.
        socket.connect((far, 9)).and_then(|()| socket.local_addr()).map(|at| at.ip()).ok()
    };
    let default = [
        source(Ipv4Addr::UNSPECIFIED.into(), [203, 0, 113, 1].into()),
        source(Ipv6Addr::UNSPECIFIED.into(), [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into()),
    ];
    let mut own: Vec<IpAddr> = own.iter().copied().collect();
    own.sort_by_key(|address| (!public.contains(address), !default.contains(&Some(*address))));
    own
}
