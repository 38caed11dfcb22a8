//! Renders the report of a three-node mesh with one short outage.

use super::*;
use crate::agreement::Agreement;
use crate::json::{Document, NodeInterval, TimelineInterval, Unserved};
use crate::sample;

fn told() -> crate::json::Report {
    with_outages_in(&[41])
}

/// A report with a short outage in each of these intervals of 10 s.
fn with_outages_in(intervals: &[u64]) -> crate::json::Report {
    let answers = sample::healthy();
    let agreement = Agreement::of(&answers);
    let period = Period { since: sample::NOW_UNIX_MS - 3_600_000, until: sample::NOW_UNIX_MS };
    let stretch = |i: u64| TimelineInterval {
        from_unix_ms: period.since + i * 10_000,
        seen_ms: 10_000,
        nodes: vec![
            NodeInterval {
                node: "a".into(),
                out: if i == 40 { 4_000 } else { 3 },
                inbound: 20,
                silent_ms: 0,
            },
            NodeInterval {
                node: "b".into(),
                out: 2,
                inbound: 1,
                silent_ms: if i > 300 { 10_000 } else { 0 },
            },
        ],
        unserved: Vec::from_iter(
            intervals.contains(&i).then(|| Unserved { endpoint: "www".into(), ms: 380 }),
        ),
    };
    let course = crate::json::ReportTimeline {
        span_ms: 10_000,
        stretches: (0..360).filter(|i| *i < 100 || *i > 110).map(stretch).collect(),
    };
    account(&agreement, agreement.state().unwrap(), course, vec!["a".into(), "b".into()], period)
}

#[test]
fn the_markdown_of_a_report() {
    insta::assert_snapshot!(markdown(&told()));
}

#[test]
fn the_number_of_outages_is_given_as_a_lower_bound() {
    let summary = with_outages_in(&[41, 42, 50]).summary.join("\n");
    insta::assert_snapshot!(summary, @r"
    The site is up: www is served by a.
    www was down for 1 s in at least 2 outages (0.032 % of 58 min); there is no data for the other 110 s.
    There was 1 notable incident; it is still open.
    No action is needed.
    ");
}

#[test]
fn the_longest_outage_comes_first_and_each_has_the_incident_of_its_time() {
    // The sample's move is in interval 284.
    let report = with_outages_in(&[41, 284, 285]);
    let [longest, other] = &outages::longest_first(&report)[..] else { panic!("{report:?}") };
    assert!(longest.starts_with("760 ms") && longest.contains("(incident 97)"), "{longest}");
    assert!(other.starts_with("380 ms") && !other.contains("(incident"), "{other}");
}

#[test]
fn an_outage_while_most_voters_are_silent_has_that_as_its_cause() {
    let answers = crate::sample::healthy();
    let state = Agreement::of(&answers).state().unwrap();
    // b is silent in that interval.
    let mut course = with_outages_in(&[310]).course;
    let cause = |course: &crate::json::ReportTimeline| outages::outages(state, course, "www").remove(0).cause;
    assert_eq!(cause(&course), None);
    for stretch in &mut course.stretches {
        stretch.nodes[0].silent_ms = stretch.seen_ms;
    }
    insta::assert_snapshot!(cause(&course).unwrap(), @"no majority of the servers was running and connected");
}

#[test]
fn the_json_of_a_report_keeps_its_shape() {
    let mut told = told();
    told.course.stretches.truncate(1);
    insta::assert_snapshot!(format!("{:#}", told.to_json()));
}

#[test]
fn the_page_of_a_report_is_whole_and_loads_nothing() {
    let page = page(&told());
    for tag in ["html", "head", "body", "main", "section", "svg", "ol", "ul", "table", "footer", "div", "p"] {
        let open = page.matches(&format!("<{tag}>")).count() + page.matches(&format!("<{tag} ")).count();
        assert_eq!(open, page.matches(&format!("</{tag}>")).count(), "{tag}");
    }
    assert!(page.contains("default-src 'none'"));
    for foreign in ["http://", "https://", "<script", "url(", "@import", "src="] {
        assert!(!page.contains(foreign), "{foreign}");
    }
}
