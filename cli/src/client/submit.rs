//! Submits a signed operator command and determines its outcome.
//!
//! **Invariant.** No single node is trusted, not even the leader: a command is committed when a majority
//! shows its unique serial number. Each serial number applies once, so the command may be sent to any number
//! of nodes. A command that was superseded by a later one from the same key can never apply, and is signed
//! again with a new number.

use crate::agreement::{Agreement, Answers};
use crate::ask::{self, Link, MeshAccess, query_all, roster};
use crate::releases;
use std::cmp::Ordering::{Equal, Greater, Less};
use std::ops::RangeBounds;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stead_node::base::identity::Identity;
use stead_proto::admin::{Answer, Request};
use stead_proto::codec::{CodecError, versions::MeshVersion};
use stead_proto::command::{Outcome, Refusal};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::order::{Act, Order};
use stead_proto::sign::Signed;
use tokio::time::{Instant, sleep};

/// The connect timeout per node.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(200);
/// How long a node may take to commit before the command is also sent to the next node.
const COMMIT_WITHIN: Duration = Duration::from_secs(2);
/// The minimum time to poll for a command whose outcome is unknown.
const POLL_AT_LEAST: Duration = Duration::from_secs(2);
/// How long to poll before trying the next node.
const POLL_BETWEEN_NODES: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    /// The log index. `None` if the answer was lost and the command was found in the state.
    pub(crate) index: Option<u64>,
    pub(crate) outcome: Option<Outcome>,
}

/// Why a command failed or could not be confirmed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubmitError {
    #[error("refused: {0}")]
    Refused(Refusal),
    #[error("no server accepted the change: {0}; check `stead status`")]
    Unavailable(String),
    #[error("the change may or may not be stored ({0}): check `stead status` before you try again")]
    Unknown(String),
    /// Some servers cannot decode the command.
    #[error("needs mesh version {needed}: {waits_for}")]
    TooNew {
        /// The lowest version that can encode the command.
        needed: MeshVersion,
        /// Why the mesh version is still lower.
        waits_for: String,
    },
    #[error("the change is too large: {0}; shorten the file")]
    Size(#[from] CodecError),
}

/// Signs and submits commands for one operator.
pub(crate) struct Submitter<'a> {
    pub(crate) access: &'a MeshAccess,
    pub(crate) cluster: ClusterId,
    pub(crate) operator: &'a Identity,
    /// Set while a command is in flight, so that Ctrl-C can report that.
    pub(crate) under_way: &'a AtomicBool,
}

enum Attempt {
    Done(Committed),
    Refused(Refusal),
    NotTaken(String),
    MaybeTaken(String),
}

