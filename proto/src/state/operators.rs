//! Admin commands that add an operator, change an operator's role or revoke access.
//!
//! **Invariant.** There is always an admin. A new operator starts at the serial number of the command that
//! added the key, so commands that were signed with that key earlier cannot be replayed.

use super::State;
use crate::command::Outcome;
use crate::id::PublicKey;
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::OPERATORS_MAX;
use crate::reason::{Reason, Refusal};
use crate::roster::{Operator, OperatorRole};
use crate::sign;

impl State {
    pub(super) fn set_operator(
        &mut self,
        index: u64,
        key: PublicKey,
        Operator { name, role, serial }: Operator,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let known = self.operators.get(&key);
        if self.operators.iter().any(|(other, operator)| *other != key && operator.name == name) {
            return Err(Reason::OperatorNameTaken { name }.into());
        }
        if known.is_none() && self.operators.len() >= OPERATORS_MAX {
            return Err(Reason::TooManyOperators.into());
        }
        if self.members.values().any(|member| member.key == key) || self.former_keys.contains(&key) {
            return Err(Reason::OperatorKeyIsNodes.into());
        }
        if self.invitations.contains_key(&key) {
            return Err(Reason::OperatorKeyIsTickets.into());
        }
        if !sign::is_key(&key) {
            return Err(Reason::NoPublicKey { name }.into());
        }
        if role < OperatorRole::Admin && !self.has_admin_besides(&key) {
            return Err(Reason::LastAdmin.into());
        }
        let (by, called, is) = (by.name.clone(), name.clone(), role.as_str().into());
        let made = match known {
            None => IncidentText::OperatorMade { by, name: called, role: is },
            Some(known) => IncidentText::OperatorChanged {
                by,
                name: called,
                role: is,
                before: known.role.as_str().into(),
            },
        };
        let was_admin = known.is_some_and(|known| known.role == OperatorRole::Admin);
        let serial = known.map_or(serial, |known| known.serial);
        self.operators.insert(key, Operator { name, role, serial });
        if was_admin && role < OperatorRole::Admin {
            self.revoke_unused_tickets();
        }
        self.note(index, &IncidentKind::Roster, unix_ms, made);
        Ok(Outcome::Done)
    }

    pub(super) fn dismiss_operator(
        &mut self,
        index: u64,
        key: &PublicKey,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if !self.has_admin_besides(key) {
            return Err(Reason::LastAdmin.into());
        }
        self.invitations.remove(key);
        let gone = self.operators.remove(key).ok_or(Reason::NoSuchOperator)?;
        if gone.role == OperatorRole::Admin {
            self.revoke_unused_tickets();
        }
        let dismissed = IncidentText::OperatorDismissed { by: by.name.clone(), name: gone.name };
        self.note(index, &IncidentKind::Roster, unix_ms, dismissed);
        Ok(Outcome::Done)
    }

    fn has_admin_besides(&self, key: &PublicKey) -> bool {
        self.operators.iter().any(|(other, operator)| other != key && operator.role == OperatorRole::Admin)
    }
}
