//! Measures the memory, CPU and traffic of idle agents in a mesh of three.
//!
//! `cargo lab idle_cost --seconds 30`. Needs root for the exact gate.
//!
//! CPU speeds vary, on virtual machines even by the hour. So the table ends with a baseline: the cost of a
//! bare loop that wakes as often as the lease thread and exchanges a datagram each time.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use serde::Serialize;
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec, scratch};
use stead_deploy::lab::Family;
use stead_lab::footprint::Footprint;
use stead_proto::features::firewall::FirewallTrial;
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::order::Act;

/// Measure the memory, CPU and traffic of idle agents.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// How long to watch.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// The lease in milliseconds.
    #[arg(long, default_value_t = 350)]
    lease: u32,
    /// The `stead` that the agents run. Defaults to this one.
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Turn the firewall on, and let the agents check the system files of this Debian root, such as `/`.
    #[arg(long, value_name = "DIRECTORY")]
    host: Option<PathBuf>,
    /// An earlier `stead` to compare with. Its mesh runs at the same time, and without `--host`.
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// How many seconds to wait before watching.
    #[arg(long, default_value_t = 5)]
    settle: u64,
    /// Print JSON lines besides the table.
    #[arg(long)]
    json: bool,
}

/// About as often as the lease thread of an agent in a mesh of three wakes up (measured with `perf`).
const EXCHANGES_PER_S: u32 = 90;

const NODES: u8 = 3;

/// A mesh that serves and has a leader.
struct Idle {
    stage: LabMesh,
    directory: PathBuf,
    holder: usize,
    leader: usize,
}

/// One node, over the time watched.
#[derive(Debug, Serialize)]
struct Cost {
    node: String,
    holds: bool,
    leads: bool,
    /// Resident memory at the end, in MB of 10^6 bytes.
    rss_mb: f64,
    /// The part of it that is not a file's, such as the program's code.
    anonymous_mb: f64,
    /// Of one core.
    cpu_percent: f64,
    /// With all headers, both directions, for each of the two peers, in 10^3 bytes a second.
    sent_kb_per_s_and_peer: f64,
    received_kb_per_s_and_peer: f64,
}

pub(crate) fn main(options: Options) -> anyhow::Result<ExitCode> {
    let program = options.program.as_ref().map_or_else(std::env::current_exe, std::fs::canonicalize);
    let mut meshes = vec![Idle::launch(program.context("find the program")?, options.lease)?];
    if let Some(root) = &options.host {
        meshes.iter_mut().try_for_each(|mesh| mesh.guard_hosts(root))?;
    }
    if let Some(program) = &options.before {
        meshes.push(Idle::launch(program.canonicalize()?, options.lease)?);
    }
    eprintln!("watching for {} s", options.seconds);
    std::thread::sleep(Duration::from_secs(options.settle));
    let starts: Vec<Vec<Footprint>> =
        meshes.iter_mut().map(|mesh| Footprint::of_agents(&mut mesh.stage)).collect::<Result<_, _>>()?;
    let watched = Duration::from_secs(options.seconds);
    std::thread::sleep(watched);
    let mut means = Vec::new();
    for (mesh, start) in meshes.iter_mut().zip(&starts) {
        let costs = mesh.costs(start, watched)?;
        print(&costs);
        if options.json {
            costs.iter().try_for_each(|cost| serde_json::to_string(cost).map(|line| println!("{line}")))?;
        }
        let mean = |of: fn(&Cost) -> f64| costs.iter().map(of).sum::<f64>() / f64::from(NODES);
        means.push([mean(|cost| cost.rss_mb), mean(|cost| cost.anonymous_mb), mean(|cost| cost.cpu_percent)]);
    }
    if let [[rss, anonymous, cpu], [rss_before, anonymous_before, cpu_before]] = means[..] {
        println!(
            "for each agent, against the second mesh: {:+.2} MB, of which {:+.2} MB are anonymous; {:+.3} % of a core",
            rss - rss_before,
            anonymous - anonymous_before,
            cpu - cpu_before
        );
    }
    for Idle { stage, directory, .. } in meshes {
        drop(stage);
        std::fs::remove_dir_all(directory)?;
    }
    let bare = baseline(Duration::from_secs(options.seconds.min(10)))?;
    println!(
        "baseline: a bare loop that exchanges {EXCHANGES_PER_S} datagrams a second costs {bare:.2} % here"
    );
    if options.json {
        println!("{}", serde_json::json!({ "yardstick_cpu_percent": bare }));
    }
    Ok(ExitCode::SUCCESS)
}

