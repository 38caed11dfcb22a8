//! Tells whether a rehearsed page is the live one, by the rules with which the agents compare pages.
//!
//! Visitors keep writing while the data is copied. So the copy may have a post without its picture, and the live page may have changed
//! since. Neither is a fault of the standby: before a difference counts, the copy gets the new files, and the live page is fetched again.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use stead_deploy::servers::pages::{Page, Visit, front_page};
use stead_deploy::servers::rehearsal::Rehearsal;
use stead_deploy::servers::{Host, RemoteError};
use stead_proto::features::pages::look::{Content, Look, title_in};
use stead_proto::features::pages::spec::Aspect;
use stead_proto::site::Site;

/// Of each page.
const FILES_MAX: usize = 20;
/// A page names these for its looks. A request for one does nothing in the application.
const FILE_TYPES: [&str; 11] =
    ["css", "js", "mjs", "ico", "png", "jpg", "jpeg", "gif", "svg", "webp", "woff2"];

/// The longest wait while a unit or a container has failed.
const RECOVERS_WITHIN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// While a page differs. A standby gets an upload some seconds after its row.
const COPY_NEW_FILES_EVERY: Duration = Duration::from_secs(5);

/// Compares the pages in the sandbox on `standby` with those of the live server.
pub(crate) struct PageComparison<'a> {
    pub(crate) site: &'a Site,
    pub(crate) live: Visit<'a>,
    pub(crate) standby: &'a Host,
    /// By URL.
    pub(crate) references: Vec<(String, Reference)>,
}

