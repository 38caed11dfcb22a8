//! What agents know, as metrics: the text format that Prometheus and its like read (version 0.0.4).
//!
//! **Invariant.** One table, `table::METRICS`, says all there is: name, kind, words and where the figures come from. Pure but
//! for [`serve`]. A library would bring a registry of counters that somebody has to keep; here every answer is made from one
//! [`Status`], and the format is four lines.

mod exposition;
mod server;
mod table;

pub use server::serve;

use exposition::{Family, Kind};
use stead_proto::admin::Status;

/// The metrics of one node, by what it answers itself.
#[must_use]
pub fn of_node(status: &Status) -> String {
    of_mesh(&[(status.state.name_of(status.node), Some(status))])
}

/// The metrics of several nodes, by name; of one that does not answer there is that alone.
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

/// What they are called.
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
