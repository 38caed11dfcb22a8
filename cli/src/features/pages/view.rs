//! The pages of a mesh, from the reports of its servers.

use super::json::{Page, PageState};
use crate::agreement::{Agreement, node_name};
use crate::words::terminal_safe;
use stead_proto::features::pages::fetch::Certificate;
use stead_proto::features::pages::problem::Problem;
use stead_proto::features::pages::{PageSeen, PagesSeen};
use stead_proto::id::Name;
use stead_proto::report::{Report, serves};

/// The pages of one endpoint on one server that may serve it.
pub(crate) struct OnServer<'a> {
    pub(crate) endpoint: &'a Name,
    pub(crate) report: &'a Report,
    pub(crate) seen: &'a PagesSeen,
}

/// By endpoint, and then by server. A server with a failing service fetches nothing, and is left out.
pub(crate) fn on_servers<'a>(agreement: &Agreement<'a>) -> Vec<OnServer<'a>> {
    let Some(state) = agreement.state() else { return Vec::new() };
    let reports: Vec<&Report> =
        state.candidates().into_iter().filter_map(|node| agreement.recent_report_of(node)).collect();
    let mut all = Vec::new();
    for (endpoint, spec) in &state.site.endpoints {
        let healthy = reports.iter().filter(|report| serves(report, spec));
        all.extend(
            healthy
                .filter_map(|report| Some(OnServer { endpoint, report, seen: report.pages.get(endpoint)? })),
        );
    }
    all
}

pub(crate) fn pages(agreement: &Agreement<'_>) -> Vec<Page> {
    let mut all = Vec::new();
    for OnServer { endpoint, report, seen } in on_servers(agreement) {
        all.extend(seen.pages.iter().map(|page| {
            let content = page.look.as_ref().and_then(|look| look.content.as_ref());
            Page {
                endpoint: endpoint.to_string(),
                node: node_name(agreement, report.from),
                url: terminal_safe(&page.url),
                state: state_of(page),
                status: content.map(|content| content.status),
                title: content.and_then(|content| content.title.as_deref()).map(terminal_safe),
                bytes: content.and_then(|content| content.bytes),
                certificate_trusted: page
                    .look
                    .as_ref()
                    .and_then(|look| look.certificate)
                    .map(|it| it == Certificate::Valid),
                problem: page.problem.as_ref().map(|problem| terminal_safe(&problem.to_string())),
            }
        }));
    }
    all
}

fn state_of(page: &PageSeen) -> PageState {
    match (&page.problem, &page.look) {
        (Some(problem), _) if problem.is_failure() => PageState::Fails,
        (Some(Problem::Blocked | Problem::NotForwarded), _) => PageState::Unreachable,
        (Some(_), _) => PageState::Differs,
        (None, _) if page.is_missing() => PageState::Missing,
        (None, Some(look)) if page.fetches > 0 && look.content.is_some() => PageState::Ok,
        (None, Some(_)) if page.fetches > 0 => PageState::Open,
        (None, _) => PageState::Unknown,
    }
}

pub(crate) fn describe(page: &PageSeen, problem: &Problem) -> String {
    terminal_safe(&page.describe(problem))
}
