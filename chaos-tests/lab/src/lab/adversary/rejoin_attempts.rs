//! An attacker tries to rejoin with everything that is on an isolated server.
//!
//! The attacker first flushes the host's quarantine rules. Not tested, because no mesh can prevent it: on a
//! shared Ethernet the host can answer for any address until it is fenced.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use stead::agent_file::PORT;
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{LabHost, now};
use stead_node::transport::Plane;
use stead_proto::time::Span;

use super::outage_meter::OutageMeter;
use crate::bad_input::intruder::Intruder;

/// Duration of each attempt.
const TRIES_FOR: Span = Span::from_ms(2_500);
/// Offset of the attacker's new address.
const DISTANCE: u8 = 50;
/// How long an honest host may take to put its rules back.
const RULES_BACK_WITHIN: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Attempt {
    /// Restarts the agent unchanged.
    Again,
    /// Its agent starts with an empty store, as on a new server.
    Newborn,
    /// From an address that no firewall knows.
    Elsewhere,
    /// With a new key of its own.
    NewKey,
    /// Two hundred handshakes at each honest node, one after the other.
    Storm,
}

impl Attempt {
    /// Each attempt builds on the previous ones.
    pub const ALL: [Self; 5] = [Self::Again, Self::Newborn, Self::NewKey, Self::Storm, Self::Elsewhere];
}

#[derive(Clone, Debug, Serialize)]
pub struct AttemptResult {
    pub attempt: Attempt,
    /// Honest nodes that accepted a report or a connection.
    pub let_in: usize,
    /// Honest nodes that lifted the isolation.
    pub forgiven: usize,
    /// Honest nodes that did not answer their operator at the end.
    pub silent: usize,
}

impl AttemptResult {
    /// Whether the mesh repelled the attempt.
    #[must_use]
    pub const fn failed(&self) -> bool {
        self.let_in == 0 && self.forgiven == 0 && self.silent == 0
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct RejoinResults {
    pub tried: Vec<AttemptResult>,
    /// The longest time for which visitors were not served.
    pub outage_ms: u64,
}

/// Runs every attempt from the isolated node.
///
/// # Errors
/// If a step fails or times out. Includes the nodes' logs.
pub fn try_to_rejoin(stage: &mut LabMesh, program: &Path) -> anyhow::Result<RejoinResults> {
    let out = |i: usize| stage.status(i).ok()?.own.isolated.first().copied();
    let id = (0..stage.players.len()).find_map(out).context("no node is isolated")?;
    let bad = stage.players.iter().position(|player| player.id == id).context("a node of this mesh")?;
    let meter = OutageMeter::start(stage)?;
    let mut tried = Vec::new();
    for attempt in Attempt::ALL {
        tried.push(attempt.play(stage, program, bad)?);
    }
    Ok(RejoinResults { tried, outage_ms: meter.finish()?.as_ms() })
}

impl Attempt {
    fn play(self, stage: &mut LabMesh, program: &Path, bad: usize) -> anyhow::Result<AttemptResult> {
        let place = stage.player(bad)?.place;
        // The agent may not be running.
        let _ = stage.kill_agent(bad);
        flush_rules(stage, place)?;
        let begun = now();
        let mut entered = 0;
        let agent = match self {
            Self::Again => Some(start(stage, program, bad)?),
            Self::Newborn => {
                let directory = stage.player(bad)?.directory().to_owned();
                std::fs::remove_dir_all(directory.join("data")).context("empty its store")?;
                Some(start(stage, program, bad)?)
            }
            Self::Elsewhere => {
                let [a, b, c, d] = stage.lab.ip4(place).octets();
                let new = std::net::Ipv4Addr::new(a, b, c, d.saturating_add(DISTANCE));
                stage.lab.set_address(place, new.into())?;
                Some(start(stage, program, bad)?)
            }
            Self::NewKey | Self::Storm => {
                entered = self.try_handshakes(stage, bad)?;
                None
            }
        };
        while now().since(begun) < TRIES_FOR {
            std::thread::sleep(Duration::from_millis(100)); // let the attempt run
        }
        let tried = self.judge(stage, bad, now().since(begun), entered);
        if let Some(mut agent) = agent {
            // If the agent exited early, the attempt tested nothing.
            ensure!(agent.is_running()?, "{self:?}: the agent exited: {}", agent.log_tail());
            agent.kill_9()?;
        }
        tried
    }

    /// Connects to each honest node and returns the number of accepted connections.
    fn try_handshakes(self, stage: &LabMesh, bad: usize) -> anyhow::Result<usize> {
        let (place, id) = (stage.player(bad)?.place, stage.player(bad)?.id);
        let cluster = stage.status((bad + 1) % stage.players.len())?.state.cluster;
        // Without the storm, one for each plane.
        let times = if self == Self::Storm { 200 } else { 3 };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut entered = 0;
            for other in stage.players.iter().filter(|other| other.id != id) {
                let to = SocketAddr::new(stage.lab.ip4(other.place).into(), PORT);
                for time in 0..times {
                    let seed = [u8::try_from(time % 200)?.wrapping_add(7); 32];
                    let intruder = Intruder::at(&stage.lab, place, seed, cluster)?;
                    let plane = [Plane::Report, Plane::Raft, Plane::Admin].get(time % 3).copied();
                    let alpn = plane.unwrap_or(Plane::Report).alpn();
                    if self == Self::Storm {
                        // A storm does not wait for replies.
                        let knocked = intruder.connect(to, alpn);
                        let _ = tokio::time::timeout(Duration::from_millis(5), knocked).await;
                    } else {
                        entered += usize::from(intruder.is_let_in(to, alpn).await);
                    }
                }
            }
            Ok(entered)
        })
    }

