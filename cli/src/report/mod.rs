//! The page for who comes back: what happened, how it went, what is left to do.
//!
//! ```text
//! incidents, cases ──┐
//! histories ─ course ┴─▶ account (json::Report) ─▶ page (HTML) with plots, or markdown
//! ```

mod account;
mod course;
mod markdown;
mod page;
mod plot;

pub(crate) use account::account;
pub(crate) use course::course;
pub(crate) use markdown::markdown;
pub(crate) use page::page;

/// What a report covers, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    /// Its beginning.
    pub(crate) since: u64,
    /// Its end.
    pub(crate) until: u64,
}

impl Period {
    /// How long it is, in milliseconds; never 0.
    pub(crate) const fn ms(self) -> u64 {
        let ms = self.until.saturating_sub(self.since);
        if ms == 0 { 1 } else { ms }
    }
}

#[cfg(test)]
mod tests;
