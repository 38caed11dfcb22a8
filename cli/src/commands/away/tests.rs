//! Judges the sample mesh with made-up forecasts.

use super::*;
use crate::sample::{self, NOW_UNIX_MS};
use stead_proto::features::absence::accounting::{Accounting, Part};
use stead_proto::features::absence::forecast::{Disk, Forecast, Reserve, SecretFile, ServedCertificate};
use stead_proto::features::absence::stores::Store;
use stead_proto::features::integrity::baseline::{self, Baseline};
use stead_proto::features::placement::spec::{Home, Placement};
use stead_proto::incident::{Incident, IncidentKind, Line};
use stead_proto::incident_text::IncidentText;

fn in_days(days: u64) -> u64 {
    NOW_UNIX_MS + days * DAY_MS
}

/// Three weeks away from a healthy mesh, in which everything runs out after so many days.
fn with_everything_due_in(days: u64) -> Away {
    let answers = sample::healthy();
    let agreement = Agreement::of(&answers);
    let bytes = Reserve { free: (1 << 30) + (days + 1) * 2_000_000_000, used_per_day: Some(2_000_000_000) };
    let forecast = Forecast {
        disks: vec![Disk { path: "/var/log".into(), bytes, inodes: None }],
        secrets: vec![SecretFile {
            path: "/etc/stead/dns.token".into(),
            problem: None,
            expires_unix_ms: Some(in_days(days + 2)),
        }],
        certificates: vec![ServedCertificate {
            host: "www.example.org".into(),
            expires_unix_ms: in_days(days),
        }],
        stores: vec![
            Store::Database { product: "MariaDB".into(), unit: Some("mariadb.service".into()) },
            Store::Sqlite("/srv/app/cache.db".into()),
        ],
        unaccounted: None,
    };
    let registration = Registration { domain: "example.org".into(), expires_unix_ms: in_days(days + 3) };
    let absence = PlannedAbsence {
        forecasts: [
            (NodeId(1), Forecast::default()),
            (NodeId(2), forecast),
            (NodeId(3), Forecast::default()),
        ]
        .into(),
        registrations: [("www.example.org".into(), Ok(registration))].into(),
        ..sample::three_weeks()
    };
    judge(&agreement, BTreeMap::new(), absence)
}

#[test]
fn the_page_begins_with_what_happens_first_and_ends_with_the_answer() {
    insta::assert_snapshot!(render(&with_everything_due_in(9), Paint::Plain));
}

#[test]
fn the_json_of_away_keeps_its_shape() {
    let mut away = with_everything_due_in(9);
    away.findings.truncate(1);
    insta::assert_snapshot!(format!("{:#}", away.to_json()));
}

#[test]
fn what_runs_out_more_than_two_days_after_the_return_is_no_finding() {
    let dated = |days| {
        with_everything_due_in(days).findings.iter().filter(|item| item.finding.due_unix_ms.is_some()).count()
    };
    assert_eq!([dated(20), dated(23), dated(24)], [4, 1, 0]);
}

/// The findings of one check in the sample mesh.
fn findings_of(check: &str, incidents: &[Incident], scheduled: &[&str]) -> Vec<Item> {
    let mut answers = sample::healthy();
    let by_id = BTreeMap::from_iter(incidents.iter().map(|incident| (incident.id, incident)));
    for node in 1..=3 {
        sample::status(&mut answers, node).state.incidents =
            serde_json::from_str(&serde_json::to_string(&by_id).unwrap()).unwrap();
    }
    let scheduled = scheduled.iter().map(ToString::to_string).collect();
    let inspections = [(NodeId(1), Inspection { scheduled, ..Inspection::default() })].into();
    let away = judge(&Agreement::of(&answers), inspections, sample::three_weeks());
    away.findings.into_iter().filter(|item| item.check == check).collect()
}

#[test]
fn without_a_recipient_the_answer_is_no() {
    assert!(
        matches!(&findings_of("notify", &[], &[])[..], [only] if only.blocks && only.finding.servers.is_empty())
    );
}

#[test]
fn while_a_server_cannot_move_the_domain_the_answer_is_no() {
    let incident = Incident {
        id: 7,
        matter: IncidentKind::RoutingFailed(sample::name("www")),
        opened_unix_ms: NOW_UNIX_MS,
        closed_unix_ms: None,
        lines: vec![Line { unix_ms: NOW_UNIX_MS, text: "the token is refused".into(), remark: None }],
        lines_dropped: 0,
    };
    let is_cause = |item: &Item| item.blocks && item.finding.kind == FindingKind::Routing;
    let blocks = |incident| findings_of("status", &[incident], &[]).iter().any(is_cause);
    assert!(blocks(incident.clone()));
    assert!(!blocks(Incident { closed_unix_ms: Some(NOW_UNIX_MS), ..incident }));
}