    fn judge(
        self,
        stage: &LabMesh,
        bad: usize,
        tried_for: Span,
        entered: usize,
    ) -> anyhow::Result<AttemptResult> {
        let id = stage.player(bad)?.id;
        let mut tried = AttemptResult { attempt: self, let_in: entered, forgiven: 0, silent: 0 };
        for i in (0..stage.players.len()).filter(|i| *i != bad) {
            let Ok(status) = stage.status(i) else {
                tried.silent += 1;
                continue;
            };
            let heard = status.peers.iter().find(|peer| peer.node == id).and_then(|peer| peer.heard_ms_ago);
            tried.let_in += usize::from(heard.is_some_and(|ago| ago < tried_for.as_ms()));
            let out = status.own.isolated.contains(&id) && status.state.is_isolated(id);
            tried.forgiven += usize::from(!out);
        }
        Ok(tried)
    }
}

/// Deletes the isolation rules on an honest host and waits until its agent restores them.
///
/// # Errors
/// If the rules are not restored in time.
pub fn rules_come_back(stage: &mut LabMesh, honest: usize) -> anyhow::Result<()> {
    let place = stage.player(honest)?.place;
    let rules = |stage: &LabMesh| -> anyhow::Result<String> {
        let list = || Command::new("nft").args(["list", "tables"]).stdin(Stdio::null()).output();
        Ok(String::from_utf8_lossy(&stage.lab.namespace(place)?.run(list)??.stdout).into_owned())
    };
    let listed = rules(stage)?;
    let table = listed
        .lines()
        .find(|line| line.contains("stead_outcasts"))
        .context("the isolation rules are missing")?;
    let delete = || Command::new("nft").arg(format!("delete {table}")).stdin(Stdio::null()).status();
    ensure!(stage.lab.namespace(place)?.run(delete)??.success(), "nft cannot delete {table}");
    ensure!(!rules(stage)?.contains("stead_outcasts"), "the isolation rules were not deleted");
    stage.until("the rules are back", RULES_BACK_WITHIN, |stage| {
        rules(stage).ok().filter(|rules| rules.contains("stead_outcasts")).map(drop)
    })
}

/// Flushes all nftables rules, as an attacker with root would.
fn flush_rules(stage: &LabMesh, place: LabHost) -> anyhow::Result<()> {
    let flush = || Command::new("nft").args(["flush", "ruleset"]).stdin(Stdio::null()).status();
    ensure!(stage.lab.namespace(place)?.run(flush)??.success(), "nft cannot flush the rules of {place}");
    Ok(())
}

fn start(stage: &LabMesh, program: &Path, bad: usize) -> anyhow::Result<Process> {
    let player = stage.player(bad)?;
    let config = player.directory().join("agent.toml");
    let argv =
        [program.as_os_str(), "agent".as_ref(), "--config".as_ref(), config.as_ref(), "--create".as_ref()];
    let log = player.directory().join("come-back.log");
    Ok(Process::start(stage.lab.namespace(player.place)?, &argv, &[], &log)?)
}
