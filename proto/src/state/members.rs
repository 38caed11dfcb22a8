//! Operator commands that admit a node, change its role or remove it.
//!
//! **Invariant.** A node's ID and key are never reused, so the signatures, promises and votes of a removed
//! node cannot be attributed to its replacement. Its name may be reused.

use super::State;
use crate::command::Outcome;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{ADDRESSES_MAX, FORMER_KEYS_MAX, NODE_ID_JUMP_MAX, NODES_MAX, VOTERS_MAX};
use crate::reason::{Reason, Refusal};
use crate::roster::{Member, Operator, Role, Standing};
use crate::sign;
use alloc::collections::BTreeSet;

impl State {
    pub(super) fn admit(
        &mut self,
        index: u64,
        member: Member,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let (by, name, node) = (by.name.clone(), member.name.clone(), member.id);
        let admitted = match member.standing {
            Standing::Probation { then, .. } if member.role == Role::Learner => {
                IncidentText::AdmittedOnProbation { by, name, node, then: then.as_str().into() }
            }
            Standing::Probation { .. } => return Err(Reason::ProbationAsLearner { node: name }.into()),
            Standing::Active | Standing::Drained => {
                IncidentText::Admitted { by, name, node, role: member.role.as_str().into() }
            }
        };
        self.add_member(member)?;
        self.roster_index = index;
        self.note(index, &IncidentKind::Roster, unix_ms, admitted);
        Ok(Outcome::Done)
    }

    /// Validates a node and adds it to the roster.
    pub(crate) fn add_member(&mut self, member: Member) -> Result<(), Refusal> {
        self.check_newcomer(&member)?;
        self.check_votes(None, member.role)?;
        self.node_id_max = member.id;
        self.members.insert(member.id, member);
        Ok(())
    }

    pub(super) fn set_role(
        &mut self,
        index: u64,
        node: NodeId,
        role: Role,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if !self.members.contains_key(&node) {
            return Err(Reason::NoSuchNode { node }.into());
        }
        self.check_votes(Some(node), role)?;
        let member = self.members.get_mut(&node).ok_or(Reason::NoSuchNode { node })?;
        if let Standing::Probation { .. } = member.standing {
            return Err(Reason::OnProbation { node: member.name.clone() }.into());
        }
        if member.role != role {
            let before = core::mem::replace(&mut member.role, role).as_str().into();
            let (by, node) = (by.name.clone(), member.name.clone());
            let changed = IncidentText::RoleChanged { by, node, role: role.as_str().into(), before };
            self.roster_index = index;
            self.note(index, &IncidentKind::Roster, unix_ms, changed);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn remove(
        &mut self,
        index: u64,
        node: NodeId,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if self.config.voters.contains(&node) {
            return Err(Reason::StillVotes { node: self.name_of(node) }.into());
        }
        let name = self.forget(node).ok_or(Reason::NoSuchNode { node })?.name;
        self.roster_index = index;
        let removed = IncidentText::Removed { by: by.name.clone(), name, node };
        self.note(index, &IncidentKind::Roster, unix_ms, removed);
        Ok(Outcome::Done)
    }

    /// Removes a node from the roster and bans its key. It stays in the current plans, because an epoch is a
    /// position in a plan and must never refer to another node.
    pub(crate) fn forget(&mut self, node: NodeId) -> Option<Member> {
        let member = self.members.remove(&node)?;
        self.isolations.remove(&node);
        self.quarantines.remove(&node);
        self.host_keys.remove(&node);
        self.fences.remove(&node);
        self.former_keys.push(member.key);
        let excess = self.former_keys.len().saturating_sub(FORMER_KEYS_MAX);
        self.former_keys.drain(..excess);
        Some(member)
    }

    fn check_newcomer(&self, member: &Member) -> Result<(), Reason> {
        let (node, highest) = (member.name.clone(), self.node_id_max);
        if self.members.values().any(|other| other.key == member.key || other.name == member.name) {
            return Err(Reason::NodeTaken { node });
        }
        if self.former_keys.contains(&member.key) {
            return Err(Reason::NodeKeyUsed { node });
        }
        if self.operators.contains_key(&member.key) {
            return Err(Reason::NodeKeyIsOperators);
        }
        if !sign::is_key(&member.key) {
            return Err(Reason::NoPublicKey { name: node });
        }
        if member.id <= highest {
            return Err(Reason::NodeIdUsed { highest });
        }
        if member.id.0 - highest.0 > NODE_ID_JUMP_MAX {
            return Err(Reason::NodeIdTooHigh { node: member.id, next: highest.0 + 1 });
        }
        if self.members.len() >= NODES_MAX {
            return Err(Reason::TooManyNodes);
        }
        if member.addresses.len() > ADDRESSES_MAX {
            return Err(Reason::TooManyAddresses { addresses: member.addresses.len() });
        }
        Ok(())
    }

    /// Refuses a voting role if the voters are full, because the node would wait for its vote forever.
    pub(super) fn check_votes(&self, node: Option<NodeId>, role: Role) -> Result<(), Reason> {
        let others =
            self.members.values().filter(|member| Some(member.id) != node && member.role.votes()).count();
        if role.votes() && others >= VOTERS_MAX {
            return Err(Reason::TooManyVoters);
        }
        Ok(())
    }
}

impl State {
    /// The members with these names that are neither isolated nor on probation.
    pub(crate) fn trusted_among(&self, names: &[Name]) -> BTreeSet<NodeId> {
        let members = names.iter().filter_map(|name| self.member_named(name.as_str()));
        let trusted = members.filter(|member| !matches!(member.standing, Standing::Probation { .. }));
        trusted.map(|member| member.id).filter(|node| !self.is_isolated(*node)).collect()
    }
}
