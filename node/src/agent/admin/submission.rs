//! The way of an order into the log, also past a leader that does not want it (DESIGN §11 P12).
//!
//! ```text
//! leads itself ─▶ propose
//! follows ─▶ to the leader ─▶ committed, and applied here as well: done
//!                         └─▶ anything else: told to the core; the other voters look for themselves; once more
//! ```
//!
//! **Invariant.** No leader is believed: what it says became of an order has to show in the state of this node. The same
//! signed order may be proposed any number of times, since its serial number counts once.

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

use super::{Admin, Asker, unavailable};
use crate::agent::peers::rpc;
use crate::consensus::ProposeError;
use crate::log_events;
use crate::transport::CallError;

/// How long an order may take until it is committed.
const COMMIT_DEADLINE: Duration = Duration::from_secs(5);
/// How long a peer may take to answer in somebody's place.
const PASS_ON_DEADLINE: Duration = Duration::from_secs(6);
/// How long a leader has before the others are asked to look.
const WITNESS_AFTER: Duration = Duration::from_secs(1);
/// How long it takes at most until what a leader committed is applied here.
const APPLY_DEADLINE: Duration = Duration::from_secs(2);
/// How long an order is tried, a change of leaders included; whoever ordered has given up by then.
const SUBMIT_DEADLINE: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);

/// What one try came to.
enum Tried {
    /// There is nothing more to try.
    Ended(Answer),
    /// It may be carried out or not: worth another try, with another leader perhaps.
    Doubtful(Answer),
}

impl Admin {
    /// An operator's order, or one that a peer passes on to its leader.
    pub(crate) async fn submit(&self, asker: Asker, signed: Signed<Order>) -> Answer {
        let begun = Instant::now();
        let order = signed.verify(self.state.borrow().cluster);
        let answer = self.pursue(asker, signed).await;
        if let (Answer::Committed { index, outcome }, Ok(order)) = (&answer, order) {
            tracing::info!(
                event = %log_events::ORDER_COMMITTED,
                order = order.serial, act = order.act.as_str(), index,
                refused = matches!(outcome, Outcome::Refused(_)), took_us = begun.elapsed().as_micros(),
                "an operator's order"
            );
        }
        answer
    }

    async fn pursue(&self, asker: Asker, signed: Signed<Order>) -> Answer {
        #[cfg(feature = "hostile")]
        if let Some(censor) =
            crate::agent::hostile::censor().filter(|_| self.consensus.status().leader == Some(self.me.0))
        {
            let applied = self.state.borrow().applied;
            return censor.answer(applied).await;
        }
        let end = Instant::now() + SUBMIT_DEADLINE;
        let mut doubtful = None;
        loop {
            doubtful = match (self.attempt(asker, &signed).await, doubtful) {
                (Tried::Doubtful(answer), _) => Some(answer),
                // Once it may have been taken, "no" for now is no answer.
                (Tried::Ended(Answer::Unavailable { unknown: false, .. }), Some(answer)) => Some(answer),
                (Tried::Ended(answer), _) => return answer,
            };
            if asker == Asker::Peer || Instant::now() >= end {
                return doubtful.unwrap_or_else(|| unavailable("not tried".into()));
            }
            sleep(PAUSE).await;
        }
    }

    /// A peer says that the leader does not commit this order: this node waits with it, and tries by itself.
    pub(crate) async fn witness(&self, signed: Signed<Order>) -> Answer {
        let refusal = self.state.borrow().check_order(&signed).err();
        if let Some(refusal) = refusal {
            return Answer::Refused(refusal);
        }
        self.wait_for(&signed);
        match self.consensus.status().leader.map(NodeId) {
            Some(leader) if leader != self.me => {
                let request = Request::Submit(signed);
                let request = (&request, self.version());
                let passed = rpc::pass_on(&*self.carrier, leader, request, PASS_ON_DEADLINE);
                passed.await.unwrap_or_else(|error| unavailable(error.to_string()))
            }
            Some(_) | None => self.submit(Asker::Peer, signed).await,
        }
    }

