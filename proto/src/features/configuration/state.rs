//! Rolls out a new version of configuration files, to one server at a time.
//!
//! **Invariant.** A server has either the site's version or the last one that worked everywhere. The first failure returns
//! all servers to that one. Holders come last, so a wrong version rarely reaches a visitor.

use super::Rollout;
use super::spec::Tree;
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Name, NodeId};
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::sign::Signed;
use crate::state::State;
use crate::text::bounded_text;
use alloc::{sync::Arc, vec::Vec};

impl State {
    /// The progress of the site's version.
    #[must_use]
    pub fn rollout(&self, name: &Name) -> Option<Rollout> {
        let digest = self.site.configuration.get(name)?.tree.digest;
        Some(match self.rollouts.get(name) {
            Some(rollout) if rollout.digest == digest => rollout.clone(),
            earlier => {
                let stable = earlier.map(|rollout| rollout.stable.clone()).unwrap_or_default();
                Rollout { stable, digest, ..Rollout::default() }
            }
        })
    }

    /// The version that a server should have now.
    #[must_use]
    pub fn wanted_configuration(&self, name: &Name, node: NodeId) -> Option<Arc<Tree>> {
        let (rollout, spec) = (self.rollout(name)?, self.site.configuration.get(name)?);
        let has_turn = rollout.trying == Some(node) || rollout.accepted.contains(&node);
        self.is_server(node).then(|| if has_turn { spec.tree.clone() } else { rollout.stable })
    }

    /// The progress after these reports, if they change it. A server that is down or stores nothing gets no turn, and gets the files when it
    /// is back.
    pub(crate) fn next_rollout(&self, name: &Name, reports: &[&Report]) -> Option<Rollout> {
        let before = self
            .rollout(name)
            .filter(|rollout| rollout.failure.is_none() && rollout.stable.digest != rollout.digest)?;
        let mut next = Rollout { trying: None, ..before.clone() };
        let is_trusted = |node: &NodeId| self.is_server(*node) && !self.is_isolated(*node);
        let servers = || reports.iter().filter(|report| is_trusted(&report.from));
        if let Some(node) = before.trying.filter(is_trusted) {
            let problem = match servers().find(|report| report.from == node) {
                Some(report) => {
                    report.configuration(name).filter(|seen| seen.digest == next.digest)?.problem.as_deref()
                }
                // The files may be the cause, and would then take one server after the other.
                None if servers().any(|report| report.has_lost(node)) => Some("it stopped responding"),
                None => return None,
            };
            if let Some(why) = problem {
                let failure = Some((self.name_of(node), bounded_text(why)));
                return Some(Rollout { failure, accepted: [].into(), ..next });
            }
            next.accepted.insert(node);
        }
        let waiting =
            servers().filter(|server| !next.accepted.contains(&server.from) && !server.stores_nothing());
        next.trying =
            waiting.min_by_key(|report| (report.holds_any(), report.from)).map(|report| report.from);
        if next.trying.is_none() && !next.accepted.is_empty() {
            (next.stable, next.accepted) = (self.site.configuration.get(name)?.tree.clone(), [].into());
        }
        (next != before).then_some(next)
    }

    pub(crate) fn advance_rollout(
        &mut self,
        name: Name,
        reports: &[Signed<Report>],
    ) -> Result<Outcome, Refusal> {
        let reports = evidence::verified(self, reports);
        let next = self.next_rollout(&name, &Vec::from_iter(reports.values())).ok_or(Reason::NotDue)?;
        self.rollouts.insert(name, next);
        Ok(Outcome::Done)
    }
}
