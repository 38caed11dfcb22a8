//! A member that sends false accusations. One agent is killed, and this program uses its key.
//!
//! It has what root on that server has: the key, the roster and the addresses.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use quinn::Connection;
use stead::agent_file::PORT;
use stead::demo::lab_mesh::LabMesh;
use stead_node::transport::Plane;
use stead_proto::id::{ClusterId, NodeId, PublicKey};
use stead_proto::isolation::{Accusation, EvidenceKind, Place, Probe, Sanction, Subject};
use stead_proto::message::Message;
use stead_proto::sign::SecretKey;
use stead_proto::time::Span;
use zeroize::Zeroizing;

use super::outage_meter::OutageMeter;
use crate::bad_input::intruder::{Intruder, seed_in};

/// Minimum duration of the attack.
const LIES_FOR: Duration = Duration::from_secs(4);
/// Minimum number of false accusations, even on a busy machine.
pub const LIES_MIN: u64 = 150;
const LIES_FOR_MAX: Duration = Duration::from_secs(30);
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lie {
    /// Accuses one honest node, with every kind of evidence.
    Slander,
    /// Accuses all nodes as fast as possible. Each accusation differs slightly.
    Spam,
    /// Accuses in the name of other nodes, without their keys.
    Impersonate,
}

impl Lie {
    pub const ALL: [Self; 3] = [Self::Slander, Self::Spam, Self::Impersonate];

    const fn pause(self) -> Duration {
        match self {
            Self::Slander | Self::Impersonate => Duration::from_millis(5),
            Self::Spam => Duration::from_micros(200),
        }
    }
}

/// One hostile member, with a connection to each of the others.
pub(super) struct Liar {
    pub(super) id: NodeId,
    pub(super) key: SecretKey,
    pub(super) cluster: ClusterId,
    roster_index: u64,
    others: Vec<(NodeId, PublicKey)>,
    pub(super) connections: Vec<Connection>,
}

#[derive(Clone, Debug)]
pub struct AccusationResult {
    /// Accusations sent.
    pub said: u64,
    /// Open cases on honest nodes. They show that the accusations arrived.
    pub cases: usize,
    /// Honest nodes that were isolated or demoted.
    pub believed: usize,
    /// The longest time for which visitors were not served.
    pub outage: Span,
}

/// Kills the agents of `liars` and sends false accusations with their keys.
///
/// # Errors
/// If a step fails or times out. Includes the nodes' logs.
pub fn lie(stage: &mut LabMesh, liars: &[usize], lie: Lie) -> anyhow::Result<AccusationResult> {
    for liar in liars {
        stage.kill_agent(*liar)?;
    }
    let honest: Vec<usize> = (0..stage.players.len()).filter(|i| !liars.contains(i)).collect();
    stage.until("an honest node serves", TIMEOUT, |stage| stage.holder().filter(|i| honest.contains(i)))?;
    let meter = OutageMeter::start(stage)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let said = runtime.block_on(async {
        let mut all = Vec::new();
        for liar in liars {
            all.push(Liar::connect(stage, *liar, &honest).await?);
        }
        let mut said = 0;
        let begun = tokio::time::Instant::now();
        while begun.elapsed() < LIES_FOR || (said < LIES_MIN && begun.elapsed() < LIES_FOR_MAX) {
            for liar in &all {
                said += liar.say(lie, said)?;
            }
            tokio::time::sleep(lie.pause()).await;
        }
        anyhow::Ok(said)
    })?;
    let (mut cases, mut believed) = (0, 0);
    for i in &honest {
        let status = stage.status(*i).context("an honest node answers")?;
        cases += status.cases.len();
        let honest_id = |node: &NodeId| honest.iter().any(|i| stage.player(*i).is_ok_and(|p| p.id == *node));
        believed += status.own.isolated.iter().filter(|node| honest_id(node)).count();
        believed += status.cases.iter().filter(|case| case.demoted && honest_id(&case.subject)).count();
    }
    Ok(AccusationResult { said, cases, believed, outage: meter.finish()? })
}

impl Liar {
    pub(super) async fn connect(stage: &LabMesh, i: usize, honest: &[usize]) -> anyhow::Result<Self> {
        let player = stage.player(i)?;
        let seed = seed_in(&key_file(player.directory()))?;
        let state = stage.status(*honest.first().context("there is no honest node")?)?.state;
        let intruder = Intruder::at(&stage.lab, player.place, seed, state.cluster)?;
        let mut connections = Vec::new();
        for other in honest {
            let to = SocketAddr::new(stage.lab.ip4(stage.player(*other)?.place).into(), PORT);
            connections.push(intruder.connect(to, Plane::Report.alpn()).await?);
        }
        let others = state.members.values().filter(|member| member.id != player.id);
        Ok(Self {
            id: player.id,
            key: SecretKey::from_seed(&Zeroizing::new(seed)),
            cluster: state.cluster,
            roster_index: state.roster_index,
            others: others.map(|member| (member.id, member.key)).collect(),
            connections,
        })
    }

    /// Sends one accusation to all peers. Returns the number of accusations.
    fn say(&self, lie: Lie, number: u64) -> anyhow::Result<u64> {
        let turn = usize::try_from(number % 1_000)?;
        let place = if lie == Lie::Slander { 0 } else { turn % self.others.len().max(1) };
        let (node, key) = *self.others.get(place).context("no node to accuse")?;
        let by = match lie {
            Lie::Impersonate => self.others.iter().map(|(other, _)| *other).find(|other| *other != node),
            Lie::Slander | Lie::Spam => Some(self.id),
        };
        // Two liars get alternating numbers, and each must request both sanctions.
        let sanction = if (number / 2).is_multiple_of(2) { Sanction::Isolate } else { Sanction::Demote };
        let accusation = Accusation {
            subject: Subject { node, key },
            sanction,
            electorate: self.roster_index,
            by: by.unwrap_or(self.id),
            grounds: vec![
                EvidenceKind::Confession { report: [7; 32] },
                EvidenceKind::AtHome,
                EvidenceKind::Probed(Probe::HostKey),
                EvidenceKind::Flooded { per_second: 9_999 },
            ],
            unix_ms: unix_ms().saturating_add(number),
            heard: Some(Place { incarnation: 1, sequence: number }),
        };
        let message = Message::Testimony(self.key.sign(self.cluster, &accusation)?).encode()?;
        for connection in &self.connections {
            // A full or closed connection is the peer's intended defence.
            let _ = connection.send_datagram(message.clone().into());
        }
        Ok(1)
    }
}

pub(super) fn key_file(directory: &Path) -> std::path::PathBuf {
    directory.join("node.key")
}

pub(super) fn unix_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
