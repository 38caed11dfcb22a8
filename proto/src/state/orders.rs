//! Verifies and applies operator commands.

use super::{Invitation, SiteVersion, State};
use crate::command::Outcome;
use crate::features::backup::BackupRequest;
use crate::features::configuration::Rollout;
use crate::features::files::brake::FilesRequest;
use crate::id::{Name, NodeId};
use crate::incident::IncidentKind;
use crate::incident_text::IncidentText;
use crate::limits::{SERIAL_MAX, SETTING_ERRORS_MAX, SETTING_ERRORS_NAMED_MAX, SITE_HISTORY_MAX};
use crate::order::{Act, Order};
use crate::plan::Plan;
use crate::reason::{Reason, Refusal};
use crate::roster::{Operator, OperatorRole, Standing};
use crate::sentences::{Listed, has_codes};
use crate::sign::Signed;
use crate::site::{SettingError, Site};
use crate::text::bounded_text;
use alloc::{
    format,
    string::{String, ToString},
    sync::Arc,
    vec::Vec,
};

impl State {
    /// Checks whether an order would be accepted now, without applying it.
    ///
    /// # Errors
    /// The [`Refusal`] that `apply` would return.
    pub fn check_order(&self, signed: &Signed<Order>) -> Result<(), Refusal> {
        self.check_order_at(self.applied.saturating_add(1), signed)
    }

    /// Like [`Self::check_order`], for an entry at `index`.
    ///
    /// # Errors
    /// The [`Refusal`] that `apply` would return.
    pub fn check_order_at(&self, index: u64, signed: &Signed<Order>) -> Result<(), Refusal> {
        let checked = self.clone().carry_out_order(index, signed);
        checked.map(drop).map_err(|refusal| refusal.for_version(self.version))
    }

    pub(super) fn order(&mut self, index: u64, signed: &Signed<Order>) -> Result<Outcome, Refusal> {
        let before = self.operators.clone();
        let outcome = self.carry_out_order(index, signed);
        if let Err(refusal) = &outcome
            && self.operators == before
        {
            let kind = IncidentKind::OrderRefused(signed.claimed_signer());
            let unix_ms = self.verify(signed).map_or(0, |order| order.serial / 1_000);
            self.note(index, &kind, unix_ms, IncidentText::OrderRefused { why: refusal.clone() });
        }
        outcome
    }

    fn carry_out_order(&mut self, index: u64, signed: &Signed<Order>) -> Result<Outcome, Refusal> {
        let key = signed.claimed_signer();
        let (operator, order) = self.authorised(signed)?;
        let invited = self.is_invited(&key, &order.act);
        let unix_ms = order.serial / 1_000;
        let outcome = match order.act {
            Act::Apply { base, site, text } => {
                self.replace_site(index, base, *site, text, &operator, unix_ms)?
            }
            Act::Rollback { base, to } => self.roll_back(index, base, to, &operator, unix_ms)?,
            Act::Move { endpoint, to } => self.move_to(index, &endpoint, to, &operator, unix_ms)?,
            Act::ForceMove { endpoint, to } => {
                let outcome = self.move_to(index, &endpoint, to, &operator, unix_ms)?;
                self.forced_moves.insert(endpoint, index);
                outcome
            }
            Act::Drain { node, drained } => self.set_standing(index, node, drained, &operator, unix_ms)?,
            Act::Admit(member) => match self.replaced_by_ticket(&key) {
                Some(old) => self.admit_replacement(index, old, *member, unix_ms)?,
                None => self.admit(index, *member, &operator, unix_ms)?,
            },
            Act::Away(until_unix_ms) => self.set_absence(index, until_unix_ms, &operator, unix_ms)?,
            Act::Readmit { old, member } => self.readmit(index, old, *member, &operator, unix_ms)?,
            Act::SetRole { node, role } => self.set_role(index, node, role, &operator, unix_ms)?,
            Act::Remove(node) => self.remove(index, node, &operator, unix_ms)?,
            Act::AcceptHostKey { node, key } => self.accept_host_key(index, node, key, &operator, unix_ms)?,
            Act::TryNotices => self.test_notifications(index, &operator, unix_ms)?,
            Act::SetOperator { key, name, role } => self.set_operator(
                index,
                key,
                Operator { name, role, serial: order.serial },
                &operator,
                unix_ms,
            )?,
            Act::Invite { ticket, name, role, until_unix_ms } => {
                let invitation = Invitation { name, role, until_unix_ms, used: false };
                self.invite(index, ticket, invitation, &operator, order.serial, unix_ms)?
            }
            Act::DismissOperator(key) => self.dismiss_operator(index, &key, &operator, unix_ms)?,
            Act::Isolate { node, reason } => {
                self.isolate_by_operator(index, node, &reason, &operator, unix_ms)?
            }
            Act::Drill { endpoint, step } => self.drill(index, &endpoint, step, &operator, unix_ms)?,
            Act::Recover(recovery) => self.recover(index, &recovery, signed, &operator, unix_ms)?,
            Act::RunBackup { backup, prove } => {
                self.request_backup(backup, BackupRequest { index, prove })?
            }
            Act::Files { name, order } => self.request_files(name, FilesRequest { index, unix_ms, order })?,
            Act::Sync { from, fingerprint, on } => self.begin_sync(index, from, fingerprint, on, unix_ms)?,
            Act::SyncKept { release, on } => self.go_back(index, release, on, unix_ms)?,
            Act::Rehearse => self.request_rehearsal(index)?,
            Act::EndQuarantine(node) => self.end_quarantine(index, node, &operator, unix_ms)?,
            Act::TryFirewall(trial) => self.try_firewall(index, trial)?,
            Act::AcceptFiles { node, updates } => {
                self.accept_files(index, node, updates, &operator, unix_ms)?
            }
            Act::ExpectFiles(digests) => self.expect_files(index, digests),
            Act::AnnounceChanges { node, until_unix_ms } => self.announce_changes(node, until_unix_ms)?,
            Act::ReplaceCopy { database, node } => self.allow_replacement(&database, node)?,
            Act::WaitForPrimary(database) => self.wait_for_primary(index, &database, &operator, unix_ms)?,
            Act::ForcePrimary { database, node } => {
                self.force_primary(index, &database, node, &operator, unix_ms)?
            }
        };
        self.baselines.of.retain(|node, _| self.members.contains_key(node));
        if invited {
            self.mark_ticket_used(&key, unix_ms);
        } else {
            self.take_answer_by_order(index);
        }
        if let Some(operator) = self.operators.get_mut(&key) {
            operator.serial = order.serial;
        }
        Ok(outcome)
    }