    async fn attempt(&self, asker: Asker, signed: &Signed<Order>) -> Tried {
        if !self.version().has(signed.bytes()) {
            let needed = MeshVersion::of(signed.bytes());
            return Tried::Ended(unavailable(format!(
                "needs mesh version {needed}, and some servers run an older release: `stead status` names them"
            )));
        }
        let checked = self.state.borrow().check_order(signed);
        match checked {
            Err(Refusal::Replayed) if self.is_carried_out(signed) => {
                let why = "it is carried out; what it came to got lost with the leader".into();
                return Tried::Ended(Answer::Unavailable { why, unknown: true });
            }
            Err(refusal @ (Refusal::UnknownOperator | Refusal::Signature | Refusal::Replayed)) => {
                return Tried::Ended(Answer::Refused(refusal));
            }
            Ok(()) | Err(_) => {}
        }
        let Ok(command) = codec::encode(&Command::Order(signed.clone()), COMMAND_FRAME_BYTES_MAX) else {
            return Tried::Ended(unavailable("the order is too long for one log entry".into()));
        };
        match self.consensus.propose(command, COMMIT_DEADLINE).await {
            Ok((index, outcome)) => Tried::Ended(match codec::decode(&outcome, COMMAND_FRAME_BYTES_MAX) {
                Ok(outcome) => Answer::Committed { index, outcome },
                Err(error) => {
                    Answer::Unavailable { why: format!("unreadable outcome: {error}"), unknown: true }
                }
            }),
            Err(ProposeError::NotLeader { leader: Some(leader) }) if asker == Asker::Operator => {
                self.through(NodeId(leader), signed).await
            }
            Err(error @ (ProposeError::Timeout | ProposeError::Stopped)) => {
                Tried::Doubtful(Answer::Unavailable { why: error.to_string(), unknown: true })
            }
            Err(error) => Tried::Ended(unavailable(error.to_string())),
        }
    }

    /// Gives it to the leader, and sees what comes of it.
    async fn through(&self, leader: NodeId, signed: &Signed<Order>) -> Tried {
        let request = Request::Submit(signed.clone());
        let request = (&request, self.version());
        let mut passed = std::pin::pin!(rpc::pass_on(&*self.carrier, leader, request, PASS_ON_DEADLINE));
        let answer = match timeout(WITNESS_AFTER, &mut passed).await {
            Ok(answer) => answer,
            Err(_) => {
                self.call_witnesses(leader, signed);
                passed.await
            }
        };
        let answer = match answer {
            Ok(answer) => answer,
            // It never left this node: that there is no way to the leader is for the election to notice.
            Err(error @ CallError::Send(_)) => {
                return Tried::Ended(unavailable(format!("the leader does not answer: {error}")));
            }
            Err(error) => {
                let why = format!("the leader does not answer: {error}");
                Answer::Unavailable { why, unknown: true }
            }
        };
        if self.bears_out(&answer, signed).await {
            return Tried::Ended(answer);
        }
        self.call_witnesses(leader, signed);
        match answer {
            // The others try, too: it may be carried out whatever the leader says.
            Answer::Unavailable { why, .. } => Tried::Doubtful(Answer::Unavailable { why, unknown: true }),
            Answer::Committed { .. }
            | Answer::Refused(_)
            | Answer::Status(_)
            | Answer::Genesis(_)
            | Answer::Remains(_)
            | Answer::Recovers(_)
            | Answer::History(_) => {
                let why = format!("what the leader {leader} says of it does not show in the state");
                Tried::Doubtful(Answer::Unavailable { why, unknown: true })
            }
        }
    }

    /// Whether this node's own state agrees with what the leader says became of an order.
    async fn bears_out(&self, answer: &Answer, signed: &Signed<Order>) -> bool {
        let (index, refused) = match answer {
            Answer::Committed { index, outcome } => (*index, matches!(outcome, Outcome::Refused(_))),
            Answer::Refused(_) => (0, true),
            Answer::Unavailable { .. }
            | Answer::Status(_)
            | Answer::Genesis(_)
            | Answer::Remains(_)
            | Answer::Recovers(_)
            | Answer::History(_) => return false,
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

    /// This node waits for it from now on, and the other voters are asked to try for themselves.
    fn call_witnesses(&self, leader: NodeId, signed: &Signed<Order>) {
        if self.state.borrow().check_order(signed).is_err() {
            return;
        }
        self.wait_for(signed);
        let voters = self.state.borrow().config.voters.clone();
        for voter in voters.into_iter().filter(|voter| ![leader, self.me].contains(voter)) {
            let (carrier, request) = (self.carrier.clone(), Request::Witness(signed.clone()));
            let version = self.version();
            tokio::spawn(async move {
                let seen = rpc::pass_on(&*carrier, voter, (&request, version), PASS_ON_DEADLINE).await;
                tracing::debug!(%voter, ?seen, "was asked to see whether the leader commits an order");
            });
        }
    }

    fn wait_for(&self, signed: &Signed<Order>) {
        let _ = self.events.try_send(Event::OrderWaits(Box::new(signed.clone())));
    }
}
