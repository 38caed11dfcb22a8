//! Sends real agents forged Raft messages that plain openraft would accept from any member.
//!
//! One agent is killed, and this program uses its key on the Raft plane.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use stead::agent_file::PORT;
use stead::demo::lab_mesh::LabMesh;
use stead_node::transport::Plane;
use stead_proto::limits::SNAPSHOT_BYTES_MAX;
use stead_proto::report::LogSeen;
use stead_proto::sign::SecretKey;
use stead_sim::forged_raft::{CONSENSUS, Member, refuses_vote, valid_request};
use zeroize::Zeroizing;

use super::member::{TIMEOUT, key_file};
use super::outage_meter::OutageMeter;
use crate::bad_input::intruder::{Intruder, seed_in};

/// How long an agent may take to refuse.
const SOON: Duration = Duration::from_secs(2);

/// The result of one kind of attack.
#[derive(Clone, Debug, Serialize)]
pub struct Attack {
    /// The kind of attack.
    pub name: &'static str,
    /// Messages sent, to all honest nodes together.
    pub sent: usize,
    /// Those that were not refused.
    pub believed: usize,
}

/// The results of all attacks.
#[derive(Clone, Debug, Serialize)]
pub struct RaftAttackResults {
    /// The number of nodes.
    pub nodes: usize,
    /// Whether a valid request was answered. This proves that the attacks reached consensus.
    pub heard: bool,
    /// The result of each kind.
    pub attacks: Vec<Attack>,
    /// Whether leader, term and voters are unchanged on every honest node.
    pub undisturbed: bool,
    /// The longest time for which visitors were not served.
    pub outage_ms: u64,
}

impl RaftAttackResults {
    /// Whether every attack was rejected and had no effect.
    #[must_use]
    pub fn held(&self) -> bool {
        let refused = self.attacks.iter().all(|attack| attack.sent > 0 && attack.believed == 0);
        self.heard && self.undisturbed && refused
    }
}

/// Kills the agent of `hostile` and attacks consensus on the other nodes with its key.
///
/// # Errors
/// If a step fails or times out. Includes the nodes' logs.
pub fn attack_consensus(stage: &mut LabMesh, hostile: usize) -> anyhow::Result<RaftAttackResults> {
    stage.kill_agent(hostile)?;
    let honest: Vec<usize> = (0..stage.players.len()).filter(|i| *i != hostile).collect();
    stage.until("an honest node serves", TIMEOUT, |stage| stage.holder().filter(|i| honest.contains(i)))?;
    let before = stage.until("the honest nodes agree on an honest leader", TIMEOUT, |stage| {
        settled(stage, &honest, hostile)
    })?;
    let meter = OutageMeter::start(stage)?;
    let player = stage.player(hostile)?;
    let seed = seed_in(&key_file(player.directory()))?;
    let state = stage.status(*honest.first().context("there is no honest node")?)?.state;
    let member = Member {
        id: player.id.0,
        key: SecretKey::from_seed(&Zeroizing::new(seed)),
        cluster: state.cluster,
        log: before,
        nodes: u64::try_from(stage.players.len())?,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (heard, attacks) = runtime.block_on(async {
        let intruder = Intruder::at(&stage.lab, player.place, seed, state.cluster)?;
        let mut heard = true;
        for other in &honest {
            let to = SocketAddr::new(stage.lab.ip4(stage.player(*other)?.place).into(), PORT);
            heard &= is_accepted(&intruder, to, &valid_request()).await?;
        }
        let mut attacks = Vec::new();
        for (name, frames) in member.attacks() {
            let mut attack = Attack { name, sent: 0, believed: 0 };
            for other in &honest {
                let to = SocketAddr::new(stage.lab.ip4(stage.player(*other)?.place).into(), PORT);
                for frame in &frames {
                    attack.sent += 1;
                    attack.believed += usize::from(is_accepted(&intruder, to, frame).await?);
                }
            }
            attacks.push(attack);
        }
        anyhow::Ok((heard, attacks))
    })?;
    let after =
        stage.until("the honest nodes still agree", TIMEOUT, |stage| settled(stage, &honest, hostile))?;
    let undisturbed = (after.term, after.leader) == (before.term, before.leader)
        && stage.status(*honest.first().context("there is no honest node")?)?.state.config.voters
            == state.config.voters;
    let outage_ms = meter.finish()?.as_ms();
    Ok(RaftAttackResults { nodes: stage.players.len(), heard, attacks, undisturbed, outage_ms })
}

/// The log status, once the honest nodes agree on the term and on an honest leader.
fn settled(stage: &LabMesh, honest: &[usize], hostile: usize) -> Option<LogSeen> {
    let logs: Vec<LogSeen> =
        honest.iter().map(|i| Some(stage.status(*i).ok()?.own.log)).collect::<Option<_>>()?;
    let first = *logs.first()?;
    let leader = first.leader?;
    let is_hostile = stage.player(hostile).is_ok_and(|player| player.id == leader);
    let agreed = logs.iter().all(|log| (log.term, log.leader) == (first.term, first.leader));
    (agreed && !is_hostile).then_some(first)
}

/// Sends a frame. Returns false if the agent rejects it.
async fn is_accepted(intruder: &Intruder, to: SocketAddr, frame: &[u8]) -> anyhow::Result<bool> {
    let connection = intruder.connect(to, Plane::Raft.alpn()).await?;
    let asked = async {
        let (mut send, mut receive) = connection.open_bi().await?;
        send.write_all(&[&[CONSENSUS], frame].concat()).await?;
        send.finish()?;
        anyhow::Ok(receive.read_to_end(SNAPSHOT_BYTES_MAX).await?)
    };
    let Ok(Ok(answer)) = tokio::time::timeout(SOON, asked).await else { return Ok(false) };
    ensure!(!answer.is_empty(), "an agent sent an empty reply");
    Ok(!refuses_vote(&answer))
}
