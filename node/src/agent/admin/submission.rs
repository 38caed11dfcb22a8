//! Gets an operator command into the log, even if the leader censors it (rule P12).
//!
//! ```text
//! leader   ─▶ propose
//! follower ─▶ forward to the leader ─▶ committed and applied locally: done
//!                                   └─▶ otherwise: notify the core, ask the other voters to submit it, retry
//! ```
//!
//! **Invariant.** The leader's answer counts only if this node's state confirms it. A signed command may be
//! proposed repeatedly, because its serial number is accepted only once.

use std::time::Duration;

use stead_proto::admin::{Answer, Request};
use stead_proto::codec::{self, versions::MeshVersion};
use stead_proto::command::{Command, Outcome, Refusal};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::mesh::Event;
use stead_proto::order::Order;
use stead_proto::sign::Signed;
use tokio::time::{Instant, sleep, timeout};

use super::{Admin, Requester, unavailable};
use crate::agent::peers::{rpc, state_sync};
use crate::consensus::ProposeError;
use crate::log_events;
use crate::transport::CallError;

const COMMIT_DEADLINE: Duration = Duration::from_secs(5);
/// The timeout for a forwarded request.
const FORWARD_DEADLINE: Duration = Duration::from_secs(6);
/// How long the leader may take before the other voters are asked to submit the command too.
const WITNESS_AFTER: Duration = Duration::from_secs(1);
/// How long a committed entry may take to be applied locally.
const APPLY_DEADLINE: Duration = Duration::from_secs(2);
/// The total time for retries, including a leader change. The client has given up by then.
const SUBMIT_DEADLINE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);

enum Attempt {
    /// A final answer.
    Ended(Answer),
    /// The outcome is unknown: retry, perhaps with another leader.
    Uncertain(Answer),
}

impl Admin {
    /// Submits a command from an operator, or one forwarded by a peer.
    pub(crate) async fn submit(&self, requester: Requester, signed: Signed<Order>) -> Answer {
        let begun = Instant::now();
        let order = signed.verify(self.state.borrow().cluster);
        let answer = self.submit_with_retries(requester, signed).await;
        if let (Answer::Committed { index, outcome }, Ok(order)) = (&answer, order) {
            tracing::info!(
                event = %log_events::ORDER_COMMITTED,
                order = order.serial, act = order.act.as_str(), index,
                refused = matches!(outcome, Outcome::Refused(_)), took_us = begun.elapsed().as_micros(),
                "committed an operator command"
            );
        }
        answer
    }

    async fn submit_with_retries(&self, requester: Requester, signed: Signed<Order>) -> Answer {
        #[cfg(feature = "hostile")]
        if let Some(censor) =
            crate::agent::hostile::censor().filter(|_| self.consensus.status().leader == Some(self.me.0))
        {
            let applied = self.state.borrow().applied;
            return censor.answer(applied).await;
        }
        let end = Instant::now() + SUBMIT_DEADLINE;
        let mut uncertain = None;
        loop {
            uncertain = match (self.attempt(requester, &signed).await, uncertain) {
                (Attempt::Uncertain(answer), _) => Some(answer),
                // An earlier attempt may have succeeded, so the outcome stays unknown.
                (Attempt::Ended(Answer::Unavailable { unknown: false, .. }), Some(answer)) => Some(answer),
                (Attempt::Ended(answer), _) => return answer,
            };
            if requester != Requester::Operator || Instant::now() >= end {
                return uncertain.unwrap_or_else(|| unavailable("not tried".into()));
            }
            sleep(PAUSE).await;
        }
    }

    /// Handles a peer's claim that the leader does not commit this command: tracks it, and submits it too.
    pub(crate) async fn track_and_submit(&self, signed: Signed<Order>) -> Answer {
        let refusal = self.state.borrow().check_order(&signed).err();
        if let Some(refusal) = refusal {
            return Answer::Refused(refusal);
        }
        self.wait_for(&signed);
        match self.consensus.status().leader.map(NodeId) {
            Some(leader) if leader != self.me => {
                let request = Request::Submit(signed);
                let passed = rpc::forward(&*self.carrier, leader, &request, self.version(), FORWARD_DEADLINE);
                passed.await.unwrap_or_else(|error| unavailable(error.to_string()))
            }
            Some(_) | None => self.submit(Requester::Peer(self.me), signed).await,
        }
    }

    async fn attempt(&self, requester: Requester, signed: &Signed<Order>) -> Attempt {
        if !self.version().has(signed.bytes()) {
            let needed = MeshVersion::of(signed.bytes());
            return Attempt::Ended(unavailable(format!(
                "needs mesh version {needed}, and some servers run an older release: `stead status` names them"
            )));
        }
        let checked = self.state.borrow().check_order(signed);
        match checked {
            Err(Refusal::Replayed) if self.is_carried_out(signed) => {
                let why =
                    "the command was carried out, but its result was lost when the leader failed".into();
                return Attempt::Ended(Answer::Unavailable { why, unknown: true });
            }
            Err(refusal @ (Refusal::UnknownOperator | Refusal::Signature | Refusal::Replayed)) => {
                return Attempt::Ended(Answer::Refused(refusal));
            }
            Ok(()) | Err(_) => {}
        }
        if self.defers(signed) {
            return Attempt::Uncertain(unavailable("the voters are changing: run the command again".into()));
        }
        let Ok(command) = codec::encode(&Command::Order(signed.clone()), COMMAND_FRAME_BYTES_MAX) else {
            return Attempt::Ended(unavailable("the command is too long for one log entry".into()));
        };
        match self.consensus.propose(command, COMMIT_DEADLINE).await {
            Ok((index, outcome)) => Attempt::Ended(match codec::decode(&outcome, COMMAND_FRAME_BYTES_MAX) {
                Ok(outcome) => Answer::Committed { index, outcome },
                Err(error) => {
                    Answer::Unavailable { why: format!("unreadable outcome: {error}"), unknown: true }
                }
            }),
            Err(ProposeError::NotLeader { leader: Some(leader) }) if requester == Requester::Operator => {
                self.through(NodeId(leader), signed).await
            }
            Err(error @ (ProposeError::Timeout | ProposeError::Stopped)) => {
                Attempt::Uncertain(Answer::Unavailable { why: error.to_string(), unknown: true })
            }
            Err(error) => Attempt::Ended(unavailable(error.to_string())),
        }
    }