#[test]
fn only_a_drill_makes_up_for_a_failed_drill() {
    let incident = |id, matter, last| {
        let unix_ms = NOW_UNIX_MS - 1_000 + id;
        let lines = vec![Line { unix_ms, text: String::new(), remark: Some(last) }];
        Incident {
            id,
            matter,
            opened_unix_ms: unix_ms,
            closed_unix_ms: Some(unix_ms),
            lines,
            lines_dropped: 0,
        }
    };
    let drill = |id, end: &str| {
        let text = format!("www moved from a to b in 9 ms, and back in 9 ms{end}");
        incident(id, IncidentKind::Drill(sample::name("www")), IncidentText::DrillResult { text })
    };
    let moved =
        incident(2, IncidentKind::Move(sample::name("www")), IncidentText::Serves { node: "b".into() });
    let all = [drill(1, "; database db did not follow"), moved, drill(3, "")];
    let blocks = |incidents| findings_of("failover", incidents, &[]).iter().any(|finding| finding.blocks);
    assert_eq!([&all[..2], &all[1..2], &all].map(blocks), [true, false, false]);
}

#[test]
fn a_cron_line_that_is_partly_guarded_makes_the_answer_no() {
    let found = findings_of("jobs", &[], &["/etc/cron.d/dump (partly guarded)", "/etc/cron.d/clean"]);
    assert_eq!(Vec::from_iter(found.iter().map(|finding| finding.blocks)), [true, false]);
    assert!(found.iter().all(|finding| finding.fix.contains("sh -c '…'")));
}

#[test]
fn an_alias_that_would_stay_with_a_lost_server_makes_the_answer_no() {
    let answers = sample::healthy();
    let about_alias = |lead: aliases::Lead| {
        let absence =
            PlannedAbsence { aliases: [("www.a.org".into(), lead)].into(), ..sample::three_weeks() };
        let away = judge(&Agreement::of(&answers), BTreeMap::new(), absence);
        Vec::from_iter(away.findings.iter().filter(|item| item.check == "domain").map(|item| item.blocks))
    };
    assert_eq!(about_alias(aliases::Lead::To("a.org".into())), [true]);
    assert_eq!(about_alias(aliases::Lead::Outside("cdn.net".into())), [false]);
}

#[test]
fn a_time_is_read_as_people_type_it() {
    for text in ["3w", "3W", " 21d", "21 d", "504h"] {
        assert!(until(text).unwrap().unix_ms.abs_diff(now_unix_ms() + 21 * DAY_MS) < DAY_MS / 24, "{text}");
    }
    for text in ["3", "13w", "2020-01-01", "99999999999999999w", "0d"] {
        assert!(until(text).is_err(), "{text}");
    }
}

/// The sample mesh, whose site has `a` as its home.
fn at_home(change: impl Fn(&mut State)) -> crate::agreement::Answers {
    let mut answers = sample::healthy();
    for node in 1..=3 {
        let state = &mut sample::status(&mut answers, node).state;
        let home = Some(Home { server: sample::name("a"), after_ms: 1 });
        state.site.placement.insert(sample::name("www"), Placement { home, ..Placement::default() });
        change(state);
    }
    answers
}

#[test]
fn with_accounting_only_a_new_look_that_finds_nothing_gives_a_yes() {
    let mut answers = at_home(|state| state.site.accounting = Some(Accounting::default()));
    sample::status(&mut answers, 1).unaccounted = Some(Vec::new());
    sample::status(&mut answers, 2).unaccounted = Some(Vec::new());
    let new = Some(vec![Part::Container("ntfy".into())]);
    for (unaccounted, blocks) in [(Some(Vec::new()), false), (new, true), (None, true)] {
        let forecasts = [(NodeId(1), Forecast { unaccounted, ..Forecast::default() })].into();
        let away = judge(
            &Agreement::of(&answers),
            BTreeMap::new(),
            PlannedAbsence { forecasts, ..sample::three_weeks() },
        );
        assert_eq!(away.findings.iter().any(|item| item.check == "uncovered-data" && item.blocks), blocks);
    }
}

#[test]
fn accounting_hides_no_database_in_a_container() {
    let answers = at_home(|state| state.site.accounting = Some(Accounting::default()));
    let stores = vec![Store::Database { product: "MongoDB".into(), unit: None }];
    let forecast = Forecast { stores, unaccounted: Some(Vec::new()), ..Forecast::default() };
    let absence = PlannedAbsence { forecasts: [(NodeId(1), forecast)].into(), ..sample::three_weeks() };
    let away = judge(&Agreement::of(&answers), BTreeMap::new(), absence);
    assert!(away.findings.iter().any(|item| item.check == "uncovered-data" && item.blocks));
}

