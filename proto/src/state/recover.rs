//! Applies the log entry that recovers a mesh without a majority; see [`crate::recovery`].
//!
//! **Invariant.** The entry is accepted at one position of one log: directly after the entry that it names,
//! on the state that it names.

use super::State;
use crate::command::Outcome;
use crate::config::Config;
use crate::id::NodeId;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::RECOVERIES_MAX;
use crate::order::{Act, Order, Recovery};
use crate::reason::{Reason, Refusal};
use crate::recovery::Recovered;
use crate::roster::{Member, Operator, Role, Standing};
use crate::sign::Signed;
use crate::text::bounded_text;
use alloc::{string::String, vec::Vec};

impl State {
    /// Extracts the recovery from an order that is authorized and not superseded by a later one. Only the
    /// recovery node can check whether it fits the log.
    pub fn recovery_in(&self, signed: &Signed<Order>) -> Result<Recovery, Refusal> {
        let (_, order) = self.authorised(signed)?;
        let Act::Recover(recovery) = order.act else {
            return Err(Reason::NoRecovery.into());
        };
        Ok(*recovery)
    }

    /// Whether `node` may be the recovery node.
    #[must_use]
    pub fn can_be_recovery_node(&self, node: NodeId) -> bool {
        let proven = |member: &Member| matches!(member.standing, Standing::Active | Standing::Drained);
        self.members.get(&node).is_some_and(proven) && !self.is_isolated(node)
    }

    pub(super) fn recover(
        &mut self,
        index: u64,
        recovery: &Recovery,
        signed: &Signed<Order>,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        self.check_recovery(index, recovery)?;
        let recovery_node = self.name_of(recovery.heir);
        let names: Vec<String> = recovery.lost.iter().map(|node| self.name_of(*node)).collect();
        let lost = self.remove_lost(recovery);
        let recovered = IncidentText::Recovered {
            by: by.name.clone(),
            heir: recovery_node,
            lost: bounded_text(&names.join(", ")),
        };
        self.note(index, &IncidentKind::Recovery, unix_ms, recovered);
        let followers = self.trusted().filter(|node| *node != recovery.heir).collect();
        self.recoveries.push(Recovered { index, order: signed.clone(), lost, followers });
        let excess = self.recoveries.len().saturating_sub(RECOVERIES_MAX);
        self.recoveries.drain(..excess);
        Ok(Outcome::Done)
    }

    fn check_recovery(&self, index: u64, recovery: &Recovery) -> Result<(), Reason> {
        if recovery.index() != index || recovery.digest != self.digest {
            return Err(Reason::RecoveryOfAnotherLog);
        }
        if let Some(stranger) = recovery.lost.iter().find(|node| !self.members.contains_key(node)) {
            return Err(Reason::NoSuchNode { node: *stranger });
        }
        if !self.can_be_recovery_node(recovery.heir) || recovery.lost.contains(&recovery.heir) {
            return Err(Reason::RecoveryWithout { heir: self.name_of(recovery.heir) });
        }
        let voters = &self.config.voters;
        let stays = |voter: &&NodeId| !recovery.lost.contains(voter) && !self.is_isolated(**voter);
        if 2 * voters.iter().filter(stays).count() > voters.len() {
            return Err(Reason::RecoveryNeedless);
        }
        Ok(())
    }

    /// Removes the lost nodes and returns them. Makes the recovery node the only voter.
    pub(crate) fn remove_lost(&mut self, recovery: &Recovery) -> Vec<Member> {
        let index = recovery.index();
        let lost = recovery.lost.iter().filter_map(|node| self.forget(*node)).collect();
        if let Some(recovery_node) = self.members.get_mut(&recovery.heir)
            && !recovery_node.role.votes()
        {
            recovery_node.role = Role::Voter;
        }
        let old = self.config.clone();
        // In two-voter mode no other node can have held a lease. Otherwise one may have, under an epoch
        // unknown here, so no existing plan may get another promise.
        let alone = old.pair == Some(recovery.heir);
        self.config = Config::founding(index, [recovery.heir].into());
        if alone {
            self.config.before_index = old.index;
            self.config.leaving = old.pair;
        } else {
            self.config.before_index = index;
            self.plans.clear();
        }
        self.roster_index = index;
        self.distrust_copies(index);
        lost
    }
}
