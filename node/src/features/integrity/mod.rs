//! Checks this server's system files, SSH keys and accounts against the baseline in the replicated state.
//!
//! A change wakes the check, and a full scan runs every minute. [`stead_proto::features::integrity::comparison`] decides what counts.
//!
//! **Invariant.** A scan is reported only after the next one has confirmed it, or after a second: a file that is being
//! replaced looks wrong for a moment.

mod accounts;
mod authors;
mod files;
pub(crate) mod packages;
mod places;
mod scanner;
#[cfg(test)]
mod tests;
mod watcher;

use std::time::Duration;

use stead_proto::features::integrity::baseline::IntegritySeen;
use stead_proto::features::integrity::comparison::Scan;
use stead_proto::features::integrity::spec::IntegrityPolicy;
use stead_proto::limits::CHANGES_LISTED_MAX;
use stead_proto::mesh::Observation;
use stead_proto::state::State;
use tokio::time::{Instant, sleep, sleep_until};

use super::Context;
use crate::base::{clock, sys};
use crate::host::Root;
use crate::host::inspection::Findings;
use crate::log_events;
use authors::Authors;
use scanner::Scanner;

const SCAN_EVERY: Duration = Duration::from_secs(60);
/// The same while the package manager runs: no event marks its end.
const SCAN_WHILE_BUSY_EVERY: Duration = Duration::from_secs(2);
/// The pause before each scan that a change has caused.
const SETTLE: Duration = Duration::from_millis(250);
const CONFIRMATIONS_MAX: usize = 4;

struct Checker {
    context: Context,
    findings: Findings,
    authors: Authors,
}

pub(crate) async fn run(context: Context, findings: Findings) {
    Checker { authors: Authors::load(&context.data_dir), context, findings }.run().await;
}

impl Checker {
    async fn run(mut self) {
        while self.context.states.wait_for(|state| state.checks_files()).await.is_ok() {
            let policy = self.context.states.borrow().site.integrity.clone();
            self.check(policy).await;
            self.findings.changes.send_replace(None);
            self.context.publish(Observation::Integrity(None)).await;
        }
        std::future::pending().await
    }

    /// Checks until the policy changes.
    async fn check(&mut self, policy: IntegrityPolicy) -> Option<()> {
        let (mut scanner, mut scan, mut reported) =
            (Box::new(Scanner::new(Root::of_this_server())), None, None);
        loop {
            for _ in 0..CONFIRMATIONS_MAX {
                let (policy, before) = (policy.clone(), scan.take());
                let work = move || (scanner.scan(&policy, clock::now()), scanner);
                (scan, scanner) = tokio::task::spawn_blocking(work).await.expect("a scan does not panic");
                if scan == before {
                    break;
                }
                sleep(SETTLE).await;
            }
            sys::give_back_memory();
            let next = Instant::now()
                + if scanner.busy_since.is_some() { SCAN_WHILE_BUSY_EVERY } else { SCAN_EVERY };
            loop {
                let state = self.context.states.borrow_and_update().clone();
                if state.site.integrity != policy {
                    return None;
                }
                if let Some(scan) = &scan {
                    self.report(&state, scan, &mut reported).await;
                }
                tokio::select! {
                    changed = self.context.states.changed() => changed.ok()?,
                    () = sleep_until(next) => break,
                    () = scanner.files.watcher.changed() => break sleep(SETTLE).await,
                }
            }
        }
    }

    async fn report(&mut self, state: &State, scan: &Scan, reported: &mut Option<IntegritySeen>) {
        let mut comparison =
            state.baselines.compare(self.context.me, scan, &state.site.integrity, &state.login_digests());
        comparison.changes.retain(|change| !state.is_made_by_sync(self.context.me, change));
        comparison.excuse(&self.findings.own_changes.borrow());
        tokio::task::block_in_place(|| {
            self.authors.judge(state, self.context.me, scan, &mut comparison.changes)
        });
        let seen = comparison.seen();
        comparison.changes.truncate(CHANGES_LISTED_MAX);
        self.findings.changes.send_replace(Some(comparison.changes));
        if reported.as_ref() == Some(&seen) {
            return;
        }
        let is_known =
            |name: &String| reported.iter().flat_map(|seen| &seen.changes).any(|known| known.name == *name);
        for change in seen.changes.iter().filter(|change| !is_known(&change.name)) {
            let (name, kind) = (&change.name, change.kind.as_str());
            tracing::warn!(event = %log_events::FILE_CHANGED, name, kind, "this differs from the baseline of this server");
        }
        *reported = Some(seen.clone());
        self.context.publish(Observation::Integrity(Some(seen.into()))).await;
    }
}
