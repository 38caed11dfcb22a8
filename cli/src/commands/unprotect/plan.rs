//! Which server can go on alone, and whether it has everything.

use crate::agreement::Agreement;
use crate::commands::shared::lookup::no_such_node;
use crate::exit::Failure;
use crate::view;
use stead_proto::features::database::Stage;
use stead_proto::id::Name;
use stead_proto::report::Report;
use stead_proto::roster::Member;
use stead_proto::routing::Progress;
use stead_proto::site::{Driver, EndpointSpec};
use stead_proto::state::State;

/// Fails unless the server could take over everything now.
pub(super) fn choose<'s>(
    agreement: &Agreement<'_>,
    state: &'s State,
    named: Option<&Name>,
) -> Result<&'s Member, Failure> {
    let holder = || state.members.get(&agreement.holding(state.site.endpoints.keys().next()?).holder?);
    let kept = match named {
        Some(name) => state.member_named(name.as_str()).ok_or_else(|| no_such_node(state, name))?,
        None => holder().ok_or_else(|| {
            Failure::Usage("no server serves the site. Choose one with --keep SERVER".into())
        })?,
    };
    if has_kept_everything(agreement, state, kept) {
        return Ok(kept);
    }
    let report = agreement.recent_report_of(kept.id);
    let mut reasons =
        Vec::from_iter(state.site.endpoints.values().flat_map(|spec| view::unfit(agreement, kept, spec)));
    for name in state.site.databases.keys() {
        let seen = report.and_then(|report| report.database(name)).zip(state.databases.get(name));
        if !seen.is_some_and(|(seen, record)| seen.stage == Stage::Primary || seen.can_take_over(record)) {
            reasons.push(format!("has no current copy of the database {name}"));
        }
    }
    for name in state.site.files.keys() {
        if report.and_then(|report| report.files.get(name)).is_none_or(|seen| seen.is_held) {
            reasons.push(format!("has no good copy of {name}"));
        }
    }
    if reasons.is_empty() && report.is_some() {
        return Ok(kept);
    }
    let why = if reasons.is_empty() { "does not answer".into() } else { reasons.join("; it ") };
    Err(Failure::Failed(format!("{} cannot serve the site alone: it {why}. Nothing was changed.", kept.name)))
}

/// The first thing that has not arrived at the server.
pub(super) fn lacks(agreement: &Agreement<'_>, kept: &Member) -> Option<String> {
    let server = &kept.name;
    let (Some(state), Some(report)) = (agreement.state(), agreement.recent_report_of(kept.id)) else {
        return Some(format!("{server} does not answer"));
    };
    if has_kept_everything(agreement, state, kept) {
        return None;
    }
    let endpoints = state.site.endpoints.iter().filter(|(name, spec)| {
        let has_ended = !spec.driver.is_routed() || is_routed(report, name) || is_blocked(report, name, spec);
        agreement.holding(name).serving != [kept.id].into() || !has_ended
    });
    let databases = state
        .site
        .databases
        .keys()
        .filter(|name| report.database(name).is_none_or(|seen| seen.stage != Stage::Primary));
    let files = state.site.files.keys().filter(|name| {
        let servers =
            state.files_servers(name).into_iter().filter(|node| agreement.status_of(*node).is_some());
        report
            .files
            .get(name)
            .is_none_or(|seen| seen.is_held || seen.waiting > 0 || !seen.has_all(servers.count()))
    });
    let first = endpoints.map(|(name, _)| name).chain(databases).chain(files).next();
    first.map(|name| format!("{name} has not arrived at {server}; `stead status` says why"))
}

/// Whether the server says that new visitors of the endpoint reach it.
pub(super) fn is_routed(report: &Report, endpoint: &Name) -> bool {
    matches!(progress(report, endpoint), Some(Progress::Active { .. }))
}

/// One name that stead cannot write, such as a CNAME, keeps the routing from ever being active. Only the name servers tell then
/// where visitors go.
fn is_blocked(report: &Report, endpoint: &Name, spec: &EndpointSpec) -> bool {
    matches!(spec.driver, Driver::Dns(_))
        && matches!(progress(report, endpoint), Some(Progress::Unable(_) | Progress::Blocked(_)))
}

fn progress<'r>(report: &'r Report, endpoint: &Name) -> Option<&'r Progress> {
    report.routing.iter().find(|seen| seen.endpoint == *endpoint).map(|seen| &seen.progress)
}

/// Whether `stead protect` has stopped on its way, and the site and all data are where they were. Nothing has to arrive then, and what
/// stead has not taken over yet need not work with it.
pub(super) fn has_kept_everything(agreement: &Agreement<'_>, state: &State, kept: &Member) -> bool {
    let Some(report) = agreement.recent_report_of(kept.id) else { return false };
    crate::stored_text::setup::is_being_protected(state)
        && state.site.endpoints.keys().all(|name| agreement.holding(name).holder == Some(kept.id))
        && state.databases.iter().all(|(_, record)| record.primary == kept.id)
        && report.files.values().all(|seen| !seen.is_held && seen.waiting == 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use crate::site_file::SiteFile;
    use crate::stored_text::setup::PROTECT_SITE;
    use stead_proto::id::NodeId;

    /// Who can be kept while the agents have not yet seen the site's data.
    fn can_be_kept(first_line: &str) -> [bool; 2] {
        let mut answers = sample::healthy();
        let data = "[files.uploads]\non = ['a', 'b']\npath = '/srv/uploads'\n\
                    [database.main]\non = ['a', 'b']\nunit = 'mariadb.service'\n";
        let site = SiteFile::parse("site", &format!("{}\n{data}", sample::SITE)).unwrap().site;
        for node in 1..=3 {
            let state = &mut sample::status(&mut answers, node).state;
            state.site = site.clone();
            std::sync::Arc::make_mut(state.site_history.last_mut().unwrap()).text = first_line.into();
        }
        let agreement = Agreement::of(&answers);
        let state = agreement.state().unwrap();
        [1, 2].map(|node| {
            let member = &state.members[&NodeId(node)];
            choose(&agreement, state, Some(&member.name)).is_ok() && lacks(&agreement, member).is_none()
        })
    }

    #[test]
    fn the_first_server_needs_nothing_of_a_protect_that_has_stopped() {
        assert_eq!([can_be_kept(PROTECT_SITE), can_be_kept("# Mine.")], [[true, false], [false, false]]);
    }
}
