//! Requests the live pages while `stead protect` changes their server, to tell when those changes must be undone.
//!
//! **Invariant.** Only a page that has worked before counts, and only while ssh works: a lost connection undoes nothing. Nor does
//! a failure while somebody types on that server, which may be his doing.

use crate::features::release::page_comparison::works;
use crate::progress;
use std::cell::Cell;
use std::time::Duration;
use stead_deploy::servers::pages::Visit;
use stead_deploy::servers::{Host, application};
use tokio::time::{Instant, sleep};

const LOOK_EVERY: Duration = Duration::from_secs(3);

pub(super) struct Watch<'a> {
    live: &'a Host,
    visit: Visit<'a>,
    /// Each with its status at the beginning.
    pages: Vec<(String, u16)>,
    /// For how long a page may fail, as when its application restarts.
    patience: Duration,
    failing_since: Cell<Option<Instant>>,
    is_broken: Cell<bool>,
}

enum Seen<'a> {
    Works,
    Failing,
    /// For longer than the patience, at this URL.
    Broken(&'a str),
    Unknown,
}

impl<'a> Watch<'a> {
    pub(super) async fn begin(
        live: &'a Host,
        visit: Visit<'a>,
        urls: Vec<String>,
        patience: Duration,
    ) -> Self {
        let mut pages = Vec::new();
        for url in urls {
            let status = visit.page(&url).await.map_or(0, |page| page.status);
            pages.extend(works(status).then_some((url, status)));
        }
        Self { live, visit, pages, patience, failing_since: Cell::new(None), is_broken: Cell::new(false) }
    }

    pub(super) fn has_pages(&self) -> bool {
        !self.pages.is_empty()
    }

    /// Runs a step, and then waits until the pages work. The error is the URL of one that has failed for too long, which ends the step too.
    pub(super) async fn during<T>(&self, step: impl Future<Output = T>) -> Result<T, &str> {
        let remark = progress::Remark;
        let until_broken = async {
            loop {
                sleep(LOOK_EVERY).await;
                if let Seen::Broken(url) = self.look(&remark).await {
                    return url;
                }
            }
        };
        let result = tokio::select! {
            result = Box::pin(step) => result,
            url = until_broken => return Err(url),
        };
        let until_decided = async {
            loop {
                match self.look(&remark).await {
                    Seen::Works | Seen::Unknown => return Ok(result),
                    Seen::Broken(url) => return Err(url),
                    Seen::Failing => sleep(LOOK_EVERY).await,
                }
            }
        };
        progress::during("waiting until the pages work", until_decided).await
    }

    /// Whether [`Self::during`] has returned an error.
    pub(super) fn is_broken(&self) -> bool {
        self.is_broken.get()
    }

    async fn look(&self, remark: &progress::Remark) -> Seen<'_> {
        for (url, usual) in &self.pages {
            let Ok(page) = self.visit.page(url).await else {
                self.failing_since.set(None);
                return Seen::Unknown;
            };
            if page.status != *usual && !(200..400).contains(&page.status) {
                let since = self.failing_since.get().unwrap_or_else(Instant::now);
                self.failing_since.set(Some(since));
                let is_overdue = since.elapsed() >= self.patience;
                if is_overdue && application::is_typing(self.live, self.patience * 2).await.unwrap_or(true) {
                    remark
                        .set(&format!("{url} does not work. stead undoes nothing while somebody types in a terminal on the server"));
                    return Seen::Failing;
                }
                self.is_broken.set(is_overdue);
                return if self.is_broken() { Seen::Broken(url) } else { Seen::Failing };
            }
        }
        self.failing_since.set(None);
        Seen::Works
    }
}
