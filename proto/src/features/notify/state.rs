//! Tracks which incidents each recipient has been notified of.

use crate::command::Outcome;
use crate::features::notify::{Delivery, Mark, PendingNotification, Phase};
use crate::id::{Name, NodeId};
use crate::incident::{Incident, IncidentKind, Line};
use crate::incident_text::IncidentText;
use crate::reason::{Reason, Refusal};
use crate::roster::Operator;
use crate::sign::Signed;
use crate::state::State;
use alloc::vec::Vec;

/// When a node is isolated, its deliveries are repeated for incidents that are open or closed this recently.
const RESEND_WITHIN_MS: u64 = 3_600_000;

impl State {
    /// The pending notifications of a recipient, oldest first.
    #[must_use]
    pub fn pending_notifications(&self, to: &Name) -> Vec<PendingNotification<'_>> {
        let marks = self.told.get(to);
        let untold = |incident: &'_ Incident| {
            let mark = marks.and_then(|marks| marks.get(&incident.id)).map(|mark| mark.phase);
            (mark < Some(phase(incident))).then_some(mark.is_some())
        };
        let told = self.incidents.iter().filter(|incident| incident.matter.is_notified());
        told.filter_map(|incident| {
            Some(PendingNotification { incident, phase: phase(incident), begun: untold(incident)? })
        })
        .collect()
    }

    pub(crate) fn record_delivery(&mut self, signed: &Signed<Delivery>) -> Result<Outcome, Refusal> {
        let by = self.members.values().find(|member| member.key == signed.claimed_signer());
        let by = by.ok_or(Reason::DeliveryByStranger)?.id;
        let delivery = self.verify(signed).map_err(|_| Refusal::Signature)?;
        if self.is_isolated(by) {
            return Err(Reason::DeliveryByIsolated { node: self.name_of(by) }.into());
        }
        let incidents = &self.incidents;
        let marks = self.told.get_mut(&delivery.to);
        let marks = marks.ok_or(Reason::NoSuchRecipient { to: delivery.to })?;
        for (id, phase) in delivery.told.into_iter().filter(|(id, _)| incidents.get(*id).is_some()) {
            let mark = marks.entry(id).or_insert(Mark { phase, by: Some(by) });
            if mark.phase < phase {
                *mark = Mark { phase, by: Some(by) };
            }
        }
        marks.retain(|id, _| incidents.get(*id).is_some());
        Ok(Outcome::Done)
    }

    /// Syncs the recipients with the site. A new recipient is not notified of incidents that are already
    /// closed.
    pub(crate) fn sync_recipients(&mut self) {
        let recipients = &self.site.notify;
        self.told.retain(|name, _| recipients.contains_key(name));
        for name in
            recipients.keys().filter(|name| !self.told.contains_key(*name)).cloned().collect::<Vec<_>>()
        {
            let over = self.incidents.iter().filter(|incident| incident.closed_unix_ms.is_some());
            let mark = Mark { phase: Phase::Over, by: None };
            let marks = over.map(|incident| (incident.id, mark)).collect();
            self.told.insert(name, marks);
        }
    }

    /// Discards the recent deliveries that `node` claimed, so that they are sent again.
    pub(crate) fn discard_recent_deliveries(&mut self, node: NodeId, unix_ms: u64) {
        let incidents = &self.incidents;
        let recent = |id: &u64| {
            incidents.get(*id).is_some_and(|incident| {
                incident.closed_unix_ms.is_none_or(|closed| unix_ms.saturating_sub(closed) < RESEND_WITHIN_MS)
            })
        };
        for marks in self.told.values_mut() {
            marks.retain(|id, mark| mark.by != Some(node) || !recent(id));
        }
    }

    /// Creates the incident for a test notification.
    pub(crate) fn test_notifications(
        &mut self,
        index: u64,
        by: &Operator,
        unix_ms: u64,
    ) -> Result<Outcome, Refusal> {
        if self.site.notify.is_empty() {
            return Err(Reason::NobodyToTell.into());
        }
        self.note(index, &IncidentKind::Trial, unix_ms, IncidentText::NoticesTried { by: by.name.clone() });
        self.incidents.close(&IncidentKind::Trial, Line::written(unix_ms, ""));
        Ok(Outcome::Done)
    }
}

const fn phase(incident: &Incident) -> Phase {
    if incident.closed_unix_ms.is_some() { Phase::Over } else { Phase::Begun }
}
