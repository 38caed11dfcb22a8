//! What a drill checks of the pages: before the move, and on the server that has taken over.

use super::view::{OnServer, describe, on_servers};
use crate::agreement::{Agreement, node_name};
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use std::time::Duration;
use stead_proto::features::pages::PagesSeen;
use stead_proto::id::{Name, NodeId};

/// A database that has just moved may fail some requests.
const WORKING_WITHIN: Duration = Duration::from_secs(30);

/// Any problem of the endpoint's pages, however new. A drill must not show visitors what is known to be wrong.
pub(crate) fn known_problem(agreement: &Agreement<'_>, endpoint: &Name) -> Option<String> {
    on_servers(agreement).iter().filter(|it| it.endpoint == endpoint).find_map(
        |OnServer { report, seen, .. }| {
            let (page, problem) = seen.problems().next()?;
            Some(format!(
                "on {}, {}. {}",
                node_name(agreement, report.from),
                describe(page, problem),
                problem.remedy()
            ))
        },
    )
}

/// What `node` has seen of the endpoint's pages; `None` if they are not checked.
pub(crate) fn seen_on(agreement: &Agreement<'_>, endpoint: &Name, node: NodeId) -> Option<PagesSeen> {
    agreement.report_of(node)?.1.pages.get(endpoint).cloned()
}

/// Waits until the new holder has fetched each page again, and has got what the old one had `before`. Returns what is wrong otherwise.
/// `as_standby` is what it had seen before the move.
pub(crate) async fn problem_after_move(
    session: &Session,
    endpoint: &Name,
    to: NodeId,
    before: &PagesSeen,
    mut as_standby: PagesSeen,
) -> Option<String> {
    // The main page must also work now that the databases have followed.
    let so_far = seen_on(&Agreement::of(&session.ask_again().await), endpoint, to).unwrap_or_default();
    as_standby.pages.iter_mut().zip(so_far.pages).take(1).for_each(|(main, latest)| *main = latest);
    let problem = |agreement: &Agreement<'_>| {
        let spec =
            agreement.state().and_then(|state| state.site.pages.get(endpoint)).cloned().unwrap_or_default();
        let Some(now) = seen_on(agreement, endpoint, to) else {
            return Some("its pages are not checked".into());
        };
        now.pages.iter().find_map(|page| {
            let looks = page.look.as_ref().zip(before.page(&page.url).and_then(|old| old.look.as_ref()));
            let problem = page
                .problem
                .clone()
                .or_else(|| looks.and_then(|(look, old)| look.difference(old, &spec.ignore)));
            let is_stale = as_standby.page(&page.url).is_some_and(|old| old.fetches == page.fetches)
                || page.fetches == 0
                || looks.is_some_and(|(look, old)| look.content.is_none() && old.content.is_some());
            problem
                .map(|problem| describe(page, &problem))
                .or_else(|| is_stale.then(|| "its pages were not fetched in time".into()))
        })
    };
    let works = |agreement: &Agreement<'_>| problem(agreement).is_none();
    if until_within(session, WORKING_WITHIN, "fetching the pages there", works).await {
        return None;
    }
    problem(&Agreement::of(&session.ask_again().await))
}
