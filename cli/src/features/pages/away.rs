//! Finds what is not known about the pages. Their lasting problems are among those of the status.

use super::view::{OnServer, describe, on_servers, problems};
use crate::commands::away::facts::{APPLY, Facts, Finding};
use stead_proto::features::pages::fetch::Certificate;
use stead_proto::features::pages::{PageSeen, PagesSeen, SINCE};
use stead_proto::report::serves;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let state = facts.state;
    if state.version < SINCE {
        let text = "Nothing checks yet that the other servers have the site's pages.";
        let fix = format!(
            "Upgrade all servers, and wait until `stead status` shows no mesh version below {SINCE}."
        );
        return vec![Finding::advice("pages", text, fix)];
    }
    let unfetched = state.site.endpoints.keys().filter(|name| state.site.pages_of(name).is_empty());
    let mut found: Vec<Finding> = unfetched
        .map(|name| {
            Finding::advice(
                "pages",
                format!("No page of {name} is checked."),
                format!("Add `paths` under [pages.{name}] {APPLY}."),
            )
        })
        .collect();
    let (all, has_lasting_problems) = (on_servers(facts.agreement), !problems(facts.agreement).is_empty());
    for (endpoint, spec) in
        state.site.endpoints.iter().filter(|(name, _)| !state.site.pages_of(name).is_empty())
    {
        let is_cold = state.site.is_cold(spec);
        found.extend(is_cold.then(|| {
            let text = format!("The application of {endpoint} is stopped on the standbys, so only a drill shows that it works there.");
            Finding::advice("pages", text, format!("Run `stead drill {endpoint}` after each deployment."))
        }));
        for (node, status) in facts
            .statuses()
            .filter(|(node, status)| state.candidates().contains(node) && serves(&status.own, spec))
        {
            let fetches = !is_cold || status.own.holds(endpoint);
            if fetches && !status.own.pages.get(endpoint).is_some_and(PagesSeen::is_checked) {
                let text = format!("{} has not checked the pages of {endpoint} yet.", state.name_of(node));
                found.push(Finding::blocking("pages", text, "Run `stead away` again in a minute."));
            }
        }
    }
    for OnServer { endpoint, report, seen } in &all {
        let node = state.name_of(report.from);
        let new_problems = seen.problems().filter(|_| !has_lasting_problems);
        found.extend(new_problems.map(|(page, problem)| {
            Finding::blocking(
                "pages",
                format!("On {node}, {}.", describe(page, problem)),
                format!("{}.", problem.remedy()),
            )
        }));
        let looks = || seen.pages.iter().filter_map(|page| Some((page, page.look.as_ref()?)));
        if looks().any(|(page, look)| page.url.starts_with("http") && look.content.is_none()) {
            let fix = format!(
                "With SQLite, list pages that write nothing as `paths` under [pages.{endpoint}]. Otherwise rely on `stead drill {endpoint}`."
            );
            found.push(Finding::advice(
                "pages",
                format!("As a standby, {node} does not fetch the pages of {endpoint}."),
                fix,
            ));
        }
        let mut fetched = looks().filter(|(_, look)| look.content.is_some()).map(|(page, _)| page).peekable();
        if report.holds(endpoint) && fetched.peek().is_some() && fetched.all(PageSeen::is_missing) {
            found.push(Finding::blocking(
                "pages",
                format!("The front page of {endpoint} is empty or an error page."),
                format!(
                    "If the site has none, add one of its pages as `paths` under [pages.{endpoint}] {APPLY}."
                ),
            ));
        }
        if report.holds(endpoint) && looks().any(|(_, look)| look.certificate == Some(Certificate::UnknownCa))
        {
            let text = format!(
                "The certificate of {endpoint} is self-signed, from an unknown CA, or without its chain."
            );
            found.push(Finding::advice(
                "pages",
                text,
                format!("Unless a proxy stands before the site, add a [certificate.NAME] {APPLY}."),
            ));
        }
    }
    found
}