    /// Checks the signature, role and serial number, and returns the operator and the order.
    pub(super) fn authorised(&self, signed: &Signed<Order>) -> Result<(Operator, Order), Refusal> {
        let operator = self.operators.get(&signed.claimed_signer()).ok_or(Refusal::UnknownOperator)?;
        let order = self.verify(signed).map_err(|_| Refusal::Signature)?;
        if !self.is_invited(&signed.claimed_signer(), &order.act) {
            check_role(operator, &order.act)?;
        }
        if order.serial <= operator.serial {
            return Err(Refusal::Replayed);
        }
        if order.serial > SERIAL_MAX {
            return Err(Reason::SerialTooHigh.into());
        }
        Ok((operator.clone(), order))
    }

    fn replace_site(
        &mut self,
        index: u64,
        base: u64,
        site: Site,
        text: String,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let newest = self.site_version;
        if base != newest {
            return Err(Refusal::Stale { base, newest });
        }
        let errors = site.check_for(self.version);
        if !errors.is_empty() {
            return Err(self.refuse_site(errors));
        }
        self.confirm_firewall(&site)?;
        self.adapt_baselines(index, &site);
        self.adapt_releases(&site);
        self.adapt_moves(&site);
        self.drop_plans_that_do_not_fit(&site);
        self.databases.retain(|name, _| site.databases.contains_key(name));
        self.late_copies.retain(|name, _| site.databases.contains_key(name));
        self.forced_moves.retain(|name, _| site.endpoints.contains_key(name));
        self.files.retain(|name, _| site.files.contains_key(name));
        self.backups.retain(|name, _| site.servers_of_backup(name).is_some());
        // A version that failed gets another try if it is applied again after a different one.
        self.rollouts.retain(|name, _| site.configuration.contains_key(name));
        for (name, rollout) in &mut self.rollouts {
            if site.configuration.get(name).is_some_and(|spec| spec.tree.digest != rollout.digest) {
                *rollout = Rollout { stable: rollout.stable.clone(), ..Rollout::default() };
            }
        }
        if site.fence != self.site.fence {
            self.fences_spent = 0;
        }
        let version = newest.saturating_add(1);
        let by = by.name.to_string();
        self.site_history.push(Arc::new(SiteVersion { version, by, unix_ms, text, site: site.clone() }));
        let excess = self.site_history.len().saturating_sub(SITE_HISTORY_MAX);
        self.site_history.drain(..excess);
        (self.site, self.site_version) = (site, version);
        self.sync_recipients();
        Ok(Outcome::Site(version))
    }