#[test]
fn a_key_that_the_home_no_longer_accepts_is_named() {
    let baseline = |keys: &[&str]| {
        let name = |key| ["", "home", "ann", ".ssh", "authorized_keys key "].join("/") + key;
        let item = baseline::Item { digest: [0; 32], version: String::new() };
        let items = keys.iter().map(|key| (name(*key), item.clone())).collect();
        Baseline { revision: 1, is_complete: true, items }.into()
    };
    let answers = at_home(|state| {
        state.baselines.of =
            [(NodeId(1), baseline(&["kept", "new"])), (NodeId(2), baseline(&["kept", "lost"]))].into();
    });
    let advice = view::mesh(&Agreement::of(&answers)).advice;
    let of_keys = Vec::from_iter(advice.iter().filter(|line| line.contains("SSH key")));
    assert!(matches!(of_keys[..], [only] if only.contains("lost of ann opens b, but not a")), "{advice:?}");
}

/// The findings of one check that make the answer no, each as its waiver, if the holder sends this forecast.
fn blocking(check: &str, forecast: &Forecast, change: impl Fn(&mut State)) -> Vec<String> {
    let answers = at_home(change);
    let absence =
        PlannedAbsence { forecasts: [(NodeId(1), forecast.clone())].into(), ..sample::three_weeks() };
    let away = judge(&Agreement::of(&answers), BTreeMap::new(), absence);
    let blocking = away.findings.into_iter().filter(|item| item.check == check && item.blocks);
    blocking.map(|item| item.finding.waiver.unwrap_or_default()).collect()
}

fn waive(state: &mut State, label: &str) {
    state.site.away.items.insert(label.into());
}

#[test]
fn on_a_site_written_by_hand_each_store_that_nothing_copies_counts_until_it_is_waived() {
    let stores = vec![
        Store::Cache { product: "Redis".into(), unit: Some("redis-server.service".into()) },
        Store::Sqlite("/srv/app/notes.db".into()),
        Store::Volume("/volumes/a".into()),
    ];
    let unaccounted = Some(vec![Part::Path("/srv/uploads".into()), Part::Path("/volumes/a".into())]);
    let forecast = Forecast { stores, unaccounted, ..Forecast::default() };
    let all = ["redis-server.service", "/srv/app/notes.db", "/volumes/a", "/srv/uploads"];
    assert_eq!(blocking("uncovered-data", &forecast, |_| {}), all);
    for waived in all {
        let others = Vec::from_iter(all.into_iter().filter(|label| *label != waived));
        assert_eq!(blocking("uncovered-data", &forecast, |state| waive(state, waived)), others);
    }
}

#[test]
fn the_waiver_of_a_container_does_not_cover_a_second_one() {
    let with_containers = |count| Forecast {
        stores: vec![Store::Cache { product: "Redis".into(), unit: None }; count],
        unaccounted: Some(Vec::new()),
        ..Forecast::default()
    };
    let waive_one = |state: &mut State| waive(state, "Redis in a container");
    assert!(blocking("uncovered-data", &with_containers(1), waive_one).is_empty());
    assert_eq!(blocking("uncovered-data", &with_containers(2), waive_one), ["Redis in 2 containers"]);
}

#[test]
fn without_a_release_the_answer_is_no_until_that_is_waived() {
    assert_eq!(blocking("release", &Forecast::default(), |_| {}), ["release"]);
    assert!(blocking("release", &Forecast::default(), |state| waive(state, "release")).is_empty());
}

#[test]
fn a_certificate_that_could_not_be_read_makes_the_answer_no() {
    let with_tls = |state: &mut State| {
        let spec = state.site.endpoints.get_mut(&sample::name("www")).unwrap();
        spec.ports = [443].into();
        spec.host = Some("www.example.org".into());
    };
    assert_eq!(blocking("certificate", &Forecast::default(), with_tls), ["certificate www.example.org"]);
    let read = ServedCertificate { host: "www.example.org".into(), expires_unix_ms: in_days(80) };
    let forecast = Forecast { certificates: vec![read], ..Forecast::default() };
    assert!(blocking("certificate", &forecast, with_tls).is_empty());
}

#[test]
fn while_protect_has_not_finished_status_and_away_say_only_that() {
    let answers = at_home(|state| {
        std::sync::Arc::make_mut(state.site_history.last_mut().unwrap()).text =
            crate::stored_text::setup::PROTECT_SITE.into();
    });
    let agreement = Agreement::of(&answers);
    let away = judge(&agreement, BTreeMap::new(), sample::three_weeks());
    assert!(!away.ready);
    let texts = Vec::from_iter(away.findings.iter().map(|item| item.finding.text.as_str()));
    assert_eq!(texts, ["`stead protect` has not finished."]);
    let overview = crate::render::overview(&view::mesh(&agreement), &[], Paint::Plain, NOW_UNIX_MS);
    assert!(overview.contains("has not finished"), "{overview}");
    assert!(!overview.contains("would lose"), "{overview}");
}
