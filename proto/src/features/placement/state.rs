//! What the replicated state says about the price of a move, and about the way home.

use super::spec::{PATIENCE_MS, Patience};
use crate::id::{Name, NodeId};
use crate::incident::{Incident, IncidentKind};
use crate::incident_text::IncidentText;
use crate::limits::DAY_MS;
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

/// Why an endpoint does not return home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Hindrance {
    #[error("an operator has moved it")]
    Ordered,
    #[error("its home has lost it {LOSSES_MAX} times within a day")]
    KeepsFailing,
    #[error("nothing moves without need during an absence")]
    Absence,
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
    pub fn hindrance(&self, endpoint: &Name, home: NodeId) -> Option<Hindrance> {
        let ordered_to = self.moves.get(endpoint).and_then(|moves| moves.ordered_to);
        let hinders = |incident: &&Incident| {
            let is_moving = matches!(&incident.matter, IncidentKind::Drill(name) | IncidentKind::Move(name) if name == endpoint);
            incident.closed_unix_ms.is_none() && (is_moving || incident.matter.node() == Some(home))
        };
        if ordered_to.is_some_and(|node| node != home) {
            Some(Hindrance::Ordered)
        } else if self.recent_losses(endpoint, home) >= LOSSES_MAX {
            Some(Hindrance::KeepsFailing)
        } else if self.absence.is_some() {
            Some(Hindrance::Absence)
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

    /// How often another server has taken over from `node`, within a day of the last time.
    fn recent_losses(&self, endpoint: &Name, node: NodeId) -> usize {
        let (kind, name) = (IncidentKind::Move(endpoint.clone()), self.name_of(node));
        let lines = self
            .incidents
            .iter()
            .filter(|incident| incident.matter == kind)
            .flat_map(|incident| &incident.lines);
        let losses = lines.filter(|line| matches!(&line.remark, Some(IncidentText::Moved { from, to, .. }) if *from == name && *to != name));
        let times = Vec::from_iter(losses.map(|line| line.unix_ms));
        let last = times.last().copied().unwrap_or_default();
        times.iter().filter(|at| last.abs_diff(**at) < DAY_MS).count()
    }
}
