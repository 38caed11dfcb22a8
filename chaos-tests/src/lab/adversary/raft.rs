//! Sends real agents forged Raft messages that plain openraft would accept from any member.
//!
//! One agent is killed, and this program uses its key on the Raft plane.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use stead::agent_file::PORT;
use stead::demo::lab_mesh::LabMesh;
use stead_node::transport::Plane;
use stead_proto::codec;
use stead_proto::election::{ElectionCertificate, Grant};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::{SNAPSHOT_BYTES_MAX, TERM_MAX};
use stead_proto::report::LogSeen;
use stead_proto::sign::{SecretKey, Signed};
use zeroize::Zeroizing;

use self::forged::{Ballot, EntryId, Forged, Payload, bytes, only};
use super::member::{TIMEOUT, key_file};
use super::outage_meter::OutageMeter;
use crate::bad_input::intruder::{Intruder, seed_in};

// The copy of the wire format is shared with the consensus tests of stead-node.
#[path = "../../../../node/tests/consensus/forged.rs"]
mod forged;

/// How long an agent may take to refuse.
const SOON: Duration = Duration::from_secs(2);
/// The first byte of a consensus frame on the Raft plane.
pub(crate) const CONSENSUS: u8 = 0;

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

/// The relevant variants of an agent's reply.
#[derive(Deserialize)]
#[expect(dead_code, reason = "mirrors the wire format")]
enum RaftReply {
    Append,
    Vote { ballot: Ballot, granted: bool, last: Option<EntryId>, grant: Option<Signed<Grant>> },
}

/// One hostile member.
pub(crate) struct Member {
    pub(crate) id: u64,
    pub(crate) key: SecretKey,
    pub(crate) cluster: ClusterId,
    /// What it knows of the others' logs.
    pub(crate) log: LogSeen,
    /// The number of nodes in the mesh.
    pub(crate) nodes: u64,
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
            heard &= is_accepted(&intruder, to, &bytes(&Forged::Vouch { index: 1 })).await?;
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
    Ok(!matches!(codec::decode(&answer, SNAPSHOT_BYTES_MAX), Ok(RaftReply::Vote { granted: false, .. })))
}

impl Member {
    /// Attacks on openraft, and on the checks that protect it.
    pub(crate) fn attacks(&self) -> Vec<(&'static str, Vec<Vec<u8>>)> {
        let (me, term) = (self.id, self.log.term);
        let leader = self.log.leader.map_or(0, |leader| leader.0);
        let (last_term, last) = self.log.durable;
        let prev: EntryId = (last_term, leader, last);
        let terms = [term, term + 1, term + 64, term + 65, TERM_MAX, u64::MAX];
        let led = |ballot: Ballot, payloads: Vec<Payload>| {
            let entries = payloads.into_iter().zip(last + 1..);
            let entries = entries.map(|(payload, i)| ((ballot.0, ballot.1, i), payload)).collect();
            bytes(&Forged::Append {
                ballot,
                prev: Some(prev),
                entries,
                commit: Some((ballot.0, ballot.1, last + 1)),
            })
        };
        let command = || vec![Payload::Command(b"mine".to_vec())];
        let each = |frame: &dyn Fn(u64) -> Vec<u8>| terms.iter().map(|term| frame(*term)).collect::<Vec<_>>();
        let snapshot = |term: u64| {
            let index = last + 1_000;
            let image = (Some((term, me, index)), Some((term, me, index)), only(me), b"mine".to_vec());
            bytes(&Forged::Snapshot {
                ballot: (term, me, true),
                name: format!("{index:020}-{:032x}", 7),
                image,
            })
        };
        vec![
            ("forged leader: heartbeat", each(&|term| led((term, me, true), vec![]))),
            ("forged leader: command", each(&|term| led((term, me, true), command()))),
            ("forged membership", each(&|term| led((term, me, true), vec![Payload::Members(only(me))]))),
            ("forged snapshot", each(&snapshot)),
            ("impersonated leader", each(&|term| led((term, leader, true), command()))),
            ("election certificate of its own", self.certificates(term + 1)),
            ("term bomb", each(&|term| bytes(&Forged::Vote { ballot: (term, me, false), last: Some(prev) }))),
            (
                "forced transfer: a vote it calls won",
                each(&|term| bytes(&Forged::Vote { ballot: (term, me, true), last: Some(prev) })),
            ),
            (
                "a vote for somebody else",
                each(&|term| bytes(&Forged::Vote { ballot: (term, leader, false), last: Some(prev) })),
            ),
            ("entries out of order", vec![self.out_of_order(prev)]),
            ("not a frame", vec![vec![], vec![1], vec![1, 200], vec![255; 4_000]]),
        ]
    }

    fn grant(&self, term: u64, candidate: u64, voter: u64) -> anyhow::Result<Signed<Grant>> {
        let (candidate, voter) = (NodeId(candidate), NodeId(voter));
        let grant = Grant { term, candidate, last: None, membership: Some(u64::MAX / 8), voter };
        Ok(self.key.sign(self.cluster, &grant)?)
    }

    fn certificates(&self, term: u64) -> Vec<Vec<u8>> {
        let all = |term, candidate| (1..=self.nodes).map(move |voter| (term, candidate, voter));
        let mine = [(term, self.id, self.id)];
        let sets: [Vec<(u64, u64, u64)>; 4] = [
            Vec::new(),
            mine.to_vec(),
            mine.into_iter().cycle().take(5).collect(),
            all(term, self.id).collect(),
        ];
        let frame = |set: Vec<(u64, u64, u64)>| {
            let grants = set
                .into_iter()
                .filter_map(|(term, candidate, voter)| self.grant(term, candidate, voter).ok());
            let certificate = ElectionCertificate::of(grants.collect());
            bytes(&Forged::Elected { ballot: (term, self.id, true), certificate })
        };
        sets.into_iter().map(frame).collect()
    }

    fn out_of_order(&self, prev: EntryId) -> Vec<u8> {
        let ballot = (self.log.term + 1, self.id, true);
        let entries = [5, 3, 9].map(|i| ((ballot.0, self.id, i), Payload::Command(Vec::new())));
        bytes(&Forged::Append { ballot, prev: Some(prev), entries: entries.into(), commit: None })
    }
}
