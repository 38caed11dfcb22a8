//! Visitors who write at a steady rate. None waits for another, so a request that hangs does not lengthen an outage.

use crate::host::until;
use crate::laptop::PATIENCE_SECONDS;
use crate::machine::Shell;
use crate::sites::Site;
use crate::visitor::{Answer, Habit, request};
use anyhow::ensure;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

const ARRIVE_EVERY: Duration = Duration::from_millis(250);
const VISITS_MAX: usize = 2_000;
/// So many good writes show that the site works.
const GOOD_WRITES: usize = 4;

pub(super) struct Crowd<'a> {
    laptop: &'a Shell,
    site: &'a Site,
    pub(super) acknowledged: Vec<String>,
}

pub(super) struct Outage {
    /// The longest time without a good write, from the beginning of the cause on.
    pub(super) seconds: f64,
    pub(super) failed_writes: u32,
}

impl<'a> Crowd<'a> {
    pub(super) const fn new(laptop: &'a Shell, site: &'a Site) -> Self {
        Self { laptop, site, acknowledged: Vec::new() }
    }

    pub(super) fn read(&self, server: &'static str) -> anyhow::Result<Answer> {
        request(self.laptop, self.site, Habit::Of(server), None)
    }

    /// Returns the text too.
    pub(super) fn write(&self, server: &'static str) -> anyhow::Result<(Answer, String)> {
        let text = format!("text-{}", UNIX_EPOCH.elapsed()?.as_nanos());
        Ok((request(self.laptop, self.site, Habit::Of(server), Some(&text))?, text))
    }

    /// Visits the address of `server`, until `cause` has returned and that server answers itself.
    pub(super) fn outage(
        &mut self,
        server: &'static str,
        cause: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<Outage> {
        let (crowd, begun, mut visits) = (&*self, Instant::now(), Vec::new());
        let (sender, ended) = mpsc::channel();
        thread::scope(|threads| {
            let (_goes_on, stopped) = mpsc::channel::<()>();
            threads.spawn(move || {
                for sender in std::iter::repeat_n(sender, VISITS_MAX) {
                    threads.spawn(move || sender.send((crowd.write(server), Instant::now())).is_ok());
                    if stopped.recv_timeout(ARRIVE_EVERY) != Err(RecvTimeoutError::Timeout) {
                        return;
                    }
                }
            });
            cause()?;
            let caused = Instant::now();
            until("writes work", PATIENCE_SECONDS, || {
                visits.extend(ended.try_iter());
                let later = visits.iter().filter(|(_, at)| *at > caused).flat_map(|(result, _)| result);
                ensure!(later.filter(|(answer, _)| answer.server == server).count() >= GOOD_WRITES);
                Ok(())
            })
        })?;
        // The last visits only count as good or failed: no others have come beside them.
        let good = Vec::from_iter(visits.iter().filter(|(result, _)| result.is_ok()).map(|(_, at)| *at));
        let gaps = [begun].into_iter().chain(good.clone()).zip(good).map(|(earlier, later)| later - earlier);
        let mut outage = Outage { seconds: gaps.max().unwrap_or_default().as_secs_f64(), failed_writes: 0 };
        for (result, _) in visits.into_iter().chain(ended) {
            match result {
                Ok((_, text)) => self.acknowledged.push(text),
                Err(_) => outage.failed_writes += 1,
            }
        }
        println!("at {server}: {:.1} s without a write, and {} failed", outage.seconds, outage.failed_writes);
        Ok(outage)
    }
}