impl PageComparison<'_> {
    /// Returns the difference that has remained, as a clause that begins with a URL.
    pub(crate) async fn wait(
        &self,
        rehearsal: &Rehearsal<'_>,
        patience: Duration,
    ) -> Result<Option<String>, RemoteError> {
        let begun = Instant::now();
        let mut copied_at: Option<Instant> = None;
        while let Some(difference) = self.first_difference().await? {
            let waited = begun.elapsed();
            let has_failed = waited >= RECOVERS_WITHIN && !rehearsal.failed().await?.is_empty();
            // However long a copy takes, its result is looked at.
            if (waited >= patience || has_failed) && copied_at.is_some() {
                return Ok(Some(difference));
            }
            if copied_at.is_none_or(|at| at.elapsed() >= COPY_NEW_FILES_EVERY) {
                rehearsal.copy_new_files().await?;
                copied_at = Some(Instant::now());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(None)
    }

    async fn first_difference(&self) -> Result<Option<String>, RemoteError> {
        let rehearsed = Visit::Rehearsal(self.standby);
        let ignore =
            BTreeSet::from_iter(self.site.pages.values().flat_map(|spec| spec.ignore.iter().copied()));
        let hosts = Vec::from_iter(self.site.endpoints.values().flat_map(|spec| spec.hosts()));
        let is_served = |status: Option<u16>| status.is_some_and(|status| (200..400).contains(&status));
        for (url, reference) in &self.references {
            let page = rehearsed.page(url).await?;
            if let Some(difference) = reference.difference(&page, &ignore) {
                let has_content = works(page.status);
                if !has_content || !reference.is_excused(&page, self.live.page(url).await?, &ignore) {
                    return Ok(Some(format!("{url} {difference}")));
                }
            }
            let files = files_of(&page, &hosts);
            let failing =
                files.iter().zip(rehearsed.statuses(&files).await?).filter(|(_, status)| !is_served(*status));
            let failing = Vec::from_iter(failing.map(|(file, _)| file.clone()));
            let on_live = self.live.statuses(&failing).await?;
            if let Some((file, _)) = failing.iter().zip(on_live).find(|(_, status)| is_served(*status)) {
                return Ok(Some(format!("{url} lacks {file}")));
            }
        }
        Ok(None)
    }
}

/// One URL for each name of the site.
pub(crate) fn front_pages(site: &Site) -> Vec<String> {
    let endpoints = site.endpoints.values();
    endpoints.flat_map(|spec| spec.hosts().map(|host| front_page(spec.ports.contains(&443), host))).collect()
}

/// A live page from before the data was copied, and from afterwards.
pub(crate) struct Reference {
    pub(crate) before: Page,
    pub(crate) after: Page,
}

impl Reference {
    /// Completes "the page …". What has changed on the live server meanwhile is not compared.
    fn difference(&self, rehearsed: &Page, ignore: &BTreeSet<Aspect>) -> Option<String> {
        if rehearsed.status == 0 {
            return Some("does not answer".into());
        }
        let [before, after, rehearsed] = [&self.before, &self.after, rehearsed].map(look);
        let varies = before.difference(&after, ignore).is_some();
        let varying = [Aspect::Title, Aspect::Size].into_iter().filter(|_| varies);
        let ignore = ignore.iter().copied().chain(varying).collect();
        rehearsed.difference(&after, &ignore).map(|problem| problem.to_string())
    }

    /// Whether the rehearsed page differs only in what visitors have changed on the live one since the copy.
    fn is_excused(&self, rehearsed: &Page, live_now: Page, ignore: &BTreeSet<Aspect>) -> bool {
        // An error page has another title too.
        if live_now.status != self.after.status {
            return false;
        }
        Self { before: live_now, after: self.after.clone() }.difference(rehearsed, ignore).is_none()
    }
}

/// A page may ask for a login. But a proxy says 404 for an application that does not run.
pub(crate) fn works(status: u16) -> bool {
    (200..404).contains(&status)
}

fn look(page: &Page) -> Look {
    let content = Content {
        status: page.status,
        media_type: page.media_type.clone(),
        title: Some(title_in(page.body.as_bytes()).unwrap_or_default()),
        bytes: page.body.len().try_into().ok(),
    };
    Look { content: Some(content), ..Look::default() }
}

/// The URLs of the styles, scripts and pictures that a page needs from one of the `hosts`.
fn files_of(page: &Page, hosts: &[&str]) -> Vec<String> {
    let Some((scheme, rest)) = page.url.split_once("://") else { return Vec::new() };
    let (host, path) = without_query(rest).split_once('/').unwrap_or((rest, ""));
    let directory = path.rfind('/').and_then(|last| path.get(..=last)).unwrap_or_default();
    let absolute = |link: &str| match link.split_once("//") {
        Some(("" | "http:" | "https:", rest)) => {
            hosts.contains(&rest.split('/').next()?).then(|| format!("{scheme}://{rest}"))
        }
        _ if without_query(link).contains(':') => None,
        _ if link.starts_with('/') => Some(format!("{scheme}://{host}{link}")),
        _ => Some(format!("{scheme}://{host}/{directory}{link}")),
    };
    let is_file = |link: &&str| {
        let suffix = without_query(link).rsplit_once('.').map_or("", |(_, suffix)| suffix);
        FILE_TYPES.contains(&suffix.to_lowercase().as_str()) && !link.contains(char::is_control)
    };
    let values = [" href=", " src="].into_iter().flat_map(|attribute| page.body.split(attribute).skip(1));
    let links =
        values.filter_map(|value| value.trim_start_matches(['"', '\'']).split(['"', '\'', ' ', '>']).next());
    let urls = links.filter(is_file).filter_map(absolute).map(|url| url.replace("&amp;", "&"));
    let mut seen = BTreeSet::new();
    urls.filter(|url| seen.insert(url.clone())).take(FILES_MAX).collect()
}

fn without_query(link: &str) -> &str {
    link.split(['?', '#']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(status: u16, title: &str) -> Page {
        let (url, body) = ("https://example.org/en/start?a=b/c".into(), format!("<title>{title}</title>"));
        Page { status, url, media_type: "text/html".into(), body }
    }

    #[test]
    fn a_default_page_or_an_installer_is_not_the_site() {
        let live = Reference { before: page(200, "Blog (3)"), after: page(200, "Blog (4)") };
        let differs = |rehearsed| live.difference(&rehearsed, &[].into()).is_some();
        let pages = [page(200, "Blog (3)"), page(200, "Welcome to nginx!"), page(502, "Blog"), page(0, "")];
        assert_eq!(pages.map(differs), [false, true, true, true]);
    }

    #[test]
    fn a_title_that_varies_is_not_compared_but_the_status_is() {
        let live = Reference { before: page(200, "Hats"), after: page(200, "Shoes") };
        let differs = |rehearsed| live.difference(&rehearsed, &[].into()).is_some();
        assert_eq!([page(200, "Coats"), page(500, "Shoes")].map(differs), [false, true]);
    }

    #[test]
    fn only_files_of_the_site_itself_are_requested() {
        let body = r#"<link href="/a.css?v=1&amp;w=2"> <link href='b.CSS'> <a href="/logout"> <a href="/delete?file=a.png">
            <script src=//static.example.org/c.js></script> <img src="https://other.org/d.png"> <img src="data:image/svg,a.svg">
            <img src="http://example.org/e.png"> <img src="/e.png"> <img src="//example.org@other.org/f.png">"#;
        let files =
            files_of(&Page { body: body.into(), ..page(200, "") }, &["example.org", "static.example.org"]);
        let expected = [
            "example.org/a.css?v=1&w=2",
            "example.org/en/b.CSS",
            "static.example.org/c.js",
            "example.org/e.png",
        ];
        assert_eq!(files, expected.map(|rest| format!("https://{rest}")));
    }

    #[test]
    fn a_title_that_has_changed_only_after_the_copy_is_not_compared_either() {
        let live = Reference { before: page(200, "Hats"), after: page(200, "Hats") };
        let is_excused = |rehearsed, live_now| live.is_excused(&rehearsed, live_now, &[].into());
        assert!(is_excused(page(200, "Coats"), page(200, "Shoes")));
        assert!(!is_excused(page(200, "Welcome to nginx!"), page(200, "Hats")));
        assert!(!is_excused(page(200, "Welcome to nginx!"), page(502, "Bad Gateway")));
        assert!(!is_excused(page(403, "Forbidden"), page(200, "Shoes")));
    }
}
