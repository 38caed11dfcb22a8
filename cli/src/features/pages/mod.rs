//! The site's pages on each server.

pub(crate) mod drill;
pub(crate) mod findings;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod text;
pub(crate) mod view;

use crate::agreement::Agreement;
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use std::time::Duration;

/// Three requests for each of some pages.
const CHECKED_WITHIN: Duration = Duration::from_secs(15);

/// Waits for servers that have just begun to fetch their pages.
pub(crate) async fn wait_until_checked(session: &Session) {
    let are_checked =
        |agreement: &Agreement<'_>| view::on_servers(agreement).iter().all(|it| it.seen.is_checked());
    until_within(session, CHECKED_WITHIN, "waiting until the servers have checked their pages", are_checked)
        .await;
}
