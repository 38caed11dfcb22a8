//! Servers that may come by themselves: one ticket, one server, and for a while only.
//!
//! A ticket carries the secret half of a key of its own. The mesh knows that key as an operator who may look, and who may
//! admit one node, under the name and role that an admin signed. So a ticket has no way of its own into the log: it is used up
//! by an order, which counts once like any other.
//!
//! **Invariant.** Once used, the key admits nobody any more. When most voters' clocks say that its time is over, it stands for
//! nobody: no leader can hurry that, and a hostile one can leave it undone for as long as it leads.

use super::State;
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Name, PublicKey};
use crate::incident::Matter;
use crate::limits::{INVITED_MS_MAX, LEAVES_AFTER_MS, OPERATORS_MAX};
use crate::order::Act;
use crate::reason::{Reason, Refusal};
use crate::remark::Remark;
use crate::report::Report;
use crate::roster::{Member, Operator, OperatorRole, Role, Standing};
use crate::sign::{self, Signed};
use alloc::{format, vec::Vec};
use serde::{Deserialize, Serialize};

/// What a ticket is good for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// What the server will be called.
    pub name: Name,
    /// What it is there for.
    pub role: Role,
    /// Until when, in milliseconds since 1970.
    pub until_unix_ms: u64,
    /// Whether it came.
    pub used: bool,
}

impl State {
    pub(super) fn invite(
        &mut self,
        index: u64,
        (key, invitation): (PublicKey, Invitation),
        by: &Operator,
        (serial, unix_ms): (u64, u64),
    ) -> Result<Outcome, Refusal> {
        let Invitation { name, role, until_unix_ms, .. } = &invitation;
        if self.members.values().any(|member| member.name == *name) {
            return Err(Reason::InvitedAlready { name: name.clone() }.into());
        }
        // Not whether its time is over: the operator's clock may be ahead, and the mesh's clocks judge that.
        if until_unix_ms.saturating_sub(unix_ms) > INVITED_MS_MAX {
            return Err(Reason::TicketTooLong.into());
        }
        let is_nodes =
            self.members.values().any(|member| member.key == key) || self.former_keys.contains(&key);
        if is_nodes || self.operators.contains_key(&key) || !sign::is_key(&key) {
            return Err(Reason::NoTicketKey.into());
        }
        self.check_votes(None, *role)?;
        // Whoever invites again means the new ticket.
        let earlier = self.invitations.iter().find(|(_, one)| one.name == *name).map(|(key, _)| *key);
        if earlier.is_none() && self.operators.len() >= OPERATORS_MAX {
            return Err(Reason::TooManyTickets.into());
        }
        if let Some(earlier) = earlier {
            self.withdraw(&earlier);
        }
        let invited = Remark::Invited { by: by.name.clone(), name: name.clone(), role: role.as_str().into() };
        let guest = format!("ticket-{index}").parse().map_err(|_| Refusal::Unreadable)?;
        self.operators.insert(key, Operator { name: guest, role: OperatorRole::Viewer, serial });
        self.invitations.insert(key, Invitation { used: false, ..invitation });
        self.note(index, &Matter::Roster, unix_ms, invited);
        Ok(Outcome::Done)
    }

    /// Whether this is the one thing that a ticket is good for.
    pub(super) fn is_invited(&self, key: &PublicKey, act: &Act) -> bool {
        let Some(invitation) = self.invitations.get(key).filter(|invitation| !invitation.used) else {
            return false;
        };
        // One address is all that `stead join` names. The others believe much of an address that the roster has, and drop it
        // once its node is cut off: nobody but an admin names them several.
        let fits = |member: &Member| {
            (&member.name, member.role, member.standing)
                == (&invitation.name, invitation.role, Standing::Active)
                && member.addresses.len() <= 1
        };
        matches!(act, Act::Admit(member) if fits(member))
    }

    /// It came. It may look for a moment longer, for the files that it needs, also if it came at the last moment. When that was
    /// is its own word, so it counts only as far as that moment.
    pub(super) fn has_come(&mut self, key: &PublicKey, unix_ms: u64) {
        if let Some(invitation) = self.invitations.get_mut(key) {
            invitation.used = true;
            let leaves = unix_ms.saturating_add(LEAVES_AFTER_MS);
            invitation.until_unix_ms = leaves.min(invitation.until_unix_ms.saturating_add(LEAVES_AFTER_MS));
        }
    }

    pub(super) fn lapse(&mut self, key: &PublicKey, reports: &[Signed<Report>]) -> Result<Outcome, Refusal> {
        let verified = evidence::verified(self, reports);
        let (agree, needed) = (self.think_ticket_over(verified.values(), key), self.config.majority());
        if agree < needed {
            return Err(Reason::TicketGoesOn { agree, needed }.into());
        }
        self.withdraw(key);
        Ok(Outcome::Done)
    }

    /// How many voters' clocks say that a ticket's time is over.
    #[must_use]
    pub fn think_ticket_over<'a>(
        &self,
        reports: impl IntoIterator<Item = &'a Report>,
        key: &PublicKey,
    ) -> usize {
        let Some(invitation) = self.invitations.get(key) else { return 0 };
        let agrees = |report: &&Report| {
            report.unix_ms >= invitation.until_unix_ms && self.config.voters.contains(&report.from)
        };
        reports.into_iter().filter(agrees).count()
    }

    /// An admin is none any more: whatever he let in is not to come after he went. Nobody knows which tickets were his, and a
    /// new one costs a word.
    pub(super) fn withdraw_unused(&mut self) {
        let unused = self.invitations.iter().filter(|(_, invitation)| !invitation.used);
        let unused: Vec<PublicKey> = unused.map(|(key, _)| *key).collect();
        unused.iter().for_each(|key| self.withdraw(key));
    }

    fn withdraw(&mut self, key: &PublicKey) {
        self.invitations.remove(key);
        self.operators.remove(key);
    }
}
