//! What the replicated state says about the price of a move, and about the way home.

use super::spec::{PATIENCE_MS, Patience};
use crate::id::{Name, NodeId};
use crate::incident::{Incident, IncidentKind};
use crate::incident_text::{Cause, IncidentText};
use crate::limits::DAY_MS;
use crate::rules::Rule;
use crate::site::Site;
use crate::state::State;
use crate::time::Span;
use alloc::vec::Vec;

/// Until a drill has measured it.
const PRICE_MS_ASSUMED: u32 = 30_000;
/// A program that has crashed is usually back within this time. Even the cheapest move would cost more, and is followed by a second one.
const PATIENCE_MS_MIN: u32 = 3_000;
/// Between a fault and the wait: `stead protect` has each page checked once a second, and the check itself takes time.
const NOTICED_WITHIN_MS: u32 = 2_000;
/// A server that has lost the endpoint so often within a day keeps failing.
const LOSSES_MAX: usize = 3;
/// If only a move can show whether its application works again, such a server gets one try in this time.
const TRY_EVERY_MS: u64 = 7 * DAY_MS;

/// Why an endpoint does not return home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Hindrance {
    #[error("an operator has moved it")]
    Ordered,
    #[error("its home has lost it {LOSSES_MAX} times or more")]
    KeepsFailing,
    #[error("its home is not in service")]
    NotInService,
    #[error("incident {0} is open")]
    Incident(u64),
    #[error("a sync is under way")]
    Sync,
}

impl State {
    /// How long the holder waits for a fault to end; `None` if it does not. Noticing the fault is a part of the price.
    #[must_use]
    pub fn patience(&self, endpoint: &Name) -> Option<Span> {
        let ms = match self.site.placement.get(endpoint)?.patience? {
            Patience::Ms(ms) => ms,
            Patience::Auto => {
                let price_ms = self.moves.get(endpoint).and_then(|moves| moves.price_ms);
                let price_ms = price_ms.unwrap_or(PRICE_MS_ASSUMED);
                let noticing_ms = NOTICED_WITHIN_MS.max(price_ms / 4);
                price_ms.saturating_sub(noticing_ms).clamp(PATIENCE_MS_MIN, *PATIENCE_MS.end())
            }
        };
        Some(Span::from_ms(ms.into()))
    }

    #[must_use]
    pub fn home_of(&self, endpoint: &Name) -> Option<NodeId> {
        Some(self.member_named(self.site.home_of(endpoint)?.server.as_str())?.id)
    }

    /// What keeps an endpoint from `home`, apart from the health of that server.
    #[must_use]
    pub fn hindrance(&self, endpoint: &Name, home: NodeId, unix_ms: u64) -> Option<Hindrance> {
        let ordered_to = self.moves.get(endpoint).and_then(|moves| moves.ordered_to);
        let hinders = |incident: &&Incident| {
            let is_moving = matches!(&incident.matter, IncidentKind::Drill(name) | IncidentKind::Move(name) if name == endpoint);
            incident.closed_unix_ms.is_none() && (is_moving || incident.matter.node() == Some(home))
        };
        if ordered_to.is_some_and(|node| node != home) {
            Some(Hindrance::Ordered)
        } else if self.keeps_failing(endpoint, home, unix_ms) {
            Some(Hindrance::KeepsFailing)
        } else if !self.candidates().contains(&home) || self.quarantines.contains_key(&home) {
            Some(Hindrance::NotInService)
        } else if self.is_syncing() {
            Some(Hindrance::Sync)
        } else {
            self.incidents.iter().find(hinders).map(|incident| Hindrance::Incident(incident.id))
        }
    }

    pub(crate) fn record_price(&mut self, endpoint: &Name, price_ms: u32) {
        if self.site.endpoints.contains_key(endpoint) {
            self.moves.entry(endpoint.clone()).or_default().price_ms = Some(price_ms);
        }
    }

    /// An order counts until the endpoint is at home again, for whatever reason.
    pub(crate) fn record_move(&mut self, endpoint: &Name, to: NodeId, is_ordered: bool) {
        let Some(home) = self.home_of(endpoint) else { return };
        if is_ordered || to == home {
            self.moves.entry(endpoint.clone()).or_default().ordered_to = Some(to);
        }
    }

    /// Prepares for a change of the site.
    pub(crate) fn adapt_moves(&mut self, next: &Site) {
        self.moves.retain(|name, _| next.endpoints.contains_key(name));
        for (name, moves) in &mut self.moves {
            moves.ordered_to.take_if(|_| next.home_of(name) != self.site.home_of(name));
        }
    }

    /// Whether `node` has last lost the endpoint because the application failed there.
    pub(crate) fn has_application_failed_on(&self, endpoint: &Name, node: NodeId) -> bool {
        self.losses(endpoint, node).last().is_some_and(|(_, cause)| cause.is_of_application())
    }

    /// Losses count for a day. But if only a move can show whether the application works there again, each try is an outage.
    fn keeps_failing(&self, endpoint: &Name, node: NodeId, unix_ms: u64) -> bool {
        let losses = self.losses(endpoint, node);
        let Some(&(last_unix_ms, _)) = losses.last() else { return false };
        if self.has_application_failed_on(endpoint, node) && !self.site.rehearses() {
            let failures = losses.iter().filter(|(_, cause)| cause.is_of_application());
            if failures.count() >= LOSSES_MAX && unix_ms.abs_diff(last_unix_ms) < TRY_EVERY_MS {
                return true;
            }
        }
        let end_unix_ms = if Rule::HomeAgain.holds() { unix_ms } else { last_unix_ms };
        losses.iter().filter(|(at, _)| end_unix_ms.abs_diff(*at) < DAY_MS).count() >= LOSSES_MAX
    }

    /// When another server has taken over from `node`, and why. The oldest first.
    fn losses(&self, endpoint: &Name, node: NodeId) -> Vec<(u64, &Cause)> {
        let (kind, name) = (IncidentKind::Move(endpoint.clone()), self.name_of(node));
        let moves = self.incidents.iter().filter(|incident| incident.matter == kind);
        let mut losses = Vec::new();
        for line in moves.flat_map(|incident| &incident.lines) {
            if let Some(IncidentText::Moved { from, to, cause }) = &line.remark
                && *from == name
                && *to != name
            {
                losses.push((line.unix_ms, cause));
            }
        }
        losses
    }
}
