//! Names an endpoint that is not at home, one that a short fault would move at a high price, and a standby that may need the relay.

use crate::findings::Facts;
use crate::json::Severity::{Advice, Fault};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::span;
use stead_proto::features::placement::SINCE;
use stead_proto::id::Name;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, mut found) = (facts.state, Vec::new());
    for (name, spec) in &state.site.endpoints {
        found.extend(away_from_home(facts, name));
        found.extend(read_only_standby(facts, name));
        if state.version >= SINCE && state.site.is_cold(spec) && state.patience(name).is_none() {
            let text = format!(
                "A restart of your own can move {name}, and its application must then start on another server."
            );
            let remedy = format!(
                "Add patience = \"auto\" and start = \"once\" to [endpoint.{name}]. See docs/your-server.md."
            );
            found.push(Advice.finding(Kind::Restart, text).remedy(remedy).about(name.as_str()));
        }
    }
    found
}

fn read_only_standby(facts: &Facts<'_>, name: &Name) -> Option<Finding> {
    let database = facts.state.site.direct_databases(name).next()?;
    let mut reports = facts.state.trusted().filter_map(|node| facts.agreement.recent_report_of(node));
    let standby =
        facts.state.name_of(reports.find(|report| !report.holds(name) && report.has_bad_pages(name))?.from);
    let text =
        format!("The application on {standby} can only read {database}, which may be why its pages fail.");
    let remedy =
        format!("If each page writes, as for a session, remove `relay = false` from [database.{database}].");
    Some(Fault.finding(Kind::Pages, text).remedy(remedy).on(&standby).about(name.as_str()))
}

fn away_from_home(facts: &Facts<'_>, name: &Name) -> Option<Finding> {
    let (home, node) = facts.state.site.home_of(name).zip(facts.state.home_of(name))?;
    let holder = facts.agreement.holding(name).holder.filter(|holder| *holder != node)?;
    let (holder, server) = (facts.state.name_of(holder), &home.server);
    let outlook = match facts.state.hindrance(name, node) {
        Some(why) => format!("It does not return now, because {why}."),
        None => format!(
            "It tries to return when that has been well for {}, and nobody is logged in on {holder}.",
            span(home.after_ms.into())
        ),
    };
    let text = format!("{name} is served by {holder}, and its home is {server}. {outlook}");
    let remedy = format!("Deploy on {holder}, or run `stead move {name} --to {server}`.");
    Some(Advice.finding(Kind::Failover, text).remedy(remedy).about(name.as_str()))
}