impl Submitter<'_> {
    /// Signs and submits `act`. `answers` determine which nodes to try first.
    pub(crate) async fn submit(
        &self,
        act: Act,
        answers: &Answers,
        now_unix_ms: u64,
        deadline: Duration,
    ) -> Result<Committed, SubmitError> {
        let mut order = Order { serial: self.serial(answers, now_unix_ms), act };
        let mut signed = self.operator.key().sign(self.cluster, &order)?;
        check_version(&signed, answers)?;
        let end = Instant::now() + deadline;
        let mut last = "no node answered".to_string();
        let mut doubtful = false;
        while Instant::now() < end {
            for node in nodes_to_try(answers) {
                match self.attempt(node, &signed, answers, end).await {
                    Attempt::Done(committed) => {
                        // A later command from the same key may already have followed.
                        if self.shows(order.serial.., Instant::now() + POLL_AT_LEAST).await {
                            return Ok(committed);
                        }
                        (doubtful, last) = (true, format!("only {node} confirms it"));
                    }
                    Attempt::Refused(Refusal::Replayed) => {
                        // Do not trust one node: ask a majority whether the command was applied.
                        last = Refusal::Replayed.to_string();
                        let now = query_all(self.access, POLL_AT_LEAST / 2).await;
                        match self.serial_seen(&now).cmp(&order.serial) {
                            Less => doubtful = true,
                            Equal => return Ok(self.found()),
                            Greater => {
                                // A later command from the same key superseded this serial number.
                                order.serial = self.serial(&now, now_unix_ms);
                                signed = self.operator.key().sign(self.cluster, &order)?;
                                doubtful = false;
                                break;
                            }
                        }
                    }
                    Attempt::Refused(refusal) => return Err(SubmitError::Refused(refusal)),
                    Attempt::NotTaken(why) => last = why,
                    Attempt::MaybeTaken(why) => {
                        (doubtful, last) = (true, why);
                        if self.shows(order.serial..=order.serial, Instant::now() + POLL_BETWEEN_NODES).await
                        {
                            return Ok(self.found());
                        }
                    }
                }
            }
            sleep(PAUSE).await;
        }
        if doubtful {
            return self.find_outcome(order.serial, last, end).await;
        }
        Err(SubmitError::Unavailable(last))
    }

    /// Signs a command when there may be no majority. Its serial number exceeds every one that any node shows
    /// for this key.
    pub(crate) fn sign(
        &self,
        act: Act,
        answers: &Answers,
        now_unix_ms: u64,
    ) -> Result<Signed<Order>, SubmitError> {
        let states =
            answers.values().filter_map(|heard| heard.answer.as_ref().ok()).map(|status| &status.state);
        let seen = states.filter_map(|state| state.operators.get(&self.operator.public()));
        let seen = seen.map(|operator| operator.serial).max().unwrap_or_default();
        let serial = self.serial(answers, now_unix_ms).max(seen.saturating_add(1));
        Ok(self.operator.key().sign(self.cluster, &Order { serial, act })?)
    }

    /// The result for a command that was found in the state.
    fn found(&self) -> Committed {
        self.under_way.store(false, Ordering::Relaxed);
        Committed { index: None, outcome: None }
    }

    /// The next serial number: higher than all known ones for this key, and by convention the time in
    /// microseconds.
    ///
    /// If the local clock is behind, the mesh's time is used. Otherwise a ticket would appear to have been
    /// used long ago, and be revoked before its server has its files. The last three digits are random, so
    /// that two commands in the same millisecond are not mistaken for each other.
    fn serial(&self, answers: &Answers, now_unix_ms: u64) -> u64 {
        let microseconds = stead_node::base::random::number() % 1_000;
        let now = now_unix_ms.max(Agreement::of(answers).unix_ms(now_unix_ms));
        let now = now.saturating_mul(1_000).saturating_add(microseconds);
        now.max(self.serial_seen(answers).saturating_add(1 + microseconds))
    }

    fn serial_seen(&self, answers: &Answers) -> u64 {
        let key = self.operator.public();
        Agreement::of(answers)
            .majority_has(|status| status.state.operators.get(&key).map_or(0, |operator| operator.serial))
    }

    async fn attempt(
        &self,
        node: NodeId,
        signed: &Signed<Order>,
        answers: &Answers,
        end: Instant,
    ) -> Attempt {
        let members = roster(answers);
        let left = end.duration_since(Instant::now());
        let link =
            tokio::time::timeout(left, Link::to_node(self.access, node, &members, left.min(CONNECT_WITHIN)));
        let link = match link.await {
            Ok(Ok(link)) => link,
            Ok(Err(error)) => return Attempt::NotTaken(error.to_string()),
            Err(_) => return Attempt::NotTaken("no answer in time".into()),
        };
        self.under_way.store(true, Ordering::Relaxed);
        let left = end.duration_since(Instant::now());
        let answer = link.ask(&Request::Submit(signed.clone()), left.min(COMMIT_WITHIN)).await;
        link.close().await;
        let attempt = classify(answer);
        if !matches!(attempt, Attempt::MaybeTaken(_)) {
            self.under_way.store(false, Ordering::Relaxed);
        }
        attempt
    }

    /// Polls for a command that may have been accepted.
    async fn find_outcome(&self, serial: u64, why: String, end: Instant) -> Result<Committed, SubmitError> {
        match self.shows(serial..=serial, end.max(Instant::now() + POLL_AT_LEAST)).await {
            true => Ok(self.found()),
            false => Err(SubmitError::Unknown(why)),
        }
    }

    /// Polls until `end`. True once a majority shows one of `serials` as the latest for this key.
    async fn shows(&self, serials: impl RangeBounds<u64>, end: Instant) -> bool {
        loop {
            let answers = query_all(self.access, POLL_AT_LEAST / 2).await;
            if Agreement::of(&answers).quorum && serials.contains(&self.serial_seen(&answers)) {
                return true;
            }
            if Instant::now() >= end {
                return false;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Fails if the command needs a higher mesh version.
fn check_version(signed: &Signed<Order>, answers: &Answers) -> Result<(), SubmitError> {
    let agreement = Agreement::of(answers);
    if agreement.state().is_none_or(|state| state.version.has(signed.bytes())) {
        return Ok(());
    }
    let needed = MeshVersion::of(signed.bytes());
    let waits_for = match releases::waits_for(&agreement) {
        none if none.is_empty() => "upgrade the servers (`stead deploy --upgrade`)".into(),
        reasons => reasons.join(", "),
    };
    Err(SubmitError::TooNew { needed, waits_for })
}

fn classify(answer: Result<Answer, ask::LinkError>) -> Attempt {
    match answer {
        Ok(Answer::Committed { outcome: Outcome::Refused(refusal), .. } | Answer::Refused(refusal)) => {
            Attempt::Refused(refusal)
        }
        Ok(Answer::Committed { index, outcome: outcome @ (Outcome::Done | Outcome::Site(_)) }) => {
            Attempt::Done(Committed { index: Some(index), outcome: Some(outcome) })
        }
        Ok(Answer::Unavailable { why, unknown: false }) => Attempt::NotTaken(why),
        Ok(Answer::Unavailable { why, unknown: true }) => Attempt::MaybeTaken(why),
        Ok(
            Answer::Status(_)
            | Answer::Genesis(_)
            | Answer::History(_)
            | Answer::Snapshots(_)
            | Answer::Undo(_)
            | Answer::TokenUsed(_)
            | Answer::Restrictions(_)
            | Answer::Survey(_)
            | Answer::Forecast(_)
            | Answer::Secrets(_)
            | Answer::Release(_)
            | Answer::Inspection(_)
            | Answer::Remains(_)
            | Answer::Recovers(_),
        ) => Attempt::MaybeTaken("unexpected answer type".into()),
        Err(error) if error.may_have_arrived() => Attempt::MaybeTaken(error.to_string()),
        Err(error) => Attempt::NotTaken(error.to_string()),
    }
}

/// The nodes to try: the leader, then those that answered, then the rest.
fn nodes_to_try(answers: &Answers) -> Vec<NodeId> {
    let leader = Agreement::of(answers).leader;
    let mut nodes: Vec<NodeId> = answers.keys().copied().collect();
    let silent = |node: &NodeId| answers.get(node).is_none_or(|heard| heard.answer.is_err());
    nodes.sort_by_key(|node| (Some(*node) != leader, silent(node), *node));
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use std::sync::{Arc, Mutex};

    #[test]
    fn the_leader_is_asked_first_and_the_silent_last() {
        assert_eq!(nodes_to_try(&sample::silent(&[2])), [1, 3, 2].map(NodeId));
    }

    #[test]
    fn only_what_was_certainly_not_taken_is_sent_again() {
        let unavailable = |unknown| classify(Ok(Answer::Unavailable { why: String::new(), unknown }));
        assert!(matches!(unavailable(false), Attempt::NotTaken(_)));
        assert!(matches!(unavailable(true), Attempt::MaybeTaken(_)));
        assert!(matches!(classify(Err(ask::LinkError::Late(PAUSE))), Attempt::MaybeTaken(_)));
        assert!(matches!(classify(Err(ask::LinkError::NoAddress)), Attempt::NotTaken(_)));
        let refused = Answer::Committed { index: 5, outcome: Outcome::Refused(Refusal::Replayed) };
        assert!(matches!(classify(Ok(refused)), Attempt::Refused(Refusal::Replayed)));
    }

    #[test]
    fn a_serial_number_is_above_every_earlier_one_even_if_the_clock_went_back() {
        let mut answers = sample::healthy();
        let operator = Identity::from_seed([5; 32].into());
        for node in [1, 2, 3] {
            let status = sample::status(&mut answers, node);
            status.own.unix_ms = 0;
            let operators = &mut status.state.operators;
            let mut known = operators.values().next().unwrap().clone();
            known.serial = 9_000_000;
            operators.insert(operator.public(), known);
        }
        let access = MeshAccess::Socket("/nowhere".into());
        let (cluster, under_way) = (ClusterId([0; 32]), AtomicBool::new(false));
        let submitter = Submitter { access: &access, cluster, operator: &operator, under_way: &under_way };
        for _ in 0..100 {
            assert!((9_000_001..9_001_001).contains(&submitter.serial(&answers, 8_000)));
            assert!((10_000_000..10_001_000).contains(&submitter.serial(&answers, 10_000)));
        }
        for node in [1, 2] {
            sample::status(&mut answers, node).own.unix_ms = 70_000;
        }
        assert!(
            (70_000_000..70_001_000).contains(&submitter.serial(&answers, 10_000)),
            "the local clock is behind"
        );
        assert!((80_000_000..80_001_000).contains(&submitter.serial(&answers, 80_000)));
        let all: std::collections::BTreeSet<u64> =
            (0..20).map(|_| submitter.serial(&answers, 10_000)).collect();
        assert!(all.len() > 10, "commands in the same millisecond must differ: {all:?}");
    }

    /// Submits a drain to a mock agent that replies with `orders`. The state shows the command as applied
    /// from submission number `lands` on.
    async fn submitted(orders: Vec<Answer>, lands: usize) -> (Result<Committed, SubmitError>, usize) {
        let operator = Arc::new(Identity::from_seed([5; 32].into()));
        let answers = sample::healthy();
        let (mut left, taken) = (orders.into_iter(), Arc::new(Mutex::new(Vec::new())));
        let (key, orders_seen, shown) = (operator.public(), taken.clone(), answers.clone());
        let agent = sample::agent(move |request| {
            let status = |node: NodeId| {
                let mut status = shown[&node].answer.clone().unwrap();
                let seen = orders_seen.lock().unwrap().clone();
                if let Some(order) = seen.last().filter(|_| seen.len() >= lands) {
                    let mut known = status.state.operators.values().next().unwrap().clone();
                    known.serial = *order;
                    status.state.operators.insert(key, known);
                }
                Answer::Status(status)
            };
            match request {
                Request::Status => status(NodeId(1)),
                Request::StatusOf(node) => status(node),
                Request::Genesis
                | Request::Witness(_)
                | Request::History(_)
                | Request::Snapshots(_)
                | Request::Undo(..)
                | Request::UseToken(..)
                | Request::Restrictions
                | Request::Survey(_)
                | Request::Inspect
                | Request::Forecast
                | Request::Secrets
                | Request::Release(_)
                | Request::Remains
                | Request::Recover(_) => {
                    panic!("unexpected request")
                }
                Request::Submit(signed) => {
                    let order: Order = signed.verify(ClusterId([0xab; 32])).unwrap();
                    orders_seen.lock().unwrap().push(order.serial);
                    left.next().unwrap_or_else(|| unavailable(true))
                }
            }
        });
        let (access, under_way) = (agent.access(), AtomicBool::new(false));
        let submitter = Submitter {
            access: &access,
            cluster: ClusterId([0xab; 32]),
            operator: &operator,
            under_way: &under_way,
        };
        let act = Act::Drain { node: NodeId(2), drained: true };
        let done = submitter.submit(act, &answers, sample::NOW_UNIX_MS, Duration::from_secs(3)).await;
        let sent = taken.lock().unwrap().len();
        (done, sent)
    }

    fn unavailable(unknown: bool) -> Answer {
        Answer::Unavailable { why: "no leader".into(), unknown }
    }

    #[tokio::test]
    async fn a_command_that_was_not_accepted_is_retried() {
        let committed = Answer::Committed { index: 7, outcome: Outcome::Done };
        let (done, sent) = submitted(vec![unavailable(false), unavailable(false), committed], 3).await;
        assert_eq!(done.unwrap(), Committed { index: Some(7), outcome: Some(Outcome::Done) });
        assert_eq!(sent, 3);
    }

    #[tokio::test]
    async fn a_superseded_command_is_signed_again() {
        let overtaken = Answer::Refused(Refusal::Replayed);
        let committed = Answer::Committed { index: 7, outcome: Outcome::Done };
        let (done, sent) = submitted(vec![overtaken, committed], 2).await;
        assert_eq!(done.unwrap(), Committed { index: Some(7), outcome: Some(Outcome::Done) });
        assert_eq!(sent, 2);
    }

    #[tokio::test]
    async fn a_command_with_a_lost_answer_is_found_in_the_state_and_not_resent() {
        let (done, sent) = submitted(vec![unavailable(true)], 1).await;
        assert_eq!(done.unwrap(), Committed { index: None, outcome: None });
        assert_eq!(sent, 1);
    }

    #[tokio::test]
    async fn a_commit_counts_only_once_a_majority_confirms_it() {
        let committed = Answer::Committed { index: 7, outcome: Outcome::Done };
        let (done, sent) = submitted(vec![committed.clone(), committed], usize::MAX).await;
        std::assert_matches!(done, Err(SubmitError::Unknown(_)));
        assert!(sent > 1);
    }

    #[tokio::test]
    async fn an_unconfirmed_command_has_an_unknown_outcome() {
        let (done, _) = submitted(vec![unavailable(true)], usize::MAX).await;
        std::assert_matches!(done, Err(SubmitError::Unknown(_)));
    }
}
