//! Metrics in the Prometheus text format (version 0.0.4).
//!
//! **Invariant.** `table::METRICS` defines each metric's name, kind, help text and source. Everything except
//! [`serve`] is pure. A metrics library would add a registry to keep up to date; here each response is
//! computed from one [`Status`], and the format is trivial.

mod exposition;
mod server;
mod table;

pub use server::serve;

use exposition::{Family, Kind};
use stead_proto::admin::Status;

#[must_use]
pub fn of_node(status: &Status) -> String {
    of_mesh(&[(status.state.name_of(status.node), Some(status))])
}

/// The metrics of several named nodes. A node that did not answer has only `stead_node_answers`.
#[must_use]
pub fn of_mesh(nodes: &[(String, Option<&Status>)]) -> String {
    let mut text = String::new();
    let mut answers = Family::new(table::ANSWERS, Kind::Gauge, "Whether the node answered.");
    for (node, status) in nodes {
        answers.sample(node, &[], u64::from(status.is_some()).into());
    }
    answers.write(&mut text);
    for metric in table::METRICS {
        let mut family = Family::new(metric.name, metric.kind, metric.help);
        for (node, status) in nodes.iter().filter_map(|(node, status)| Some((node, (*status)?))) {
            (metric.samples)(status, &mut |labels, value| family.sample(node, labels, value));
        }
        family.write(&mut text);
    }
    text
}

pub fn names() -> impl Iterator<Item = &'static str> {
    std::iter::once(table::ANSWERS).chain(table::METRICS.iter().map(|metric| metric.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_follow_the_conventions_and_are_there_once() {
        let mut seen = BTreeSet::new();
        for metric in table::METRICS {
            assert!(seen.insert(metric.name), "{} twice", metric.name);
            assert!(metric.name.starts_with("stead_"), "{}", metric.name);
            assert_eq!(metric.name.ends_with("_total"), metric.kind == Kind::Counter, "{}", metric.name);
            assert!(metric.help.ends_with('.'), "{}", metric.name);
        }
    }
}
