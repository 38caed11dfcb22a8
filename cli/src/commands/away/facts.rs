//! What the checks of `stead away` read, and what they find.

use crate::agreement::Agreement;
use crate::words::{day, list, terminal_safe};
use serde::Serialize;
use std::collections::BTreeMap;
use stead_node::rdap;
use stead_node::rdap::Registration;
use stead_proto::admin::Status;
use stead_proto::features::absence::forecast::Forecast;
use stead_proto::features::release::Comparison;
use stead_proto::id::NodeId;
use stead_proto::limits::DAY_MS;
use stead_proto::report::inspection::Inspection;
use stead_proto::state::State;

/// Nobody repairs a server on the day of his return.
const MARGIN_MS: u64 = 2 * DAY_MS;
#[derive(Clone, Debug)]
pub(crate) struct Until {
    pub(crate) unix_ms: u64,
    pub(crate) typed: String,
}

/// One thing that could need the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// The kind of check, such as `disk` or `certificate`.
    pub(crate) check: &'static str,
    /// Whether it makes the answer no.
    pub(crate) blocks: bool,
    /// When it happens; `null` for a risk without a date.
    pub(crate) due_unix_ms: Option<u64>,
    pub(crate) text: String,
    /// What to do.
    pub(crate) fix: String,
}

/// Everything that the checks read.
pub(crate) struct Facts<'a> {
    pub(crate) agreement: &'a Agreement<'a>,
    pub(crate) state: &'a State,
    pub(crate) forecasts: BTreeMap<NodeId, Forecast>,
    pub(crate) inspections: BTreeMap<NodeId, Inspection>,
    /// Of each server's release with the holder's.
    pub(crate) comparisons: BTreeMap<NodeId, Comparison>,
    /// By host name.
    pub(crate) registrations: BTreeMap<String, Result<Registration, rdap::Error>>,
    pub(crate) now_unix_ms: u64,
    pub(crate) until: &'a Until,
    pub(crate) is_started: bool,
    pub(crate) allows_uncovered_data: bool,
}

impl Finding {
    pub(crate) fn blocking(check: &'static str, text: impl AsRef<str>, fix: impl AsRef<str>) -> Self {
        let [text, fix] = [text.as_ref(), fix.as_ref()].map(terminal_safe);
        Self { check, blocks: true, due_unix_ms: None, text, fix }
    }

    pub(crate) fn advice(check: &'static str, text: impl AsRef<str>, fix: impl AsRef<str>) -> Self {
        Self { blocks: false, ..Self::blocking(check, text, fix) }
    }

    pub(crate) fn due(self, unix_ms: u64) -> Self {
        Self { due_unix_ms: Some(unix_ms), ..self }
    }
}

impl Facts<'_> {
    /// The answers of the nodes that are not isolated.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = (NodeId, &Status)> {
        self.state.trusted().filter_map(|node| Some((node, self.agreement.status_of(node)?)))
    }

    /// Whether something at this time needs the operator before he can act.
    pub(crate) fn is_too_soon(&self, unix_ms: u64) -> bool {
        unix_ms <= self.until.unix_ms + MARGIN_MS
    }
}

pub(crate) fn expiry(facts: &Facts<'_>, unix_ms: u64) -> String {
    format!("{} on {}", if unix_ms > facts.now_unix_ms { "expires" } else { "expired" }, day(unix_ms))
}

/// Each distinct item, with the list of the servers that have it.
pub(crate) fn group<T: Ord>(
    facts: &Facts<'_>,
    items: impl Iterator<Item = (stead_proto::id::NodeId, T)>,
) -> Vec<(T, String)> {
    let mut groups: BTreeMap<T, Vec<String>> = BTreeMap::new();
    items.for_each(|(node, item)| groups.entry(item).or_default().push(facts.state.name_of(node)));
    groups.into_iter().map(|(item, nodes)| (item, list(&nodes))).collect()
}

/// Ends a fix that begins with "Add …".
pub(crate) const APPLY: &str = "to site.toml, then run `stead apply site.toml`";