    fn defers(&self, signed: &Signed<Order>) -> bool {
        let (raft, state) = (state_sync::facts(&self.consensus.status(), false), self.state.borrow());
        raft.leader == Some(self.me)
            && raft.is_changing_voters(&state)
            && signed.verify(state.cluster).is_ok_and(|order| raft.defers(&order.act, &state))
    }

    /// Forwards the command to the leader and verifies the answer.
    async fn through(&self, leader: NodeId, signed: &Signed<Order>) -> Attempt {
        let request = Request::Submit(signed.clone());
        let mut passed =
            std::pin::pin!(rpc::forward(&*self.carrier, leader, &request, self.version(), FORWARD_DEADLINE));
        let answer = match timeout(WITNESS_AFTER, &mut passed).await {
            Ok(answer) => answer,
            Err(_) => {
                self.ask_voters_to_submit(leader, signed);
                passed.await
            }
        };
        let answer = match answer {
            Ok(answer) => answer,
            // Nothing was sent. An unreachable leader is handled by elections.
            Err(error @ CallError::Send(_)) => {
                return Attempt::Ended(unavailable(format!("the leader does not answer: {error}")));
            }
            Err(error) => {
                let why = format!("the leader does not answer: {error}");
                Answer::Unavailable { why, unknown: true }
            }
        };
        if self.is_confirmed(&answer, signed).await {
            return Attempt::Ended(answer);
        }
        self.ask_voters_to_submit(leader, signed);
        match answer {
            // Other voters submit it too, so it may succeed despite this answer.
            Answer::Unavailable { why, .. } => Attempt::Uncertain(Answer::Unavailable { why, unknown: true }),
            Answer::Committed { .. }
            | Answer::Refused(_)
            | Answer::Status(_)
            | Answer::Genesis(_)
            | Answer::Remains(_)
            | Answer::Recovers(_)
            | Answer::History(_)
            | Answer::Snapshots(_)
            | Answer::Forecast(_)
            | Answer::Secrets(_)
            | Answer::Release(_)
            | Answer::Inspection(_)
            | Answer::Undo(_)
            | Answer::TokenUsed(_)
            | Answer::Restrictions(_)
            | Answer::Survey(_) => {
                let why = format!("this node's state does not confirm the answer of leader {leader}");
                Attempt::Uncertain(Answer::Unavailable { why, unknown: true })
            }
        }
    }

    /// Whether this node's state confirms the leader's answer.
    async fn is_confirmed(&self, answer: &Answer, signed: &Signed<Order>) -> bool {
        let (index, refused) = match answer {
            Answer::Committed { index, outcome } => (*index, matches!(outcome, Outcome::Refused(_))),
            Answer::Refused(_) => (0, true),
            Answer::Unavailable { .. }
            | Answer::Status(_)
            | Answer::Genesis(_)
            | Answer::Remains(_)
            | Answer::Recovers(_)
            | Answer::History(_)
            | Answer::Snapshots(_)
            | Answer::Forecast(_)
            | Answer::Secrets(_)
            | Answer::Release(_)
            | Answer::Inspection(_)
            | Answer::Undo(_)
            | Answer::TokenUsed(_)
            | Answer::Restrictions(_)
            | Answer::Survey(_) => return false,
        };
        let mut states = self.state.clone();
        let applied = timeout(APPLY_DEADLINE, states.wait_for(|state| state.applied >= index));
        if !matches!(applied.await, Ok(Ok(_))) {
            return false;
        }
        if refused { self.state.borrow().check_order(signed).is_err() } else { self.is_carried_out(signed) }
    }

    fn is_carried_out(&self, signed: &Signed<Order>) -> bool {
        let state = self.state.borrow();
        let order = signed.verify(state.cluster);
        let known = state.operators.get(&signed.claimed_signer());
        order.is_ok_and(|order| known.is_some_and(|known| known.serial == order.serial))
    }

    /// Tracks the command as pending, and asks the other voters to submit it too.
    fn ask_voters_to_submit(&self, leader: NodeId, signed: &Signed<Order>) {
        if self.state.borrow().check_order(signed).is_err() {
            return;
        }
        self.wait_for(signed);
        let voters = self.state.borrow().config.voters.clone();
        for voter in voters.into_iter().filter(|voter| ![leader, self.me].contains(voter)) {
            let (carrier, request) = (self.carrier.clone(), Request::Witness(signed.clone()));
            let version = self.version();
            tokio::spawn(async move {
                let seen = rpc::forward(&*carrier, voter, &request, version, FORWARD_DEADLINE).await;
                tracing::debug!(%voter, ?seen, "asked a voter to submit a pending command");
            });
        }
    }

    fn wait_for(&self, signed: &Signed<Order>) {
        let _ = self.events.try_send(Event::OrderWaits(Box::new(signed.clone())));
    }
}