impl Idle {
    fn launch(program: PathBuf, lease_ms: u32) -> anyhow::Result<Self> {
        let directory = scratch(&std::env::temp_dir())?;
        let mut stage = LabMesh::launch(&LabMeshSpec {
            nodes: NODES,
            lease_ms,
            program,
            directory: directory.clone(),
            gate: None,
            family: Family::Ip4,
            judges: true,
        })?;
        let holder = stage.until_served()?;
        let leader = stage.until("a node leads", Duration::from_secs(10), |stage| stage.leader())?;
        Ok(Self { stage, directory, holder, leader })
    }

    /// Turns on the firewall, and the checks of the system files in `root`.
    fn guard_hosts(&mut self, root: &Path) -> anyhow::Result<()> {
        for player in &self.stage.players {
            std::os::unix::fs::symlink(root.canonicalize()?, player.directory().join("root"))?;
        }
        self.stage.change_site(|_| {})?;
        let firewall = Firewall::for_site(&self.stage.status(self.leader)?.state.site);
        let trial = FirewallTrial { firewall: firewall.clone(), lasts_ms: 0 };
        self.stage.order(self.leader, Act::TryFirewall(Some(trial)))?;
        self.stage.change_site(|site| site.firewall = Some(firewall)).map(drop)
    }

    fn costs(&mut self, start: &[Footprint], watched: Duration) -> anyhow::Result<Vec<Cost>> {
        let (end, seconds) = (Footprint::of_agents(&mut self.stage)?, watched.as_secs_f64());
        let kb_per_s_and_peer = |bytes: f64| bytes / seconds / f64::from(NODES - 1) / 1_000.0;
        let cost = |(i, (start, end)): (usize, (&Footprint, &Footprint))| {
            Ok(Cost {
                node: self.stage.player(i)?.name.to_string(),
                holds: i == self.holder,
                leads: i == self.leader,
                rss_mb: end.rss_kib * 1_024.0 / 1e6,
                anonymous_mb: end.anonymous_kib * 1_024.0 / 1e6,
                cpu_percent: (end.cpu_s - start.cpu_s) / seconds * 100.0,
                sent_kb_per_s_and_peer: kb_per_s_and_peer(end.sent - start.sent),
                received_kb_per_s_and_peer: kb_per_s_and_peer(end.received - start.received),
            })
        };
        start.iter().zip(&end).enumerate().map(cost).collect()
    }
}

fn print(costs: &[Cost]) {
    println!("node    holds  leads      RSS anonymous      CPU      sent/peer      recv/peer");
    for cost in costs {
        println!(
            "{:<6} {:>6} {:>6} {:>5.1} MB {:>6.1} MB {:>6.3} % {:>9.2} kB/s {:>9.2} kB/s",
            cost.node,
            cost.holds,
            cost.leads,
            cost.rss_mb,
            cost.anonymous_mb,
            cost.cpu_percent,
            cost.sent_kb_per_s_and_peer,
            cost.received_kb_per_s_and_peer
        );
    }
}

/// The processor time of one thread, in percent of a core, that sends a datagram over the loopback device
/// [`EXCHANGES_PER_S`] times a second and waits for its echo.
fn baseline(time: Duration) -> anyhow::Result<f64> {
    let (here, there) = (UdpSocket::bind("127.0.0.1:0")?, UdpSocket::bind("127.0.0.1:0")?);
    here.connect(there.local_addr()?)?;
    there.connect(here.local_addr()?)?;
    there.set_read_timeout(Some(Duration::from_secs(1)))?;
    here.set_read_timeout(Some(Duration::from_secs(1)))?;
    let echo = std::thread::spawn(move || {
        let mut bytes = [0; 64];
        while there.recv(&mut bytes).is_ok_and(|length| length > 0) && there.send(&bytes).is_ok() {}
    });
    let processor_ns = || -> anyhow::Result<f64> {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
        Ok(text.split(' ').next().context("an empty schedstat")?.parse()?)
    };
    let (began, before) = (Instant::now(), processor_ns()?);
    let mut bytes = [0; 64];
    while began.elapsed() < time {
        here.send(&bytes)?;
        here.recv(&mut bytes)?;
        std::thread::sleep(Duration::from_secs(1) / EXCHANGES_PER_S);
    }
    let spent_ns = processor_ns()? - before;
    here.send(&[])?;
    drop(echo.join());
    Ok(spent_ns / 1e9 / began.elapsed().as_secs_f64() * 100.0)
}
