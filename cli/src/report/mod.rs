//! `stead report`: the incidents, availability and open tasks of a period.
//!
//! ```text
//! incidents, cases ─┐
//! merged histories ─┴─▶ json::Report ─▶ HTML page with plots, or Markdown
//! ```

mod highlights;
mod history;
mod markdown;
mod outages;
mod page;
mod plot;
mod summary;

pub(crate) use history::course;
pub(crate) use markdown::markdown;
pub(crate) use page::page;
pub(crate) use summary::account;

use stead_proto::incident::IncidentKind;

/// Agents see the site from inside, so their figure can be below that of a visitor.
const DOWNTIME_MEANS: &str = "Downtime is the time in which no server served the endpoint, or its services or main page failed there. \
    Visitors can also fail while answers are slow, or while they use an old DNS answer.";

/// The time range of a report, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) since: u64,
    pub(crate) until: u64,
}

impl Period {
    /// The length in milliseconds; never 0.
    pub(crate) const fn ms(self) -> u64 {
        let ms = self.until.saturating_sub(self.since);
        if ms == 0 { 1 } else { ms }
    }
}

/// Whether an incident records an operator's command or a routine change.
const fn is_routine(kind: &IncidentKind) -> bool {
    matches!(kind, IncidentKind::Move(_) | IncidentKind::Voters | IncidentKind::Roster)
}

#[cfg(test)]
mod tests;
