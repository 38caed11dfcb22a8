//! The operator of a lab mesh: queries the agents over their local sockets and signs commands.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{anyhow, bail};
use stead_node::base::identity::Identity;
use stead_proto::admin::{Answer, Request, Status};
use stead_proto::command::{Outcome, Refusal};
use stead_proto::id::ClusterId;
use stead_proto::order::{Act, Order};

use super::socket;

/// An election takes two seconds at most, and a split vote needs another one.
const ELECTED_WITHIN: Duration = Duration::from_secs(6);
const SUBMIT_EVERY: Duration = Duration::from_millis(100);

/// An operator with the role `admin`. Clones share the key.
#[derive(Clone)]
pub struct LabOperator {
    pub(super) sockets: Vec<PathBuf>,
    pub(super) operator: Arc<Identity>,
    pub(super) cluster: ClusterId,
}

impl std::fmt::Debug for LabOperator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Director").field("sockets", &self.sockets).finish_non_exhaustive()
    }
}

impl LabOperator {
    /// The number of nodes.
    #[must_use]
    pub const fn nodes(&self) -> usize {
        self.sockets.len()
    }

    /// Queries node `i`.
    pub fn status(&self, i: usize) -> anyhow::Result<Status> {
        let answer = self.ask(i, &Request::Status)?;
        let Answer::Status(status) = answer else { bail!("expected a status, got {answer:?}") };
        Ok(*status)
    }

    /// Signs a command and submits it to node `i`. Like the CLI, it waits for a running election.
    pub fn order(&self, i: usize, act: Act) -> anyhow::Result<Answer> {
        let end = Instant::now() + ELECTED_WITHIN;
        loop {
            let answer = self.order_once(i, act.clone())?;
            if !matches!(answer, Answer::Unavailable { unknown: false, .. }) || Instant::now() >= end {
                return Ok(answer);
            }
            std::thread::sleep(SUBMIT_EVERY);
        }
    }

    /// The same, but returns at once if the node cannot take the command.
    pub fn order_once(&self, i: usize, act: Act) -> anyhow::Result<Answer> {
        loop {
            let unix = SystemTime::now().duration_since(UNIX_EPOCH)?;
            let order = Order { serial: u64::try_from(unix.as_micros())?, act: act.clone() };
            let signed = self.operator.key().sign(self.cluster, &order)?;
            let answer = self.ask(i, &Request::Submit(signed))?;
            // If another thread's later command arrived first, retry with a new serial number.
            let is_overtaken = matches!(
                answer,
                Answer::Refused(Refusal::Replayed)
                    | Answer::Committed { outcome: Outcome::Refused(Refusal::Replayed), .. }
            );
            if !is_overtaken {
                return Ok(answer);
            }
        }
    }

    /// A client for the same agents that signs with another operator's key.
    #[must_use]
    pub fn with_operator_key(&self, operator: Identity) -> Self {
        Self { operator: Arc::new(operator), ..self.clone() }
    }

    fn ask(&self, i: usize, request: &Request) -> anyhow::Result<Answer> {
        let agent = self.sockets.get(i).ok_or_else(|| anyhow!("no node {i}"))?;
        socket::ask(agent, request)
    }
}
