//! Accepts a snapshot only if so many nodes confirm its digest that at least one of them is honest.
//!
//! **Invariant.** With at most ⌊(n−1)/2⌋ faulty nodes among n voters, openraft receives only snapshots that
//! an honest node also built. Isolated nodes count as faulty. If too few nodes are reachable, this node keeps
//! lagging, but still votes and grants leases.

use super::Consensus;
use super::checkpoints::digest;
use super::error::HandleError;
use super::wire::{Answer, Frame};
use futures_util::future::FutureExt as _;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt as _};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;
use stead_proto::codec;
use stead_proto::election::Electorate;
use stead_proto::id::NodeId;
use stead_proto::limits::RAFT_FRAME_BYTES_MAX;
use tokio::time::timeout;

/// How long a peer may take to return its digest.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(1);

impl Consensus {
    /// Whether enough others have the same image of the checkpoint at `index` as `leader` sent.
    pub(super) async fn confirm_snapshot(
        &self,
        leader: u64,
        index: u64,
        image: &[u8],
    ) -> Result<(), HandleError> {
        let digest = digest(image);
        let (memberships, newest) = self.memberships().await?;
        let electorate = self.elections.electorate(memberships, newest);
        let needed = 1 + self.undetected_faults_max(&electorate);
        let mut others = electorate.keys;
        others.remove(&NodeId(leader));
        let mut answers = self.ask_for_digests(index, others.into_keys())?;
        // The leader confirms the image by sending it.
        let mut given = 1;
        while given < needed {
            let Some((_, theirs)) = answers.next().await else {
                return Err(HandleError::UnconfirmedSnapshot { index, given, needed });
            };
            given += usize::from(theirs == Some(digest));
        }
        Ok(())
    }

    /// The digest at checkpoint `index` that enough peers confirm, and those peers.
    pub(super) async fn common_image(&self, index: u64) -> Result<([u8; 32], Vec<NodeId>), HandleError> {
        let (memberships, newest) = self.memberships().await?;
        let electorate = self.elections.electorate(memberships, newest);
        let needed = 1 + self.undetected_faults_max(&electorate);
        let mut answers = self.ask_for_digests(index, electorate.keys.into_keys())?;
        let mut owners: BTreeMap<[u8; 32], Vec<NodeId>> = BTreeMap::new();
        while let Some((node, digest)) = answers.next().await {
            let Some(digest) = digest else { continue };
            let owners = owners.entry(digest).or_default();
            owners.push(node);
            if owners.len() >= needed {
                return Ok((digest, std::mem::take(owners)));
            }
        }
        let given = owners.values().map(Vec::len).max().unwrap_or_default();
        Err(HandleError::UnconfirmedSnapshot { index, given, needed })
    }

    /// Asks `nodes`, except this one, for their digests. Yields the answers as they arrive.
    fn ask_for_digests(
        &self,
        index: u64,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Result<impl Stream<Item = (NodeId, Option<[u8; 32]>)> + Unpin, HandleError> {
        let frame = codec::encode(&Frame::Vouch { index }, RAFT_FRAME_BYTES_MAX)?;
        let ask = |node: NodeId| {
            let answer =
                timeout(DIGEST_TIMEOUT, self.raft_client.call(node.0, frame.clone(), DIGEST_TIMEOUT));
            answer.map(move |answer| {
                (node, answer.ok().and_then(Result::ok).and_then(|bytes| decode_digest(&bytes)))
            })
        };
        Ok(nodes.filter(|node| node.0 != self.me).map(ask).collect::<FuturesUnordered<_>>())
    }

    /// How many voters may be faulty besides those already isolated.
    fn undetected_faults_max(&self, electorate: &Electorate) -> usize {
        let isolated = self.isolated.read().unwrap_or_else(PoisonError::into_inner);
        let sets = electorate.memberships.iter().flatten();
        let faulty = |voters: &BTreeSet<NodeId>| {
            (voters.len().saturating_sub(1) / 2).saturating_sub(voters.intersection(&isolated).count())
        };
        sets.map(faulty).max().unwrap_or_default()
    }

    /// Answers with this node's digest of the checkpoint at `index`.
    pub(super) fn answer_digest(&self, index: u64) -> Answer {
        Answer::Vouch { digest: self.checkpoints.digest_at(index) }
    }
}

fn decode_digest(answer: &[u8]) -> Option<[u8; 32]> {
    match codec::decode(answer, RAFT_FRAME_BYTES_MAX) {
        Ok(Answer::Vouch { digest }) => digest,
        Ok(_) | Err(_) => None,
    }
}
