//! Names an endpoint that is not at home, one that a short fault would move at a high price, a standby that may need the relay,
//! and keys that the home no longer accepts.

use crate::findings::Facts;
use crate::json::Severity::{Advice, Fault, Weakness};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::span;
use stead_proto::features::placement::SINCE;
use stead_proto::id::Name;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, mut found) = (facts.state, Vec::new());
    for (name, spec) in &state.site.endpoints {
        found.extend(away_from_home(facts, name));
        found.extend(read_only_standby(facts, name));
        found.extend(keys_beyond_home(facts, name));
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

/// The operator revokes a key where he works, and `stead protect` has given it to the standby too. It copies none of root.
fn keys_beyond_home(facts: &Facts<'_>, name: &Name) -> Vec<Finding> {
    let state = facts.state;
    let Some((home, at_home)) =
        state.home_of(name).and_then(|home| Some((home, state.baselines.of.get(&home)?)))
    else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for (node, baseline) in
        state.baselines.of.iter().filter(|(node, _)| at_home.is_complete && state.is_server(**node))
    {
        let only_there = baseline.items.keys().filter(|item| !at_home.items.contains_key(*item));
        for (file, key) in only_there.filter_map(|item| item.split_once(" key ")) {
            let Some(user) = user_of(file) else { continue };
            // An account that only this server has may be its provider's.
            let is_his =
                |item: &String| user_of(item) == Some(user) || item.strip_prefix("account ") == Some(user);
            let severity = if at_home.items.keys().any(is_his) { Weakness } else { Advice };
            let (server, home) = (state.name_of(*node), state.name_of(home));
            let text = format!("The SSH key {key} of {user} opens {server}, but not {home}.");
            let remedy = format!(
                "If you have revoked it, delete it from {file} on {server} too, and run `stead accept {server}`."
            );
            found.push(severity.finding(Kind::Host, text).remedy(remedy).on(&server));
        }
    }
    found
}

fn user_of(file: &str) -> Option<&str> {
    let mut parts = file.split('/').skip(1);
    parts.next().filter(|top| *top == "home").and(parts.next())
}

fn away_from_home(facts: &Facts<'_>, name: &Name) -> Option<Finding> {
    let (home, node) = facts.state.site.home_of(name).zip(facts.state.home_of(name))?;
    let holder = facts.agreement.holding(name).holder.filter(|holder| *holder != node)?;
    let unix_ms = facts.agreement.recent_report_of(holder).map_or(0, |report| report.unix_ms);
    let (holder, server) = (facts.state.name_of(holder), &home.server);
    let outlook = match facts.state.hindrance(name, node, unix_ms) {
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
