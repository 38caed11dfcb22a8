//! Checks from outside that visitors can enter at the other servers' own addresses, as they must after a change in DNS.

use super::PagesSeen;
use super::fetch::Route;
use super::problem::Problem;
use super::record::LOST_AFTER;
use crate::id::NodeId;
use crate::time::{Instant, Span};
use alloc::{collections::BTreeMap, vec::Vec};

const EVERY: Span = Span::from_ms(30_000);
const AFTER_FAILURE: Span = Span::from_ms(5_000);
/// So many failures in a row count.
const FAILURES_MIN: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entrance {
    pub(super) node: NodeId,
    pub(super) port: u16,
    pub(super) is_forwarded: bool,
}

#[derive(Debug, Default)]
pub(super) struct Entrances(BTreeMap<Entrance, Attempts>);

#[derive(Clone, Copy, Debug)]
struct Attempts {
    due: Instant,
    /// In a row; `None` before the first result.
    failures: Option<u8>,
}

impl Entrance {
    pub(super) const fn of(route: Route, port: u16) -> Option<Self> {
        match route {
            Route::Here | Route::HereWithoutRequest => None,
            Route::Direct(node, _) => Some(Self { node, port, is_forwarded: false }),
            Route::Forwarded(node, _) => Some(Self { node, port, is_forwarded: true }),
        }
    }
}

impl Entrances {
    /// Forgets all others, and returns one that is due.
    pub(super) fn begin(&mut self, now: Instant, wanted: &[Entrance]) -> Option<Entrance> {
        self.0.retain(|entrance, _| wanted.contains(entrance));
        for entrance in wanted {
            self.0.entry(*entrance).or_insert(Attempts { due: now, failures: None });
        }
        let (entrance, attempts) = self.0.iter_mut().find(|(_, attempts)| attempts.due <= now)?;
        attempts.due = now.after(LOST_AFTER);
        Some(*entrance)
    }

    pub(super) fn take(&mut self, now: Instant, entrance: Entrance, has_worked: bool) {
        let Some(attempts) = self.0.get_mut(&entrance) else { return };
        let failures = if has_worked { 0 } else { attempts.failures.unwrap_or(0).saturating_add(1) };
        let is_in_doubt = (1..FAILURES_MIN).contains(&failures);
        attempts.failures = Some(failures);
        attempts.due = now.after(if is_in_doubt { AFTER_FAILURE } else { EVERY });
    }

    pub(super) fn failing(&self, is_forwarded: bool) -> Vec<(NodeId, u16)> {
        let failing = self.0.iter().filter(|(_, attempts)| attempts.failures >= Some(FAILURES_MIN));
        failing.filter(|(it, _)| it.is_forwarded == is_forwarded).map(|(it, _)| (it.node, it.port)).collect()
    }

    /// What the holder has found at a port of this server. If the holder's port is closed to this server too, the operator admits
    /// only certain visitors, such as his proxy.
    pub(super) fn verdict(&self, me: NodeId, port: u16, holder: NodeId, seen: &PagesSeen) -> Option<Problem> {
        let back = self.0.get(&Entrance { node: holder, port, is_forwarded: false })?;
        if back.failures != Some(0) {
            None
        } else if seen.blocked.contains(&(me, port)) {
            Some(Problem::Blocked)
        } else {
            seen.unforwarded.contains(&(me, port)).then_some(Problem::NotForwarded)
        }
    }
}
