//! `[away]`: the findings that the operator has waived, one item at a time.
//!
//! Data that nothing copies may be a cache, and a worker that fails in a rehearsal may only lack the network. stead cannot tell, so
//! `stead away` says no until the operator has named that item.

use crate::limits::TEXT_BYTES_MAX;
use crate::site::Site;
use crate::site::values::is_within;
use alloc::{collections::BTreeSet, format, string::String};
use serde::{Deserialize, Serialize};

const ITEMS_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waivers {
    /// As findings name them: a unit, `container NAME`, a path, and so on.
    pub items: BTreeSet<String>,
}

impl Waivers {
    #[must_use]
    pub fn waives(&self, label: &str) -> bool {
        names(&self.items, label)
    }

    pub(crate) fn check(&self, report_error: &mut impl FnMut(String, String)) {
        let is_invalid = |label: &String| label.is_empty() || label == "/" || label.len() > TEXT_BYTES_MAX;
        if self.items.len() > ITEMS_MAX || self.items.iter().any(is_invalid) {
            let text = format!("write at most {ITEMS_MAX} items, each as `stead away` names it");
            report_error("away.waive".into(), text);
        }
    }
}

impl Site {
    /// Whether the operator has said that the site does without this item: under `[away]`, or under `[accounting]`.
    #[must_use]
    pub fn does_without(&self, label: &str) -> bool {
        self.away.waives(label) || self.accounting.iter().any(|accounting| accounting.leaves_out(label))
    }
}

/// Whether `label` is among the operator's `items`. A path among those stands for all below it.
pub(super) fn names(items: &BTreeSet<String>, label: &str) -> bool {
    items.iter().any(|item| item == label || (item.starts_with('/') && is_within(label, item)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiver_covers_its_item_and_what_lies_below_it_and_nothing_with_a_similar_name() {
        let waivers = Waivers { items: ["/srv/cache".into(), "container app".into()].into() };
        for label in ["/srv/cache", "/srv/cache/pages.db", "container app"] {
            assert!(waivers.waives(label), "{label}");
        }
        for label in ["/srv", "/srv/cache2", "container app-2", "app"] {
            assert!(!waivers.waives(label), "{label}");
        }
    }
}
