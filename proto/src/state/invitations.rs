//! Tickets: each lets one server join by itself, for a limited time.
//!
//! A ticket contains its own secret key. The mesh treats that key as a viewer that may also admit one node,
//! with the name and role that an admin signed. A ticket therefore needs no special log entry: it is used by
//! an ordinary operator command, with the usual replay protection.
//!
//! **Invariant.** A used key admits no further node. The key is removed once a majority of the voters' clocks
//! are past its expiry. A leader cannot remove it earlier, but a hostile one can delay the removal for as
//! long as it leads.

use super::State;
use crate::command::Outcome;
use crate::evidence;
use crate::id::{Name, PublicKey};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{OPERATORS_MAX, TICKET_GRACE_MS, TICKET_VALID_MS_MAX};
use crate::order::Act;
use crate::reason::{Reason, Refusal};
use crate::report::Report;
use crate::roster::{Member, Operator, OperatorRole, Role, Standing};
use crate::sign::{self, Signed};
use alloc::{format, vec::Vec};
use serde::{Deserialize, Serialize};

/// The server that a ticket may admit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    pub name: Name,
    pub role: Role,
    pub until_unix_ms: u64,
    pub used: bool,
}

impl State {
    pub(super) fn invite(
        &mut self,
        index: u64,
        key: PublicKey,
        invitation: Invitation,
        by: &Operator,
        serial: u64,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let Invitation { name, role, until_unix_ms, .. } = &invitation;
        if self.members.values().any(|member| member.name == *name) {
            return Err(Reason::InvitedAlready { name: name.clone() }.into());
        }
        // Expiry is not checked here: the operator's clock may be ahead, and the voters' clocks decide.
        if until_unix_ms.saturating_sub(unix_ms) > TICKET_VALID_MS_MAX {
            return Err(Reason::TicketTooLong.into());
        }
        if !self.may_be_ticket(&key) {
            return Err(Reason::NoTicketKey.into());
        }
        self.check_votes(None, *role)?;
        // A new ticket replaces an earlier one for the same name.
        let earlier = self.invitations.iter().find(|(_, one)| one.name == *name).map(|(key, _)| *key);
        if earlier.is_none() && self.operators.len() >= OPERATORS_MAX {
            return Err(Reason::TooManyTickets.into());
        }
        if let Some(earlier) = earlier {
            self.withdraw(&earlier);
        }
        let invited =
            IncidentText::Invited { by: by.name.clone(), name: name.clone(), role: role.as_str().into() };
        self.add_ticket(index, key, invitation, serial)?;
        self.note(index, &IncidentKind::Roster, unix_ms, invited);
        Ok(Outcome::Done)
    }

    pub(crate) fn may_be_ticket(&self, key: &PublicKey) -> bool {
        let is_nodes =
            self.members.values().any(|member| member.key == *key) || self.former_keys.contains(key);
        !is_nodes && !self.operators.contains_key(key) && sign::is_key(key)
    }

    pub(crate) fn add_ticket(
        &mut self,
        index: u64,
        key: PublicKey,
        invitation: Invitation,
        serial: u64,
    ) -> Result<(), Refusal> {
        let guest = format!("ticket-{index}").parse().map_err(|_| Refusal::Unreadable)?;
        self.operators.insert(key, Operator { name: guest, role: OperatorRole::Viewer, serial });
        self.invitations.insert(key, Invitation { used: false, ..invitation });
        Ok(())
    }

    /// Whether `act` is the one admission that the ticket `key` allows.
    pub(super) fn is_invited(&self, key: &PublicKey, act: &Act) -> bool {
        let Some(invitation) = self.invitations.get(key).filter(|invitation| !invitation.used) else {
            return false;
        };
        // `stead join` names one address. Peers trust roster addresses and block them once the node is
        // isolated, so only an admin may name several.
        let fits = |member: &Member| {
            (&member.name, member.role, member.standing)
                == (&invitation.name, invitation.role, Standing::Active)
                && member.addresses.len() <= 1
        };
        matches!(act, Act::Admit(member) if fits(member))
    }

    /// Marks a ticket as used. It keeps read access for a short grace period, even past its expiry, so that
    /// the server can fetch its files. `unix_ms` comes from that server, so the extension is capped.
    pub(super) fn mark_ticket_used(&mut self, key: &PublicKey, unix_ms: u64) {
        if let Some(invitation) = self.invitations.get_mut(key) {
            invitation.used = true;
            let leaves = unix_ms.saturating_add(TICKET_GRACE_MS);
            invitation.until_unix_ms = leaves.min(invitation.until_unix_ms.saturating_add(TICKET_GRACE_MS));
        }
    }

    pub(super) fn lapse(&mut self, key: &PublicKey, reports: &[Signed<Report>]) -> Result<Outcome, Refusal> {
        let verified = evidence::verified(self, reports);
        let (agree, needed) = (self.count_ticket_expired(verified.values(), key), self.config.majority());
        if agree < needed {
            return Err(Reason::TicketGoesOn { agree, needed }.into());
        }
        self.withdraw(key);
        Ok(Outcome::Done)
    }

    /// Counts the voters whose clocks are past the ticket's expiry.
    #[must_use]
    pub fn count_ticket_expired<'a>(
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

    /// Revokes all unused tickets when an operator loses the admin role. The state does not record which
    /// admin created a ticket, and a new one is easy to create.
    pub(super) fn revoke_unused_tickets(&mut self) {
        let unused = self.invitations.iter().filter(|(_, invitation)| !invitation.used);
        let unused: Vec<PublicKey> = unused.map(|(key, _)| *key).collect();
        unused.iter().for_each(|key| self.withdraw(key));
    }

    pub(crate) fn withdraw(&mut self, key: &PublicKey) {
        self.invitations.remove(key);
        self.operators.remove(key);
    }
}