    /// Mesh version 1 stores the full text of each problem. Later versions store only the first few keys.
    fn refuse_site(&self, errors: Vec<SettingError>) -> Refusal {
        if !has_codes(self.version) {
            return Refusal::Site(first_errors(errors));
        }
        let mut keys: Vec<String> = errors.into_iter().map(|error| error.key).collect();
        keys.dedup();
        keys.truncate(SETTING_ERRORS_NAMED_MAX);
        Reason::SiteUnsound { keys: Listed(keys) }.into()
    }

    /// A plan is valid only for the address and driver that it was made for.
    fn drop_plans_that_do_not_fit(&mut self, next: &Site) {
        let now = &self.site;
        self.plans.retain(|name, _| match (now.endpoints.get(name), next.endpoints.get(name)) {
            (Some(old), Some(new)) => old.address == new.address && old.driver.keeps_holder_with(&new.driver),
            (None, _) | (_, None) => false,
        });
    }

    fn roll_back(
        &mut self,
        index: u64,
        base: u64,
        to: u64,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let earlier = self.site_history.iter().find(|stored| stored.version == to);
        let earlier = earlier.ok_or(Reason::NoSuchVersion { version: to })?;
        let (site, text) = (earlier.site.clone(), earlier.text.clone());
        self.replace_site(index, base, site, text, by, unix_ms)
    }

    fn move_to(
        &mut self,
        index: u64,
        endpoint: &Name,
        to: NodeId,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        self.move_to_front(index, endpoint, to)?;
        self.record_move(endpoint, to, true);
        let ordered = IncidentText::Ordered { by: by.name.clone(), to: self.name_of(to) };
        self.note(index, &IncidentKind::Move(endpoint.clone()), unix_ms, ordered.clone());
        // An explicit move ends an interrupted drill.
        self.close(&IncidentKind::Drill(endpoint.clone()), unix_ms, ordered);
        Ok(Outcome::Done)
    }

    /// Moves an endpoint by making `to` the first node of its plan.
    pub(super) fn move_to_front(&mut self, index: u64, endpoint: &Name, to: NodeId) -> Result<(), Refusal> {
        if !self.members.contains_key(&to) {
            return Err(Reason::NoSuchNode { node: to }.into());
        }
        if !self.site.endpoints.contains_key(endpoint) {
            return Err(Reason::NoSuchEndpoint { endpoint: endpoint.clone() }.into());
        }
        let plan = self.plans.get(endpoint);
        let plan = plan.ok_or_else(|| Reason::NoPlanYet { endpoint: endpoint.clone() })?;
        let (mut first, rest): (Vec<_>, Vec<_>) =
            plan.seats.iter().cloned().partition(|successor| successor.node == to);
        if first.is_empty() || !self.candidates().contains(&to) {
            return Err(Reason::MayNotHold { node: self.name_of(to), endpoint: endpoint.clone() }.into());
        }
        first.extend(rest);
        let plan = Plan { index, lease_ms: plan.lease_ms, seats: first, renews: None };
        self.plans.insert(endpoint.clone(), plan);
        Ok(())
    }

    fn set_standing(
        &mut self,
        index: u64,
        node: NodeId,
        drained: bool,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        let member = self.members.get_mut(&node).ok_or(Reason::NoSuchNode { node })?;
        match member.standing {
            Standing::Probation { .. } if drained => {
                return Err(Reason::ProbationHolds { node: member.name.clone() }.into());
            }
            Standing::Probation { .. } if by.role < OperatorRole::Admin => {
                return Err(Refusal::Role {
                    name: by.name.clone(),
                    has: by.role.as_str().into(),
                    needed: OperatorRole::Admin.as_str().into(),
                });
            }
            Standing::Probation { .. } => {
                let ended = IncidentText::ProbationEnded { by: by.name.clone(), node: member.name.clone() };
                return self.finish_probation(index, node, ended, unix_ms);
            }
            Standing::Active | Standing::Drained => {}
        }
        member.standing = if drained { Standing::Drained } else { Standing::Active };
        Ok(Outcome::Done)
    }
}

/// Truncates the problems to what fits in an outcome. A single one may list everything that the site defines.
fn first_errors(errors: Vec<SettingError>) -> Vec<String> {
    let more = errors.len().saturating_sub(SETTING_ERRORS_MAX);
    let text = |c: SettingError| bounded_text(&format!("{}: {}", c.key, c.text));
    let mut texts: Vec<String> = errors.into_iter().take(SETTING_ERRORS_MAX).map(text).collect();
    if more > 0 {
        texts.push(format!("and {more} more"));
    }
    texts
}

fn check_role(operator: &Operator, act: &Act) -> Result<(), Refusal> {
    let needed = act.role_min();
    if operator.role >= needed {
        return Ok(());
    }
    Err(Refusal::Role {
        name: operator.name.clone(),
        has: operator.role.as_str().into(),
        needed: needed.as_str().into(),
    })
}
