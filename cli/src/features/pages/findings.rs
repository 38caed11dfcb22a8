//! Finds pages that fail or differ, and says what is not known about them.

use super::view::{OnServer, describe, on_servers};
use crate::agreement::{Agreement, node_name};
use crate::findings::{APPLY, Facts};
use crate::json::Severity::{Advice, Fault, Risk, Unchecked};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::list;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::features::pages::fetch::Certificate;
use stead_proto::features::pages::{PageSeen, PagesSeen, SINCE};
use stead_proto::id::Name;
use stead_proto::report::serves;
use stead_proto::site::EndpointSpec;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = lasting_problems(facts.agreement);
    if facts.state.version < SINCE {
        let text = "Nothing checks yet that the other servers have the site's pages.";
        let remedy = format!(
            "Upgrade all servers, and wait until `stead status` shows no mesh version below {SINCE}."
        );
        found.push(Unchecked.finding(Kind::Pages, text).remedy(remedy));
        return found;
    }
    let has_lasting_problems = !found.is_empty();
    for (endpoint, spec) in &facts.state.site.endpoints {
        found.extend(
            of_endpoint(facts, endpoint, spec).into_iter().map(|finding| finding.about(endpoint.as_str())),
        );
    }
    for on_server in on_servers(facts.agreement) {
        let node = facts.state.name_of(on_server.report.from);
        let mut of_server = Vec::from_iter(unfetched(&on_server, &node));
        if facts.absence.is_some() {
            of_server.extend(of_holder(&on_server));
            if !has_lasting_problems {
                of_server.extend(new_problems(on_server.seen, &node));
            }
        }
        found.extend(
            of_server.into_iter().map(|finding| finding.about(on_server.endpoint.as_str()).on(&node)),
        );
    }
    found
}

/// Whether every server has fetched its pages often enough, and has no problem that is too new to count.
pub(crate) fn are_decided(agreement: &Agreement<'_>) -> bool {
    let is_decided = |it: &OnServer<'_>| it.seen.is_checked() && it.seen.problems().next().is_none();
    !lasting_problems(agreement).is_empty() || on_servers(agreement).iter().all(is_decided)
}

/// Servers with the same problem share a finding.
fn lasting_problems(agreement: &Agreement<'_>) -> Vec<Finding> {
    let all = on_servers(agreement);
    let mut servers: BTreeMap<(&Name, String, &str), Vec<String>> = BTreeMap::new();
    for OnServer { endpoint, report, seen } in &all {
        // The clock of a standby stands still while the holder fails too.
        let holders = all.iter().filter(|other| other.endpoint == *endpoint && other.report.holds(endpoint));
        let lasting =
            holders.flat_map(|holder| holder.seen.confirmed_problems()).chain(seen.confirmed_problems());
        let urls: BTreeSet<&str> = lasting.map(|(page, _)| page.url.as_str()).collect();
        for (page, problem) in seen.problems().filter(|(page, _)| urls.contains(page.url.as_str())) {
            let key = (*endpoint, describe(page, problem), problem.remedy());
            servers.entry(key).or_default().push(node_name(agreement, report.from));
        }
    }
    let mut found = Vec::new();
    for ((endpoint, what, remedy), servers) in servers {
        let text = format!("On {}, {what}.", list(&servers));
        found.push(
            Fault
                .finding(Kind::Pages, text)
                .remedy(format!("{remedy}."))
                .about(endpoint.as_str())
                .on_all(servers),
        );
    }
    found
}

fn of_endpoint(facts: &Facts<'_>, endpoint: &Name, spec: &EndpointSpec) -> Vec<Finding> {
    let (state, mut found) = (facts.state, Vec::new());
    if state.site.pages_of(endpoint).is_empty() {
        let remedy = format!("Add `paths` under [pages.{endpoint}] {APPLY}.");
        return vec![
            Unchecked.finding(Kind::Pages, format!("No page of {endpoint} is checked.")).remedy(remedy),
        ];
    }
    let is_cold = state.site.is_cold(spec);
    if is_cold && !state.site.rehearses() {
        let text = format!(
            "The application of {endpoint} is stopped on the standbys, so only a drill shows that it works there."
        );
        let remedy = format!(
            "Run `stead drill {endpoint}` after each deployment, or add `rehearse = true` under [release]."
        );
        found.push(Unchecked.finding(Kind::Pages, text).remedy(remedy));
    }
    for (node, status) in facts.statuses() {
        let fetches = state.candidates().contains(&node)
            && serves(&status.own, spec)
            && (!is_cold || status.own.holds(endpoint));
        if fetches && !status.own.pages.get(endpoint).is_some_and(PagesSeen::is_checked) {
            let name = state.name_of(node);
            let severity = if facts.absence.is_some() { Risk } else { Unchecked };
            let text = format!("{name} has not checked the pages of {endpoint} yet.");
            found.push(
                severity.finding(Kind::Pages, text).remedy("Run this command again in a minute.").on(&name),
            );
        }
    }
    found
}

fn unfetched(OnServer { endpoint, seen, .. }: &OnServer<'_>, node: &str) -> Option<Finding> {
    let is_skipped = |page: &PageSeen| {
        page.url.starts_with("http") && page.look.as_ref().is_some_and(|look| look.content.is_none())
    };
    if !seen.pages.iter().any(is_skipped) {
        return None;
    }
    let remedy = format!(
        "With SQLite, list pages that write nothing as `paths` under [pages.{endpoint}]. Otherwise rely on `stead drill {endpoint}`."
    );
    let text = format!("As a standby, {node} does not fetch the pages of {endpoint}.");
    Some(Unchecked.finding(Kind::Pages, text).remedy(remedy))
}

fn of_holder(OnServer { endpoint, report, seen }: &OnServer<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    if !report.holds(endpoint) {
        return found;
    }
    let has_content = |page: &&PageSeen| page.look.as_ref().is_some_and(|look| look.content.is_some());
    let fetched: Vec<&PageSeen> = seen.pages.iter().filter(has_content).collect();
    if !fetched.is_empty() && fetched.iter().all(|page| page.is_missing()) {
        let text = format!("The front page of {endpoint} is empty or an error page.");
        let remedy = format!(
            "If the site has none, add one of its pages as `paths` under [pages.{endpoint}] {APPLY}."
        );
        found.push(Risk.finding(Kind::Pages, text).remedy(remedy));
    }
    let mut looks = seen.pages.iter().filter_map(|page| page.look.as_ref());
    if looks.any(|look| look.certificate == Some(Certificate::UnknownCa)) {
        let text = format!(
            "The certificate of {endpoint} is self-signed, from an unknown CA, or without its chain."
        );
        let remedy = format!("Unless a proxy stands before the site, add a [certificate.NAME] {APPLY}.");
        found.push(Advice.finding(Kind::Pages, text).remedy(remedy));
    }
    found
}

fn new_problems(seen: &PagesSeen, node: &str) -> Vec<Finding> {
    let mut found = Vec::new();
    for (page, problem) in seen.problems() {
        let text = format!("On {node}, {}.", describe(page, problem));
        found.push(Risk.finding(Kind::Pages, text).remedy(format!("{}.", problem.remedy())));
    }
    found
}
